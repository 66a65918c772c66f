//! When a tag is served by an upstream that is not the first in the registry's order, the earlier ("higher") upstreams
//! are asked for it again. This happens in the background of pulls, at growing intervals. An image that appears at a
//! higher upstream is then served from there. One gateway sends the request, and the others read the answer from the
//! metadata.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::Permit;
use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::lease::TagOutcome;
use roadstead_proto::cache::recheck_interval::Absence;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::time::Timestamp;
use roadstead_upstream::error::{MissKind, UpstreamAnswer};
use roadstead_upstream::health::source::Circuit;
use roadstead_upstream::protocol::deadline::Deadline;
use tokio_util::task::TaskTracker;
use tracing::{debug, info};

use super::freshness::{CachedCopies, absence};
use super::tag_request::TagRequest;
use crate::fetch::error::FetchError;

/// A tag may be served by a low-priority upstream because the higher-priority ones did not have it. This periodically
/// asks those upstreams for the tag again.
pub(super) struct HigherUpstreams {
    pub(super) copies: Arc<CachedCopies>,
    /// How long an upstream may take to answer.
    pub(super) timeout: Duration,
    pub(super) tasks: TaskTracker,
    pub(super) slots: ConcurrencyLimits<GroupId>,
}

impl HigherUpstreams {
    /// The upstreams before the serving one in the lookup order did not have the tag. This asks them again, in the
    /// background. An upstream is skipped if it was asked too recently.
    pub(super) fn recheck(self: &Arc<Self>, permit: &Permit, tag: &Tag, now: Timestamp) {
        for (position, view) in permit.registry().upstreams.iter().enumerate() {
            let cached = self.copies.metadata.tag(view, permit.repository(), tag);
            let Some(absence) = absence(permit, view, &cached.get(permit.registry_id())) else { return };
            if !self.is_due(permit, view, &absence, now) {
                continue;
            }

            // If too many background requests are running, give up. A later pull tries again.
            let Some(running) = self.slots.try_take(&permit.group()) else { return };
            // Noting the attempt now keeps other pulls from asking the same upstream.
            let times = absence.times.saturating_add(1);
            cached.set_absence(permit.registry_id(), Absence { asked_at: now, times, ..absence }, permit.routing());

            let higher_upstreams = Arc::clone(self);
            let permit = permit.clone();
            let tag = tag.clone();
            self.tasks.spawn(async move {
                let _running = running;
                if let Err(error) = higher_upstreams.recheck_upstream(&permit, &tag, position).await {
                    let repository = permit.repository();
                    debug!(error = error.detail(), %repository, %tag, "cannot recheck a higher-priority upstream for a \
                         tag");
                }
            });
        }
    }

    fn is_due(&self, permit: &Permit, view: &UpstreamView, absence: &Absence, now: Timestamp) -> bool {
        let client = &self.copies.client;
        let interval = absence.pause(view.upstream.settings.ttl);
        now.since(absence.asked_at) >= interval && !client.is_paused(view, Circuit::Manifests, permit.repository())
    }

    /// Asks the upstream at `position` whether it has the tag by now, unless another gateway has just asked.
    async fn recheck_upstream(&self, permit: &Permit, tag: &Tag, position: usize) -> Result<(), FetchError> {
        let copies = &self.copies;
        let registry = permit.registry();
        let repository = permit.repository();
        let view = &registry.upstreams[position];

        let deadline = Deadline::of_one(permit.requester(), self.timeout);
        let mut request = copies.manifests.request(permit, view, Reference::Tag(tag.clone()), &deadline).await?;
        if !request.is_coordinated() {
            return Ok(());
        }

        let route = copies.metadata.route(permit, tag, Consistency::Linearizable).await;
        let recorded = match route {
            Some(route) if route.routing == permit.routing() => route.not_here,
            _ => Vec::new(),
        };
        let state = &copies.read(permit, tag).await;
        if let Some(absence) = recorded.iter().find(|absence| absence.upstream == view.upstream.id)
            && !self.is_due(permit, view, absence, copies.clock.now())
        {
            let (_, cached) = &state.upstreams[position];
            cached.set_absence(permit.registry_id(), *absence, permit.routing());
            return Ok(());
        }

        let tag_request = TagRequest { copies, permit, state, position, is_forced: false };
        if tag_request.fresh_copy().await.is_some() {
            return Ok(());
        }
        match tag_request.get(&mut request).await? {
            UpstreamAnswer::Here(_) => info!(
                registry = %registry.label, %repository, %tag, upstream = %view.label,
                "a higher-priority upstream has the tag again and serves it from now on"
            ),
            UpstreamAnswer::NotHere(miss) => {
                let forbidden = miss.kind == MissKind::Forbidden;
                request.record(TagOutcome::NotHere { forbidden, registry: Some(registry.registry.id) });
            }
        }
        Ok(())
    }
}
