//! Numbers, sizes, durations and times as text. Units are decimal, and follow a no-break space.

use std::borrow::Borrow;
use std::time::Duration;

use askama::filters::Safe;
use chrono::{DateTime, Datelike as _, FixedOffset, NaiveTime, Offset as _, Utc};
use roadstead_api::Time;
pub use roadstead_proto::text::abbreviated;
use roadstead_proto::time::Timestamp;

pub const HOUR: Duration = Duration::from_secs(3600);
pub const DAY: Duration = Duration::from_secs(24 * 3600);

/// `61,204`. Numbers are borrowed because templates pass references.
pub fn count(number: impl Borrow<u64>) -> String {
    let digits = number.borrow().to_string();
    let groups: Vec<_> = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy).collect();
    groups.join(",")
}

/// `1 pull`, `2 pulls`, `3 registries`.
pub fn counted(number: impl Borrow<u64>, noun: &str) -> String {
    match (*number.borrow(), noun.strip_suffix("ry")) {
        (1, _) => format!("1 {noun}"),
        (number, Some(stem)) => format!("{} {stem}ries", count(number)),
        (number, None) => format!("{} {noun}s", count(number)),
    }
}

/// `1.00 TB`, `41.8 GB`, `412 MB`.
pub fn bytes(number: impl Borrow<u64>) -> String {
    roadstead_proto::text::size(*number.borrow()).replace(' ', "\u{a0}")
}

/// `96 %`. Only nothing is 0 %, and only everything 100 %.
pub fn percent(part: impl Borrow<u64>, whole: impl Borrow<u64>) -> String {
    let (part, whole) = (*part.borrow(), *whole.borrow());
    match (share(part, whole) * 100.0).round() {
        _ if whole == 0 => "–".to_owned(),
        0.0 if part > 0 => "<\u{a0}1\u{a0}%".to_owned(),
        100.0 if part < whole => ">\u{a0}99\u{a0}%".to_owned(),
        rounded => format!("{rounded}\u{a0}%"),
    }
}

/// From 0 to 1.
pub fn share(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { (part as f64 / whole as f64).min(1.0) }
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

/// A setting, in the largest unit that divides it: `90 seconds`, `24 hours`, `7 days`.
pub fn span(seconds: impl Borrow<u64>) -> String {
    match *seconds.borrow() {
        seconds if seconds % 86_400 == 0 && seconds > 86_400 => counted(seconds / 86_400, "day"),
        seconds if seconds % 3600 == 0 => counted(seconds / 3600, "hour"),
        seconds if seconds % 60 == 0 => counted(seconds / 60, "minute"),
        seconds => counted(seconds, "second"),
    }
}

/// `$0.03`, `$1,204`, `CHF 12`. Less than a cent is not rounded to nothing.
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

/// An account or a team of the API, with its name first: `token:shop` is `shop (token)`.
pub fn account(account: impl AsRef<str>) -> String {
    match account.as_ref().split_once(':') {
        Some(("job", name)) if name.contains(" job ") => name.to_owned(),
        Some((kind @ ("token" | "job" | "person"), name)) => format!("{name} ({kind})"),
        _ => account.as_ref().to_owned(),
    }
}

/// `a`, `a and b`, `a, b and c`.
pub fn list<T: Borrow<str>>(items: &[T]) -> String {
    match items {
        [first @ .., last] if !first.is_empty() => format!("{} and {}", first.join(", "), last.borrow()),
        _ => items.join(""),
    }
}

/// Gives a message of the API a capital letter and a full stop.
pub fn sentence(text: &str) -> String {
    let mut characters = text.chars();
    let Some(first) = characters.next() else { return String::new() };
    format!("{}{}{}", first.to_uppercase(), characters.as_str(), if text.ends_with(['.', '?']) { "" } else { "." })
}

/// The first characters of a request ID, or of a digest without its algorithm.
pub fn short_id(id: &str) -> String {
    id.rsplit(':').next().unwrap_or(id).chars().take(12).collect()
}

pub fn timestamp(time: &Time) -> Timestamp {
    Time::parse(time.as_str()).unwrap_or(Timestamp(0))
}

/// The time of a request, and the time zone of its browser.
#[derive(Debug, Clone, Copy)]
pub struct LocalClock {
    pub now: Timestamp,
    zone: FixedOffset,
}

impl LocalClock {
    pub fn new(now: Timestamp, minutes_east: i16) -> Self {
        Self { now, zone: FixedOffset::east_opt(i32::from(minutes_east) * 60).unwrap_or(Utc.fix()) }
    }

    pub fn seconds_east(&self) -> i32 {
        self.zone.local_minus_utc()
    }

    fn local(&self, at: Timestamp) -> DateTime<FixedOffset> {
        let millis = i64::try_from(at.0).unwrap_or_default();
        DateTime::from_timestamp_millis(millis).unwrap_or_default().with_timezone(&self.zone)
    }

    /// Formats with a pattern of `strftime`.
    pub fn format(&self, at: Timestamp, pattern: &'static str) -> String {
        self.local(at).format(pattern).to_string()
    }

    /// When the day of this time began.
    pub fn midnight(&self, at: Timestamp) -> Timestamp {
        at.before((self.local(at).time() - NaiveTime::MIN).to_std().unwrap_or_default())
    }

    /// A time before now, for a query of the API.
    pub fn before(&self, span: Duration) -> Time {
        self.now.before(span).into()
    }

    /// `09:07` today, else `3 November`, with the year if it is another one.
    pub fn text(&self, time: &Time) -> String {
        let at = timestamp(time);
        let pattern = match self.local(at) {
            local if local.year() != self.local(self.now).year() => "%-d %B %Y",
            _ if self.midnight(at) != self.midnight(self.now) => "%-d %B",
            _ => "%H:%M",
        };
        self.format(at, pattern)
    }

    /// A `<time>` element that is relative within the last hour.
    pub fn time(&self, time: &Time) -> Safe<String> {
        let at = timestamp(time);
        let text = match self.now.since(at).as_secs() {
            _ if at > self.now.after(Duration::from_secs(5)) => self.text(time),
            0..5 => "now".to_owned(),
            seconds @ 5..60 => format!("{seconds}\u{a0}s ago"),
            seconds @ 60..3600 => format!("{}\u{a0}min ago", seconds / 60),
            _ => self.text(time),
        };
        self.element(at, &text)
    }

    /// A `<time>` element with seconds, for logs.
    pub fn exact(&self, time: &Time) -> Safe<String> {
        let at = timestamp(time);
        let is_today = self.midnight(at) == self.midnight(self.now);
        self.element(at, &self.format(at, if is_today { "%H:%M:%S" } else { "%-d %b %H:%M:%S" }))
    }

    fn element(&self, at: Timestamp, text: &str) -> Safe<String> {
        let title = self.format(at, "%-d %B %Y, %H:%M:%S UTC%:z");
        Safe(format!(r#"<time datetime="{}" title="{title}">{text}</time>"#, Time::from(at)))
    }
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
    fn today_is_the_day_in_the_zone_of_the_browser() {
        let at = |text| Time::from(Time::parse(text).unwrap());
        let clock = LocalClock::new(timestamp(&at("2026-12-14T08:10:00Z")), 60);
        assert_eq!(clock.text(&at("2026-12-13T23:30:00Z")), "00:30");
        assert_eq!(clock.text(&at("2026-12-13T22:30:00Z")), "13 December");
        assert_eq!(clock.text(&at("2027-03-03T12:00:00Z")), "3 March 2027");
    }
}
