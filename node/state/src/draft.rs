//! A copy of the configuration, to which a gateway applies a series of commands before it proposes any of them.
//!
//! A command costs only as much as the rows that it reads and writes, however large the configuration is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use roadstead_proto::configuration::registry::{GroupId, Link, LinkId, RegistryId};
use roadstead_proto::configuration::rule::Effect;
use roadstead_proto::configuration::{Configuration, ConfigurationQuota};
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::row::Counters;
use roadstead_proto::time::Timestamp;

use crate::configuration::holds;
use crate::resource_tables::Resource;
use crate::rows::{InvalidKey, MemoryRows, RowsError};
use crate::table::{DECISIONS, DecisionKey, GITLAB, GROUPS, HOLDS, Key, LINKS, PINS, PREFIXES, PinKey, TableId};
use crate::transaction::overlay::{Overlay, Writes};
use crate::transaction::{self, Transaction};
pub use crate::transaction::{Subject, Violation};
use crate::{ApplyError, Context, dispatch, dry_run, read};

/// New objects get the IDs of a dry run. A method fails with [`RowsError`] only if a row cannot be decoded again.
pub struct Draft {
    rows: MemoryRows,
    counters: Counters,
    transaction: Option<Transaction>,
    configuration: Arc<Configuration>,
    work: usize,
}

impl Draft {
    /// A draft in which each command is checked as if it were proposed alone.
    pub fn new(configuration: Arc<Configuration>, now: Timestamp) -> Result<Self, RowsError> {
        let counters = Counters { now, ..dry_run::counters(configuration.revision) };
        Ok(Self { rows: rows_of(&configuration)?, counters, transaction: None, configuration, work: 0 })
    }

    /// A draft whose commands form a transaction. Its limits and conflicts are checked by [`Self::finish`].
    pub fn of_transaction(configuration: Arc<Configuration>, now: Timestamp) -> Result<Self, RowsError> {
        let draft = Self::new(configuration, now)?;
        Ok(Self { transaction: Some(Transaction::begin(&draft.rows)?), ..draft })
    }

    /// The configuration after the commands so far, but with the prefix claims and holds from before them. The next
    /// command has to copy it if it is still in use then.
    pub fn configuration(&self) -> Arc<Configuration> {
        Arc::clone(&self.configuration)
    }

    /// How much the commands so far have read, in bytes. A node has the same work to apply them.
    pub fn work(&self) -> usize {
        self.work
    }

    pub fn apply(&mut self, command: &Command) -> Result<Result<Outcome, Refusal>, RowsError> {
        self.run(|context| match dispatch(context, command) {
            Ok(outcome) => Ok(Ok(outcome)),
            Err(ApplyError::Refused(refusal)) => Ok(Err(refusal)),
            Err(ApplyError::Rows(error)) => Err(error),
        })
    }

    /// Ends the transaction, and checks its result. The parameters are those of `Command::Within`.
    pub fn finish(
        &mut self,
        quota: ConfigurationQuota,
        searched_max: usize,
        open_shared_upstreams: bool,
    ) -> Result<Result<(), Violation>, RowsError> {
        self.run(|context| {
            context.quota = Some(quota);
            context.searched_max = Some(searched_max);
            context.may_open_shared_upstreams = open_shared_upstreams;
            transaction::finish(context)
        })
    }

