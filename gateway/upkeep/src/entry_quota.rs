//! Keeps each group within its quota of cache entries (`entries_per_group`) and its limit of tags, which together bound
//! the size of the metadata.
//!
//! The longest-running gateway of the cluster removes the least recently used entries. Every gateway stops recording
//! new entries for a group that is far over its quota.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::{Consistency, EntryCountsQuery};
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::time::Timestamp;
use roadstead_records::statistics::UsageLog;
use tokio::time::sleep;
use tracing::{debug, info, warn};

use roadstead_cache::cluster::clock_check::ClockCheck;
use roadstead_cache::stored_objects::StoredObjects;

use crate::metrics::UpkeepMetrics;

/// Pause between two batches when cache entries are removed. It is needed because each batch makes the gateways discard
/// their in-memory copies of metadata rows. Removing a million entries takes a quarter of an hour.
const STEP_PAUSE: Duration = Duration::from_secs(1);
/// If a group is over its quota, the first pass removes the cache entries that have been unused for this long. Each
/// further pass halves the time, until enough entries are removed. Tags are kept for years, so it starts that high.
const FIRST_ROUND_KEEPS: Duration = Duration::from_hours(4096 * 24);
/// A group gets no new cache entries once it has this multiple of its quota. This hard limit protects the disks of the
/// metadata nodes, because the normal cleanup never removes entries that were used in the last hour.
pub(crate) const FULL_QUOTAS: u64 = 2;

pub struct EntryQuota {
    pub meta: Arc<dyn MetaStore>,
    /// This gateway's recent uses of cached content that are not yet written to the metadata store.
    pub usage: Arc<UsageLog>,
    pub clock_check: Arc<ClockCheck>,
    pub metrics: UpkeepMetrics,
    pub objects: Arc<StoredObjects>,
    pub entries_per_group: u64,
}

/// The two kinds of entries, each of which has its own quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EntryKind {
    /// Manifests and blobs.
    Content,
    Tags,
}

impl EntryKind {
    /// The most entries of this kind that a group may have.
    pub(crate) fn quota(self, entries_per_group: u64) -> u64 {
        match self {
            Self::Content => entries_per_group,
            Self::Tags => entries_per_group.saturating_mul(limits::TAGS_PER_ENTRY),
        }
    }
}

/// The number of cache entries that count towards one group's quotas. Also lists the upstreams of these entries.
#[derive(Default)]
pub(crate) struct GroupEntries {
    content: u64,
    tags: u64,
    upstreams: BTreeSet<UpstreamId>,
}

impl GroupEntries {
    pub(crate) fn count(&self, kind: EntryKind) -> u64 {
        match kind {
            EntryKind::Content => self.content,
            EntryKind::Tags => self.tags,
        }
    }
}

pub(crate) async fn entries_by_group(meta: &dyn MetaStore) -> Result<HashMap<GroupId, GroupEntries>, MetaError> {
    let configuration = meta.configuration(Consistency::Local).await?;
    let counts: HashMap<_, _> = meta.query(&EntryCountsQuery, Consistency::Local).await?.0.into_iter().collect();

    let mut of_groups = HashMap::<_, GroupEntries>::new();
    for upstream in &configuration.upstreams {
        // An upstream's `epoch` changes when its whole cache is invalidated. A count from an earlier epoch covers
        // only invalidated entries, so it is ignored.
        let Some(count) = counts.get(&upstream.id).filter(|count| count.epoch == upstream.epoch) else { continue };
        for (group, cost) in count.costs(upstream.group) {
            let entries = of_groups.entry(group).or_default();
            entries.content += cost;
            entries.upstreams.insert(upstream.id);
        }
        for (group, tags) in count.tags_by_group(upstream.group) {
            let entries = of_groups.entry(group).or_default();
            entries.tags += tags;
            entries.upstreams.insert(upstream.id);
        }
    }
    Ok(of_groups)
}

