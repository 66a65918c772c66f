//! The time zone of a browser.
//!
//! `page.js` describes it in a cookie, as an offset followed by the changes of the last years and the next one:
//! `60~1774746000:120~1792890000:60`. Offsets are in minutes east of UTC, and times in seconds since 1970. The server
//! thus needs no database of zones, and always agrees with the visitor's own clock.

use jiff::SignedDuration;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use roadstead_proto::time::Timestamp;

/// The default is UTC.
#[derive(Debug, Clone, Default)]
pub struct Zone {
    /// Each offset with the time from which it applies, oldest first.
    offsets: Vec<(Timestamp, Offset)>,
}

impl Zone {
    pub fn parse(cookie: &str) -> Option<Self> {
        let mut offsets = Vec::new();
        for part in cookie.split('~') {
            let (seconds, minutes) = part.split_once(':').unwrap_or(("0", part));
            let from = Timestamp(seconds.parse::<u64>().ok()?.checked_mul(1000)?);
            offsets.push((from, Offset::from_seconds(i32::from(minutes.parse::<i16>().ok()?) * 60).ok()?));
        }
        Some(Self { offsets })
    }

    /// How far the clocks of the zone are ahead of UTC at a time.
    fn offset_at(&self, at: Timestamp) -> SignedDuration {
        let offset = self.offsets.iter().rfind(|(from, _)| *from <= at).map_or(Offset::UTC, |(_, offset)| *offset);
        offset.duration_since(Offset::UTC)
    }

    /// What the clocks of the zone show at a time.
    pub fn local(&self, at: Timestamp) -> DateTime {
        at.to_utc().saturating_add(self.offset_at(at))
    }

    /// When the clocks of the zone show `local`. Within the hour of a change, either offset may be used.
    pub fn timestamp(&self, local: DateTime) -> Timestamp {
        let with_offset =
            |offset: SignedDuration| Timestamp::from_utc(local.saturating_sub(offset)).unwrap_or_default();
        let estimate = with_offset(self.offset_at(with_offset(SignedDuration::ZERO)));
        with_offset(self.offset_at(estimate))
    }

    /// The offset at a time as in RFC 3339, such as `+00:00` or `-03:30`.
    pub fn offset_text(&self, at: Timestamp) -> String {
        let east = self.offset_at(at).as_mins();
        let sign = if east < 0 { '-' } else { '+' };
        format!("{sign}{:02}:{:02}", east.abs() / 60, east.abs() % 60)
    }

    /// The name of the offset at a time, such as `UTC`, `UTC+1` or `UTC-3:30`.
    pub fn name_at(&self, at: Timestamp) -> String {
        let east = self.offset_at(at).as_mins();
        let sign = if east < 0 { '-' } else { '+' };
        match (east.abs() / 60, east.abs() % 60) {
            (0, 0) => "UTC".to_owned(),
            (hours, 0) => format!("UTC{sign}{hours}"),
            (hours, minutes) => format!("UTC{sign}{hours}:{minutes:02}"),
        }
    }
}
