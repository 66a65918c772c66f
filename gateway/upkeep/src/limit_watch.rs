//! Warns the operator before growth reaches a limit. `docs/reference/limits.md` says what happens at each.
//!
//! The gauge has one series for each limit, however many groups there are, and the log names the groups. The
//! longest-running gateway of the cluster measures everything but the audit log, which each region has for itself.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use roadstead_base::config::Limits;
use roadstead_base::metrics::KeyValue;
use roadstead_cache::cluster::session::Session;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::upstream::AutomaticLimits;
use roadstead_proto::limits;
use roadstead_proto::metadata::query::{AllowancesQuery, Consistency};
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::records::allowances::Allowance;
use roadstead_records::audit::AuditSpace;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use crate::entry_quota::{EntryKind, FULL_QUOTAS, entries_by_group};
use crate::metrics::UpkeepMetrics;

/// The usage from which a limit is logged, in percent. The alert `RoadsteadLimitNear` has the same threshold.
const WARNING_PERCENT: u64 = 80;
/// The time between two warnings about the same limit of the same group.
const WARN_EVERY: Duration = Duration::from_hours(1);

/// A limit that normal growth can reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Limit {
    AuditLog,
    AutomaticUpstreams,
    CacheEntries,
    ClientAutomaticUpstreams,
    Configuration,
    Digests,
    GroupAutomaticUpstreams,
    GroupConfiguration,
    IdentityProviders,
    NodeVolume,
    OtherStatistics,
    Records,
    Registries,
    Rules,
    Tags,
    TeamPatterns,
    Upstreams,
    Webhooks,
}

impl Limit {
    const ALL: [Self; 18] = [
        Self::AuditLog,
        Self::AutomaticUpstreams,
        Self::CacheEntries,
        Self::ClientAutomaticUpstreams,
        Self::Configuration,
        Self::Digests,
        Self::GroupAutomaticUpstreams,
        Self::GroupConfiguration,
        Self::IdentityProviders,
        Self::NodeVolume,
        Self::OtherStatistics,
        Self::Records,
        Self::Registries,
        Self::Rules,
        Self::Tags,
        Self::TeamPatterns,
        Self::Upstreams,
        Self::Webhooks,
    ];

    /// The name in the gauge, the log and the documentation.
    pub fn label(self) -> &'static str {
        match self {
            Self::AuditLog => "audit_log",
            Self::AutomaticUpstreams => "automatic_upstreams",
            Self::CacheEntries => "cache_entries",
            Self::ClientAutomaticUpstreams => "client_automatic_upstreams",
            Self::Configuration => "configuration",
            Self::Digests => "digests",
            Self::GroupAutomaticUpstreams => "group_automatic_upstreams",
            Self::GroupConfiguration => "group_configuration",
            Self::IdentityProviders => "identity_providers",
            Self::NodeVolume => "node_volume",
            Self::OtherStatistics => "other_statistics",
            Self::Records => "records",
            Self::Registries => "registries",
            Self::Rules => "rules",
            Self::Tags => "tags",
            Self::TeamPatterns => "team_patterns",
            Self::Upstreams => "upstreams",
            Self::Webhooks => "webhooks",
        }
    }
}

/// How much of one limit is used.
#[derive(Debug, Clone)]
pub struct Reading {
    pub limit: Limit,
    /// `None` if the limit applies to all groups together.
    pub group: Option<GroupId>,
    /// The address of the node, if the limit applies to one node of a cluster.
    pub node: Option<String>,
    pub allowance: Allowance,
}

impl Reading {
    /// Whether so much of the limit is used that the operator is warned.
    pub fn is_near(&self) -> bool {
        self.allowance.percent() >= WARNING_PERCENT
    }

    fn of_count(limit: Limit, group: Option<GroupId>, used: usize, max: usize) -> Self {
        Self { limit, group, node: None, allowance: Allowance { used: used as u64, max: max as u64 } }
    }
}

