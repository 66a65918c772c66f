//! Parses durations, sizes and times as people write them in flags, variables, files and forms.
//! [`crate::time_format`] writes durations and times.

use std::time::Duration;

use jiff::civil::{Date, DateTime};
use jiff::fmt::friendly::SpanParser;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

use crate::time::Timestamp;

/// The number of digits of `u64::MAX`.
const SIZE_DIGITS_MAX: usize = 20;
/// Durations are stored in milliseconds.
const DURATION_MAX: Duration = Duration::from_millis(u64::MAX);
const DAY_SECONDS: u32 = 24 * 3600;

/// Why a text is not a duration. The messages follow the text, or the name of its field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    #[error("is not a duration; write a number and a unit, such as 30s, 5m, 24h or 7d")]
    Invalid,
    #[error("is ambiguous, because M can mean minutes or months; write 30m for minutes, or 30d for days")]
    CapitalM,
}

/// Parses a duration such as `30s`, `1h 30m`, `1.5h`, `7D` or `0`. A month has 30.44 days, and a year 365.25.
pub fn duration(text: &str) -> Result<Duration, DurationError> {
    let duration = sum_of_terms(&text.trim().to_lowercase()).ok_or(DurationError::Invalid)?;

    // `30M` means months to systemd, and minutes in a DNS zone.
    if text.split(|char: char| !char.is_alphabetic()).any(|unit| unit == "M") {
        return Err(DurationError::CapitalM);
    }
    // Durations are stored in milliseconds, so a smaller value would become zero, which settings read as "for ever" or
    // "never".
    if !duration.subsec_nanos().is_multiple_of(1_000_000) {
        return Err(DurationError::Invalid);
    }
    Ok(duration)
}

/// Adds up the terms of a duration, which may be in any order.
fn sum_of_terms(mut text: &str) -> Option<Duration> {
    let mut sum = Duration::ZERO;
    if text == "0" {
        return Some(sum);
    }

    loop {
        let (number, rest) = text.split_at(text.find(char::is_alphabetic)?);
        text = rest.trim_start_matches(char::is_alphabetic);
        let unit = rest.strip_suffix(text)?;

        sum = sum.checked_add(term(number.trim(), unit)?)?;
        if text.is_empty() {
            return (sum <= DURATION_MAX).then_some(sum);
        }
    }
}

fn term(number: &str, unit: &str) -> Option<Duration> {
    // Jiff also accepts signs and decimal commas, and would read `1,000s` as one second.
    if !number.chars().all(|char| char.is_ascii_digit() || char == '.') {
        return None;
    }

    // Jiff gives calendar units neither a fixed length nor fractions, so they are read as multiples of seconds.
    let (unit, factor) = match unit {
        "d" | "day" | "days" => ("s", DAY_SECONDS),
        "w" | "wk" | "wks" | "week" | "weeks" => ("s", 7 * DAY_SECONDS),
        "month" | "months" => ("s", 3044 * DAY_SECONDS / 100),
        "y" | "yr" | "yrs" | "year" | "years" => ("s", 36_525 * DAY_SECONDS / 100),
        _ => (unit, 1),
    };
    SpanParser::new().parse_unsigned_duration(format!("{number}{unit}")).ok()?.checked_mul(factor)
}

/// Parses a number of bytes, such as `4096`, `1.5TB` or `200Gi`. As in Kubernetes, a unit is binary only if it has an
/// `i`.
pub fn size(text: &str) -> Option<u64> {
    // The library's rounding overflows on a longer number.
    if text.bytes().filter(u8::is_ascii_digit).count() > SIZE_DIGITS_MAX {
        return None;
    }
    parse_size::parse_size(text.trim()).ok()
}

/// A date or a time before a time zone has been applied to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WrittenTime {
    /// `2027-01-05`
    Date(Date),
    /// `2027-01-05 03:00`
    Local(DateTime),
    /// `2027-01-05T03:00:00+02:00`, which is the same time in every zone.
    Exact(Timestamp),
}

/// Parses the forms of [`time`], for a caller that has a time zone of its own.
pub fn written_time(text: &str) -> Option<WrittenTime> {
    let text = text.trim().replace(" UTC", "Z");
    // Jiff also accepts a bare number as a date, and the name of a zone in brackets, which would be ignored here.
    if text.get(4..5) != Some("-") || text.contains('[') {
        return None;
    }

    let pieces = Pieces::parse(&text).ok()?;
    let Some(time) = pieces.time() else { return Some(WrittenTime::Date(pieces.date())) };
    let local = pieces.date().to_datetime(time);
    let Some(offset) = pieces.to_numeric_offset() else { return Some(WrittenTime::Local(local)) };

    let utc = local.checked_sub(offset.duration_since(Offset::UTC)).ok()?;
    Timestamp::from_utc(utc).map(WrittenTime::Exact)
}

