//! Removes cache entries that a group has not used for longer than its cleanup policy allows. If a group has more
//! entries than its quota, the entries that were unused for longest are removed too.
//!
//! Every gateway checks for due cleanups, and the metadata grants a run to the first. The metadata also decides which
//! entries go; the gateway only requests one step after another. So a gateway that dies loses nothing, and another one
//! continues. Objects that no entry refers to any longer are deleted by [`crate::upkeep::store_space`].

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use roadstead_api::{ObjectLine, PrincipalLine};
use roadstead_base::metrics::SpaceMetrics;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::cleanup_policy::CleanupPolicy;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::{Command, EndCleanup};
use roadstead_proto::metadata::outcome::{CleanupProgress, Outcome};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::time::Timestamp;
use roadstead_records::audit::log::AuditLog;
use roadstead_records::audit::record::ChangeRecord;
use roadstead_records::statistics::UsageLog;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::cluster::clock_check::ClockCheck;
use crate::stored_objects::StoredObjects;

/// Pause after a step that dropped entries, because gateways then forget their cached rows and read them again. A
/// million entries are removed in a quarter of an hour.
const CLEANUP_PAUSE: Duration = Duration::from_secs(1);
/// How often a gateway checks for due cleanups. They run once a day at most.
const CLEANUP_CHECK_EVERY: Duration = Duration::from_secs(60);

/// First pause after the metadata was unavailable; doubles up to [`RETRY_MAX`], well below
/// [`limits::CLEANUP_SILENCE_MAX`].
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// First retention time for unused entries in a group over its quota. It is halved until enough entries are removed.
const KEEP_OVER_QUOTA: Duration = Duration::from_secs(32 * 24 * 3600);
/// A group with this many times its quota gets no new entries: those of the last hours are not removed, and would fill the
/// disks of the metadata nodes.
const FULL_QUOTAS: u64 = 2;

pub struct Cleaner {
    pub meta: Arc<dyn MetaStore>,
    /// Downloads through this gateway that are not reported yet.
    pub usage: Arc<UsageLog>,
    /// Receives the notifications of the policies.
    pub audit: Arc<AuditLog>,
    pub clock_check: Arc<ClockCheck>,
    pub metrics: SpaceMetrics,
    pub objects: Arc<StoredObjects>,
    /// The quota of cache entries per group.
    pub entries_per_group: u64,
}

