//! The state machine of the metadata: no clock, no I/O, no async. The time is part of each proposal, and rows are accessed through a trait,
//! so two replicas with the same log have the same rows.
//!
//! [`apply`] assigns each command to the module that decides on it. The state machine is a crate of its own because two hosts run it: the
//! raft node on disk, and the store in memory that the tests of other crates use. Both pass one conformance suite.
//!
//! Limits such as the number of registries in a group travel in the command. If each member read them from its own settings, members could
//! decide differently.
//!
//! Members of different versions apply the same log during an upgrade, so an existing command must keep its exact effect. New behaviour
//! needs a new command or field. `node/tests/state/recorded_log.rs` checks this.

mod cache;
pub mod configuration;
#[cfg(any(test, feature = "test-util"))]
pub mod conformance;
pub mod draft;
mod dry_run;
pub(crate) mod eviction;
mod leases;
#[cfg(any(test, feature = "test-util"))]
pub mod memory;
mod policy;
pub mod query;
pub mod read;
mod records;
mod resource_tables;
pub mod rows;
mod sign_outs;
mod stored;
mod sweep;
pub mod table;
mod transaction;

use resource_tables::{Resource, load_resources};
use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::registry::{Group, GroupId, Registry, RegistryId, UpstreamId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::command::{Command, Proposal};
use roadstead_proto::metadata::outcome::{Applied, Change, Changed, Outcome};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::row::Counters;
use roadstead_proto::metadata::security_change::SecurityChange;
use roadstead_proto::time::CLOCK_TOLERANCE;
use rows::{RowsError, RowsMut};
use table::COUNTERS;
use transaction::Transaction;

use crate::configuration::{
    automatic_upstreams, cleanup_policies, decisions, first_start, groups, holds, identity_providers, links, prefixes,
    registries, rules, served_hosts, signing_keys, tokens, upstreams, webhooks,
};
use crate::records::checks;
#[cfg(any(test, feature = "test-util"))]
pub use crate::records::checks::runs::store_run;

/// What a command needs while it is applied: the metadata tables, its raft log index (revision), and the counters with
/// the current time.
struct Context<'a> {
    rows: &'a mut dyn RowsMut,
    revision: Revision,
    counters: Counters,
    changes: Vec<Change>,
    /// Size limits of the configuration.
    quota: Option<ConfigurationQuota>,
    /// Whether this command may allow anonymous pulls from an upstream that belongs to another group (tenant).
    may_open_shared_upstreams: bool,
    /// Whether secrets that this command revokes or replaces are refused from then on, and holds remember the pins
    /// that it removes.
    remembers_removals: bool,
    /// Whether a tag under a cooldown keeps its history when this command deletes it.
    keeps_cooldowns: bool,
    /// The limit on the upstreams that a registry searches in order.
    searched_max: Option<usize>,
    /// Set for the commands of a transaction. They leave the limits and conflicts of the configuration to its end.
    transaction: Option<Transaction>,
}

impl<'a> Context<'a> {
    fn new(rows: &'a mut dyn RowsMut, revision: Revision, counters: Counters) -> Self {
        Self {
            rows,
            revision,
            counters,
            changes: Vec::new(),
            quota: None,
            may_open_shared_upstreams: true,
            remembers_removals: false,
            keeps_cooldowns: false,
            searched_max: None,
            transaction: None,
        }
    }

    fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    /// Records that this command has changed the configuration, so that gateways are told to reload it.
    fn configuration_changed(&mut self) {
        self.counters.configuration = self.revision;
        self.changed(Changed::Configuration);
    }

    fn changed(&mut self, changed: Changed) {
        self.changes.push(Change { revision: self.revision, kind: changed });
    }

    fn all<R: Resource>(&self) -> Result<Vec<R>, RowsError> {
        load_resources(self.rows)
    }

    fn find<R: Resource>(&self, id: R::Id) -> Result<Option<R>, RowsError> {
        R::TABLE.get(self.rows, id)
    }

    fn delete<R: Resource>(&mut self, id: R::Id) -> Result<(), RowsError> {
        R::TABLE.delete(self.rows, id)
    }

    fn store<R: Resource>(&mut self, row: &R) -> Result<(), ApplyError> {
        Ok(R::TABLE.put(self.rows, row.id(), row)?)
    }

