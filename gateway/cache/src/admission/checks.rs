//! Asks the workers for the checks that a pull or a warm-up has found missing. Those of the images in use are also
//! requested in the background, by `roadstead_upkeep::images_in_use`.

use std::sync::Arc;
use std::time::Duration;

use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::policy::Evidence as _;
use roadstead_proto::records::checks::{CheckRun, ChecksQuery};
use roadstead_proto::time::Timestamp;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tracing::warn;

use super::Served;
use super::inquiry::Inquiry;
use crate::fetch::error::FetchError;
use crate::resolve::ServeError;

/// A gateway asks for the same check at most this often. Pulls wait for a check only while it is this new.
const RECENT: Duration = Duration::from_mins(1);
/// While a tag falls back for lack of a check, one pull in this time makes sure that the check is queued.
const REVIEW_EVERY: Duration = Duration::from_mins(5);

static NOT_QUEUED: LogLimit = LogLimit::new();

/// A tag, and its current digest.
type ReviewKey = (GroupId, EntryRef, Option<Digest>);

pub(super) struct CheckRequests {
    meta: Arc<dyn MetaStore>,
    /// How long a pull waits for the metadata.
    patience: Duration,
    requested: TtlCache<CheckRun, ()>,
    reviewed: TtlCache<ReviewKey, ()>,
}

/// Queues the checks of one group, and logs a failure.
///
/// # Errors
/// If the metadata is unavailable, or if the group has no room for any of the digests.
pub async fn queue(meta: &dyn MetaStore, runs: Vec<CheckRun>) -> Result<(), MetaError> {
    let queued = meta.propose(Command::QueueChecks(runs)).await.map(drop);
    if let Err(error) = &queued
        && NOT_QUEUED.allows()
    {
        warn!(%error, "checks could not be queued: their digests are not served");
    }
    queued
}

fn review_key(inquiry: &Inquiry<'_>) -> ReviewKey {
    (inquiry.candidate.permit.group(), inquiry.entry(), inquiry.history().first().map(|current| current.digest))
}

fn run_for(inquiry: &Inquiry<'_>, wanted: (Digest, &CheckName), is_urgent: bool) -> CheckRun {
    let permit = &inquiry.candidate.permit;
    let registry = &permit.registry().registry;
    CheckRun {
        is_urgent,
        ..CheckRun::wanted(registry, &inquiry.view.host, permit.repository(), inquiry.image_tag(), wanted)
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
        let requested = TtlCache::new(limits::NEGATIVE_ANSWERS_MAX, Arc::clone(&clock));
        Self { meta, patience, requested, reviewed: TtlCache::new(limits::NEGATIVE_ANSWERS_MAX, clock) }
    }

    /// Whether the checks of the tag's digests have recently been requested.
    pub(super) fn has_reviewed(&self, inquiry: &Inquiry<'_>) -> bool {
        self.reviewed.get(&review_key(inquiry)).is_some()
    }

    /// Requests the checks that the tag's digests lack, and the one for which `result` is a refusal. Adds to that
    /// refusal whether the check has failed or is about to end.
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
        let missed = unchecked.as_ref().map(|unchecked| run_for(inquiry, (unchecked.digest, &unchecked.check), true));
        let runs = of_tag.into_iter().map(|wanted| run_for(inquiry, wanted, missed.is_some()));
        let queued = self.queue_new(runs.chain(missed.clone()).collect());
        if inquiry.image_tag().is_some() {
            self.reviewed.insert(review_key(inquiry), (), REVIEW_EVERY);
        }

        let (Some(unchecked), Some(missed)) = (unchecked, missed) else { return result };
        if let Ok(Ok(Err(MetaError::Refused(Refusal::TooManyDigests(limit))))) = timeout(self.patience, queued).await {
            return Err(FetchError::TooManyDigests(limit).into());
        }

        let query = ChecksQuery { group: Some(missed.group), digests: vec![missed.digest], ..Default::default() };
        if let Ok(Ok(page)) = timeout(self.patience, self.meta.checks(&query, Consistency::Local)).await {
            match page.runs.iter().find(|run| (&run.name, &run.check) == (&missed.name, &missed.check)) {
                Some(run) if run.failures > 0 && !run.has_passed => unchecked.failure = Some(run.last_line()),
                Some(run) => unchecked.is_imminent = inquiry.rules.now().since(Timestamp(run.queued_at)) < RECENT,
                None => unchecked.is_imminent = true,
            }
        }
        result
    }

    /// Queues, in the background, the runs that this gateway has not recently asked for.
    fn queue_new(&self, mut runs: Vec<CheckRun>) -> JoinHandle<Result<(), MetaError>> {
        runs.retain(|run| self.requested.get(run).is_none());
        let (meta, requested) = (Arc::clone(&self.meta), self.requested.clone());
        tokio::spawn(async move {
            if !runs.is_empty() {
                queue(&*meta, runs.clone()).await?;
            }
            for run in runs {
                requested.insert(run, (), RECENT);
            }
            Ok(())
        })
    }
}
