//! Formats times and durations. [`crate::value_text`] parses everything that this module writes.
//!
//! RFC 3339 has four digits for the year, so a time after the year 9999 is written as the end of that year.

use std::time::Duration;

use jiff::fmt::friendly::{Designator, SpanPrinter};
use jiff::fmt::temporal::DateTimePrinter;

use crate::time::{DAY, HOUR, MINUTE, Timestamp};

/// Formats a time in UTC without the fraction of a second: `2027-01-15T08:00:00Z`.
pub fn rfc3339(at: Timestamp) -> String {
    with_precision(at, 0)
}

/// Formats a time in UTC with milliseconds: `2027-01-15T08:00:00.000Z`.
pub fn rfc3339_millis(at: Timestamp) -> String {
    with_precision(at, 3)
}

fn with_precision(at: Timestamp, decimals: u8) -> String {
    let mut text = String::with_capacity("2027-01-15T08:00:00.000Z".len());
    let printer = DateTimePrinter::new().precision(Some(decimals));
    printer.print_datetime(&at.to_utc(), &mut text).expect("writing to a string cannot fail");
    text + "Z"
}

/// Formats a duration in the largest unit that divides it exactly and is at most `largest_unit`: `3d`, `36h`, `1500ms`.
pub fn duration_in_one_unit(duration: Duration, largest_unit: Duration) -> String {
    let millis = duration.as_millis();
    for (unit, name) in [(DAY, "d"), (HOUR, "h"), (MINUTE, "m"), (Duration::from_secs(1), "s")] {
        if unit <= largest_unit && millis.is_multiple_of(unit.as_millis()) {
            return format!("{}{name}", millis / unit.as_millis());
        }
    }
    format!("{millis}ms")
}

/// Formats a duration in as many units as it needs: `1m 30s`, `2days 12h`.
pub fn duration_in_parts(duration: Duration) -> String {
    // Jiff prints no unit above hours, because the length of a day depends on the time zone.
    let days = duration.as_secs() / DAY.as_secs();
    let rest = duration - Duration::from_secs(days * DAY.as_secs());
    let rest_text = SpanPrinter::new().designator(Designator::HumanTime).unsigned_duration_to_string(&rest);

    let unit = if days == 1 { "day" } else { "days" };
    match days {
        0 => rest_text,
        _ if rest.is_zero() => format!("{days}{unit}"),
        _ => format!("{days}{unit} {rest_text}"),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::value_text;

    #[test]
    fn times_are_truncated_and_end_with_the_year_9999() {
        for (millis, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (1_800_000_000_050, "2027-01-15T08:00:00.050Z"),
            (1_800_000_000_999, "2027-01-15T08:00:00.999Z"),
            // The last day is beyond the range of `jiff::Timestamp`.
            (253_402_214_400_000, "9999-12-31T00:00:00.000Z"),
            (253_402_300_799_999, "9999-12-31T23:59:59.999Z"),
            (253_402_300_800_000, "9999-12-31T23:59:59.999Z"),
            (u64::MAX, "9999-12-31T23:59:59.999Z"),
        ] {
            assert_eq!(rfc3339_millis(Timestamp(millis)), text);
            assert_eq!(rfc3339(Timestamp(millis)), format!("{}Z", &text[..19]));
        }
    }

    #[test]
    fn durations_have_one_unit_or_several() {
        for (in_hours, in_days, in_parts) in [
            ("0h", "0d", "0s"),
            ("250ms", "250ms", "250ms"),
            ("1500ms", "1500ms", "1s 500ms"),
            ("90s", "90s", "1m 30s"),
            ("24h", "1d", "1day"),
            ("60h", "60h", "2days 12h"),
        ] {
            let duration = value_text::duration(in_hours).unwrap();

            assert_eq!(duration_in_one_unit(duration, HOUR), in_hours);
            assert_eq!(duration_in_one_unit(duration, DAY), in_days);
            assert_eq!(duration_in_parts(duration), in_parts);
        }
    }

    proptest! {
        #[test]
        fn a_time_survives_a_round_trip(millis in 0_u64..253_402_300_800_000) {
            prop_assert_eq!(value_text::time(&rfc3339_millis(Timestamp(millis))), Some(Timestamp(millis)));
        }

        #[test]
        fn a_duration_survives_a_round_trip(bits: u64, shift in 0_u32..64, unit in prop::sample::select(vec![1, 1000, 3_600_000])) {
            let duration = Duration::from_millis((bits >> shift) / unit * unit);

            prop_assert_eq!(value_text::duration(&duration_in_one_unit(duration, HOUR)), Ok(duration));
            prop_assert_eq!(value_text::duration(&duration_in_one_unit(duration, DAY)), Ok(duration));
            prop_assert_eq!(value_text::duration(&duration_in_parts(duration)), Ok(duration));
        }
    }
}
