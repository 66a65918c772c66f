//! Asks the upstream again for a tag that is refused, or that has fallen back because of a recall. The publisher is
//! likely to correct such a tag soon, so it is revalidated as often as a missing tag, whatever its TTL is.

use std::sync::Arc;
use std::time::Duration;

use roadstead_base::headers::loop_detection;
use roadstead_base::limits::concurrency::ClientKey;
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::clock::Clock;
use roadstead_proto::limits;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::inquiry::Inquiry;
use crate::resolve::{ResolveResult, Resolved, Resolver};

pub(super) struct Revalidations {
    resolver: Arc<Resolver>,
    /// How long a refused pull waits for the upstream.
    patience: Duration,
    started: TtlCache<EntryRef, ()>,
}

impl Revalidations {
    pub(super) fn new(resolver: Arc<Resolver>, clock: Arc<dyn Clock>, patience: Duration) -> Self {
        Self { resolver, patience, started: TtlCache::new(limits::NEGATIVE_ANSWERS_MAX, clock) }
    }

    /// Starts a revalidation in the background, unless the upstream has just been asked for the tag.
    pub(super) fn begin_if_due(&self, inquiry: &Inquiry<'_>) -> Option<JoinHandle<ResolveResult>> {
        let tag = inquiry.image_tag()?.clone();
        let checked_at = inquiry.checked_at()?;
        if inquiry.rules.now().since(checked_at) < limits::NOT_HERE_TTL || self.started.get(&inquiry.entry()).is_some()
        {
            return None;
        }
        self.started.insert(inquiry.entry(), (), limits::NOT_HERE_TTL);

        let resolver = Arc::clone(&self.resolver);
        let permit = inquiry.candidate.permit.clone().for_client(ClientKey::Background, None);
        Some(tokio::spawn(loop_detection::carried(async move { resolver.tags.check(&permit, &tag).await })))
    }

    /// Like [`Self::begin_if_due`], and returns the upstream's answer if it arrives in time.
    pub(super) async fn run_if_due(&self, inquiry: &Inquiry<'_>) -> Option<Resolved> {
        timeout(self.patience, self.begin_if_due(inquiry)?).await.ok()?.ok()?.ok()
    }
}
