//! The lines of an audit log file. They are only roughly ordered by time.

use roadstead_api::{Record, iso8601};
use roadstead_proto::time::Timestamp;

#[derive(Debug, Clone, Default)]
pub(super) struct FileContent {
    /// The last line may be incomplete.
    pub(super) lines: Vec<u8>,
    /// Whether a gateway of this cluster wrote exactly these lines under the name of this file.
    pub(super) is_verified: bool,
}

impl FileContent {
    /// Each line with its position in the file.
    pub(super) fn numbered_lines(&self) -> impl Iterator<Item = (usize, &[u8])> {
        self.lines.split(|byte| *byte == b'\n').scan(0, |next, line| {
            let start = *next;
            *next += line.len() + 1;
            Some((start, line))
        })
    }
}

/// The time of the record in a line. Gateways write the time as the first field, so the rest of the line is usually not
/// parsed.
pub(super) fn time_of(line: &[u8]) -> Option<Timestamp> {
    let Some(rest) = line.strip_prefix(br#"{"at":""#) else {
        return serde_json::from_slice::<Record>(line).ok()?.time();
    };

    let time = rest.split(|byte| *byte == b'"').next()?;
    iso8601::parse(std::str::from_utf8(time).ok()?)
}
