//! Refreshes a tag in the background if it is pulled shortly before its TTL ends. No client waits for the refresh.
//! In the diagram, time runs from left to right, and refreshes start in the shaded part:
//!
//! ```text
//!   confirmed                                      9/10         TTL
//!      │──────────────── fresh, nothing happens ─────│▒▒▒▒▒▒▒▒│──│ expired: the next pull asks the upstream
//!                                                    └ each gateway has its own time in this window
//! ```
//!
//! The time is derived from (tag, gateway, confirmation), so that the gateways of a fleet do not ask at once. The first
//! gateway records the answer, and the others read the record instead of sending a request. A failed refresh is not
//! repeated: the first pull after the end of the TTL asks the upstream.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::Permit;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::{EntryRef, TagEntry};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::time::Timestamp;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::health::source::Circuit;
use tokio_util::task::TaskTracker;
use tracing::debug;

use super::upstream_lookup::UpstreamLookups;
use crate::cluster::jitter::jitter;
use crate::cluster::session::Session;
use crate::fetch::error::FetchError;
use crate::metrics::CacheMetrics;

/// A pull triggers a background refresh of its tag during the last tenth of the tag's TTL, for example the last
/// 2.4 of 24 hours. That is long enough for a regularly used tag to be pulled at least once. It is short enough to
/// cause only about 10 % more upstream requests.
const REFRESH_WINDOW_DIVISOR: u32 = 10;

/// Each gateway refreshes a tag at a different time within a window before the tag expires. These times are spread over
/// this percentage of the window. The rest of the window leaves time for the upstream to answer.
const JITTER_PERCENT: u32 = 80;

/// The age at which a cached tag with this TTL is due for a background refresh. `jitter`, from 0 to 999, makes the
/// age differ between gateways.
fn due_from(ttl: Duration, jitter: u32) -> Duration {
    let window = ttl / REFRESH_WINDOW_DIVISOR;
    ttl - window + window * JITTER_PERCENT / 100 * jitter / 1000
}

/// Refreshes tags before their TTL ends.
pub(super) struct RefreshAhead {
    pub(super) client: Arc<UpstreamClient>,
    pub(super) lookups: Arc<UpstreamLookups>,
    pub(super) session: Arc<Session>,
    pub(super) metrics: CacheMetrics,
    pub(super) tasks: TaskTracker,
    pub(super) slots: ConcurrencyLimits<GroupId>,
    /// The tags for which a background refresh was started, each with its `checked_at` time at that moment. A tag is
    /// not refreshed again until that time changes, so a failed refresh is not repeated.
    pub(super) refreshed: Cache<EntryRef, Timestamp>,
}

impl RefreshAhead {
    /// Starts the refresh of a tag that was just served, if it is due.
    pub(super) fn refresh_if_due(
        self: &Arc<Self>,
        permit: &Permit,
        tag: &Tag,
        view: &Arc<UpstreamView>,
        entry: &TagEntry,
        now: Timestamp,
    ) {
        let (configured, _) = view.upstream.settings.lifetime(tag);
        let age = now.since(entry.checked_at);
        // Nearly every pull returns here, because the tag is not close to expiry.
        //
        // An expired tag is not refreshed either. The gateway serves such a tag only to save the last of the upstream's
        // rate limit, and a refresh would defeat that.
        if configured.is_zero() || age < due_from(configured, 0) || age >= configured {
            return;
        }

        let ttl = self.client.ttl(view, tag, entry.checked_at, now);
        let gateway = &self.session.gateway().0;
        let name = &permit.entry(view.upstream.id, Reference::Tag(tag.clone()));
        let was_tried = self.refreshed.get(name).is_some_and(|confirmed| confirmed == entry.checked_at);
        if was_tried
            || age < due_from(ttl, jitter((name, gateway, entry.checked_at)))
            || self.client.is_paused(view, Circuit::Manifests, permit.repository())
        {
            return;
        }

        // If too many background requests are running, give up. A later pull tries again.
        let Some(running) = self.slots.try_take(&permit.group()) else { return };
        self.refreshed.insert(name.clone(), entry.checked_at);

        let refresh_ahead = Arc::clone(self);
        let permit = permit.clone();
        let tag = tag.clone();
        let confirmed = entry.checked_at;
        self.tasks.spawn(async move {
            let _running = running;
            refresh_ahead.refresh(&permit, &tag, confirmed).await;
        });
    }

    async fn refresh(&self, permit: &Permit, tag: &Tag, confirmed: Timestamp) {
        let state = self.lookups.copies.read(permit, tag).await;
        // The upstream is not asked if another gateway has checked the tag since `confirmed`. However, the metadata may
        // hold a slightly later time than `confirmed` for that same old check. To tell the two apart, a check counts as
        // new only if it is closer to now than to `confirmed`.
        let newer_than = confirmed.after(self.lookups.copies.clock.now().since(confirmed) / 2);
        let result = self.lookups.join(permit, &state, Some(newer_than)).await;
        let outcome = match result.map(|resolved| resolved.status) {
            Ok(CacheStatus::Revalidated) => "same",
            Ok(CacheStatus::Miss | CacheStatus::KnownDigest) => "moved",
            Ok(CacheStatus::Stale { reason: "not-found", .. })
            | Err(FetchError::NotFound | FetchError::Withdrawn { .. }) => "gone",
            Ok(CacheStatus::Stale { .. }) | Err(_) => "failed",
            Ok(_) => "elsewhere",
        };

        debug!(repository = %permit.repository(), %tag, outcome, "tag refreshed ahead");
        self.metrics.refreshes.add(outcome, 1);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use roadstead_proto::configuration::registry::UpstreamId;

    use super::*;

    fn name(tag: u32) -> EntryRef {
        let reference = format!("v{tag}").parse().unwrap();
        EntryRef { upstream: UpstreamId(1), repository: "a".parse().unwrap(), reference }
    }

    #[test]
    fn the_gateways_of_a_fleet_refresh_at_different_times() {
        let jitters: Vec<u32> =
            (0..1000).map(|gateway| jitter((name(1), format!("gateway-{gateway}"), Timestamp(5)))).collect();
        for tenth in 0..10 {
            let count = jitters.iter().filter(|jitter| *jitter / 100 == tenth).count();
            assert!((60..140).contains(&count), "{count} of 1000 in tenth {tenth}");
        }
        assert_ne!(jitter((name(1), "a", Timestamp(5))), jitter((name(2), "a", Timestamp(5))));
        assert_ne!(jitter((name(1), "a", Timestamp(5))), jitter((name(1), "a", Timestamp(6))));
        assert_eq!(
            jitter((name(1), "a", Timestamp(5))),
            jitter((name(1), "a", Timestamp(5))),
            "the time does not change between pulls"
        );
    }

    proptest! {
        #[test]
        fn refreshes_are_due_in_the_last_tenth_of_the_ttl(seconds in 60u64..100_000_000, jitter in 0u32..1000) {
            let ttl = Duration::from_secs(seconds);
            let due = due_from(ttl, jitter);
            prop_assert!(due >= ttl - ttl / REFRESH_WINDOW_DIVISOR);
            prop_assert!(due < ttl - ttl / 100);
        }
    }
}