impl EntryQuota {
    /// Checks once a minute whether a group has more cache entries than its quota allows. Never returns.
    pub async fn run(self) {
        self.clock_check.session.until_fleet_is_known().await;
        loop {
            if let Err(error) = self.enforce_quotas().await {
                debug!(%error, "the cache entry quotas could not be checked");
            }
            sleep(limits::CHECK_EVERY).await;
        }
    }

    async fn enforce_quotas(&self) -> Result<(), MetaError> {
        let mut over_quota = entries_by_group(&*self.meta).await?;
        over_quota.retain(|_, entries| !self.exceeded(entries).is_empty());

        let full = over_quota.iter().filter(|(_, entries)| self.is_full(entries));
        self.objects.set_full_groups(full.map(|(group, _)| *group).collect());
        self.metrics.groups_over_quota.set(over_quota.len() as u64);

        let session = &self.clock_check.session;
        for (group, entries) in over_quota {
            if session.has_oldest_session(&session.fleet().gateways)
                && let Some(now) = self.clock_check.confirmed().await
            {
                for kind in self.exceeded(&entries) {
                    self.reduce(group, kind, &entries, now).await?;
                }
            }
        }
        Ok(())
    }

    /// The kinds of which a group has more than its quota.
    fn exceeded(&self, entries: &GroupEntries) -> Vec<EntryKind> {
        let kinds = [EntryKind::Content, EntryKind::Tags].into_iter();
        kinds.filter(|kind| entries.count(*kind) > kind.quota(self.entries_per_group)).collect()
    }

    /// Whether a group is so far over a quota that it gets no new entries.
    fn is_full(&self, entries: &GroupEntries) -> bool {
        let mut exceeded = self.exceeded(entries).into_iter();
        exceeded.any(|kind| entries.count(kind) / FULL_QUOTAS >= kind.quota(self.entries_per_group))
    }

    /// Removes the entries that were unused for longest, until a tenth of the quota is free.
    async fn reduce(
        &self,
        group: GroupId,
        kind: EntryKind,
        entries: &GroupEntries,
        now: Timestamp,
    ) -> Result<(), MetaError> {
        let path = self.clock_check.snapshots.current().group_path(group);
        let quota = kind.quota(self.entries_per_group);
        info!(
            group = path,
            ?kind,
            entries = entries.count(kind),
            quota,
            "a group exceeds its cache entry quota; dropping the least recently used entries"
        );

        let mut keep = FIRST_ROUND_KEEPS;
        // An entry's time of last use is only accurate to `LAST_USED_INTERVAL`. With a shorter `keep`, entries that are
        // still in use could be removed.
        while keep >= limits::LAST_USED_INTERVAL {
            for upstream in &entries.upstreams {
                self.drop_unused(group, kind, *upstream, now.before(keep)).await?;
            }
            let left = entries_by_group(&*self.meta).await?.get(&group).map_or(0, |left| left.count(kind));
            if left <= quota - quota / 10 {
                return Ok(());
            }
            keep /= 2;
        }

        warn!(
            group = path,
            quota,
            "a group exceeds its quota, but all of its cache entries are in use or protected: raise entries_per_group, or wait"
        );
        Ok(())
    }

    async fn drop_unused(
        &self,
        group: GroupId,
        kind: EntryKind,
        upstream: UpstreamId,
        unused_since: Timestamp,
    ) -> Result<(), MetaError> {
        let drops_tags = kind == EntryKind::Tags;
        let mut after = None;
        loop {
            // Recent pulls are first reported to the metadata store. Otherwise their cache entries would look unused.
            self.usage.send().await;
            match self
                .meta
                .propose(Command::DropUnused {
                    group,
                    upstream,
                    unused_since,
                    drops_tags,
                    spares_protected: true,
                    after,
                })
                .await?
            {
                Outcome::UnusedDropped { next: Some(next) } => after = Some(next),
                _ => return Ok(()),
            }
            sleep(STEP_PAUSE).await;
        }
    }
}
