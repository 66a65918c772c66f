//! Formats numbers, sizes, durations and times for pages. Sizes use decimal units, and a no-break space precedes a
//! unit.

use std::borrow::Borrow;
use std::time::Duration;

use askama::filters::Safe;
use jiff::civil::DateTime;
use roadstead_api::Time;
use roadstead_proto::text;
pub use roadstead_proto::text::{abbreviated, account, count, counted, list, sentence, share, short_id, span};
use roadstead_proto::time::Timestamp;

use crate::zone::Zone;

/// Formats a size in bytes, such as `1.00 TB`, `41.8 GB` or `412 MB`.
pub fn bytes(number: impl Borrow<u64>) -> String {
    text::size(*number.borrow()).replace(' ', "\u{a0}")
}

/// Formats `part` as a percentage of `whole`, such as `96 %`. Returns a dash if `whole` is zero.
pub fn percent(part: impl Borrow<u64>, whole: impl Borrow<u64>) -> String {
    text::percent(part, whole).replace(' ', "\u{a0}").replace('-', "–")
}

/// A measured time: `38 ms`, `2.5 s`, `10 h`.
pub fn seconds(seconds: impl Borrow<f64>) -> String {
    match *seconds.borrow() {
        seconds @ ..0.9995 => format!("{:.0}\u{a0}ms", seconds.max(0.0) * 1000.0),
        seconds @ ..9.95 => format!("{seconds:.1}\u{a0}s"),
        seconds @ ..120.0 => format!("{seconds:.0}\u{a0}s"),
        seconds @ ..7200.0 => format!("{:.0}\u{a0}min", seconds / 60.0),
        seconds => format!("{}\u{a0}h", count((seconds / 3600.0).round() as u64)),
    }
}

/// Formats an amount of money, such as `$0.03`, `$1,204` or `CHF 12`. A positive amount below one cent is shown as
/// `< $0.01`.
pub fn money(amount: f64, currency: &str) -> String {
    match amount {
        ..=0.0 => "–".to_owned(),
        ..0.01 => format!("<\u{a0}{}", with_currency("0.01", currency)),
        ..10.0 => with_currency(&format!("{amount:.2}"), currency),
        _ => with_currency(&count(amount.round() as u64), currency),
    }
}

pub fn with_currency(number: &str, currency: &str) -> String {
    let space = if currency.ends_with(char::is_alphabetic) { "\u{a0}" } else { "" };
    format!("{currency}{space}{number}")
}

pub fn timestamp(time: &Time) -> Timestamp {
    Time::parse(time.as_str()).unwrap_or(Timestamp(0))
}

/// The time of a request, and the time zone of its browser.
#[derive(Debug, Clone)]
pub struct LocalClock {
    pub now: Timestamp,
    pub zone: Zone,
}

impl LocalClock {
    pub fn new(now: Timestamp, zone: Zone) -> Self {
        Self { now, zone }
    }

    fn local(&self, at: Timestamp) -> DateTime {
        self.zone.local(at)
    }

    /// Formats with a pattern of `strftime` that names no time zone.
    pub fn format(&self, at: Timestamp, pattern: &'static str) -> String {
        self.local(at).strftime(pattern).to_string()
    }

    /// The start of the day that contains `at`, in the browser's time zone.
    pub fn midnight(&self, at: Timestamp) -> Timestamp {
        self.zone.timestamp(self.local(at).start_of_day())
    }

    /// The time `span` before now, in the form that API queries take.
    pub fn before(&self, span: Duration) -> Time {
        self.now.before(span).into()
    }

    /// Formats a time briefly: `09:07` if it is today, and otherwise `3 November`. The year is added unless it is the
    /// current one.
    pub fn text(&self, time: &Time) -> String {
        let at = timestamp(time);
        let pattern = if self.local(at).year() != self.local(self.now).year() {
            "%-d %B %Y"
        } else if self.midnight(at) != self.midnight(self.now) {
            "%-d %B"
        } else {
            "%H:%M"
        };
        self.format(at, pattern)
    }

    /// An HTML `<time>` element. A time within the last hour is shown relative to now, such as "5 min ago".
    pub fn time(&self, time: &Time) -> Safe<String> {
        let at = timestamp(time);
        let is_in_future = at > self.now.after(Duration::from_secs(5));
        let text = match self.now.since(at).as_secs() {
            _ if is_in_future => self.text(time),
            0..5 => "now".to_owned(),
            seconds @ 5..60 => format!("{seconds}\u{a0}s ago"),
            seconds @ 60..3600 => format!("{}\u{a0}min ago", seconds / 60),
            _ => self.text(time),
        };
        self.element(at, &text)
    }

    /// Formats a time that may serve as evidence: `5 Jan 2027 09:07:12 UTC+1`.
    pub fn exact_text(&self, at: Timestamp) -> String {
        format!("{} {}", self.format(at, "%-d %b %Y %H:%M:%S"), self.zone.name_at(at))
    }

    /// A `<time>` element with [`Self::exact_text`].
    pub fn exact(&self, time: &Time) -> Safe<String> {
        let at = timestamp(time);
        self.element(at, &self.exact_text(at))
    }

