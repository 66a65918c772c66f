//! The metadata state machine: no clock, no I/O, no async. The time is part of each proposal, and rows are accessed through a
//! trait.
//!
//! | file | contents |
//! |---|---|
//! | [`table`] | every stored table with its number, key and value type: a new table is added here |
//! | [`rows`] | the interface to the key-value rows that a host provides |
//! | `configuration` | the first start: creates a group, a registry and upstreams, unless a registry exists |
//! | [`quota`] | refuses a change if the configuration of a group, or of all groups, becomes too large in bytes |
//! | `groups` | create and delete groups; which id a new one gets |
//! | `registries` | create, change, delete, purge a registry: unique name, which upstreams are deleted with it |
//! | `upstreams` | create, change, delete, purge an upstream: duplicates, concurrent edits, which edits void its cache |
//! | `links` | the order of a registry's upstreams: add, move, remove; refuses upstreams of other groups, and anonymous pulls from them |
//! | `tokens` | create, replace, revoke a token: unique name and hash; when it was last used; refuses former admin tokens |
//! | `sign_outs` | the sessions of the web interface that were signed out; how many rows a token or person gets |
//! | `signing_keys` | add and retire keys that sign JWTs; removes keys that were retired long ago |
//! | `identities` | store identity providers, claim rules and the GitLab instance: unique names, maximum numbers |
//! | `cleanup` | which gateway runs a cleanup, when another one takes over, which unused entries are deleted |
//! | `leases` | when a lease is granted, when a gateway has to wait or needs none; which leases end with a session |
//! | `last_used` | what counts as a use of an entry for cleanups: also a HEAD request, or a pull of an image that contains it |
//! | `index` | the list of an upstream's cache entries, newest first, and their number |
//! | [`entry_id`] | the opaque ids of cache entries in the management API |
//! | `objects` | stored objects: when one is no longer needed, in which order they are evicted, the space in use per region |
//! | `references` | which repositories have access to a digest, and the group that its object counts for |
//! | `images` | which content belongs to which tags of a repository, and what only one of them has |
//! | `eviction` | which images go when a store is too full, and which are protected |
//! | `eviction_order` | the order of their objects, and the part of the store that each group may take |
//! | `object_index` | adds objects that were recorded before the tables of `objects` existed |
//! | `void_entries` | removes what a purge, or a change or deletion of an upstream, made void |
//! | `entries` | record a download, a moved or deleted tag, content access; discard late results; purge one entry |
//! | `daily` | count pulls by day: how many rows a group gets, what happens beyond that, when old rows are removed |
//! | `stories` | store and search the stories of requests: which ones go when their space is used up |
//! | `traffic` | count traffic by half hour and by day: how many rows a group gets, and what happens beyond that |
//! | `sweep` | the daily removal of rows that have expired, or whose subject no longer exists; how long they are kept |
//! | `time_repair` | replaces recorded times that lie in the future, after a clock was ahead |
//! | [`read`] | reads of the rows; changes nothing |
//! | `preview` | what a cleanup would remove |
//! | [`query`] | the answer to each query |
//!
//! [`apply`] assigns each command to its file. Durations, defaults and maximum numbers are in [`crate::domain`], most of them in
//! `domain::limits`; the lifetime of a session is in `domain::lease`. The texts of refusals are in `domain::refusal`. Expired sessions
//! are found in `roadstead_node`, in `sessions`. When a cleanup is started is decided in `roadstead_gateway::cleanup`. The upstreams of
//! the first start are listed in `cli/src/settings/upstreams.rs`.

mod cleanup;
mod configuration;
mod daily;
mod entries;
pub mod entry_id;
mod eviction;
mod eviction_order;
mod groups;
mod identities;
mod images;
mod index;
mod last_used;
mod leases;
mod links;
mod object_index;
mod objects;
mod preview;
pub mod query;
pub mod quota;
pub mod read;
mod references;
mod registries;
pub mod rows;
mod sign_outs;
mod signing_keys;
mod stories;
mod sweep;
pub mod table;
mod time_repair;
mod tokens;
mod traffic;
mod upstreams;
mod void_entries;

use crate::domain::command::{Command, Proposal};
use crate::domain::configuration::ConfigurationQuota;
use crate::domain::epoch::Revision;
use crate::domain::outcome::{Applied, Change, Changed, Outcome};
use crate::domain::refusal::Refusal;
use crate::domain::registry::{Group, GroupId, Registry, RegistryId, UpstreamId};
use crate::domain::row::Counters;
use crate::domain::time::{CLOCK_TOLERANCE, Timestamp};
use crate::domain::upstream::Upstream;
use crate::state::table::id_key;
use rows::{RowsError, RowsMut, load, store};
use table::Table;

