//! Queries over the rows, shared by all hosts of the state machine.
//!
//! | file | contents |
//! |---|---|
//! | `single` | single rows: where a digest is stored, whether a repository has access to it, download counts |
//! | `sharing` | whether an upstream may use bytes that another one, or another repository, has delivered |
//! | `entries` | pages of cache entries: search by path, order, page size, how many rows a search examines |
//! | `objects` | the space in use per region, and the objects that are to be deleted |
//! | `daily` | pages of usage statistics: filter, grouping, order, how many rows a query examines |
//! | `traffic` | sums of traffic by period: which table a day is read from, where a large answer is cut |
//!
//! This file has the reads of the configuration, tags, tokens, sessions and leases.

mod daily;
mod entries;
mod objects;
mod sharing;
mod single;
mod traffic;

pub use daily::daily_usage;
pub use entries::{entries, entry, entry_counts};
pub use objects::{objects, storage, unknown_objects};
use single::upstream;
pub use single::usage;
pub(super) use single::{content_access, delivered, location, locations};
pub use single::{counters, has_future_times};
pub use traffic::traffic;

use super::rows::{Rows, RowsError, load, load_all};
use super::table::{self, Table, id_key};
use crate::domain::configuration::Configuration;
use crate::domain::entry::{EntryRef, Route, TagEntry, TagKey};
use crate::domain::epoch::Revision;
use crate::domain::image::{Reference, RepositoryName, Tag};
use crate::domain::lease::{LeaseKey, SessionId};
use crate::domain::principal::Token;
use crate::domain::query::{ContentQuery, ContentView, TagView, TokenView, UpstreamContent};
use crate::domain::registry::{GroupId, Link, UpstreamId};
use crate::domain::row::{LastUse, Lease, Purge, Session};
use crate::wire::Record;

/// The whole configuration, as of `revision`.
pub fn configuration(rows: &dyn Rows, revision: Revision) -> Result<Configuration, RowsError> {
    let mut links: Vec<Link> = load_all(rows, Table::Links, &[])?;
    links.sort_by_key(|link| (link.registry, link.position));
    Ok(Configuration {
        revision,
        groups: load_all(rows, Table::Groups, &[])?,
        registries: load_all(rows, Table::Registries, &[])?,
        upstreams: load_all(rows, Table::Upstreams, &[])?,
        links,
        tokens: load_all(rows, Table::Tokens, &[])?,
        signing_keys: load_all(rows, Table::SigningKeys, &[])?,
        cleanup_policies: load_all(rows, Table::CleanupPolicies, &[])?,
        identity_providers: load_all(rows, Table::IdentityProviders, &[])?,
        claim_rules: load_all(rows, Table::ClaimRules, &[])?,
        gitlab: load(rows, Table::GitLab, table::GITLAB_KEY)?,
    })
}

pub fn tag(rows: &dyn Rows, key: &TagKey) -> Result<TagView, RowsError> {
    let Some(mut route) = load::<Route>(rows, Table::Routes, &table::route_key(key))? else {
        return Ok(TagView::default());
    };
    for absence in std::mem::take(&mut route.not_here) {
        let reference = Reference::Tag(key.tag.clone());
        let entry = EntryRef { upstream: absence.upstream, repository: key.repository.clone(), reference };
        // An entry that was deleted since shows that the upstream got the tag after this answer.
        let purge: Option<Purge> = load(rows, Table::Purges, &table::entry_key(&entry))?;
        if purge.is_none_or(|purge| purge.at < absence.asked_at) {
            route.not_here.push(absence);
        }
    }
    let entry = tag_entry(rows, route.upstream, &key.repository, &key.tag)?;
    Ok(TagView { route: Some(route), entry })
}

/// A tag of an upstream, of any epoch. For a signature tag, it may be a [`TagEntry::missing`].
pub fn tag_entry(
    rows: &dyn Rows,
    id: UpstreamId,
    repository: &RepositoryName,
    tag: &Tag,
) -> Result<Option<TagEntry>, RowsError> {
    let key = table::tag_key(id, repository, tag);
    match load(rows, Table::Tags, &key)? {
        None if tag.subject().is_some() => load(rows, Table::MissingSignatures, &key),
        entry => Ok(entry),
    }
}

/// Location, content access and descriptors of a digest.
pub fn content(rows: &dyn Rows, query: &ContentQuery, revision: Revision) -> Result<ContentView, RowsError> {
    let mut upstreams = Vec::with_capacity(query.upstreams.len());
    for id in &query.upstreams {
        let Some(upstream) = upstream(rows, *id)? else { continue };
        let key = table::content_key(*id, &query.repository, &query.digest);
        upstreams.push(UpstreamContent {
            upstream: *id,
            access: content_access(rows, &upstream, &query.repository, &query.digest)?,
            descriptor: load(rows, Table::Descriptors, &key)?,
            may_share: sharing::could_download(rows, &upstream, &query.digest)?,
        });
    }
    let location = location(rows, &query.digest, &query.region)?;
    let elsewhere = if location.is_none() { locations(rows, &query.digest)? } else { Vec::new() };
    Ok(ContentView { revision, location, upstreams, elsewhere })
}

/// The tokens of a group, or of all groups, ordered by id.
pub fn tokens(rows: &dyn Rows, group: Option<GroupId>) -> Result<Vec<TokenView>, RowsError> {
    let mut tokens: Vec<Token> = load_all(rows, Table::Tokens, &[])?;
    tokens.retain(|token| group.is_none_or(|group| token.group == group));
    let view = |token: Token| {
        let last_use: Option<LastUse> = load(rows, Table::TokenUses, &id_key(token.id.0))?;
        Ok(TokenView { token, last_used_at: last_use.map(|last_use| last_use.at) })
    };
    tokens.into_iter().map(view).collect()
}

/// The open sessions, ordered by id.
pub fn sessions(rows: &(impl Rows + ?Sized)) -> Result<Vec<(SessionId, Session)>, RowsError> {
    rows.scan(Table::Sessions, &[], None, usize::MAX)?
        .iter()
        .map(|(key, value)| {
            let id = table::session_of_key(key).ok_or_else(|| RowsError::invalid_key(Table::Sessions))?;
            Ok((id, Session::decode(value).map_err(RowsError::new)?))
        })
        .collect()
}

/// The lease that is held for a key.
pub fn lease(rows: &(impl Rows + ?Sized), key: &LeaseKey) -> Result<Option<Lease>, RowsError> {
    load(rows, Table::Leases, &table::lease_key(key))
}
