//! Upstreams.
//!
//! Deleting an upstream does not remove its cache entries: removing ten million rows here would block all other commands. The
//! rows are unreachable, because every read and write first loads the upstream's row, and ids are never reused.
//! [`crate::cache::invalidated_entries`] and [`crate::sweep`] remove them in steps.

use roadstead_proto::configuration::registry::{GroupId, GroupRef, Link, LinkId, Registry, RegistryId, UpstreamId};
use roadstead_proto::configuration::secret::SealedSecret;
use roadstead_proto::configuration::upstream::{CredentialId, Rotation, Upstream, UpstreamSettings};
use roadstead_proto::epoch::Epoch;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::time::Timestamp;

use super::{groups, links, size_limit};
use crate::{ApplyError, Context};

/// Creates an upstream and attaches it to `registry` at `position`, which must be free. If this is refused, no row has
/// been written.
pub(super) fn add(
    context: &mut Context<'_>,
    registry: &Registry,
    position: u32,
    settings: &UpstreamSettings,
) -> Result<(UpstreamId, LinkId), ApplyError> {
    let upstream = insert(context, registry.group, settings)?;
    let link = links::add(context, registry.id, upstream, position)?;
    Ok((upstream, link))
}

fn insert(context: &mut Context<'_>, group: GroupId, settings: &UpstreamSettings) -> Result<UpstreamId, ApplyError> {
    context.counters.last_upstream += 1;
    let upstream = Upstream {
        id: UpstreamId(context.counters.last_upstream),
        group,
        settings: settings.clone(),
        epoch: Epoch::from(context.revision),
        created_at: context.counters.now,
        updated_at: context.counters.now,
    };
    size_limit::check(context, Some(group), None, &upstream)?;
    context.store(&upstream)?;
    Ok(upstream.id)
}

/// Refuses the change if another upstream of the group has the same address, account and owned names.
fn check_duplicates(
    context: &Context<'_>,
    group: GroupId,
    changed: Option<UpstreamId>,
    settings: &UpstreamSettings,
) -> Result<(), ApplyError> {
    if context.is_in_transaction() {
        return Ok(());
    }

    let mut upstreams: Vec<Upstream> = context.all()?;
    upstreams.retain(|upstream| !upstream.settings.is_automatic());
    let mut others = upstreams.iter().filter(|upstream| upstream.group == group && Some(upstream.id) != changed);
    match others.find(|other| other.settings.is_duplicate_of(settings)) {
        Some(duplicate) => Err(Refusal::DuplicateUpstream(duplicate.id).into()),
        None => Ok(()),
    }
}

pub(crate) fn create(
    context: &mut Context<'_>,
    registry: RegistryId,
    settings: &UpstreamSettings,
    at_most: usize,
) -> Result<Outcome, ApplyError> {
    let registry = context.registry(registry)?;
    check_duplicates(context, registry.group, None, settings)?;
    let position = links::next_position(&links::of_registry(context, registry.id)?, at_most)?;

    // The automatic upstream for the same address becomes the new one, so that its cache and tag histories stay.
    if let Some(upstream) = automatic_at(context, registry.id, settings)? {
        update(context, upstream, settings, None)?;
        let links = links::of_registry(context, registry.id)?;
        let link = links.last().ok_or(Refusal::NoUpstream(upstream))?.id;
        return Ok(Outcome::UpstreamCreated { upstream, link, position });
    }

    let (upstream, link) = add(context, &registry, position, settings)?;
    links::invalidate_routes(context, registry.id)?;
    context.configuration_changed();
    Ok(Outcome::UpstreamCreated { upstream, link, position })
}

/// The automatic upstream of a registry that an upstream with these settings would duplicate.
fn automatic_at(
    context: &Context<'_>,
    registry: RegistryId,
    settings: &UpstreamSettings,
) -> Result<Option<UpstreamId>, ApplyError> {
    for link in links::including_automatic(context, registry)?.into_iter().filter(Link::is_automatic) {
        if context.upstream(link.upstream)?.settings.is_duplicate_of(settings) {
            return Ok(Some(link.upstream));
        }
    }
    Ok(None)
}

pub(crate) fn create_unlinked(
    context: &mut Context<'_>,
    group: GroupId,
    settings: &UpstreamSettings,
) -> Result<Outcome, ApplyError> {
    groups::find(context, &GroupRef::Id(group))?.ok_or(Refusal::NoGroup(group))?;
    check_duplicates(context, group, None, settings)?;
    let upstream = insert(context, group, settings)?;
    context.configuration_changed();
    Ok(Outcome::UnlinkedUpstreamCreated(upstream))
}

