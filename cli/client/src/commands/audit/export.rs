//! `roadstead audit --export`: copies the server's export to standard output.

use std::io::{self, IsTerminal as _, Write as _};

use anyhow::Context as _;
use roadstead_api::{AuditEventFilter, AuditExportQuery, ExportFormat, RecordSource, v1};
use roadstead_cli_common::api::{Api, ApiError};
use roadstead_proto::text::counted;

use crate::coverage;
use crate::error::{ClientError, Result};
use crate::output::{ProgressLine, size};

/// Separates the lines of the output from those that only tell the state of the export.
struct Export {
    keep_alive_line: String,
    end_line: String,
    end_with_gaps_line: String,
    /// The start of a line whose end has not arrived.
    pending: Vec<u8>,
    has_ended: bool,
    has_gaps: bool,
}

impl Export {
    fn new(format: ExportFormat) -> Self {
        Self {
            keep_alive_line: format.keep_alive_line(),
            end_line: format.end_line(),
            end_with_gaps_line: format.end_with_gaps_line(),
            pending: Vec::new(),
            has_ended: false,
            has_gaps: false,
        }
    }

    /// Returns the lines of the output that `part` completes.
    fn add(&mut self, part: &[u8]) -> String {
        self.pending.extend_from_slice(part);
        let end = self.pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let rest = self.pending.split_off(end);
        let lines = std::mem::replace(&mut self.pending, rest);

        let mut output = String::new();
        for line in String::from_utf8_lossy(&lines).split_inclusive('\n') {
            self.has_gaps = line == self.end_with_gaps_line;
            self.has_ended = self.has_gaps || line == self.end_line;
            if !self.has_ended && line != self.keep_alive_line {
                output += line;
            }
        }
        output
    }
}

pub(super) async fn run(api: &Api, filter: AuditEventFilter, format: ExportFormat) -> Result<()> {
    let (from, to) = (filter.common.from.clone(), filter.common.to.clone());
    // The export is read afterwards, so it reaches at least this far.
    let coverage = coverage::read(api, RecordSource::AuditLog, from, to).await;
    let query = AuditExportQuery { filter, format: Some(format), mark_end: Some(true) };
    let request = v1::EXPORT_AUDIT_EVENTS.fields(&query);
    // The lines themselves show the progress if they go to the terminal.
    let line = (!io::stdout().is_terminal()).then(ProgressLine::new);
    let show = |lines: usize, bytes: usize| {
        if let Some(line) = &line {
            let done = format!("{}, {}", counted(lines as u64, "line"), size(bytes as u64));
            line.show(0, 0, format!("Exporting the audit log: {done}"));
        }
    };

    let mut export = Export::new(format);
    let mut lines = 0;
    let mut bytes = 0;
    let mut written = Ok(());
    show(lines, bytes);
    let copy = |part: &[u8]| {
        let text = export.add(part);
        lines += text.matches('\n').count();
        bytes += text.len();
        show(lines, bytes);
        written = io::stdout().write_all(text.as_bytes());
        written.is_ok()
    };
    let received = api.stream("export the audit log", request, copy).await;
    if let Some(line) = line {
        line.end();
    }

    // A proxy can turn a broken connection into a normal end.
    let is_cut = match received {
        Ok(()) => written.is_ok() && !export.has_ended,
        Err(ApiError::ConnectionLost { .. }) if bytes > 0 => true,
        Err(error) => return Err(error.into()),
    };
    if is_cut {
        // The file may be passed on without the exit status. The error below covers a failure to write this.
        let _ = io::stdout().write_all(format.error_line("This export is incomplete.").as_bytes());
        let reason = "the server has aborted it or the connection was lost, so the output is incomplete";
        return Err(ClientError::Interrupted("the export", reason.to_owned()).into());
    }

    match written.and_then(|()| io::stdout().flush()) {
        // A reader that stops early, such as `head`, is not an error.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
        written => written.context("cannot write to standard output, so the export is incomplete")?,
    }

    eprint!("{}", coverage::reach(&coverage));
    if export.has_gaps {
        eprintln!("The rows of the kind `gap` say what the export lacks.");
        return Err(ClientError::Gaps.into());
    }
    Ok(())
}
