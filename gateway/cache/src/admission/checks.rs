//! Asks the workers for the checks that a pull or a warm-up has found missing. Those of the images in use are also
//! requested in the background, by `roadstead_upkeep::images_in_use`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::CheckProgress;
use roadstead_base::limits::concurrency::ClientKey;
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Tag;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::policy::Evidence as _;
use roadstead_proto::records::checks::{
    CLAIM, CheckClaim, CheckKey, CheckPriority, CheckQueueQuery, CheckRequest, CheckSource, ChecksQuery,
};
use roadstead_proto::records::facts::FactsQuery;
use roadstead_proto::time::Timestamp;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tracing::warn;

use super::Served;
use super::inquiry::Inquiry;
use crate::fetch::error::FetchError;
use crate::resolve::ServeError;

/// A gateway asks for the same check at most this often for each client. While no worker is active, pulls wait for a check only
/// if it is this new.
const RECENT: Duration = Duration::from_mins(1);
/// While a tag falls back for lack of a check, one pull of each client in this time makes sure that the check
/// is queued.
const REVIEW_EVERY: Duration = Duration::from_mins(5);

static NOT_QUEUED: LogLimit = LogLimit::new();

/// A tag, its current digest, and the client that pulls it.
type ReviewKey = (GroupId, EntryRef, Option<Digest>, ClientKey);

/// The run that was requested, how urgently, and for which clients.
type RequestKey = (CheckKey, Option<Tag>, CheckPriority, Vec<u64>);

pub(super) struct CheckRequests {
    meta: Arc<dyn MetaStore>,
    /// How long a pull waits for the metadata.
    patience: Duration,
    requested: TtlCache<RequestKey, ()>,
    reviewed: TtlCache<ReviewKey, ()>,
}

/// Queues the checks of one group, and logs a failure.
///
/// # Errors
/// If the metadata is unavailable, or if the group has no room for any of the digests.
pub async fn queue(meta: &dyn MetaStore, requests: Vec<CheckRequest>) -> Result<(), MetaError> {
    let queued = meta.propose(Command::QueueChecks(requests)).await.map(drop);
    if let Err(error) = &queued
        && NOT_QUEUED.allows()
    {
        warn!(%error, "checks could not be queued, so their digests are not served");
    }
    queued
}

fn review_key(inquiry: &Inquiry<'_>) -> ReviewKey {
    let requester = inquiry.candidate.permit.requester();
    (requester.group, inquiry.entry(), inquiry.history().first().map(|current| current.digest), requester.client)
}

fn request_key(request: &CheckRequest) -> RequestKey {
    (request.key(), request.tag.clone(), request.priority, request.clients.clone())
}

/// The number under which a client takes turns in the queue. It is the same at every gateway.
fn client_number(client: &ClientKey) -> u64 {
    let name = match client {
        ClientKey::Background => return 0,
        ClientKey::Account(group, kind, account) => format!("{}:{kind}:{account}", group.0),
        ClientKey::Address(address) => address.to_string(),
    };
    let hash = Digest::sha256(name.as_bytes());
    u64::from_be_bytes(*hash.hash().first_chunk().expect("a SHA-256 has 32 bytes"))
}

fn request_for(inquiry: &Inquiry<'_>, digest: Digest, check: &CheckName, is_refused: bool) -> CheckRequest {
    let (rules, tag) = (inquiry.rules, inquiry.image_tag());
    let is_required_now = rules.required(tag, rules.now()).any(|(_, required)| required == check);
    let priority = match (is_required_now, is_refused) {
        (true, true) => CheckPriority::Refused,
        (true, false) => CheckPriority::Requested,
        (false, _) => CheckPriority::Background,
    };

    let permit = &inquiry.candidate.permit;
    let source = CheckSource {
        registry: &permit.registry().registry,
        upstream: inquiry.view.upstream.id,
        host: &inquiry.view.host,
        repository: permit.repository(),
    };
    CheckRequest {
        clients: vec![client_number(&permit.requester().client)],
        ..source.request(digest, tag, check, priority)
    }
}

/// The checks that the digests of the requested tag lack.
async fn missing_checks<'a>(inquiry: &mut Inquiry<'a>) -> Vec<(Digest, &'a CheckName)> {
    let Some(tag) = inquiry.image_tag() else { return Vec::new() };
    let rules = inquiry.rules;
    loop {
        match rules.to_check(tag, inquiry) {
            Ok(missing) => return missing,
            Err(lookup) if inquiry.look_up(lookup).await.is_err() => return Vec::new(),
            Err(_) => {}
        }
    }
}

impl CheckRequests {
    pub(super) fn new(meta: Arc<dyn MetaStore>, clock: Arc<dyn Clock>, patience: Duration) -> Self {
        let requested = TtlCache::bounded(&clock);
        Self { meta, patience, requested, reviewed: TtlCache::new(limits::NEGATIVE_ANSWERS_MAX, clock) }
    }

    /// Whether the checks of the tag's digests have recently been requested.
    pub(super) fn has_reviewed(&self, inquiry: &Inquiry<'_>) -> bool {
        self.reviewed.get(&review_key(inquiry)).is_some()
    }