/// The rows that a command changes, and the time and revision at which it is applied.
struct Context<'a> {
    rows: &'a mut dyn RowsMut,
    revision: Revision,
    /// The time of the proposal. Rows get `counters.now`, which may be later.
    proposed_at: Timestamp,
    counters: Counters,
    changes: Vec<Change>,
    /// Size limits of the configuration.
    quota: Option<ConfigurationQuota>,
    /// Whether the command may let clients without a token pull from an upstream of another group.
    may_open_shared_upstreams: bool,
}

impl Context<'_> {
    /// Whether the clock of the leader is behind the time of the metadata: it is wrong, or another one was. False until the first
    /// sweep, because nodes of the previous version must write the same rows.
    fn is_clock_behind(&self) -> Result<bool, RowsError> {
        Ok(self.counters.now.since(self.proposed_at) > CLOCK_TOLERANCE && sweep::has_run(self)?)
    }

    /// Records a change of the configuration at this revision.
    fn configuration_changed(&mut self) {
        self.counters.configuration = self.revision;
        self.changed(Changed::Configuration);
    }

    fn changed(&mut self, changed: Changed) {
        self.changes.push(Change { revision: self.revision, kind: changed });
    }

    fn registry(&self, id: RegistryId) -> Result<Registry, ApplyError> {
        Ok(load(self.rows, Table::Registries, &id_key(id.0))?.ok_or(Refusal::NoRegistry(id))?)
    }

    fn upstream(&self, id: UpstreamId) -> Result<Upstream, ApplyError> {
        Ok(load(self.rows, Table::Upstreams, &id_key(id.0))?.ok_or(Refusal::NoUpstream(id))?)
    }

    /// Refuses the command if the group does not exist.
    fn check_group(&self, id: GroupId) -> Result<(), ApplyError> {
        let group: Option<Group> = load(self.rows, Table::Groups, &id_key(id.0))?;
        group.map(drop).ok_or(Refusal::NoGroup(id).into())
    }
}

/// Either the host's rows failed, or a rule refused the command.
enum ApplyError {
    Rows(RowsError),
    Refused(Refusal),
}

impl From<RowsError> for ApplyError {
    fn from(error: RowsError) -> Self {
        Self::Rows(error)
    }
}

impl From<Refusal> for ApplyError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

/// Applies one proposal. `revision` is its log index. Replicas that apply the same proposals in the same order have the same rows.
///
/// A refused command changes nothing except the counters, because each rule decides before it writes.
///
/// # Errors
/// Only if the host's rows fail. The host must then stop, because its state no longer matches the log.
pub fn apply(rows: &mut dyn RowsMut, proposal: &Proposal, revision: Revision) -> Result<Applied, RowsError> {
    let mut counters: Counters = load(rows, Table::Counters, table::COUNTERS_KEY)?.unwrap_or_default();
    counters.now = counters.now.max(proposal.at);
    let mut context = Context {
        rows,
        revision,
        proposed_at: proposal.at,
        counters,
        changes: Vec::new(),
        quota: None,
        may_open_shared_upstreams: true,
    };
    let outcome = match dispatch(&mut context, &proposal.command) {
        Ok(outcome) => Ok(outcome),
        Err(ApplyError::Refused(refusal)) => Err(refusal),
        Err(ApplyError::Rows(error)) => return Err(error),
    };
    let Context { rows, counters, changes, .. } = context;
    store(rows, Table::Counters, table::COUNTERS_KEY, &counters)?;
    Ok(Applied { outcome, changes })
}