/// Parses a date or a time from 1970 to 9999, such as `2027-01-05`, `2027-01-05 03:00` or `2027-01-05T03:00:00+02:00`.
/// A date means the start of that day. Without an offset, both are in UTC.
pub fn time(text: &str) -> Option<Timestamp> {
    match written_time(text)? {
        WrittenTime::Date(date) => Timestamp::from_utc(date.into()),
        WrittenTime::Local(local) => Timestamp::from_utc(local),
        WrittenTime::Exact(at) => Some(at),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Every duration in the documentation of version 0.2, by its unit. The numbers are milliseconds.
    #[test]
    fn documented_durations_keep_their_meaning() {
        let numbers: [(&str, u64, &[u64]); 6] = [
            ("ms", 1, &[120]),
            ("s", 1000, &[0, 1, 2, 3, 5, 6, 10, 20, 25, 30, 60]),
            ("m", 60_000, &[2, 5, 10, 15, 30, 90]),
            ("h", 3_600_000, &[1, 4, 6, 24]),
            ("d", 86_400_000, &[1, 3, 7, 14, 28, 30, 90, 365, 3650]),
            ("y", 31_557_600_000, &[100]),
        ];
        for (unit, millis, numbers) in numbers {
            for number in numbers {
                let text = format!("{number}{unit}");
                assert_eq!(duration(&text), Ok(Duration::from_millis(number * millis)), "{text}");
            }
        }

        for (text, seconds) in [("0", 0), ("1h 30m", 5400), ("1.5h", 5400), ("100 years", 3_155_760_000)] {
            assert_eq!(duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
    }

    /// Every date and time that the documentation of version 0.2 shows as an input or an output.
    #[test]
    fn documented_times_keep_their_meaning() {
        for (text, seconds) in [
            ("2026-01-01", 1_767_225_600),
            ("2026-11-01", 1_793_491_200),
            ("2026-12-01", 1_796_083_200),
            ("2026-12-31", 1_798_675_200),
            ("2027-01-01T175840Z", 1_798_826_320),
            ("2027-01-04 20:52:52", 1_799_095_972),
            ("2027-01-05", 1_799_107_200),
            ("2027-01-05 03:00", 1_799_118_000),
            ("2027-01-05 08:14:07", 1_799_136_847),
            ("2027-01-05T03:00:00+02:00", 1_799_110_800),
            ("2027-01-15", 1_799_971_200),
            ("2027-01-15 08:00", 1_800_000_000),
            ("2027-01-15T080000Z", 1_800_000_000),
            ("2027-01-15T08:00+02:00", 1_799_992_800),
        ] {
            assert_eq!(time(text), Some(Timestamp(seconds * 1000)), "{text}");
        }
    }

    #[test]
    fn other_durations_that_earlier_versions_read_or_exported_keep_their_meaning() {
        for (text, seconds) in [
            ("876000h", 3_153_600_000),
            ("876600h", 3_155_760_000),
            ("1.5d", 129_600),
            ("0.5 weeks", 302_400),
            ("1month", 2_630_016),
            ("1year 6months 2days 3hrs", 47_521_296),
            ("30m1h", 5400),
            ("1.5h 10s 10s", 5420),
            ("2000000µs", 2),
            // Beyond the range of `jiff::Span`.
            ("100000y", 3_155_760_000_000),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
    }

    #[test]
    fn durations_that_overflow_or_could_be_misread_are_refused() {
        let too_long = ["18446744073709551615s1000ms", "18446744073709551615s", "18446744073709551615h", "600000000y"];
        let malformed = ["", "5", "1h 30", "d", ".5h", "1.h", "1,000s", "-1h", "1h ago", "01:30:00", "PT1H", "1mo"];
        for text in too_long.into_iter().chain(malformed) {
            assert_eq!(duration(text), Err(DurationError::Invalid), "{text}");
        }
    }

    proptest! {
        #[test]
        fn no_duration_panics(text in "((18446744073709551615|[0-9]{1,20})(\\.[0-9]{1,10})? ?(ns|µs|ms|s|m|h|d|y) ?){1,3}") {
            let _ = duration(&text);
        }
    }

    #[test]
    fn durations_may_have_capitals_and_fractions() {
        for (text, minutes) in [("30m", 30), ("30MIN", 30), ("24H", 1440), ("1D", 1440), ("1.5h", 90), (" 1h 30m", 90)]
        {
            assert_eq!(duration(text), Ok(Duration::from_mins(minutes)), "{text}");
        }
    }

    #[test]
    fn a_capital_m_is_neither_minutes_nor_months() {
        for text in ["30M", "30 M", "1H30M", "1M 2d"] {
            assert_eq!(duration(text), Err(DurationError::CapitalM), "{text}");
        }
    }

    #[test]
    fn sizes_are_read_as_kubernetes_reads_them() {
        for (text, bytes) in [
            ("200Gi", Some(200 << 30)),
            ("1.5TB", Some(1_500_000_000_000)),
            ("1.5 GiB", Some(3 << 29)),
            ("10g", Some(10_000_000_000)),
            ("1,5TB", None),
            ("-1GB", None),
            ("184467440737095516159", None),
        ] {
            assert_eq!(size(text), bytes, "{text}");
        }
    }

    #[test]
    fn a_time_is_in_utc_unless_it_has_an_offset() {
        let three = Timestamp(1_799_118_000_000);
        for text in [
            "2027-01-05T03:00:00Z",
            "2027-01-05 03:00:00",
            "2027-01-05 03:00",
            "2027-01-05 03:00 UTC",
            "2027-01-05T03:00",
            "2027-01-05T05:00+02:00",
            "2027-01-04T21:30:00.000-05:30",
        ] {
            assert_eq!(time(text), Some(three), "{text}");
        }
        assert_eq!(time("9999-12-31T23:00+02:00"), Some(Timestamp(253_402_290_000_000)));
        assert_eq!(time("9999-12-31T23:00-02:00"), None);
        assert_eq!(time("2027-01-05T03:00[Europe/Berlin]"), None);
        assert_eq!(time("2027-01-05"), Some(three.before(Duration::from_hours(3))));

        for text in ["03:00", "05/01/2027", "2027-02-30", "2027-01-05 25:00", "2027-01-05 03:00 CET", "1969-12-31"] {
            assert_eq!(time(text), None, "{text}");
        }
    }
}