    /// Rewrites the API's timestamps in a sentence of the server as [`Self::exact_text`]. The times in a quoted rule have
    /// no milliseconds, and so stay as they are.
    pub fn localised(&self, sentence: &str) -> String {
        let mut text = sentence.to_owned();
        for word in sentence.split(' ').map(|word| word.trim_end_matches(['.', ','])) {
            if let Some(at) = Time::parse(word).filter(|at| Time::from(*at).as_str() == word) {
                text = text.replace(word, &self.exact_text(at));
            }
        }
        text
    }

    fn element(&self, at: Timestamp, text: &str) -> Safe<String> {
        let title = self.format(at, "%-d %B %Y, %H:%M:%S UTC") + &self.zone.offset_text(at);
        Safe(format!(r#"<time datetime="{}" title="{title}">{text}</time>"#, Time::from(at)))
    }
}

/// A sentence to append to a notice if some gateways have not confirmed a change. Empty if all have.
pub fn unconfirmed(gateways: &[String]) -> String {
    if gateways.is_empty() {
        return String::new();
    }
    format!(" These gateways have not confirmed the change: {}.", list(gateways))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn money_has_its_currency_first_and_is_never_zero() {
        for (amount, currency, expected) in
            [(0.0, "$", "–"), (0.001, "$", "< $0.01"), (0.03, "$", "$0.03"), (1204.4, "CHF", "CHF 1,204")]
        {
            assert_eq!(money(amount, currency).replace('\u{a0}', " "), expected);
        }
    }

    #[test]
    fn numbers_read_as_the_design_writes_them() {
        for (text, expected) in [
            (count(2_461_300), "2,461,300"),
            (counted(1, "pull"), "1 pull"),
            (counted(3, "registry"), "3 registries"),
            (bytes(999), "999 B"),
            (bytes(999_999), "1.00 MB"),
            (bytes(41_800_000_000_000), "41.8 TB"),
            (bytes(u64::MAX), "18.4 EB"),
            (percent(999, 1000), "> 99 %"),
            (percent(0, 0), "–"),
            (seconds(0.038), "38 ms"),
            (seconds(36_000.0), "10 h"),
            (span(86_400), "24 hours"),
            (list(&["a", "b", "c"]), "a, b and c"),
        ] {
            assert_eq!(text.replace('\u{a0}', " "), expected);
        }
    }

    #[test]
    fn an_exact_time_has_the_offset_that_applied_then() {
        let zone = Zone::parse("60~1774746000:120~1792890000:60").unwrap();
        let clock = LocalClock::new(Time::parse("2027-01-05").unwrap(), zone);
        for (at, expected) in [
            ("2026-03-29T00:59:59Z", "29 Mar 2026 01:59:59 UTC+1"),
            ("2026-03-29T01:00:00Z", "29 Mar 2026 03:00:00 UTC+2"),
            ("2026-10-25T00:30:00Z", "25 Oct 2026 02:30:00 UTC+2"),
            ("2026-10-25T01:30:00Z", "25 Oct 2026 02:30:00 UTC+1"),
        ] {
            assert_eq!(clock.exact_text(Time::parse(at).unwrap()), expected);
        }

        let midnight = clock.midnight(Time::parse("2026-03-29T12:00:00Z").unwrap());
        assert_eq!(Some(midnight), Time::parse("2026-03-28T23:00:00Z"));
    }

    #[test]
    fn the_times_in_a_sentence_are_local_unless_they_are_part_of_a_rule() {
        let clock = LocalClock::new(Timestamp(0), Zone::parse("60").unwrap());
        let rule = "The rule `deny a from 2027-01-05 until 2027-01-06T08:00:00Z for b` applies.";

        assert_eq!(clock.localised(rule), rule);
        assert_eq!(
            clock.localised("From 2027-01-05T08:07:12.345Z to 2027-01-05T23:00:00.000Z."),
            "From 5 Jan 2027 09:07:12 UTC+1 to 6 Jan 2027 00:00:00 UTC+1."
        );
    }

    #[test]
    fn the_first_and_the_last_time_are_shown_in_any_zone() {
        for (zone, at, title) in [
            ("-210", 0, "31 December 1969, 20:30:00 UTC-03:30"),
            ("0", u64::MAX, "31 December 9999, 23:59:59 UTC+00:00"),
            ("840", u64::MAX, "31 December 9999, 23:59:59 UTC+14:00"),
        ] {
            let clock = LocalClock::new(Timestamp(at), Zone::parse(zone).unwrap());

            let Safe(element) = clock.exact(&Timestamp(at).into());
            assert!(element.contains(title), "{element}");
            assert!(clock.midnight(Timestamp(at)) <= Timestamp(at));
        }
    }

    #[test]
    fn today_is_the_day_in_the_zone_of_the_browser() {
        let at = |text| Time::from(Time::parse(text).unwrap());
        let clock = LocalClock::new(timestamp(&at("2026-12-14T08:10:00Z")), Zone::parse("60").unwrap());
        assert_eq!(clock.text(&at("2026-12-13T23:30:00Z")), "00:30");
        assert_eq!(clock.text(&at("2026-12-13T22:30:00Z")), "13 December");
        assert_eq!(clock.text(&at("2027-03-03T12:00:00Z")), "3 March 2027");
    }
}