impl Cleaner {
    /// Checks now and once a minute, until `stop`.
    pub async fn run(self, stop: CancellationToken) {
        let work = async {
            loop {
                if let Err(error) = self.run_due().await {
                    debug!(%error, "due cleanups could not be determined");
                }
                tokio::time::sleep(CLEANUP_CHECK_EVERY).await;
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = work => {}
        }
    }

    /// Runs every cleanup that is due or was abandoned by another gateway, until it ends.
    ///
    /// # Errors
    /// If the metadata is unavailable.
    pub async fn run_due(&self) -> Result<(), MetaError> {
        let configuration = self.meta.configuration(Consistency::Local).await?;
        for policy in &configuration.cleanup_policies {
            if !policy.may_begin(self.clock_check.clock.now()) {
                continue;
            }
            if let Some(confirmed) = self.clock_check.confirmed().await {
                self.clean(policy.group, Some(policy), None, confirmed).await;
            } else {
                info!(
                    group = self.path(policy.group),
                    "a cleanup waits until the bucket or an upstream confirms this gateway's clock"
                );
            }
        }
        let entries = self.entries(&configuration).await?;
        let far_over_quota = |(_, entries): &(&GroupId, &u64)| **entries / FULL_QUOTAS >= self.entries_per_group.max(1);
        self.objects.set_full_groups(entries.iter().filter(far_over_quota).map(|(group, _)| *group).collect());
        for (group, entries) in entries {
            if entries > self.entries_per_group
                && let Some(confirmed) = self.clock_check.confirmed().await
            {
                self.reduce(group, entries, &configuration, confirmed).await?;
            }
        }
        Ok(())
    }

    fn path(&self, group: GroupId) -> String {
        self.clock_check.snapshots.current().group_path(group)
    }

    /// The number of cache entries per group.
    async fn entries(&self, configuration: &Configuration) -> Result<HashMap<GroupId, u64>, MetaError> {
        let counts = self.meta.entry_counts(Consistency::Local).await?.0;
        let counts: HashMap<_, _> = counts.into_iter().collect();
        let mut of_groups = HashMap::new();
        for upstream in &configuration.upstreams {
            // Entries that were counted in an earlier epoch no longer exist.
            let count = counts.get(&upstream.id).filter(|count| count.epoch == upstream.epoch);
            for (group, cost) in count.into_iter().flat_map(|count| count.costs(upstream.group)) {
                *of_groups.entry(group).or_default() += cost;
            }
        }
        Ok(of_groups)
    }

    /// Removes the entries that were unused for longest, until a tenth of the quota is free.
    async fn reduce(
        &self,
        group: GroupId,
        entries: u64,
        configuration: &Configuration,
        confirmed: Timestamp,
    ) -> Result<(), MetaError> {
        let quota = self.entries_per_group;
        warn!(
            group = self.path(group),
            entries,
            quota,
            "a group exceeds its quota of cache entries: the entries that were unused for longest are dropped"
        );
        let mut keep = KEEP_OVER_QUOTA;
        // The last use of an entry is recorded with this precision only.
        while keep >= limits::LAST_USED_INTERVAL {
            if !self.clean(group, None, Some(keep), confirmed).await {
                return Ok(());
            }
            let left = self.entries(configuration).await?.remove(&group).unwrap_or_default();
            if left <= quota - quota / 10 {
                return Ok(());
            }
            keep /= 2;
        }
        warn!(
            group = self.path(group),
            quota,
            "a group exceeds its quota, but all of its cache entries are in use: raise entries_per_group, or wait"
        );
        Ok(())
    }

    /// Retries until the metadata answers. Applying a step twice is harmless.
    async fn propose(&self, command: Command) -> Result<Outcome, MetaError> {
        let mut pause = RETRY_MIN;
        loop {
            match self.meta.propose(command.clone()).await {
                Err(error) if error.code().is_retryable() => debug!(%error, "a cleanup waits for the metadata"),
                answer => return answer,
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_MAX);
        }
    }

    /// Runs one cleanup, by the policy or with `keep` as the retention time. Ages count up to `confirmed`. Returns whether it succeeded.
    async fn clean(
        &self,
        group: GroupId,
        policy: Option<&CleanupPolicy>,
        keep: Option<Duration>,
        confirmed: Timestamp,
    ) -> bool {
        let started = self.meta.propose(Command::BeginCleanup { group, keep }).await;
        let mut progress = match started.and_then(|outcome| progress_of(&outcome)) {
            Ok(progress) => progress,
            Err(error) => {
                debug!(group = self.path(group), %error, "the cleanup was not started: another gateway was first, or the policy has changed");
                return false;
            }
        };
        info!(group = self.path(group), "a cleanup has started");
        let failure = match self.run_steps(group, confirmed, &mut progress).await {
            Err(error @ MetaError::Refused(_)) => return self.abort(group, &error),
            ended => ended.err(),
        };
        let CleanupProgress { run, deleted_entries, deleted_bytes, .. } = progress;
        match &failure {
            None => {
                info!(group = self.path(group), entries = deleted_entries, bytes = deleted_bytes, "a cleanup has ended")
            }
            Some(error) => {
                warn!(group = self.path(group), entries = deleted_entries, bytes = deleted_bytes, %error, "a cleanup failed")
            }
        }
        // Maintainers of the group read it.
        let failure = failure.as_ref().map(MetaError::without_addresses);
        let end = EndCleanup { group, run, deleted_entries, deleted_bytes, failure: failure.clone() };
        if let Err(error) = self.propose(Command::EndCleanup(end)).await {
            return self.abort(group, &error);
        }
        let outcome = if failure.is_some() { "failed" } else { "done" };
        self.metrics.cleaned(outcome, deleted_entries, deleted_bytes);
        let succeeded = failure.is_none();
        if let Some(policy) = policy {
            self.notify(policy, failure).await;
        }
        succeeded
    }

    /// Ends the run here: the policy was deleted or disabled, or another gateway took over after this one was silent
    /// for too long.
    fn abort(&self, group: GroupId, error: &MetaError) -> bool {
        info!(group = self.path(group), %error, "this gateway stopped a cleanup: the policy has changed, or another gateway has taken over");
        self.metrics.cleaned("given_up", 0, 0);
        false
    }

    async fn run_steps(
        &self,
        group: GroupId,
        confirmed: Timestamp,
        progress: &mut CleanupProgress,
    ) -> Result<(), MetaError> {
        while !progress.is_complete {
            // Recent downloads through this gateway must be known before the metadata picks unused entries.
            self.usage.send().await;
            let step = Command::DropUnused { group, run: progress.run, confirmed };
            let before = std::mem::replace(progress, progress_of(&self.propose(step).await?)?);
            if progress.deleted_entries > before.deleted_entries && !progress.is_complete {
                tokio::time::sleep(CLEANUP_PAUSE).await;
            }
        }
        Ok(())
    }

    /// Writes the notification to the audit log if the policy requires one. Roadstead sends no mail.
    async fn notify(&self, policy: &CleanupPolicy, failure: Option<String>) {
        let settings = policy.settings;
        if !(if failure.is_some() { settings.notify_on_failure } else { settings.notify_on_success }) {
            return;
        }
        let record = ChangeRecord {
            at: self.clock_check.clock.now(),
            request: HeaderValue::from_static("-"),
            principal: PrincipalLine::system(),
            group: Some(policy.group),
            action: "cleanup_policy.run".to_owned(),
            object: ObjectLine { kind: "cleanup_policy".to_owned(), id: None, name: None },
            related: Vec::new(),
            fields: Vec::new(),
            changes: Vec::new(),
            rules: None,
            outcome: failure.unwrap_or_else(|| "ok".to_owned()),
        };
        self.audit.change(record).await;
    }
}

fn progress_of(outcome: &Outcome) -> Result<CleanupProgress, MetaError> {
    match outcome {
        Outcome::Cleaned(progress) => Ok(*progress),
        other => Err(MetaError::Damaged(format!("unexpected outcome {other:?}"))),
    }
}
