//! Calendar days.

use std::fmt;
use std::str::FromStr;

use crate::time::Timestamp;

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

    /// Year, month and day of the month, by Howard Hinnant's `civil_from_days`: years begin in March, and an era has 400 of them.
    fn civil(self) -> (u64, u64, u64) {
        let days = u64::from(self.0) + 719_468;
        let era = days / 146_097;
        let day_of_era = days % 146_097;
        let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
        let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
        let months_from_march = (5 * day_of_year + 2) / 153;
        let day = day_of_year - (153 * months_from_march + 2) / 5 + 1;
        let month = if months_from_march < 10 { months_from_march + 3 } else { months_from_march - 9 };
        (year_of_era + era * 400 + u64::from(month <= 2), month, day)
    }

    /// The inverse of [`Day::civil`]; `None` if the date does not exist.
    fn from_civil(year: u64, month: u64, day: u64) -> Option<Self> {
        let march_year = year.checked_sub(u64::from(month <= 2))?;
        let era = march_year / 400;
        let year_of_era = march_year % 400;
        let months_from_march = if month > 2 { month - 3 } else { month + 9 };
        let day_of_year = (153 * months_from_march + 2) / 5 + day - 1;
        let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
        let days = (era * 146_097 + day_of_era).checked_sub(719_468)?;
        let parsed = Self(u32::try_from(days).ok()?);
        // The arithmetic accepts the 31st of April as the 1st of May.
        (parsed.civil() == (year, month, day)).then_some(parsed)
    }
}

/// Formats as `2026-11-27`.
impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (year, month, day) = self.civil();
        write!(f, "{year:04}-{month:02}-{day:02}")
    }
}

/// The text is not a day of the form `2026-11-27`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be a date in the form 2026-11-27")]
pub struct DayError;

impl FromStr for Day {
    type Err = DayError;

    fn from_str(text: &str) -> Result<Self, DayError> {
        let number = |part: &str, digits: usize| {
            let has_only_digits = part.len() == digits && part.bytes().all(|byte| byte.is_ascii_digit());
            has_only_digits.then(|| part.parse().ok()).flatten()
        };
        let parsed = || {
            let (year, rest) = text.split_once('-')?;
            let (month, day) = rest.split_once('-')?;
            let year = number(year, 4)?;
            let month = number(month, 2)?;
            let day = number(day, 2)?;
            ((1..=12).contains(&month) && day >= 1).then(|| Self::from_civil(year, month, day)).flatten()
        };
        parsed().ok_or(DayError)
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
        ] {
            assert_eq!((Day(day).to_string().as_str(), text.parse()), (text, Ok(Day(day))), "{day}");
        }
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
