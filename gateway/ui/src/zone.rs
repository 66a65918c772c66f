//! The time zone of a browser.
//!
//! `page.js` describes it in a cookie, as an offset followed by the changes of the last years and the next one:
//! `60~1774746000:120~1792890000:60`. Offsets are in minutes east of UTC, and times in seconds since 1970. The server
//! thus needs no database of zones, and always agrees with the visitor's own clock.

use chrono::{DateTime, FixedOffset, NaiveDateTime, Offset as _, Utc};
use roadstead_proto::time::Timestamp;

/// The default is UTC.
#[derive(Debug, Clone, Default)]
pub struct Zone {
    /// Each offset with the time from which it applies, oldest first.
    offsets: Vec<(Timestamp, FixedOffset)>,
}

impl Zone {
    pub fn parse(cookie: &str) -> Option<Self> {
        let mut offsets = Vec::new();
        for part in cookie.split('~') {
            let (seconds, minutes) = part.split_once(':').unwrap_or(("0", part));
            let from = Timestamp(seconds.parse::<u64>().ok()?.checked_mul(1000)?);
            offsets.push((from, FixedOffset::east_opt(i32::from(minutes.parse::<i16>().ok()?) * 60)?));
        }
        Some(Self { offsets })
    }

    fn offset_at(&self, at: Timestamp) -> FixedOffset {
        self.offsets.iter().rfind(|(from, _)| *from <= at).map_or(Utc.fix(), |(_, offset)| *offset)
    }

    pub fn local(&self, at: Timestamp) -> DateTime<FixedOffset> {
        let millis = i64::try_from(at.0).unwrap_or_default();
        DateTime::from_timestamp_millis(millis).unwrap_or_default().with_timezone(&self.offset_at(at))
    }

    /// When the clocks of the zone show `local`. Within the hour of a change, either offset may be used.
    pub fn timestamp(&self, local: NaiveDateTime) -> Timestamp {
        let with_offset = |offset: FixedOffset| {
            let millis = local.and_utc().timestamp_millis() - i64::from(offset.local_minus_utc()) * 1000;
            Timestamp(u64::try_from(millis).unwrap_or_default())
        };
        let estimate = with_offset(self.offset_at(with_offset(Utc.fix())));
        with_offset(self.offset_at(estimate))
    }

    /// The name of the offset at a time, such as `UTC`, `UTC+1` or `UTC-3:30`.
    pub fn name_at(&self, at: Timestamp) -> String {
        let east = self.offset_at(at).local_minus_utc() / 60;
        let sign = if east < 0 { '-' } else { '+' };
        match (east.abs() / 60, east.abs() % 60) {
            (0, 0) => "UTC".to_owned(),
            (hours, 0) => format!("UTC{sign}{hours}"),
            (hours, minutes) => format!("UTC{sign}{hours}:{minutes:02}"),
        }
    }
}