    fn run<T>(&mut self, change: impl FnOnce(&mut Context<'_>) -> Result<T, RowsError>) -> Result<T, RowsError> {
        let mut overlay = Overlay::new(&self.rows);
        let revision = Revision(self.configuration.revision.0 + 1);
        let mut context = Context::new(&mut overlay, revision, self.counters);
        context.transaction = self.transaction.take();

        let result = change(&mut context)?;

        Context { counters: self.counters, transaction: self.transaction, .. } = context;
        self.work += overlay.work();
        let writes = overlay.into_writes();
        self.store(&writes)?;
        Ok(result)
    }

    /// Stores rows, and updates the objects in the configuration that they stand for.
    fn store(&mut self, writes: &Writes) -> Result<(), RowsError> {
        let mut link_ids = BTreeSet::new();
        for (table, key) in writes.keys().filter(|(table, _)| *table == TableId::Links) {
            link_ids.insert(read_key::<LinkId>(table, key)?);
        }
        let former_links = self.links(&link_ids)?;
        writes.store(&mut self.rows)?;
        let links = self.links(&link_ids)?;

        let (rows, configuration) = (&self.rows, Arc::make_mut(&mut self.configuration));
        let mut groups = BTreeSet::new();
        for (table, key) in writes.keys() {
            match table {
                TableId::Groups | TableId::Pins => _ = groups.insert(read_key::<GroupId>(table, key)?),
                TableId::Registries => reload(&mut configuration.registries, rows, read_key(table, key)?)?,
                TableId::Upstreams => reload(&mut configuration.upstreams, rows, read_key(table, key)?)?,
                TableId::CleanupPolicies => reload(&mut configuration.cleanup_policies, rows, read_key(table, key)?)?,
                TableId::IdentityProviders => {
                    reload(&mut configuration.identity_providers, rows, read_key(table, key)?)?
                }
                TableId::SignInRules => reload(&mut configuration.sign_in_rules, rows, read_key(table, key)?)?,
                TableId::GitLab => configuration.gitlab = GITLAB.get(rows, ())?,
                _ => {}
            }
        }

        for id in groups {
            let group = GROUPS.get(rows, id)?.map(|group| read::with_pins(rows, group)).transpose()?;
            replace(&mut configuration.groups, id, group);
        }

        let registries: BTreeSet<RegistryId> = former_links.keys().chain(links.keys()).copied().collect();
        for registry in registries {
            let start = configuration.links.partition_point(|link| link.registry < registry);
            let end = configuration.links.partition_point(|link| link.registry <= registry);
            let kept = configuration.links[start..end].iter().filter(|link| !link_ids.contains(&link.id));

            let mut of_registry: Vec<Link> = kept.chain(links.get(&registry).into_iter().flatten()).copied().collect();
            of_registry.sort_by_key(|link| link.position);
            configuration.links.splice(start..end, of_registry);
        }
        Ok(())
    }

    /// Those of the links that exist, by registry.
    fn links(&self, ids: &BTreeSet<LinkId>) -> Result<BTreeMap<RegistryId, Vec<Link>>, RowsError> {
        let mut links = BTreeMap::<_, Vec<_>>::new();
        for id in ids {
            if let Some(link) = LINKS.get(&self.rows, *id)? {
                links.entry(link.registry).or_default().push(link);
            }
        }
        Ok(links)
    }
}

fn read_key<K: Key>(table: TableId, mut key: &[u8]) -> Result<K, RowsError> {
    Ok(K::read(&mut key).ok_or(InvalidKey(table))?)
}

fn reload<R: Resource<Id: Ord + Copy>>(sorted: &mut Vec<R>, rows: &MemoryRows, id: R::Id) -> Result<(), RowsError> {
    replace(sorted, id, R::TABLE.get(rows, id)?);
    Ok(())
}

fn replace<R: Resource<Id: Ord>>(sorted: &mut Vec<R>, id: R::Id, new: Option<R>) {
    match (sorted.binary_search_by_key(&id, R::id), new) {
        (Ok(index), Some(new)) => sorted[index] = new,
        (Ok(index), None) => _ = sorted.remove(index),
        (Err(index), Some(new)) => sorted.insert(index, new),
        (Err(_), None) => {}
    }
}

/// The rows that a node has for a configuration. All of them count towards its size.
fn rows_of(configuration: &Configuration) -> Result<MemoryRows, RowsError> {
    let mut rows = MemoryRows::default();
    for group in &configuration.groups {
        for pin in group.rules.to_vec().iter().filter(|rule| rule.effect == Effect::Pin) {
            PINS.put(&mut rows, PinKey::of(group.id, pin), pin)?;
        }

        let mut row = group.clone();
        row.rules = group.rules.filtered(|rule| rule.effect != Effect::Pin);
        GROUPS.put(&mut rows, group.id, &row)?;
    }

    put_all(&mut rows, &configuration.registries)?;
    put_all(&mut rows, &configuration.upstreams)?;
    put_all(&mut rows, &configuration.links)?;
    put_all(&mut rows, &configuration.tokens)?;
    put_all(&mut rows, &configuration.signing_keys)?;
    put_all(&mut rows, &configuration.cleanup_policies)?;
    put_all(&mut rows, &configuration.identity_providers)?;
    put_all(&mut rows, &configuration.sign_in_rules)?;

    for claim in &configuration.prefixes {
        PREFIXES.put(&mut rows, &claim.prefix, claim)?;
    }
    for decision in &configuration.decisions {
        DECISIONS.put(&mut rows, DecisionKey::of(decision), decision)?;
    }
    for hold in &configuration.holds {
        HOLDS.put(&mut rows, holds::key(hold), hold)?;
    }
    if let Some(instance) = &configuration.gitlab {
        GITLAB.put(&mut rows, (), instance)?;
    }
    Ok(rows)
}

fn put_all<R: Resource>(rows: &mut MemoryRows, objects: &[R]) -> Result<(), RowsError> {
    objects.iter().try_for_each(|object| R::TABLE.put(rows, object.id(), object))
}
