//! Read-only queries of the metadata tables. Both the raft node and the in-memory store for tests use them.
//!
//! This file has the reads of the configuration, tags, tokens, sessions and leases.

pub mod allowances;
pub(crate) mod checks;
pub mod entries;
pub mod facts;
pub(crate) mod objects;
pub(crate) mod pullers;
pub(crate) mod related_manifests;
mod shared_content;
mod single;
pub mod statistics;
pub(crate) mod stored_tags;
mod takeovers;

pub use entries::{entries, entry, entry_counts};
pub use objects::{objects, storage, unknown_objects};
pub(super) use single::{
    content_access, has_begun_migration, has_entry, is_live, is_migrated, location, locations, references, upstream,
};
pub use single::{counters, usage};
pub use statistics::statistics;

use crate::resource_tables::load_resources;
use crate::rows::{Rows, RowsError};
use crate::table::{
    CONTENT_ACCESS, DECISIONS, DESCRIPTORS, FORMER_SECRETS, GITLAB, HOLDS, LEASES, MISSING_SIGNATURES, PINS, PREFIXES,
    PURGES, ROUTES, SESSIONS, TAGS, TOKEN_USES,
};
use roadstead_proto::cache::entry::{EntryRef, Route, TagEntry, TagKey};
use roadstead_proto::cache::lease::{LeaseKey, SessionId};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Group, GroupId, Link, UpstreamId};
use roadstead_proto::configuration::rule::GroupRules;
use roadstead_proto::configuration::token::Token;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::metadata::query::{ContentQuery, ContentView, TokenView, UpstreamContent};
use roadstead_proto::metadata::row::{Lease, Session};

/// All groups, with their rules and pins.
pub(crate) fn groups(rows: &dyn Rows) -> Result<Vec<Group>, RowsError> {
    load_resources(rows)?.into_iter().map(|group| with_pins(rows, group)).collect()
}

/// Adds its pins to the row of a group.
pub(crate) fn with_pins(rows: &dyn Rows, mut group: Group) -> Result<Group, RowsError> {
    let pins = PINS.values(rows, (group.id,))?;
    if !pins.is_empty() {
        group.rules = GroupRules::new([group.rules.to_vec(), pins].concat()).map_err(RowsError::new)?;
    }
    Ok(group)
}

/// Reads the whole configuration. `revision` is the raft log index that `rows` reflects.
pub fn configuration(rows: &dyn Rows, revision: Revision) -> Result<Configuration, RowsError> {
    let mut links: Vec<Link> = load_resources(rows)?;
    links.sort_by_key(|link| (link.registry, link.position));
    let counters = counters(rows)?;
    Ok(Configuration {
        revision,
        last_recall: counters.last_recall,
        last_revocation: counters.last_revocation,
        groups: groups(rows)?,
        registries: load_resources(rows)?,
        prefixes: PREFIXES.values(rows, ())?,
        upstreams: load_resources(rows)?,
        links,
        tokens: load_resources(rows)?,
        former_secrets: FORMER_SECRETS.values(rows, ())?,
        signing_keys: load_resources(rows)?,
        cleanup_policies: load_resources(rows)?,
        identity_providers: load_resources(rows)?,
        sign_in_rules: load_resources(rows)?,
        gitlab: GITLAB.get(rows, ())?,
        decisions: DECISIONS.values(rows, ())?,
        holds: HOLDS.values(rows, ())?,
    })
}

/// Whether an upstream has a cache entry of the repository.
pub(crate) fn has_repository(rows: &dyn Rows, id: UpstreamId, repository: &RepositoryName) -> Result<bool, RowsError> {
    let has_tag = TAGS.first(rows, (id, repository), None)?.is_some();
    Ok(has_tag || CONTENT_ACCESS.first(rows, (id, repository), None)?.is_some())
}

pub fn route(rows: &dyn Rows, key: &TagKey) -> Result<Option<Route>, RowsError> {
    let Some(mut route) = ROUTES.get(rows, key)? else {
        return Ok(None);
    };

    for absence in std::mem::take(&mut route.not_here) {
        let reference = Reference::Tag(key.tag.clone());
        let entry = EntryRef { upstream: absence.upstream, repository: key.repository.clone(), reference };
        // `absence` records that an upstream did not have the tag when it was asked. The record is dropped if the tag
        // has since been purged from that upstream's cache, so that the upstream is asked again.
        let purge = PURGES.get(rows, &entry)?;
        if purge.is_none_or(|purge| purge.at < absence.asked_at) {
            route.not_here.push(absence);
        }
    }
    Ok(Some(route))
}

/// Reads the stored row of a tag for one upstream, even if the upstream's cache has been cleared since. If the tag
/// names an image signature and the upstream is known not to have it, returns the placeholder [`TagEntry::missing`].
pub fn tag_entry(
    rows: &dyn Rows,
    id: UpstreamId,
    repository: &RepositoryName,
    tag: &Tag,
) -> Result<Option<TagEntry>, RowsError> {
    let key = (id, repository, tag);
    match TAGS.get(rows, key)? {
        None if tag.subject().is_some() => MISSING_SIGNATURES.get(rows, key),
        entry => Ok(entry),
    }
}

/// Reads where a digest is stored. For each queried upstream, also reads the digest's descriptor, and whether the
/// upstream has delivered the digest for the repository.
pub fn content(rows: &dyn Rows, query: &ContentQuery, revision: Revision) -> Result<ContentView, RowsError> {
    let mut upstreams = Vec::with_capacity(query.upstreams.len());
    for id in &query.upstreams {
        let Some(upstream) = upstream(rows, *id)? else { continue };
        let key = (*id, &query.repository, &query.digest);
        let access = content_access(rows, &upstream, &query.repository, &query.digest)?;
        let reusable_from = match access {
            Some(_) => Vec::new(),
            None => shared_content::reusable_from(rows, &upstream, &query.digest)?,
        };
        upstreams.push(UpstreamContent {
            upstream: *id,
            access,
            descriptor: DESCRIPTORS.get(rows, key)?,
            reusable_from,
        });
    }

    let location = location(rows, &query.digest, &query.region)?;
    let elsewhere = if location.is_none() { locations(rows, &query.digest)? } else { Vec::new() };
    Ok(ContentView { revision, location, upstreams, elsewhere })
}

/// The tokens of a group, or of all groups, ordered by id.
pub fn tokens(rows: &dyn Rows, group: Option<GroupId>) -> Result<Vec<TokenView>, RowsError> {
    let mut tokens: Vec<Token> = load_resources(rows)?;
    tokens.retain(|token| group.is_none_or(|group| token.group == group));
    let view = |token: Token| {
        let last_use = TOKEN_USES.get(rows, token.id)?;
        Ok(TokenView { token, last_used_at: last_use.map(|last_use| last_use.at) })
    };
    tokens.into_iter().map(view).collect()
}

/// The gateways that are registered in the cluster (their open sessions), ordered by session id.
pub fn sessions(rows: &dyn Rows) -> Result<Vec<(SessionId, Session)>, RowsError> {
    let mut sessions = Vec::new();
    for row in SESSIONS.scan(rows, (), None, usize::MAX)? {
        sessions.push((row.key()?, row.value()?));
    }
    Ok(sessions)
}

/// The lease that a gateway currently holds on the download `key`, if any.
pub fn lease(rows: &dyn Rows, key: &LeaseKey) -> Result<Option<Lease>, RowsError> {
    LEASES.get(rows, key)
}