fn dispatch(context: &mut Context<'_>, command: &Command) -> Result<Outcome, ApplyError> {
    match command {
        Command::Within { quota, open_shared_upstreams, command } => {
            context.quota = Some(*quota);
            context.may_open_shared_upstreams = open_shared_upstreams.unwrap_or(true);
            dispatch(context, command)
        }
        Command::Bootstrap(bootstrap) => configuration::bootstrap(context, bootstrap),
        Command::CreateGroup(path) => groups::create(context, path),
        Command::DeleteGroup(id) => groups::delete(context, *id),
        Command::CreateRegistry(create) => registries::create(context, create),
        Command::UpdateRegistry(update) => registries::update(context, update),
        Command::DeleteRegistry(id) => registries::delete(context, *id),
        Command::PurgeRegistry(id) => registries::purge(context, *id),
        Command::CreateUpstream { registry, settings, at_most } => {
            upstreams::create(context, *registry, settings, *at_most)
        }
        Command::CreateUnlinkedUpstream { group, settings } => upstreams::create_unlinked(context, *group, settings),
        Command::UpdateUpstream { id, settings, if_updated_at } => {
            upstreams::update(context, *id, settings, *if_updated_at)
        }
        Command::ResealCredentials { upstream, password, id, if_updated_at } => {
            upstreams::reseal(context, *upstream, password, *id, *if_updated_at)
        }
        Command::PurgeUpstream(id) => upstreams::purge(context, *id),
        Command::DeleteUpstream(id) => upstreams::delete(context, *id),
        Command::Link { registry, upstream, at_most, across_groups } => {
            links::create(context, *registry, *upstream, *at_most, *across_groups)
        }
        Command::ReplaceLinks { registry, upstreams, at_most, across_groups } => {
            links::replace(context, *registry, upstreams, *at_most, *across_groups)
        }
        Command::MoveLink { id, position } => links::change_position(context, *id, *position),
        Command::Unlink(id) => links::delete(context, *id),
        Command::PutToken(token) => tokens::put(context, token),
        Command::SetAdminToken(hash) => tokens::set_admin(context, *hash),
        Command::SignOut { owner, ends_at } => sign_outs::add(context, owner, *ends_at),
        Command::CreateToken(create) => tokens::create(context, create),
        Command::RevokeToken(id) => tokens::revoke(context, *id),
        Command::RecordTokenUses(uses) => tokens::record_uses(context, uses),
        Command::AddSigningKey { sealed, public, newest } => signing_keys::add(context, sealed, *public, *newest),
        Command::RetireSigningKey(id) => signing_keys::retire(context, *id),
        Command::ResealSigningKey { id, sealed } => signing_keys::reseal(context, *id, sealed),
        Command::PutIdentityProvider { id, settings, at_most } => {
            identities::put_provider(context, *id, settings, *at_most)
        }
        Command::DeleteIdentityProvider(id) => identities::delete_provider(context, *id),
        Command::PutClaimRule { id, settings, at_most } => identities::put_rule(context, *id, settings, *at_most),
        Command::DeleteClaimRule(id) => identities::delete_rule(context, *id),
        Command::PutGitLab { url, rules } => identities::put_gitlab(context, url, rules),
        Command::DeleteGitLab => identities::delete_gitlab(context),
        Command::CreateCleanupPolicy { group, settings } => cleanup::create(context, *group, *settings),
        Command::UpdateCleanupPolicy(update) => cleanup::update(context, update),
        Command::DeleteCleanupPolicy(group) => cleanup::delete(context, *group),
        Command::BeginCleanup { group, keep } => cleanup::begin(context, *group, *keep),
        Command::DropUnused { group, run, confirmed } => cleanup::step(context, *group, *run, *confirmed, false),
        Command::EndCleanup(end) => cleanup::end(context, end),
        Command::OpenSession(registration) => leases::open_session(context, registration),
        Command::EndSessions(ids) => leases::end_sessions(context, ids),
        Command::Acquire(request) => leases::acquire(context, request),
        Command::Release { key, token } => leases::release(context, key, *token),
        Command::Complete(completion) => entries::complete(context, completion),
        Command::RecordAccess(access) => entries::record_access_by_head(context, access),
        Command::PurgeEntry(entry) => entries::purge(context, entry),
        Command::IndexEntries => index::step(context),
        Command::IndexObjects => object_index::step(context),
        Command::EvictObjects(eviction) => eviction::evict(context, eviction),
        Command::RetireObjects { region, objects, damaged } => {
            objects::retire_objects(context, region, objects, *damaged)
        }
        Command::ForgetRetired { region, objects } => objects::forget(context, region, objects),
        Command::RecordRoute(key, route) => entries::record_route(context, key, route),
        Command::RepairTimes(confirmed) => time_repair::step(context, *confirmed),
        Command::DropVoid => void_entries::drop_next(context),
        Command::Sweep(confirmed) => sweep::step(context, *confirmed),
        Command::RecordUsage { region, touches } => entries::record_usage(context, region.as_ref(), touches),
        Command::RecordStories(stories) => stories::record(context, stories),
        Command::RecordDailyUsage(uses) => daily::record(context, uses),
        Command::RecordTraffic(reports) => traffic::record(context, reports),
    }
}
