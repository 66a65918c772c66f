//! Applies several changes of the configuration together, or none of them.
//!
//! Each command goes through its ordinary code, but leaves the checks that concern several objects to the
//! [end](end_state). No valid configuration is then refused for a state on the way to it, and a command does not have
//! to read all other objects.

mod end_state;
pub(crate) mod overlay;

use std::collections::{BTreeMap, BTreeSet};

use roadstead_proto::configuration::registry::{Link, LinkId, RegistryId, UpstreamId};
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::transaction::NewIds;

use self::end_state::Objects;
pub use self::end_state::{Subject, Violation};
use self::overlay::Overlay;
use crate::configuration::prefixes;
use crate::configuration::served_hosts::{self, ServedHosts};
use crate::configuration::size_limit::ConfigurationSizes;
use crate::rows::{Rows, RowsError};
use crate::{ApplyError, Context, dispatch};

/// What a transaction remembers from one command to the next.
pub(crate) struct Transaction {
    before: Objects,
    sizes_before: ConfigurationSizes,
    hosts_before: ServedHosts,
    /// The links that each registry and upstream has had. Some may have been deleted since.
    links_of_registries: BTreeMap<RegistryId, Vec<LinkId>>,
    links_of_upstreams: BTreeMap<UpstreamId, Vec<LinkId>>,
    /// The registries that get their prefixes at the end, when all others have given up theirs.
    pub(crate) without_prefix: BTreeSet<RegistryId>,
    /// The limit on the registries of a group, from the commands that create one.
    pub(crate) registries_max: usize,
}

impl Transaction {
    pub(crate) fn begin(rows: &dyn Rows) -> Result<Self, RowsError> {
        let mut transaction = Self {
            before: Objects::load(rows)?,
            sizes_before: ConfigurationSizes::measure(rows)?,
            hosts_before: ServedHosts::load(rows)?,
            links_of_registries: BTreeMap::new(),
            links_of_upstreams: BTreeMap::new(),
            without_prefix: BTreeSet::new(),
            registries_max: usize::MAX,
        };
        for link in transaction.before.links.clone() {
            transaction.note_link(&link);
        }
        Ok(transaction)
    }

    pub(crate) fn note_link(&mut self, link: &Link) {
        self.links_of_registries.entry(link.registry).or_default().push(link.id);
        self.links_of_upstreams.entry(link.upstream).or_default().push(link.id);
    }

    pub(crate) fn links_of_registry(&self, id: RegistryId) -> &[LinkId] {
        self.links_of_registries.get(&id).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn links_of_upstream(&self, id: UpstreamId) -> &[LinkId] {
        self.links_of_upstreams.get(&id).map_or(&[], Vec::as_slice)
    }
}

pub(crate) fn apply(context: &mut Context<'_>, commands: &[Command]) -> Result<Outcome, ApplyError> {
    unless_refused(context, |context| {
        context.transaction = Some(Transaction::begin(context.rows)?);

        let mut ids = NewIds::default();
        let mut outcomes = Vec::with_capacity(commands.len());
        for command in commands {
            let outcome = dispatch(context, &ids.resolve(command.clone()))?;
            ids.note(command, &outcome);
            outcomes.push(outcome);
        }

        finish(context)?.map_err(|violation| violation.refusal)?;
        Ok(Outcome::Committed(outcomes))
    })
}

/// Ends the transaction of `context`: gives the registries their prefixes, and checks the result.
pub(crate) fn finish(context: &mut Context<'_>) -> Result<Result<(), Violation>, RowsError> {
    let Some(transaction) = context.transaction.take() else { return Ok(Ok(())) };
    if let Err(violation) = prefixes::assign(context, &transaction.without_prefix)? {
        return Ok(Err(violation));
    }
    served_hosts::reconcile(context, &transaction.hosts_before)?;
    end_state::check(context, &transaction)
}

/// Applies a single command, unless a registry would then search too many upstreams.
pub(crate) fn dispatch_within_searched_max(
    context: &mut Context<'_>,
    command: &Command,
) -> Result<Outcome, ApplyError> {
    let may_add_searched = matches!(
        command,
        Command::CreateUpstream { .. }
            | Command::UpdateUpstream { .. }
            | Command::Link { .. }
            | Command::ReplaceLinks { .. }
    );
    let Some(max) = context.searched_max.filter(|_| may_add_searched && !context.is_in_transaction()) else {
        return dispatch(context, command);
    };

    unless_refused(context, |context| {
        let before = Objects::load(context.rows)?;
        let outcome = dispatch(context, command)?;
        end_state::check_searched(&before, &Objects::load(context.rows)?, max)
            .map_err(|violation| violation.refusal)?;
        Ok(outcome)
    })
}

/// Runs `change`, and keeps its effects only if it succeeds.
fn unless_refused(
    context: &mut Context<'_>,
    change: impl FnOnce(&mut Context<'_>) -> Result<Outcome, ApplyError>,
) -> Result<Outcome, ApplyError> {
    let mut overlay = Overlay::new(&*context.rows);
    let mut inner = Context {
        quota: context.quota,
        may_open_shared_upstreams: context.may_open_shared_upstreams,
        remembers_removals: context.remembers_removals,
        keeps_cooldowns: context.keeps_cooldowns,
        searched_max: context.searched_max,
        ..Context::new(&mut overlay, context.revision, context.counters)
    };
    let outcome = change(&mut inner)?;

    let Context { counters, mut changes, .. } = inner;
    overlay.into_writes().store(context.rows)?;
    context.counters = counters;
    // Gateways need to reload the configuration only once.
    changes.dedup();
    context.changes.append(&mut changes);
    Ok(outcome)
}