    /// Stores a row, and tells gateways to reload the configuration.
    fn store_change(&mut self, row: &impl Resource) -> Result<(), ApplyError> {
        self.store(row)?;
        self.configuration_changed();
        Ok(())
    }

    fn registry(&self, id: RegistryId) -> Result<Registry, ApplyError> {
        Ok(self.find(id)?.ok_or(Refusal::NoRegistry(id))?)
    }

    fn upstream(&self, id: UpstreamId) -> Result<Upstream, ApplyError> {
        Ok(read::upstream(self.rows, id)?.ok_or(Refusal::NoUpstream(id))?)
    }

    /// Refuses the command if the group does not exist. Unlike [`Self::group`], it does not parse the group's rules.
    fn ensure_group(&self, id: GroupId) -> Result<(), ApplyError> {
        if table::GROUPS.contains(self.rows, id)? { Ok(()) } else { Err(Refusal::NoGroup(id).into()) }
    }

    /// The row of a group, without its pins. Refuses the command if the group does not exist.
    fn group(&self, id: GroupId) -> Result<Group, ApplyError> {
        Ok(self.find(id)?.ok_or(Refusal::NoGroup(id))?)
    }
}

/// Why a command was not applied: the rows could not be read or written, or the command was refused.
enum ApplyError {
    Rows(RowsError),
    Refused(Refusal),
}

impl<E: Into<RowsError>> From<E> for ApplyError {
    fn from(error: E) -> Self {
        Self::Rows(error.into())
    }
}

impl From<Refusal> for ApplyError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

/// Applies one proposed command to the metadata. `revision` is its raft log index. Replicas that apply the same
/// proposals in the same order end up with the same rows.
///
/// A refused command changes nothing except the counters, because every command is validated before it writes,
/// or holds its writes back until then.
///
/// # Errors
/// Only if the host's rows fail. The host must then stop, because its state no longer matches the log.
pub fn apply(rows: &mut dyn RowsMut, proposal: &Proposal, revision: Revision) -> Result<Applied, RowsError> {
    let mut counters = read::counters(rows)?;
    // The state machine's time follows the raft leader's clock. A small step backwards, such as the skew between two
    // leaders, is ignored. A large step backwards is accepted: otherwise one timestamp from a clock that was far ahead
    // would freeze the time until the real time caught up.
    let is_set_back = counters.now.since(proposal.at) > CLOCK_TOLERANCE;
    counters.now = if is_set_back { proposal.at } else { counters.now.max(proposal.at) };

    let mut context = Context::new(rows, revision, counters);
    let outcome = match dispatch(&mut context, &proposal.command) {
        Ok(outcome) => Ok(outcome),
        Err(ApplyError::Refused(refusal)) => Err(refusal),
        Err(ApplyError::Rows(error)) => return Err(error),
    };

    let Context { rows, mut counters, changes, .. } = context;
    if counters.configuration == revision {
        match proposal.command.security_change() {
            Some(SecurityChange::Recall) => counters.last_recall = revision,
            Some(SecurityChange::Revocation) => counters.last_revocation = revision,
            None => {}
        }
    }

    COUNTERS.put(rows, (), &counters)?;
    Ok(Applied { outcome, changes })
}

