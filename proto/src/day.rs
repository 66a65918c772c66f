//! Calendar days.

use std::fmt;
use std::str::FromStr;

use crate::time::Timestamp;
use crate::value_text;

/// A day of UTC: days since 1970-01-01.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Day(pub u32);

const DAY_MS: u64 = 24 * 3600 * 1000;

impl Day {
    pub fn of(at: Timestamp) -> Self {
        Self(u32::try_from(at.0 / DAY_MS).unwrap_or(u32::MAX))
    }

    /// Midnight at its start.
    pub fn start(self) -> Timestamp {
        Timestamp(u64::from(self.0) * DAY_MS)
    }

    /// `self + days`, saturating.
    #[must_use]
    pub fn after(self, days: u32) -> Self {
        Self(self.0.saturating_add(days))
    }

    /// `self - days`, saturating.
    #[must_use]
    pub fn before(self, days: u32) -> Self {
        Self(self.0.saturating_sub(days))
    }
}

/// Formats as `2026-11-27`. A day after the year 9999 becomes the last day of that year.
impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.start().to_utc().date())
    }
}

/// The text is not a day of the form `2026-11-27`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be a date in the form 2026-11-27")]
pub struct DayError;

impl FromStr for Day {
    type Err = DayError;

    fn from_str(text: &str) -> Result<Self, DayError> {
        let day = value_text::time(text).map(Self::of).ok_or(DayError)?;
        // Days are parts of stored names, so each has only one spelling.
        if day.to_string() == text { Ok(day) } else { Err(DayError) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn days_follow_the_calendar() {
        for (day, text) in [
            (0, "1970-01-01"),
            (59, "1970-03-01"),
            (789, "1972-02-29"),
            (11_016, "2000-02-29"),
            (20_784, "2026-11-27"),
            (20_818, "2026-12-31"),
            (20_819, "2027-01-01"),
            (47_541, "2100-03-01"),
            (2_932_896, "9999-12-31"),
        ] {
            assert_eq!((Day(day).to_string().as_str(), text.parse()), (text, Ok(Day(day))), "{day}");
        }
        assert_eq!(Day(u32::MAX).to_string(), "9999-12-31");

        let last = Day(20_784).after(1).start().before(std::time::Duration::from_millis(1));
        assert_eq!((Day::of(last), Day::of(Day(20_785).start())), (Day(20_784), Day(20_785)));
    }

    #[test]
    fn invalid_days_are_rejected() {
        for text in [
            "",
            "2026-11",
            "2026-13-01",
            "2026-00-01",
            "2026-04-31",
            "2026-02-29",
            "2026-01-00",
            "26-01-01",
            "1969-12-31",
        ] {
            assert_eq!(text.parse::<Day>(), Err(DayError), "{text}");
        }
        for text in ["2026-1-01", "+026-01-01", "2026-01-01T00:00:00Z", " 2026-01-01", "2026-01-+1"] {
            assert_eq!(text.parse::<Day>(), Err(DayError), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_day_survives_a_round_trip(day in 0_u32..2_932_897) {
            prop_assert_eq!(Day(day).to_string().parse(), Ok(Day(day)));
        }

        #[test]
        fn a_parsed_day_displays_as_the_same_text(text in "[0-9]{4}-[01][0-9]-[0-3][0-9]|.{0,12}") {
            if let Ok(day) = text.parse::<Day>() {
                prop_assert_eq!(day.to_string(), text);
            }
        }
    }
}
