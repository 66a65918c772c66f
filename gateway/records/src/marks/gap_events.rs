//! Adds the gaps that only the marks know to an export of the audit log, which has no other place for them.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_api::{AuditEvent, EventKind, GAP_ACTION, Record, RecordGap, iso8601};
use roadstead_proto::records::coverage::Coverage;
use roadstead_proto::records::marks::Gap;
use roadstead_proto::time::Timestamp;

use crate::audit::read::{AuditError, EventStream};
use crate::audit::record::ChangeRecord;

/// Appends an event for each gap of `coverage`, unless the log has already told of it. `from` is the start of the period.
pub fn with_gap_events(events: EventStream, coverage: Coverage, from: Timestamp) -> EventStream {
    let Coverage { gaps, until, .. } = coverage;
    let batches = stream::try_unfold(Some((events, gaps)), move |state| async move {
        let Some((mut events, mut gaps)) = state else { return Ok::<_, AuditError>(None) };
        let Some(batch) = events.try_next().await? else {
            return Ok(Some((gaps.iter().map(|gap| event(gap, from, until)).collect(), None)));
        };

        for logged in batch.iter().filter(|event| event.kind == EventKind::Gap) {
            gaps.retain(|gap| !includes(logged.first(), gap));
        }
        Ok(Some((batch, Some((events, gaps)))))
    });
    batches.boxed()
}

fn includes(logged: &Record, gap: &Gap) -> bool {
    let first = logged.first_at.as_deref().and_then(iso8601::parse);
    gap.gateway.as_ref() == Some(&logged.gateway)
        && first.is_some_and(|first| first <= gap.from)
        && logged.time().is_some_and(|last| last.after(Duration::from_millis(1)) >= gap.to)
}

fn event(gap: &Gap, from: Timestamp, until: Timestamp) -> AuditEvent {
    let first_at = gap.from.max(from);
    let change = ChangeRecord::by_system(gap.to.min(until).max(first_at), GAP_ACTION, RecordGap::from(gap).sentence());
    let line = change.line(gap.gateway.as_deref().unwrap_or("-"));
    let record = Record { first_at: Some(iso8601::format(first_at)), ..line };
    AuditEvent::new(first_at.into(), EventKind::Gap, 1, vec![record])
}
