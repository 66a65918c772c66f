//! Asks the workers for the checks that a pull or a warm-up has found missing. Those of the images in use are also
//! requested in the background, by `roadstead_upkeep::images_in_use`.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::{Candidate, Denial};
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::tag_history::SeenDigest;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::policy::ImageRules;
use roadstead_proto::records::checks::{CheckRun, ChecksQuery};
use roadstead_proto::time::Timestamp;
use tokio::time::timeout;
use tracing::warn;

/// A gateway asks for the same check at most this often. Pulls wait for a check only while it is this new.
const RECENT: Duration = Duration::from_mins(1);

static NOT_QUEUED: LogLimit = LogLimit::new();

pub struct CheckRequests {
    meta: Arc<dyn MetaStore>,
    /// How long a refusal waits for the metadata.
    patience: Duration,
    requested: TtlCache<CheckRun, ()>,
}

/// Queues the checks of one group, and logs a failure.
pub async fn queue(meta: &dyn MetaStore, runs: Vec<CheckRun>) -> Result<(), MetaError> {
    let queued = meta.propose(Command::QueueChecks(runs)).await.map(drop);
    if let Some(error) = queued.as_ref().err().filter(|_| NOT_QUEUED.allows()) {
        warn!(%error, "checks could not be queued: their digests are not served");
    }
    queued
}

impl CheckRequests {
    pub fn new(meta: Arc<dyn MetaStore>, clock: Arc<dyn Clock>, patience: Duration) -> Self {
        Self { meta, patience, requested: TtlCache::new(limits::NEGATIVE_ANSWERS_MAX, clock) }
    }

    /// Requests the checks for the `history` of the candidate's tag, and the one that `denial` misses. Adds to the
    /// denial what is known of that.
    pub(crate) async fn request(
        &self,
        candidate: &Candidate,
        (upstream, rules): (UpstreamId, &ImageRules),
        history: &[SeenDigest],
        denial: Option<&mut Denial>,
    ) {
        let (permit, tag) = (&candidate.permit, candidate.tag().filter(|tag| tag.subject().is_none()));
        let Some(view) = permit.registry().upstream(upstream) else { return };
        let unchecked = denial.and_then(|denial| denial.unchecked.as_deref_mut());
        let run = |wanted| CheckRun {
            is_urgent: unchecked.is_some(),
            ..CheckRun::wanted(&permit.registry().registry, &view.host, permit.repository(), tag, wanted)
        };
        let missed = unchecked.as_ref().map(|one| run((one.digest, &one.check)));
        let of_tag = tag.into_iter().flat_map(|tag| rules.to_check(tag, history)).map(run);
        let runs: Vec<_> = of_tag.chain(missed.clone()).filter(|run| self.requested.get(run).is_none()).collect();
        let (meta, requested) = (Arc::clone(&self.meta), self.requested.clone());
        let queued = tokio::spawn(async move {
            if !runs.is_empty() && queue(&*meta, runs.clone()).await.is_ok() {
                for run in runs {
                    requested.insert(run, (), RECENT);
                }
            }
        });
        let Some((unchecked, missed)) = unchecked.zip(missed) else { return };
        let read = async {
            drop(queued.await);
            let query = ChecksQuery { group: Some(missed.group), digests: vec![missed.digest], ..Default::default() };
            self.meta.checks(&query, Consistency::Local).await
        };
        let Ok(Ok(page)) = timeout(self.patience, read).await else { return };
        match page.runs.iter().find(|run| (&run.name, &run.check) == (&missed.name, &missed.check)) {
            Some(run) if run.failures > 0 && !run.has_passed => unchecked.failure = Some(run.last_line()),
            run => unchecked.is_imminent = run.is_none_or(|run| rules.now().since(Timestamp(run.queued_at)) < RECENT),
        }
    }
}
