//! The cached end of an audit log file: its last lines, and the time of the newest record before them.
//!
//! That time is needed because lines are only roughly ordered by time. An earlier line may be newer than the last ones.

use roadstead_api::{Record, iso8601};
use roadstead_proto::time::Timestamp;

#[derive(Debug, Clone, Default)]
pub(super) struct SegmentTail {
    /// The content of the file from `offset` on. The last line may be incomplete.
    pub(super) lines: Vec<u8>,
    pub(super) offset: usize,
    /// Whether a gateway of this cluster wrote exactly these lines under the name of this file.
    pub(super) is_verified: bool,
    /// The time of the newest record before `offset`.
    pub(super) earlier_record: Option<Timestamp>,
}

impl SegmentTail {
    /// The length of the file.
    pub(super) fn end(&self) -> u64 {
        (self.offset + self.lines.len()) as u64
    }

    /// Each line with its position in the file, the last one first.
    pub(super) fn lines_backwards(&self) -> impl Iterator<Item = (usize, &[u8])> {
        self.lines.rsplit(is_line_break).scan(self.offset + self.lines.len(), |end, line| {
            let start = *end - line.len();
            *end = start.saturating_sub(1);
            Some((start, line))
        })
    }

    /// Returns a copy with only about the last `bytes` bytes. The cut is moved back to the beginning of a line.
    pub(super) fn shortened(&self, bytes: usize) -> Self {
        let excess = &self.lines[..self.lines.len().saturating_sub(bytes)];
        let cut = excess.iter().rposition(is_line_break).map_or(0, |at| at + 1);
        let (earlier, kept) = self.lines.split_at(cut);

        let mut tail = Self { lines: kept.to_vec(), offset: self.offset + earlier.len(), ..*self };
        for line in earlier.split(is_line_break) {
            tail.earlier_record = tail.earlier_record.max(time_of(line));
        }
        tail
    }
}

fn is_line_break(byte: &u8) -> bool {
    *byte == b'\n'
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tail_knows_the_newest_record_before_it() {
        let line = |at, kind| format!("{{\"at\":\"{}\",\"kind\":\"{kind}\"}}\n", iso8601::format(Timestamp(at)));
        let lines = [line(2, "change"), line(5, "pull"), line(1, "pull"), "{\"at".to_owned()];
        let whole = SegmentTail { lines: lines.concat().into_bytes(), ..SegmentTail::default() };
        let tail = whole.shortened(10);
        assert_eq!(tail.earlier_record, Some(Timestamp(5)));
        assert_eq!((tail.end(), tail.lines_backwards().count()), (whole.end(), 2));
        assert!(tail.lines_backwards().eq(whole.lines_backwards().take(2)));
        assert_eq!(tail.shortened(0).lines, b"{\"at", "the rest of an incomplete line may follow");
    }
}
