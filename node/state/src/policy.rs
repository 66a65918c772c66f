//! Provides the policy of each group, which includes what it inherits from the company.
//!
//! Up to version 0.2 a group inherited nothing, and the commands of those versions must keep their effect. So inheritance
//! begins with [`Counters::company_binds_groups`](roadstead_proto::metadata::row::Counters).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::decision::DigestDecisions;
use roadstead_proto::configuration::registry::{Group, GroupId, UpstreamId};
use roadstead_proto::policy::GroupPolicy;

use crate::resource_tables::load_resources;
use crate::rows::{RawRow, Rows, RowsError};
use crate::table::{COUNTERS, DECISIONS, HOLDS, TableId};
use crate::{Context, read};

/// The tables from which policies are built.
const TABLES: [TableId; 7] = [
    TableId::Groups,
    TableId::Pins,
    TableId::DigestDecisions,
    TableId::Holds,
    TableId::Registries,
    TableId::Upstreams,
    TableId::Links,
];

/// Parsing and indexing thousands of rules costs far more than comparing their bytes, and they rarely change. The policies
/// are reused only for the same bytes, so this cannot affect the result of a command.
static LATEST: Mutex<Option<Arc<StoredPolicies>>> = Mutex::new(None);

/// The policies of all groups.
pub(crate) struct StoredPolicies {
    source: Source,
    by_group: BTreeMap<GroupId, GroupPolicy>,
    /// The host of each upstream in each group that uses it.
    hosts: BTreeMap<(UpstreamId, GroupId), String>,
}

/// All that the policies depend on.
#[derive(PartialEq, Eq)]
struct Source {
    company_binds_groups: bool,
    tables: Vec<Vec<RawRow>>,
}

impl Context<'_> {
    /// The policy of a group as it is stored now. A group that does not exist has no rules.
    pub(crate) fn policy(&self, group: GroupId) -> Result<GroupPolicy, RowsError> {
        of_group(self.rows, group)
    }

    /// Lets the company bind the other groups from this command on.
    pub(crate) fn begin_inheritance(&mut self) -> Result<(), RowsError> {
        if std::mem::replace(&mut self.counters.company_binds_groups, true) {
            return Ok(());
        }
        COUNTERS.put(self.rows, (), &self.counters)
    }
}

pub(crate) fn company_binds_groups(rows: &dyn Rows) -> Result<bool, RowsError> {
    Ok(read::counters(rows)?.company_binds_groups)
}

/// Like [`Context::policy`]. For several groups, [`StoredPolicies::load`] reads the configuration only once.
pub(crate) fn of_group(rows: &dyn Rows, group: GroupId) -> Result<GroupPolicy, RowsError> {
    Ok(StoredPolicies::load(rows)?.of(group))
}

impl StoredPolicies {
    pub(crate) fn load(rows: &dyn Rows) -> Result<Arc<Self>, RowsError> {
        let tables = TABLES.iter().map(|table| rows.scan(*table, &[], None, usize::MAX)).collect::<Result<_, _>>()?;
        let source = Source { company_binds_groups: company_binds_groups(rows)?, tables };

        let latest = || LATEST.lock().unwrap_or_else(PoisonError::into_inner);
        let known = latest().clone();
        if let Some(known) = known.filter(|known| known.source == source) {
            return Ok(known);
        }

        let policies = Arc::new(Self::build(rows, source)?);
        *latest() = Some(Arc::clone(&policies));
        Ok(policies)
    }

    fn build(rows: &dyn Rows, source: Source) -> Result<Self, RowsError> {
        let configuration = Configuration {
            groups: read::groups(rows)?,
            registries: load_resources(rows)?,
            upstreams: load_resources(rows)?,
            links: load_resources(rows)?,
            decisions: DECISIONS.values(rows, ())?,
            holds: HOLDS.values(rows, ())?,
            ..Configuration::default()
        };

        let inheriting = source.company_binds_groups.then(|| configuration.policies());
        let policy = |group: &Group| match &inheriting {
            Some(policies) => (group.id, policies.of(group.id)),
            None => (group.id, without_inheritance(&configuration, group)),
        };
        let by_group = configuration.groups.iter().map(policy).collect();

        let upstreams: BTreeMap<_, _> =
            configuration.upstreams.iter().map(|upstream| (upstream.id, upstream)).collect();
        let hosts = configuration.links.iter().filter_map(|link| {
            let group = configuration.registry(link.registry)?.group;
            Some(((link.upstream, group), upstreams.get(&link.upstream)?.host_for(group)))
        });
        Ok(Self { source, by_group, hosts: hosts.collect() })
    }

    pub(crate) fn of(&self, group: GroupId) -> GroupPolicy {
        self.by_group.get(&group).cloned().unwrap_or_default()
    }

    /// The groups that use an upstream, each with the host that it has there.
    pub(crate) fn users(&self, upstream: UpstreamId) -> impl Iterator<Item = (GroupId, &str)> {
        let hosts = self.hosts.range((upstream, GroupId(0))..=(upstream, GroupId(u64::MAX)));
        hosts.map(|((_, group), host)| (*group, host.as_str()))
    }
}

/// The policy of a group in version 0.2: its own rules and decisions, and the recalls in all groups.
fn without_inheritance(configuration: &Configuration, group: &Group) -> GroupPolicy {
    let counts = |author: Option<GroupId>| author.is_none_or(|author| author == group.id);
    let decisions = configuration.decisions.iter().filter(|decision| counts(decision.group)).cloned().collect();

    let mut holds: Vec<_> = configuration.holds.iter().filter(|hold| counts(hold.group)).cloned().collect();
    for hold in &mut holds {
        hold.former_pins.retain(|pin| pin.group == group.id);
    }
    GroupPolicy::alone(group, DigestDecisions::by_group(decisions, holds)(group.id))
}