pub struct LimitWatch {
    pub meta: Arc<dyn MetaStore>,
    pub session: Arc<Session>,
    pub snapshots: Arc<Snapshots>,
    pub audit: Arc<AuditSpace>,
    pub metrics: UpkeepMetrics,
    pub limits: Limits,
}

impl LimitWatch {
    /// Measures the limits once a minute. Never returns.
    pub async fn run(self) {
        self.export(&[]);
        self.session.until_fleet_is_known().await;

        let mut warned_at = HashMap::new();
        loop {
            match self.measure().await {
                Ok(readings) => {
                    self.export(&readings);
                    self.log_warnings(&readings, &mut warned_at);
                }
                Err(error) => debug!(%error, "limit usage could not be read"),
            }
            sleep(limits::CHECK_EVERY).await;
        }
    }

    async fn measure(&self) -> Result<Vec<Reading>, MetaError> {
        let mut readings = Vec::new();
        if self.session.is_oldest_in_region() {
            readings.extend(measure_audit_log(&self.audit));
        }

        let is_responsible = self.session.has_oldest_session(&self.session.fleet().gateways);
        if is_responsible {
            let stored = measure_metadata(&*self.meta, &self.limits).await?;
            readings.extend(stored);
            readings.extend(measure_node_volume(&*self.meta).await);
            readings.extend(count_objects(&self.snapshots.current(), &self.limits));
        }
        Ok(readings)
    }

    /// Sets every series of the gauge. A limit without a reading is at zero.
    fn export(&self, readings: &[Reading]) {
        for limit in Limit::ALL {
            let of_limit = readings.iter().filter(|reading| reading.limit == limit);
            let highest = of_limit.map(|reading| reading.allowance.percent()).max().unwrap_or(0);
            self.metrics.limit_usage.set_with(KeyValue::new("limit", limit.label()), highest);
        }
    }

    fn log_warnings(&self, readings: &[Reading], warned_at: &mut HashMap<(Limit, Option<GroupId>), Instant>) {
        warned_at.retain(|_, at| at.elapsed() < WARN_EVERY);

        let snapshot = self.snapshots.current();
        for reading in readings {
            let key = (reading.limit, reading.group);
            if !reading.is_near() || warned_at.contains_key(&key) {
                continue;
            }
            warned_at.insert(key, Instant::now());

            let group = reading.group.map(|group| snapshot.group_path(group));
            warn!(
                limit = reading.limit.label(),
                group = group.as_deref(),
                node = reading.node.as_deref(),
                used = reading.allowance.used,
                max = reading.allowance.max,
                "a limit has been reached or nearly reached: docs/reference/limits.md explains what happens and what \
                 to do"
            );
        }
    }
}

/// The size limit of the region's audit log. `None` if this gateway has not measured the log.
pub fn measure_audit_log(audit: &AuditSpace) -> Option<Reading> {
    let allowance = Allowance { used: audit.measured()?, max: audit.limit() };
    Some(Reading { limit: Limit::AuditLog, group: None, node: None, allowance })
}

/// The volume of the node that has the least room to grow. `None` if no node reports its volume.
pub async fn measure_node_volume(meta: &dyn MetaStore) -> Option<Reading> {
    let fullest = meta.volumes().await.into_iter().max_by_key(|volume| volume.allowance.percent())?;
    Some(Reading { limit: Limit::NodeVolume, group: None, node: fullest.address, allowance: fullest.allowance })
}