pub(crate) fn update(
    context: &mut Context<'_>,
    id: UpstreamId,
    settings: &UpstreamSettings,
    if_updated_at: Option<Timestamp>,
) -> Result<Outcome, ApplyError> {
    let before = context.upstream(id)?;
    if if_updated_at.is_some_and(|expected| expected != before.updated_at) {
        return Err(Refusal::Changed.into());
    }

    // The accounts are compared by their credential ids and not by the encrypted passwords, because encrypting the same
    // password again gives another ciphertext.
    let source_changed = before.settings.url != settings.url || !before.settings.is_same_account(settings);
    if source_changed || before.settings.owns != settings.owns || before.settings.is_automatic() {
        // The initial configuration may already contain duplicates, and it must remain possible to edit their other
        // settings.
        check_duplicates(context, before.group, Some(id), settings)?;
    }
    check_open_elsewhere(context, &before, settings)?;

    // An automatic upstream that a person changes becomes an ordinary one.
    let mut settings = UpstreamSettings { created_for: None, ..settings.clone() };
    settings.note_rotation(&before.settings, Rotation { at: context.counters.now, revision: context.revision });
    let invalidates_entries = source_changed && settings.rotation().is_none();
    let upstream = Upstream {
        settings: settings.clone(),
        epoch: if invalidates_entries { Epoch::from(context.revision) } else { before.epoch },
        updated_at: next_update_time(context, &before),
        ..before.clone()
    };
    let counted = if before.settings.is_automatic() { None } else { Some(&before) };
    size_limit::check(context, Some(before.group), counted, &upstream)?;
    if before.settings.is_automatic() {
        links::give_position(context, id)?;
    }

    // Each virtual registry remembers which upstream serves a tag. These records become invalid when the upstream's
    // address or account changes. They also become invalid when a setting changes which images the upstream is asked
    // for.
    if source_changed
        || before.settings.host_only != settings.host_only
        || before.settings.policy() != settings.policy()
        || before.settings.shared_policy() != settings.shared_policy()
    {
        for registry in links::registries_using(context, id)? {
            links::invalidate_routes(context, registry)?;
        }
    }

    context.store_change(&upstream)?;
    Ok(Outcome::Done)
}

/// Refuses to change the address or account of an upstream that another group (tenant) serves to anonymous clients. An
/// admin approved that access for the current address and account, so only an admin may change them. Changing the
/// password or removing the account is always allowed.
fn check_open_elsewhere(
    context: &Context<'_>,
    before: &Upstream,
    settings: &UpstreamSettings,
) -> Result<(), ApplyError> {
    if context.may_open_shared_upstreams
        || context.is_in_transaction()
        || !gives_other_access(&before.settings, settings)
    {
        return Ok(());
    }

    for id in links::registries_using(context, before.id)? {
        let registry = context.registry(id)?;
        if registry.anonymous_pull && registry.group != before.group {
            return Err(Refusal::OpenElsewhere(id).into());
        }
    }
    Ok(())
}

/// Whether an upstream gets another address or account, so that its clients could pull other images.
pub(crate) fn gives_other_access(old: &UpstreamSettings, new: &UpstreamSettings) -> bool {
    let account = |settings: &UpstreamSettings| {
        (settings.auth.clone(), settings.credentials.as_ref().map(|credentials| credentials.username.clone()))
    };
    old.url != new.url || (new.has_account() && account(new) != account(old))
}

/// Replaces the stored password of an upstream with the same password encrypted under another key. No cache entries are
/// invalidated. `updated_at` is advanced, so that a concurrent update is refused instead of restoring the old
/// ciphertext.
pub(crate) fn reseal(
    context: &mut Context<'_>,
    id: UpstreamId,
    password: &SealedSecret,
    credential: CredentialId,
    if_updated_at: Timestamp,
) -> Result<Outcome, ApplyError> {
    let mut upstream = context.upstream(id)?;
    if upstream.updated_at != if_updated_at {
        return Err(Refusal::Changed.into());
    }
    let Some(credentials) = &mut upstream.settings.credentials else {
        return Err(Refusal::Changed.into());
    };

    credentials.password = password.clone();
    credentials.id = credential;
    upstream.updated_at = next_update_time(context, &upstream);
    context.store_change(&upstream)?;
    Ok(Outcome::Done)
}

/// The next `updated_at` of an upstream, always later than the current one. Updates compare this timestamp to detect
/// concurrent changes, so it must differ even for two changes within one millisecond.
fn next_update_time(context: &Context<'_>, upstream: &Upstream) -> Timestamp {
    context.counters.now.max(Timestamp(upstream.updated_at.0.saturating_add(1)))
}

/// Invalidates all cache entries of an upstream.
pub(super) fn invalidate_entries(context: &mut Context<'_>, id: UpstreamId) -> Result<(), ApplyError> {
    let mut upstream = context.upstream(id)?;
    upstream.epoch = Epoch::from(context.revision);
    context.store(&upstream)
}

pub(crate) fn purge(context: &mut Context<'_>, id: UpstreamId) -> Result<Outcome, ApplyError> {
    invalidate_entries(context, id)?;
    context.configuration_changed();
    Ok(Outcome::Done)
}

pub(crate) fn delete(context: &mut Context<'_>, id: UpstreamId) -> Result<Outcome, ApplyError> {
    context.upstream(id)?;
    for registry in links::registries_using(context, id)? {
        links::remove(context, registry, id)?;
    }
    context.delete::<Upstream>(id)?;
    context.configuration_changed();
    Ok(Outcome::Done)
}
