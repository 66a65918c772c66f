//! The tags of a repository, from the first upstream that has the repository. A list is fresh for the
//! upstream's TTL, but at most a minute. After that it is requested again, once for all clients, and served stale if the
//! upstream fails.
//!
//! The list is fetched completely, then sorted and paginated by the gateway, because registries paginate differently.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use roadstead_access::authorization::{Candidate, Permit, Standing};
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_base::single_flight::{FlightRole, SingleFlight};
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::CredentialId;
use roadstead_proto::epoch::Epoch;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::time::Monotonic;
use roadstead_proto::{limits, trace};
use roadstead_upstream::error::{MissKind, UpstreamAnswer, UpstreamDenial, UpstreamFault, UpstreamMiss};
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::requests::list_requests;
use roadstead_upstream::{FAILING_WAIT, UpstreamClient};

use super::Lister;
use crate::fetch::error::{FetchError, upstream_fault};
use crate::fetch::fallthrough::{Wanted, ask_in_order, unless_fetched_before};
use crate::resolve::Plan;

/// Bytes of memory for all lists.
const LISTING_MEMORY: u64 = 16 * 1024 * 1024;

pub(super) type ListKey = (UpstreamId, Epoch, RepositoryName);
/// The tags of a repository, sorted bytewise and without duplicates.
pub(super) type Tags = Arc<[Tag]>;

#[derive(Debug, Clone)]
pub struct TagsList {
    /// Sorted by bytes, without duplicates.
    pub tags: Arc<[Tag]>,
    pub upstream: UpstreamId,
    /// How the list was obtained.
    pub status: CacheStatus,
}

/// Which part of a list a client requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListPart {
    Start,
    /// A later page. It comes from the list that the client has begun to read, so that the upstream's whole list is not
    /// fetched again for each page.
    Continuation,
}

/// An upstream's answer to the request for a list.
#[derive(Clone)]
struct FetchedList {
    answer: UpstreamAnswer<Tags>,
    /// A list is stale once the credentials have changed.
    credential: CredentialId,
    asked_at: Monotonic,
}

impl Lister {
    /// All tags of a repository, from a single upstream. Tags of different upstreams are never mixed, because they may
    /// name different images.
    pub(super) async fn all_tags(&self, permit: &Permit, part: ListPart) -> Result<TagsList, FetchError> {
        match self.upstream_tags(permit, part).await {
            Ok(list) if list.status.is_outage() => Ok(self.with_stored_tags(permit, list).await),
            Ok(list) => Ok(list),
            Err(error) => self.only_stored_tags(permit, &error).await.ok_or(error),
        }
    }

    /// Notes that a list has been served, which can give its name a source.
    pub async fn note_served(&self, plan: &Plan, candidate: &Candidate, list: &TagsList) {
        let has_missed = |candidate: &Candidate, view: &UpstreamView| {
            let key = (view.upstream.id, view.upstream.epoch, candidate.permit.repository().clone());
            self.tags.cached.last(&key).is_some_and(|last| matches!(last.answer.answer, UpstreamAnswer::NotHere(_)))
        };
        // Some registries answer with an empty list for any name.
        if !list.tags.is_empty()
            && let Some(source) = plan.source_after(candidate, list.upstream, &has_missed)
        {
            self.resolver.sources.record(plan, source).await;
        }
    }

    async fn upstream_tags(&self, permit: &Permit, part: ListPart) -> Result<TagsList, FetchError> {
        let repository = permit.repository();
        let upstreams = &permit.registry().upstreams;
        ask_in_order(&self.client, permit, Wanted::TagList, upstreams, |position, view| async move {
            let has_stored_tags = async || !self.stored_tags(permit, view).await.is_empty();
            match self.tags.get_or_fetch(&self.client, permit, view, part, has_stored_tags()).await? {
                // An empty or outdated list does not show that the upstream has begun to serve the name.
                (UpstreamAnswer::Here(tags), status)
                    if permit.standing(view.upstream.id) == Standing::Challenger
                        && (tags.is_empty() || status.is_outage()) =>
                {
                    Ok(UpstreamAnswer::NotHere(UpstreamMiss::NOT_FOUND))
                }
                (UpstreamAnswer::Here(tags), status) => {
                    Ok(UpstreamAnswer::Here(TagsList { tags, upstream: view.upstream.id, status }))
                }
                (UpstreamAnswer::NotHere(miss), _) => {
                    let was_fetched = || self.metadata.has_fetched_from(view, repository);
                    if miss.kind != MissKind::NotFound && was_fetched().await.unwrap_or(false) {
                        trace::step(|| miss.step(&view.upstream.settings.name));
                        return Err(list_denied(view));
                    }
                    unless_fetched_before(upstreams, position, miss, was_fetched()).await
                }
            }
        })
        .await
    }
}

/// The error for a repository that exists, but whose tags the upstream's account may not list. Clients such as
/// `skopeo inspect` carry on after `DENIED`, but fail if the repository is reported as missing.
fn list_denied(view: &UpstreamView) -> FetchError {
    let denial = UpstreamDenial {
        status: StatusCode::FORBIDDEN,
        code: "DENIED".to_owned(),
        message: "the upstream's account may not list the tags of this repository".to_owned(),
    };
    upstream_fault(view, UpstreamFault::Denied(Box::new(denial)))
}

pub(super) fn sorted(mut tags: Vec<Tag>) -> Tags {
    tags.sort_unstable();
    tags.dedup();
    tags.into()
}

/// Caches the tag lists of repositories, separately for each upstream.
pub(super) struct ListCache {
    cached: TtlCache<ListKey, FetchedList>,
    clock: Arc<dyn Clock>,
    flights: SingleFlight<(ListKey, CredentialId), Result<UpstreamAnswer<Tags>, FetchError>>,
}