/// The limits on what the metadata stores.
///
/// # Errors
/// If the metadata cannot be read.
pub async fn measure_metadata(meta: &dyn MetaStore, settings: &Limits) -> Result<Vec<Reading>, MetaError> {
    let allowances = meta.query(&AllowancesQuery, Consistency::Local).await?;
    let entries = entries_by_group(meta).await?;
    let Limits { entries_per_group, configuration_per_group, .. } = *settings;

    let whole = allowances.configuration;
    let mut readings = vec![Reading { limit: Limit::Configuration, group: None, node: None, allowance: whole }];
    for of_group in allowances.groups {
        let group = of_group.group;
        let of_kind = |kind: EntryKind| Allowance {
            used: entries.get(&group).map_or(0, |entries| entries.count(kind)),
            max: kind.quota(entries_per_group),
        };
        // It is normal for a cache to stay at its quota. Only a group whose entries are in use grows on, until it gets none.
        let mut content = of_kind(EntryKind::Content);
        content.max = content.max.saturating_mul(FULL_QUOTAS);
        let mut configuration = of_group.configuration;
        configuration.max = configuration.max.min(configuration_per_group);

        for (limit, allowance) in [
            (Limit::CacheEntries, content),
            (Limit::Tags, of_kind(EntryKind::Tags)),
            (Limit::Digests, Allowance { used: of_group.digests, max: entries_per_group }),
            (Limit::GroupConfiguration, configuration),
            (Limit::Records, of_group.records),
            (Limit::OtherStatistics, of_group.other_statistics),
        ] {
            readings.push(Reading { limit, group: Some(group), node: None, allowance });
        }
    }
    Ok(readings)
}

/// The limits on the number of objects in the configuration.
pub fn count_objects(snapshot: &Snapshot, settings: &Limits) -> Vec<Reading> {
    let providers = snapshot.identity_providers.len();
    let mut readings =
        vec![Reading::of_count(Limit::IdentityProviders, None, providers, limits::IDENTITY_PROVIDERS_MAX)];

    let mut registries: HashMap<GroupId, usize> = HashMap::new();
    for view in snapshot.registries.values() {
        let group = view.registry.group;
        *registries.entry(group).or_default() += 1;
        readings.push(Reading::of_count(
            Limit::Upstreams,
            Some(group),
            view.upstreams.iter().filter(|view| view.upstream.settings.is_searched()).count(),
            settings.upstreams_per_registry,
        ));
    }

    for group in snapshot.groups.values() {
        let patterns: usize = group.teams.as_slice().iter().map(|team| team.members.len()).sum();
        for (limit, used, max) in [
            (Limit::Registries, registries.get(&group.id).copied().unwrap_or(0), settings.registries_per_group),
            (Limit::Rules, group.rules.count_without_pins(), limits::GROUP_RULES_MAX),
            (Limit::TeamPatterns, patterns, limits::TEAM_PATTERNS_MAX),
            (Limit::Webhooks, group.webhooks.len(), limits::WEBHOOKS_MAX),
        ] {
            readings.push(Reading::of_count(limit, Some(group.id), used, max));
        }
    }

    readings.extend(count_automatic_upstreams(snapshot));
    readings
}

/// Of a group's clients, only the one that has caused the most upstreams gets a reading.
fn count_automatic_upstreams(snapshot: &Snapshot) -> Vec<Reading> {
    let mut counts: HashMap<GroupId, HashMap<&str, usize>> = HashMap::new();
    for view in snapshot.owned_upstreams.values() {
        if let Some(client) = &view.upstream.settings.created_for {
            *counts.entry(view.upstream.group).or_default().entry(client).or_default() += 1;
        }
    }

    let AutomaticLimits { per_client, per_group, total } = AutomaticLimits::DEFAULT;
    let of_all = counts.values().flat_map(HashMap::values).sum();
    let mut readings = vec![Reading::of_count(Limit::AutomaticUpstreams, None, of_all, total)];
    for (group, by_client) in counts {
        let of_group = by_client.values().sum();
        let of_client = by_client.into_values().max().unwrap_or(0);
        readings.push(Reading::of_count(Limit::GroupAutomaticUpstreams, Some(group), of_group, per_group));
        readings.push(Reading::of_count(Limit::ClientAutomaticUpstreams, Some(group), of_client, per_client));
    }
    readings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_page_has_a_row_for_every_limit() {
        let page = include_str!("../../../docs/reference/limits.md");
        for limit in Limit::ALL {
            assert!(page.contains(&format!("| `{}` |", limit.label())), "{limit:?}");
        }
    }
}
