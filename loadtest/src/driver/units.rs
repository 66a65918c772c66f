//! Sizes such as `10MB` and `4MiB`, and durations such as `1m 30s`, as people write them.

use std::time::Duration;

use roadstead_proto::{time_format, value_text};
use serde::{Deserialize, Serialize};

/// The longest duration that a scenario may contain. A longer one is a mistake, and could overflow time arithmetic.
const SPAN_MAX: Duration = Duration::from_hours(30 * 24);

/// A number of bytes in a scenario.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Size(pub u64);

/// A duration in a scenario.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Span(pub Duration);

impl TryFrom<String> for Size {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        size(&text).map(Self)
    }
}

impl From<Size> for String {
    fn from(size: Size) -> Self {
        size.0.to_string()
    }
}

impl TryFrom<String> for Span {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let duration = value_text::duration(&text).ok().filter(|duration| *duration <= SPAN_MAX);
        duration
            .map(Self)
            .ok_or_else(|| format!("`{text}` is not a valid duration: expected 250ms, 30s or 5m, up to 30 days"))
    }
}

impl From<Span> for String {
    fn from(span: Span) -> Self {
        time_format::duration_in_parts(span.0)
    }
}

/// Parses a number of bytes with a decimal unit (`kB`, `MB`, `GB`), a binary unit (`KiB`, `MiB`, `GiB`) or none.
pub fn size(text: &str) -> Result<u64, String> {
    value_text::size(text)
        .ok_or_else(|| format!("`{text}` is not a valid size: expected a number of bytes such as 4096, 10MB or 4MiB"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units() {
        let table =
            [("0", 0), ("4096", 4096), ("10MB", 10_000_000), ("4MiB", 4 << 20), ("2GiB", 2 << 30), ("1kB", 1000)];
        for (text, bytes) in table {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        for text in ["", "MB", "1X", "-1", "99999999999GiB", "1,5MB"] {
            assert!(size(text).is_err(), "{text}");
        }
    }
}
