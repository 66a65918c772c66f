//! `roadstead audit --export`: copies the server's export to standard output.

use std::io::{self, IsTerminal as _, Write as _};

use anyhow::Context as _;
use roadstead_api::{AuditEventFilter, AuditExportQuery, ExportFormat, v1};
use roadstead_cli_common::api::{Api, ApiError};
use roadstead_proto::text::counted;

use crate::error::{ClientError, Result};
use crate::output::{ProgressLine, size};

pub(super) async fn run(api: &Api, filter: AuditEventFilter, format: ExportFormat) -> Result<()> {
    let request = v1::EXPORT_AUDIT_EVENTS.fields(&AuditExportQuery { filter, format: Some(format) });
    // The lines themselves show the progress if they go to the terminal.
    let line = (!io::stdout().is_terminal()).then(ProgressLine::new);
    let show = |lines: usize, bytes: usize| {
        if let Some(line) = &line {
            let done = format!("{}, {}", counted(lines as u64, "line"), size(bytes as u64));
            line.show(0, 0, format!("Exporting the audit log: {done}"));
        }
    };

    let mut lines = 0;
    let mut bytes = 0;
    let mut written = Ok(());
    show(lines, bytes);
    let copy = |part: &[u8]| {
        lines += String::from_utf8_lossy(part).matches('\n').count();
        bytes += part.len();
        show(lines, bytes);
        written = io::stdout().write_all(part);
        written.is_ok()
    };
    let received = api.stream("export the audit log", request, copy).await;
    if let Some(line) = line {
        line.end();
    }

    match received {
        Err(ApiError::ConnectionLost { .. }) if bytes > 0 => {
            let reason = "the server has aborted it or the connection was lost, so the output is incomplete";
            return Err(ClientError::Interrupted("the export", reason.to_owned()).into());
        }
        received => received?,
    }
    match written.and_then(|()| io::stdout().flush()) {
        // A reader that stops early, such as `head`, is not an error.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written.context("cannot write to standard output, so the export is incomplete"),
    }
}
