//! Stores the [source](roadstead_proto::cache::source) of each name. Nothing that removes cache entries touches them.

mod derivation;

use roadstead_proto::cache::entry::{Route, TagKey};
use roadstead_proto::cache::source::{NamedSource, RepositorySource, SourceKey, SourcesPage, SourcesQuery};
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::{Changed, Outcome};

use self::derivation::Lineup;
use crate::rows::{Rows, RowsError};
use crate::table::{Empty, REGISTRIES, SOURCE_COUNTS, SOURCE_DERIVATION, SOURCE_ORDER, SOURCES};
use crate::{ApplyError, Context};

/// The most sources in one answer.
const PAGE_MAX: usize = 5000;

pub(crate) fn read(rows: &dyn Rows, key: &SourceKey) -> Result<Option<RepositorySource>, RowsError> {
    let stored = SOURCES.get(rows, (key.registry, &key.repository))?;
    if stored.is_some() || !is_underived(rows, key)? {
        return Ok(stored);
    }

    match Lineup::read(rows, key.registry)? {
        Some(lineup) => lineup.source_of(rows, &key.repository),
        None => Ok(None),
    }
}

/// Whether the derivation after an upgrade has yet to reach this name.
fn is_underived(rows: &dyn Rows, key: &SourceKey) -> Result<bool, RowsError> {
    let progress = SOURCE_DERIVATION.get(rows, ())?.unwrap_or_default();
    let is_reached = |last: SourceKey| (key.registry, &key.repository) <= (last.registry, &last.repository);
    Ok(!progress.is_complete && !progress.after.is_some_and(is_reached))
}

/// Whether a route has to outlast its cached tag, because it shows which tags a former source is still asked for.
pub(crate) fn needs(rows: &dyn Rows, key: &TagKey, route: &Route) -> Result<bool, RowsError> {
    let Some(source) = SOURCES.get(rows, (key.registry, &key.repository))? else { return Ok(false) };
    Ok(source.former.iter().any(|former| former.upstream == route.served.upstream))
}

pub(crate) fn page(rows: &dyn Rows, query: &SourcesQuery) -> Result<SourcesPage, RowsError> {
    let after = query.after.as_ref().map(|after| SOURCES.key_bytes((query.registry, after)));

    let mut sources = Vec::new();
    for row in SOURCES.scan(rows, (query.registry,), after.as_deref(), PAGE_MAX)? {
        let (_, repository) = row.key()?;
        sources.push(NamedSource { repository, source: row.value()? });
    }

    let next = sources.get(PAGE_MAX - 1).map(|last| last.repository.clone());
    Ok(SourcesPage { sources, next })
}

pub(crate) fn record(
    context: &mut Context<'_>,
    key: &SourceKey,
    source: &RepositorySource,
    replaces: Option<&str>,
    limit: u64,
) -> Result<Outcome, ApplyError> {
    context.registry(key.registry)?;

    let source = match read(context.rows, key)? {
        stored if stored.as_ref().map(|stored| &*stored.current.host) == replaces => source.clone(),
        // Another gateway was first. The clients of this one still need the rest of their images.
        Some(mut stored) => {
            stored.add_former(source.current.clone());
            stored
        }
        None => {
            context.changed(Changed::Source(key.clone(), None));
            return Ok(Outcome::Done);
        }
    };

    remove(context, key.registry, &key.repository)?;
    if SOURCE_COUNTS.get(context.rows, key.registry)?.unwrap_or_default().sources >= limit {
        drop_least_needed(context, key.registry)?;
    }

    insert(context, key.registry, &key.repository, &source)?;
    context.changed(Changed::Source(key.clone(), Some(source)));
    Ok(Outcome::Done)
}

fn drop_least_needed(context: &mut Context<'_>, registry: RegistryId) -> Result<(), RowsError> {
    let Some(first) = SOURCE_ORDER.first(context.rows, (registry,), None)? else { return Ok(()) };
    let (.., repository) = first.key()?;

    remove(context, registry, &repository)?;
    context.changed(Changed::Source(SourceKey { registry, repository }, None));
    Ok(())
}

pub(crate) fn forget(
    context: &mut Context<'_>,
    id: RegistryId,
    repositories: &[RepositoryName],
) -> Result<Outcome, ApplyError> {
    let mut registry = context.registry(id)?;
    for repository in repositories {
        remove(context, id, repository)?;
        context.changed(Changed::Source(SourceKey { registry: id, repository: repository.clone() }, None));
    }

    // This outdates what earlier upstreams have said about the tags, so the next pull searches without waiting for a TTL.
    registry.routing = context.revision;
    REGISTRIES.put(context.rows, id, &registry)?;
    context.configuration_changed();
    Ok(Outcome::Done)
}

/// Derives the sources of the next names after an upgrade.
pub(crate) fn derive_next(context: &mut Context<'_>) -> Result<Outcome, ApplyError> {
    let mut progress = SOURCE_DERIVATION.get(context.rows, ())?.unwrap_or_default();
    if progress.is_complete {
        return Ok(Outcome::SourcesDerived { is_complete: true });
    }

    let batch = derivation::next_batch(context.rows, progress.after.as_ref())?;
    progress.is_complete = batch.is_last;
    for (key, source) in batch.sources {
        if let Some(source) = source
            && !SOURCES.contains(context.rows, (key.registry, &key.repository))?
        {
            insert(context, key.registry, &key.repository, &source)?;
        }
        progress.after = Some(key);
    }

    SOURCE_DERIVATION.put(context.rows, (), &progress)?;
    Ok(Outcome::SourcesDerived { is_complete: progress.is_complete })
}

/// Removes the next batch of the sources of a deleted registry, and returns their number.
pub(crate) fn remove_those_of_deleted_registry(context: &mut Context<'_>) -> Result<u64, RowsError> {
    for count in SOURCE_COUNTS.scan(context.rows, (), None, usize::MAX)? {
        let registry = count.key()?;
        if REGISTRIES.contains(context.rows, registry)? {
            continue;
        }

        let rows = SOURCES.scan(context.rows, (registry,), None, limits::REMOVAL_STEP)?;
        for row in &rows {
            let (_, repository) = row.key()?;
            remove(context, registry, &repository)?;
        }
        return Ok(rows.len() as u64);
    }
    Ok(0)
}

/// The name must not have a source yet.
fn insert(
    context: &mut Context<'_>,
    registry: RegistryId,
    repository: &RepositoryName,
    source: &RepositorySource,
) -> Result<(), RowsError> {
    SOURCES.put(context.rows, (registry, repository), source)?;
    SOURCE_ORDER.put(context.rows, (registry, source.is_private, source.used_on, repository), &Empty)?;

    let mut count = SOURCE_COUNTS.get(context.rows, registry)?.unwrap_or_default();
    count.sources += 1;
    SOURCE_COUNTS.put(context.rows, registry, &count)
}

fn remove(context: &mut Context<'_>, registry: RegistryId, repository: &RepositoryName) -> Result<(), RowsError> {
    let Some(source) = SOURCES.get(context.rows, (registry, repository))? else { return Ok(()) };
    SOURCES.delete(context.rows, (registry, repository))?;
    SOURCE_ORDER.delete(context.rows, (registry, source.is_private, source.used_on, repository))?;

    let mut count = SOURCE_COUNTS.get(context.rows, registry)?.unwrap_or_default();
    count.sources = count.sources.saturating_sub(1);
    if count.sources == 0 {
        return SOURCE_COUNTS.delete(context.rows, registry);
    }
    SOURCE_COUNTS.put(context.rows, registry, &count)
}