/// Bytes that a cached list takes besides its content.
const OVERHEAD: usize = 400;

impl ListCache {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        let weigh = |_: &ListKey, FetchedList { answer, .. }: &FetchedList| {
            let tags = if let UpstreamAnswer::Here(tags) = answer { &tags[..] } else { &[] };
            // The 32 bytes are the overhead of a reference-counted string: two counters and a fat pointer.
            let content: usize = tags.iter().map(|tag| tag.as_str().len() + 32).sum();
            u32::try_from(content + OVERHEAD).unwrap_or(u32::MAX)
        };

        let cached = TtlCache::weighed(LISTING_MEMORY, Arc::clone(&clock), weigh);
        Self { cached, clock, flights: SingleFlight::default() }
    }

    pub(super) fn forget(&self, purged: Option<UpstreamId>) {
        let is_purged = |(upstream, ..): &ListKey| purged.is_none_or(|purged| *upstream == purged);
        self.cached.remove_if(is_purged);
    }

    /// Drops the cached answer for a repository if that answer is "not found".
    pub(super) fn forget_missing(&self, list: &ListKey) {
        if let Some(FetchedList { answer: UpstreamAnswer::NotHere(_), .. }) = self.cached.get(list) {
            self.cached.remove(list);
        }
    }

    /// The list of one upstream. `has_stored_tags` says whether the caller can do without it in an outage.
    async fn get_or_fetch(
        &self,
        client: &Arc<UpstreamClient>,
        permit: &Permit,
        view: &Arc<UpstreamView>,
        part: ListPart,
        has_stored_tags: impl Future<Output = bool>,
    ) -> Result<(UpstreamAnswer<Tags>, CacheStatus), FetchError> {
        let list = (view.upstream.id, view.upstream.epoch, permit.repository().clone());
        let key = (list.clone(), view.source.credential);
        let credential = view.source.credential;
        let now = self.clock.monotonic();
        if let Some(fetched) = self.cached.get(&list)
            && fetched.credential == credential
            && (part == ListPart::Continuation || now.since(fetched.asked_at) < fresh_for(view))
        {
            return Ok((fetched.answer, CacheStatus::Hit));
        }

        // An expired tag list may be served if the upstream fails. An expired "not found" is never served.
        let stale = || {
            let FetchedList { answer, asked_at, .. } = self.cached.last(&list)?.answer;
            if !matches!(answer, UpstreamAnswer::Here(_)) {
                return None;
            }

            let by = self.clock.monotonic().since(asked_at.after(fresh_for(view)));
            (by < view.upstream.settings.stale_if_error).then_some((answer, by))
        };

        let fetch = |requesters| {
            let deadline = Deadline::of(&requesters, limits::LIST_TIMEOUT);
            let client = Arc::clone(client);
            let view = Arc::clone(view);
            let cached = self.cached.clone();
            let list = list.clone();
            async move {
                let (_, _, repository) = &list;
                let answer = list_requests::tags(&client, &view, repository, &deadline).await;
                let answer = answer.map(|answer| answer.map(sorted)).map_err(|fault| upstream_fault(&view, fault));
                match &answer {
                    Ok(answer) => {
                        let fetched = FetchedList { answer: answer.clone(), credential, asked_at: now };
                        cached.insert(list, fetched, ttl(&view, answer));
                    }
                    Err(error) if error.denial().is_some() && !error.is_loop() => cached.remove(&list),
                    Err(_) => {}
                }
                answer
            }
        };

        // The fetch continues when the request stops waiting, so that a slow upstream can still refresh the list.
        let patience = limits::UPSTREAM_STALE_DEADLINE * 2;
        let is_failing = async {
            client.keeps_failing(view, permit.repository()).await;
            if stale().is_none() && !has_stored_tags.await {
                std::future::pending::<()>().await;
            }
        };
        let error = tokio::select! {
            biased;
            fetched = self.flights.run_for(permit.requester(), key, fetch) => match fetched {
                Ok((Ok(answer), FlightRole::Led)) => return Ok((answer, CacheStatus::Miss)),
                Ok((Ok(answer), _)) => return Ok((answer, CacheStatus::Collapsed)),
                Ok((Err(error), _)) => error,
                Err(_) => FetchError::Abandoned,
            },
            () = is_failing => upstream_fault(view, UpstreamFault::timeout(FAILING_WAIT)),
            () = tokio::time::sleep(patience), if stale().is_some() => upstream_fault(view, UpstreamFault::timeout(patience)),
        };

        match stale() {
            Some((answer, by)) => Ok((answer, CacheStatus::Stale { reason: error.reason(), by })),
            None => Err(error),
        }
    }
}

/// A pushed tag must not stay out of the list for longer than a moved tag stays outdated.
fn fresh_for(view: &UpstreamView) -> Duration {
    let ttl = view.upstream.settings.ttl;
    if ttl.is_zero() { limits::LIST_TTL } else { ttl.min(limits::LIST_TTL) }
}

fn ttl(view: &UpstreamView, answer: &UpstreamAnswer<Tags>) -> Duration {
    match answer {
        UpstreamAnswer::Here(_) => limits::LIST_TTL,
        UpstreamAnswer::NotHere(_) => view.upstream.settings.not_here_ttl(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_sorted_and_unique() {
        let tags = ["b", "a", "B", "10", "9", "a"].map(|tag| tag.parse().unwrap());
        let ordered: Vec<String> = sorted(tags.to_vec()).iter().map(Tag::to_string).collect();
        assert_eq!(ordered, ["10", "9", "B", "a", "b"]);
    }
}
