//! The period that the audit log page shows.

use jiff::civil::DateTime;
use roadstead_proto::time::{DAY, Timestamp};
use roadstead_proto::value_text::{self, WrittenTime};

use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format::{self, LocalClock};

/// The format of an `<input type="datetime-local">`.
const FIELD: &str = "%Y-%m-%dT%H:%M";

/// The query names the start as `from`, or as the number of `days` before the end. It names the end as `to`.
pub(super) struct Period {
    pub(super) from: Timestamp,
    /// `None` means now.
    pub(super) to: Option<Timestamp>,
    /// Set if the query names neither `from` nor `to`.
    last_days: Option<u32>,
}

impl Period {
    pub(super) fn of(query: &Fields, clock: &LocalClock) -> Result<Self> {
        let from = time(query, "from", clock)?;
        let to = time(query, "to", clock)?;
        let days = query.parsed("days").unwrap_or(7_u32).clamp(1, 400);

        let last_days = (from.is_none() && to.is_none()).then_some(days);
        Ok(Self { from: from.unwrap_or(to.unwrap_or(clock.now).before(days * DAY)), to, last_days })
    }

    /// Sets the form's fields to this period, whichever way the query has named it.
    pub(super) fn fill_in(&self, fields: Fields, clock: &LocalClock) -> Fields {
        let to = self.to.map(|to| clock.format(to, FIELD)).unwrap_or_default();
        fields.with("from", clock.format(self.from, FIELD)).with("to", to)
    }

    /// The end of a sentence, such as `in the last 7 days`.
    pub(super) fn phrase(&self, clock: &LocalClock) -> String {
        match (self.last_days, self.to) {
            (Some(days), _) => format!("in the last {}", format::span((days * DAY).as_secs())),
            (None, None) => format!("since {}", clock.exact_text(self.from)),
            (None, Some(to)) => format!("between {} and {}", clock.exact_text(self.from), clock.exact_text(to)),
        }
    }
}

/// Parses a time with an offset, or a time or a day in the browser's zone. As the end of a period, a day is included.
fn time(query: &Fields, name: &'static str, clock: &LocalClock) -> Result<Option<Timestamp>> {
    let Some(text) = query.optional(name) else { return Ok(None) };

    let local = match value_text::written_time(&text) {
        Some(WrittenTime::Exact(at)) => return Ok(Some(at)),
        Some(WrittenTime::Local(local)) => local,
        Some(WrittenTime::Date(date)) if name == "to" => DateTime::from(date).saturating_add(DAY),
        Some(WrittenTime::Date(date)) => date.into(),
        None => return Err(PageError::field(name, "must be a date and a time")),
    };
    Ok(Some(clock.zone.timestamp(local)))
}

#[cfg(test)]
mod tests {
    use roadstead_api::Time;

    use super::*;
    use crate::zone::Zone;

    #[test]
    fn a_period_is_in_the_zone_of_the_browser_and_the_form_shows_it() {
        let clock = LocalClock::new(Time::parse("2027-01-05").unwrap(), Zone::parse("120~1792890000:60").unwrap());
        for (query, from, to, shown_from) in [
            ("days=28", "2026-12-08", None, "2026-12-08T01:00"),
            ("from=2026-10-01&to=2026-10-31", "2026-09-30T22:00:00Z", Some("2026-10-31T23:00:00Z"), "2026-10-01T00:00"),
            ("from=2026-12-01T08:30", "2026-12-01T07:30:00Z", None, "2026-12-01T08:30"),
            ("from=2026-12-01T08:30:00Z", "2026-12-01T08:30:00Z", None, "2026-12-01T09:30"),
            ("from=2026-12-01T08:30-02:00", "2026-12-01T10:30:00Z", None, "2026-12-01T11:30"),
        ] {
            let period = Period::of(&Fields::parse(query.as_bytes()), &clock).ok().unwrap();

            assert_eq!((Some(period.from), period.to), (Time::parse(from), to.and_then(Time::parse)), "{query}");
            assert_eq!(period.fill_in(Fields::default(), &clock).text("from"), shown_from);
        }
        assert!(Period::of(&Fields::of("to", "soon"), &clock).is_err());
    }
}