fn dispatch(context: &mut Context<'_>, command: &Command) -> Result<Outcome, ApplyError> {
    match command {
        Command::Within {
            quota,
            open_shared_upstreams,
            if_unchanged_since,
            remembers_removals,
            keeps_cooldowns,
            searched_max,
            command,
        } => {
            if if_unchanged_since.is_some_and(|examined| context.counters.configuration > examined) {
                return Err(Refusal::Changed.into());
            }

            context.quota = Some(*quota);
            context.may_open_shared_upstreams = *open_shared_upstreams;
            context.remembers_removals = *remembers_removals;
            context.keeps_cooldowns = *keeps_cooldowns;
            // No gateway before version 0.3 sets this field.
            if *keeps_cooldowns {
                context.begin_inheritance()?;
            }
            context.searched_max = *searched_max;
            transaction::dispatch_within_searched_max(context, command)
        }
        Command::Transaction(commands) => transaction::apply(context, commands),
        Command::Bootstrap(bootstrap) => first_start::bootstrap(context, bootstrap),
        Command::CreateGroup(path) => groups::create(context, path),
        Command::ReleasePrefix(prefix) => prefixes::release(context, prefix),
        Command::DeleteGroup(id) => groups::delete(context, *id),
        Command::ChangeRules { group, rules, unpinned, if_rules } => {
            rules::change(context, *group, rules, unpinned, if_rules)
        }
        Command::ChangeTeams { group, teams } => groups::change_teams(context, *group, teams),
        Command::ChangeDecisions { group, add, remove, hold, removes_only_local } => {
            decisions::change(context, *group, add, remove, hold, *removes_only_local)
        }
        Command::AcceptRepository { group, name, all_groups } => holds::accept(context, *group, name, *all_groups),
        Command::SetRejection { upstream, repository, is_rejected } => {
            cache::rejections::set(context, *upstream, repository.as_ref(), *is_rejected)
        }
        Command::ConfirmDigest { group, entry, digest } => cache::tags::confirm_digest(context, *group, entry, *digest),
        Command::LimitFacts { group, limit, after } => {
            records::digests::limit(context, *group, *limit, after.as_deref())
        }
        Command::QueueChecks(requests) => checks::queue::add(context, requests),
        Command::ClaimCheck { group, check, worker, all_groups: false } => {
            checks::queue::claim(context, *group, check, worker)
        }
        Command::ClaimCheck { check, worker, all_groups: true, .. } => checks::shared::claim(context, check, worker),
        Command::ExtendClaim(claim) => checks::results::extend_claim(context, claim),
        Command::ReportCheck(report) => checks::results::report(context, report),
        Command::VoidResults(void) => checks::results::void(context, void),
        Command::ChangeWebhook { group, name, webhook } => webhooks::change(context, *group, name, webhook.as_ref()),
        Command::AddNotices(notices) => records::outboxes::add(context, notices),
        Command::RecordDelivery(step) => records::outboxes::record_delivery(context, step),
        Command::CreateRegistry(create) => registries::create(context, create),
        Command::UpdateRegistry(update) => registries::update(context, update),
        Command::DeleteRegistry(id) => registries::delete(context, *id),
        Command::PurgeRegistry(id) => registries::purge(context, *id),
        Command::CreateUpstream { registry, settings, at_most } => {
            served_hosts::change(context, |context| upstreams::create(context, *registry, settings, *at_most))
        }
        Command::CreateAutomaticUpstream { registry, settings, limits } => {
            automatic_upstreams::create(context, *registry, settings, *limits)
        }
        Command::ExpireAutomaticUpstream { id, unused_since, protected } => {
            automatic_upstreams::expire(context, *id, *unused_since, protected)
        }
        Command::CreateUnlinkedUpstream { group, settings } => upstreams::create_unlinked(context, *group, settings),
        Command::UpdateUpstream { id, settings, if_updated_at } => {
            served_hosts::change(context, |context| upstreams::update(context, *id, settings, *if_updated_at))
        }
        Command::ResealCredentials { upstream, password, id, if_updated_at } => {
            upstreams::reseal(context, *upstream, password, *id, *if_updated_at)
        }
        Command::PurgeUpstream(id) => upstreams::purge(context, *id),
        Command::DeleteUpstream(id) => served_hosts::change(context, |context| upstreams::delete(context, *id)),
        Command::Link { registry, upstream, at_most, across_groups } => served_hosts::change(context, |context| {
            links::create(context, *registry, *upstream, *at_most, *across_groups)
        }),
        Command::ReplaceLinks { registry, upstreams, at_most, across_groups } => {
            served_hosts::change(context, |context| {
                links::replace(context, *registry, upstreams, *at_most, *across_groups)
            })
        }
        Command::MoveLink { id, position } => links::change_position(context, *id, *position),
        Command::Unlink(id) => served_hosts::change(context, |context| links::delete(context, *id)),
        Command::PutToken(token) => tokens::put(context, token),
        Command::SetAdminToken(hash) => tokens::set_admin(context, *hash),
        Command::SignOut { owner, ends_at } => sign_outs::add(context, owner, *ends_at),
        Command::CreateToken(create) => tokens::create(context, create),
        Command::RotateToken { id, hash, expires_at, overlap } => {
            tokens::rotate(context, *id, *hash, *expires_at, *overlap)
        }
        Command::RevokeToken(id) => tokens::revoke(context, *id),
        Command::RecordTokenUses(uses) => tokens::record_uses(context, uses),
        Command::AddSigningKey { sealed, public, newest } => signing_keys::add(context, sealed, *public, *newest),
        Command::RetireSigningKey(id) => signing_keys::retire(context, *id),
        Command::ResealSigningKey { id, sealed } => signing_keys::reseal(context, *id, sealed),
        Command::PutIdentityProvider { id, settings, at_most } => {
            identity_providers::put_provider(context, *id, settings, *at_most)
        }
        Command::DeleteIdentityProvider(id) => identity_providers::delete_provider(context, *id),
        Command::PutSignInRule { id, settings, at_most } => {
            identity_providers::put_rule(context, *id, settings, *at_most)
        }
        Command::DeleteSignInRule(id) => identity_providers::delete_rule(context, *id),
        Command::PutGitLab { url, rules } => identity_providers::put_gitlab(context, url, rules),
        Command::DeleteGitLab => identity_providers::delete_gitlab(context),
        Command::CreateCleanupPolicy { group, settings } => cleanup_policies::create(context, *group, *settings),
        Command::UpdateCleanupPolicy(update) => cleanup_policies::update(context, update),
        Command::DeleteCleanupPolicy(group) => cleanup_policies::delete(context, *group),
        Command::EvictUnused { region, group, protected, confirmed } => {
            eviction::evict_unused(context, region, *group, protected, *confirmed)
        }
        Command::DropUnused { group, upstream, unused_since, drops_tags, spares_protected, after } => {
            let dropped = match (drops_tags, spares_protected) {
                (true, _) => cache::quota::Dropped::Tags,
                (false, false) => cache::quota::Dropped::Content,
                (false, true) => cache::quota::Dropped::UnprotectedContent,
            };
            cache::quota::drop_unused(context, *group, *upstream, *unused_since, dropped, after.as_deref())
        }
        Command::OpenSession(registration) => leases::open_session(context, registration),
        Command::EndSessions(ids) => leases::end_sessions(context, ids),
        Command::ExpireSessions(ids) => leases::expire_sessions(context, ids),
        Command::RemoveGateways(gateways) => {
            records::marks::end_runs(context, gateways)?;
            leases::account_for_gateways(context, gateways)
        }
        Command::Acquire(request) => leases::acquire(context, request),
        Command::Release { key, token } => leases::release(context, key, *token),
        Command::Complete(completion) => cache::entries::complete(context, completion),
        Command::RecordAccess(access) => cache::entries::record_access_by_head(context, access),
        Command::PurgeEntry(entry) => cache::removal::purge(context, entry),
        Command::EvictObjects(eviction) => eviction::evict(context, eviction),
        Command::RetireObjects { region, objects } => stored::objects::retire_objects(context, region, objects),
        Command::ForgetRetired { region, objects } => stored::objects::forget(context, region, objects),
        Command::RecordRoute(key, route) => cache::tags::record_route(context, key, route),
        Command::RecordSource { key, source, replaces, limit } => {
            cache::sources::record(context, key, source, replaces.as_deref(), *limit)
        }
        Command::ForgetSources { registry, repositories } => cache::sources::forget(context, *registry, repositories),
        Command::DeriveSources => {
            context.begin_inheritance()?;
            cache::sources::derive_next(context)
        }
        Command::MigrateRecords => records::migration::step(context),
        Command::DropInvalidated => cache::invalidated_entries::drop_next(context),
        Command::Sweep(confirmed) => sweep::step(context, *confirmed),
        Command::RecordUsage { region, touches } => cache::entries::record_usage(context, region, touches),
        Command::RecordPlatforms { group, name, platforms } => {
            records::platforms::record(context, *group, name, platforms)
        }
        Command::DemoteImages { region, upstream, repository, digests } => {
            cache::demotion::demote(context, region, *upstream, repository, digests)
        }
        Command::RecordMarks(marks) => records::marks::record(context, marks),
        Command::RecordStories(stories) => records::stories::record(context, stories),
        Command::RecordStatistics(rows) => records::statistics::record(context, rows),
    }
}
