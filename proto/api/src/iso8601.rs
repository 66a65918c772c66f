//! Formats and parses timestamps in the management API: ISO 8601, UTC, milliseconds.

use roadstead_proto::time::Timestamp;
use roadstead_proto::{time_format, value_text};

/// Formats a timestamp: `2026-11-27T21:15:48.123Z`. Times after the year 9999 become its end.
pub fn format(at: Timestamp) -> String {
    time_format::rfc3339_millis(at)
}

/// Parses a timestamp of a request parameter. A date without a time means the beginning of that day.
pub fn parse(text: &str) -> Option<Timestamp> {
    value_text::time(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatted_times_are_parsed_again() {
        for (text, at) in [
            ("1970-01-01T00:00:00.000Z", 0),
            ("2026-11-27T21:15:48.123Z", 1_795_814_148_123),
            ("9999-12-31T23:59:59.999Z", 253_402_300_799_999),
        ] {
            assert_eq!(format(Timestamp(at)), text);
            assert_eq!(parse(text), Some(Timestamp(at)), "{text}");
        }
        assert_eq!(format(Timestamp(u64::MAX)), "9999-12-31T23:59:59.999Z");
        assert_eq!(parse("2026-11-27"), parse("2026-11-27T00:00:00Z"));
        for text in ["", "yesterday", "2026-13-01", "2026-11-27T", "20261127"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
