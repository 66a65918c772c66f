//! Text form of durations.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use roadstead_proto::time::HOUR;
use roadstead_proto::{time_format, value_text};

/// A duration: `30s`, `5m`, `24h`, `7d`, `1h 30m`, or `0`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DurationText(pub Duration);

serde_as_text!(DurationText);

impl FromStr for DurationText {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        value_text::duration(text).map(Self).map_err(|error| format!("`{text}` {error}"))
    }
}

impl fmt::Display for DurationText {
    /// Formats the duration as a whole number of hours if possible, else of minutes, else of seconds. One day is `24h`,
    /// because the documented defaults are written that way.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.as_millis() == 0 {
            return f.write_str("0");
        }
        f.write_str(&time_format::duration_in_one_unit(self.0, HOUR))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// In particular, only zero is displayed, stored or parsed as zero, which means "for ever" for some settings.
        #[test]
        fn a_span_is_read_as_it_is_shown(text in "([0-9]{1,5} ?(ns|us|ms|s|m|h)|[0-9]{1,3}(d|w)|[0-9]{1,2}(months|y))( [0-9]{1,3}(ms|s|m))?") {
            let Ok(span) = text.parse::<DurationText>() else { return Ok(()) };
            prop_assert_eq!(span.to_string().parse(), Ok(span), "{}", text);
            prop_assert_eq!(span.0.is_zero(), span.0.as_millis() == 0, "{}", text);
        }

        #[test]
        fn a_span_is_what_it_says(number in 0_u64..1_000_000, unit in prop::sample::select(vec!["ms", "s", "m", "h", "d"])) {
            let milliseconds = match unit { "ms" => 1, "s" => 1000, "m" => 60_000, "h" => 3_600_000, _ => 86_400_000 };
            let span: DurationText = format!("{number}{unit}").parse().unwrap();
            prop_assert_eq!(span.0, Duration::from_millis(number * milliseconds));
        }

        #[test]
        fn any_text_has_an_answer(text in "[0-9]{0,30}[a-zµ ]{0,4}|\\PC{0,20}") {
            let _ = text.parse::<DurationText>();
        }
    }

    #[test]
    fn reads_what_people_write() {
        for (text, seconds) in [("0", 0), ("0s", 0), ("30s", 30), ("90m", 5400), ("24h", 86_400), ("7d", 604_800)] {
            assert_eq!(text.parse(), Ok(DurationText(Duration::from_secs(seconds))), "{text}");
        }
        for text in ["", "24", "-1h", "1 fortnight", "h", "1us", "1s 1ns"] {
            assert!(text.parse::<DurationText>().unwrap_err().starts_with(&format!("`{text}` is not a duration")));
        }
    }

    #[test]
    fn shows_what_was_written() {
        for text in ["0", "30s", "90m", "24h", "168h", "1500ms"] {
            assert_eq!(text.parse::<DurationText>().unwrap().to_string(), text);
        }
    }
}