    /// Requests the checks that the tag's digests lack, and the one for which `result` is a refusal. Adds to that
    /// refusal how far the check has come.
    pub(super) async fn request(
        &self,
        inquiry: &mut Inquiry<'_>,
        mut result: Result<Served, ServeError>,
    ) -> Result<Served, ServeError> {
        if !inquiry.rules.has_checks() {
            return result;
        }
        let unchecked = match &mut result {
            Err(ServeError::Refused(denial)) => Arc::make_mut(denial).unchecked_mut(),
            _ => None,
        };

        let of_tag = timeout(self.patience, missing_checks(inquiry)).await.unwrap_or_default();
        let missed = unchecked.as_ref().map(|unchecked| request_for(inquiry, unchecked.digest, &unchecked.check, true));
        let requests = of_tag.into_iter().map(|(digest, check)| request_for(inquiry, digest, check, missed.is_some()));
        let requests: Vec<_> = missed.clone().into_iter().chain(requests).collect();
        let queued = self.queue_new(requests.clone());
        if inquiry.image_tag().is_some() {
            self.reviewed.insert(review_key(inquiry), (), REVIEW_EVERY);
        }

        let (Some(unchecked), Some(missed)) = (unchecked, missed) else { return result };
        if let Ok(Ok(Err(MetaError::Refused(Refusal::TooManyDigests(limit))))) = timeout(self.patience, queued).await {
            return Err(FetchError::TooManyDigests(limit).into());
        }

        if let Ok(Ok(progress)) = timeout(self.patience, self.progress(inquiry, &missed, &requests)).await {
            unchecked.progress = progress;
        }
        result
    }

    /// How far the check of `missed` has come. `wanted` also has the requests for the tag's older digests: as long as one of
    /// them may still pass, the tag has not failed.
    async fn progress(
        &self,
        inquiry: &Inquiry<'_>,
        missed: &CheckRequest,
        wanted: &[CheckRequest],
    ) -> Result<CheckProgress, MetaError> {
        let now = inquiry.rules.now();
        let of_same_check =
            wanted.iter().filter(|request| request.name == missed.name && request.check == missed.check);
        let digests = BTreeSet::from_iter(of_same_check.map(|request| request.digest));
        let query = ChecksQuery { group: missed.group, digests: Vec::from_iter(digests) };
        let mut runs = self.meta.query(&query, Consistency::Local).await?.runs;
        runs.retain(|run| run.name == missed.name && run.check == missed.check);

        let Some(own) = runs.iter().find(|run| run.digest == missed.digest) else { return Ok(CheckProgress::Queued) };
        // The pass has just been recorded, and the next attempt will see it.
        if own.admits(inquiry.image_tag()) {
            return Ok(CheckProgress::InProgress);
        }

        let pending: Vec<_> = runs.iter().filter(|run| run.checked_at.is_none()).collect();
        if pending.iter().any(|run| run.is_running(now)) {
            return Ok(CheckProgress::InProgress);
        }
        if !pending.is_empty() && self.has_active_worker(missed, now).await? {
            return Ok(CheckProgress::InProgress);
        }

        Ok(match own.failure() {
            Some(cause) => CheckProgress::Failed(cause),
            None if now.since(own.due_at) < RECENT => CheckProgress::Queued,
            None => CheckProgress::Unattended,
        })
    }

    async fn has_active_worker(&self, request: &CheckRequest, now: Timestamp) -> Result<bool, MetaError> {
        let query = CheckQueueQuery::new(request.group, &request.check, now, 1);
        let queue = self.meta.query(&query, Consistency::Local).await?;
        Ok(queue.has_seen_worker_within(CLAIM, now))
    }

    /// Records that a worker of `check` has pulled an image, for each index around it that a worker has claimed.
    /// `all_groups` says whether the worker serves all groups. `image` is the query for the image's facts, and
    /// `indexes` are those that list it as far as this gateway knows.
    pub(super) async fn note_pulled_platform(
        &self,
        check: &CheckName,
        all_groups: bool,
        image: FactsQuery,
        mut indexes: Vec<Digest>,
    ) -> Result<(), MetaError> {
        let image = FactsQuery { with_lineage: true, ..image };
        let lineage = self.meta.query(&image, Consistency::Linearizable).await?.facts;
        indexes.extend(lineage.iter().flat_map(|facts| &facts.indexes));

        let query = ChecksQuery { group: image.group, digests: Vec::from_iter(BTreeSet::from_iter(indexes)) };
        let mut runs = self.meta.query(&query, Consistency::Linearizable).await?.runs;
        runs.retain(|run| run.check == *check && run.name == image.name && !run.is_per_platform && !run.admits(None));

        for run in runs {
            let Some(worker) = run.claimed_by.clone() else { continue };
            let claim = CheckClaim { has_pulled_platform: true, all_groups, ..CheckClaim::new(run.key(), worker) };
            match self.meta.propose(Command::ExtendClaim(claim)).await {
                Ok(_) | Err(MetaError::Refused(Refusal::NoCheckRun)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Queues, in the background, the requests that this gateway has not recently made.
    fn queue_new(&self, mut requests: Vec<CheckRequest>) -> JoinHandle<Result<(), MetaError>> {
        requests.retain(|request| self.requested.get(&request_key(request)).is_none());
        let (meta, requested) = (Arc::clone(&self.meta), self.requested.clone());
        tokio::spawn(async move {
            if !requests.is_empty() {
                queue(&*meta, requests.clone()).await?;
            }
            for request in &requests {
                requested.insert(request_key(request), (), RECENT);
            }
            Ok(())
        })
    }
}
