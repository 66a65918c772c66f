//! Fetches tag lists from the upstreams that serve hardened (security-minimised) images. The lists are fetched in the
//! background and cached for hours.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use roadstead_base::limits::concurrency::{ConcurrencyLimits, Requester, Requesters};
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_base::single_flight::SingleFlight;
use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::CredentialId;
use roadstead_proto::epoch::Epoch;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::limits;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::error::UpstreamAnswer;
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::requests::list_requests;
use tokio::time::Instant;
use tracing::warn;

use super::counterparts::Candidate;

/// How long a tag list is cached. Hours are acceptable, because catalogues of hardened images gain a version only every
/// few weeks.
const HARDENED_TAGS_TTL: Duration = Duration::from_hours(6);
/// Memory for all cached tag lists, in bytes: twice the largest list that an upstream may send.
const LISTS_MEMORY: u64 = 32 * 1024 * 1024;
/// Maximum number of tag lists that one group fetches at once. It is low because pulls share the connections and the
/// upstream's rate limit.
const RUNNING_PER_GROUP: usize = 4;
/// The maximum number of running or queued tag list fetches per group. Further lists are fetched when the report is
/// next requested.
const STARTED_PER_GROUP: usize = 512;
/// How many groups can use their full share of tag list fetches at the same time. The overall limits are the per-group
/// limits multiplied by this.
const GROUPS_AT_ONCE: usize = 4;

static UNLISTED: LogLimit = LogLimit::new();

type TagListKey = (UpstreamId, Epoch, CredentialId, RepositoryName);

#[derive(Debug, Clone)]
pub(super) enum TagList {
    /// The repository's tags, sorted. Empty if the upstream does not have the repository.
    Listed(Arc<[Tag]>),
    Failed,
}

/// Fetches and caches lists of tags for reports.
pub struct TagLists {
    client: Arc<UpstreamClient>,
    cached: TtlCache<TagListKey, TagList>,
    /// The upstreams that recently failed to deliver a tag list. No further lists are requested from them until the
    /// entry expires.
    failing: TtlCache<UpstreamId, ()>,
    flights: SingleFlight<TagListKey, ()>,
    started: ConcurrencyLimits<GroupId>,
    running: ConcurrencyLimits<GroupId>,
}

fn key(Candidate { view, repository, .. }: &Candidate) -> TagListKey {
    (view.upstream.id, view.upstream.epoch, view.source.credential, repository.clone())
}

fn weight(_: &TagListKey, list: &TagList) -> u32 {
    const OVERHEAD: usize = 400;
    let tags = match list {
        // Each tag takes the length of its text, plus 32 bytes for the two reference counts and the pointer of its
        // `Arc`.
        TagList::Listed(tags) => tags.iter().map(|tag| tag.as_str().len() + 32).sum(),
        TagList::Failed => 0,
    };
    u32::try_from(OVERHEAD + tags).unwrap_or(u32::MAX)
}

impl TagLists {
    pub fn new(client: Arc<UpstreamClient>, clock: Arc<dyn Clock>) -> Self {
        Self {
            client,
            failing: TtlCache::new(limits::SOURCES_IN_MEMORY, Arc::clone(&clock)),
            cached: TtlCache::weighed(LISTS_MEMORY, clock, weight),
            flights: SingleFlight::default(),
            started: ConcurrencyLimits::new(GROUPS_AT_ONCE * STARTED_PER_GROUP, STARTED_PER_GROUP),
            running: ConcurrencyLimits::new(GROUPS_AT_ONCE * RUNNING_PER_GROUP, RUNNING_PER_GROUP),
        }
    }

    /// Returns the cached tag list of the candidate's repository. `None` if it has not been fetched yet.
    pub(super) fn get(&self, candidate: &Candidate) -> Option<TagList> {
        self.cached.get(&key(candidate))
    }

    /// Fetches the tag lists of the candidates' repositories that are not cached yet. Waits no longer than `until`.
    /// Unfinished fetches continue in the background.
    pub(super) async fn load(&self, candidates: Vec<&Candidate>, until: Instant) {
        let mut missing = HashMap::new();
        for candidate in candidates {
            if missing.len() < STARTED_PER_GROUP && candidate.tag.is_none() && self.get(candidate).is_none() {
                missing.insert(key(candidate), candidate);
            }
        }

        let mut fetches = Vec::new();
        for candidate in missing.into_values() {
            fetches.push(self.fetch(candidate));
        }
        let _ = tokio::time::timeout_at(until, join_all(fetches)).await;
    }

    async fn fetch(&self, candidate: &Candidate) {
        let view = Arc::clone(&candidate.view);
        let repository = candidate.repository.clone();
        let group = view.pulling_group();
        let client = Arc::clone(&self.client);
        let cached = self.cached.clone();
        let failing = self.failing.clone();
        let started = self.started.clone();
        let running = self.running.clone();
        let list_key = key(candidate);

        let work = move |requesters: Requesters| async move {
            let Some(_started) = started.try_take(&group) else { return };
            let _running = running.take(&group).await;

            // Skip an upstream that has just failed, or whose rate limit is nearly used up: the remaining requests are
            // reserved for pulls.
            if failing.get(&view.upstream.id).is_some() || client.is_rate_budget_low(&view) {
                return cached.insert(list_key, TagList::Failed, limits::REFETCH_PAUSE);
            }

            let deadline = Deadline::of(&requesters, limits::LIST_TIMEOUT);
            let mut tags = match list_requests::tags(&client, &view, &repository, &deadline).await {
                Ok(UpstreamAnswer::Here(tags)) => tags,
                Ok(UpstreamAnswer::NotHere(_)) => Vec::new(),
                Err(error) => {
                    if UNLISTED.allows() {
                        warn!(upstream = %view.label, %repository, %error, "a hardened upstream did not list its tags, \
                             so the adoption report may miss hardened equivalents");
                    }
                    failing.insert(view.upstream.id, (), limits::REFETCH_PAUSE);
                    return cached.insert(list_key, TagList::Failed, limits::REFETCH_PAUSE);
                }
            };

            tags.sort_unstable();
            cached.insert(list_key, TagList::Listed(tags.into()), HARDENED_TAGS_TTL);
        };

        // The error is ignored. If the fetch task is aborted, no tag list is cached, and the report shows the affected
        // images as not checked.
        let _ = self.flights.run_for(Requester::background(group), key(candidate), work).await;
    }
}
