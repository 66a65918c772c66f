//! Records an upstream's answer for a tag, the tag's history, and which upstream serves a name in a virtual registry.

use roadstead_proto::cache::entry::Absence;
use roadstead_proto::cache::entry::{ContentKind, EntryRef, Route, TagAnswer, TagEntry, TagKey};
use roadstead_proto::cache::lease::{LeaseKey, TagOutcome};
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Tag;
use roadstead_proto::image::tag_history::{HISTORY_MAX, TagHistory};
use roadstead_proto::metadata::outcome::{Changed, Outcome};
use roadstead_proto::metadata::row::Indexed;
use roadstead_proto::time::Timestamp;

use super::entry_index::{self, IndexPosition};
use super::last_used;
use super::retention::KeepingRules;
use crate::records::facts;
use crate::table::{Empty, MISSING_SIGNATURES, PARENTS, ROUTES, TAGS, parent_key};
use crate::{ApplyError, Context, read};

pub(super) fn record_tag(
    context: &mut Context<'_>,
    upstream: &Upstream,
    entry: &EntryRef,
    tag: &Tag,
    decision: &TagOutcome,
) -> Result<(), ApplyError> {
    let now = context.counters.now;
    let key = (upstream.id, &entry.repository, tag);
    let before = TAGS.get(context.rows, key)?;
    let position = before.as_ref().map(IndexPosition::from);
    let current = before.clone().filter(|tag| tag.upstream_epoch == upstream.epoch);

    match decision {
        TagOutcome::NotHere { forbidden, registry } => {
            if let Some(registry) = *registry {
                let tag_key = TagKey { registry, repository: entry.repository.clone(), tag: tag.clone() };
                record_absence(context, upstream, &tag_key)?;
            }

            if let Some(tag_entry) = current {
                let answer = tag_entry.answer_after_miss(now, &upstream.settings, *forbidden);
                mark_gone(context, entry, tag, tag_entry, answer)?;
            } else if tag.subject().is_some() {
                MISSING_SIGNATURES.put(context.rows, key, &TagEntry::missing(upstream.epoch))?;
            }
        }
        TagOutcome::Names { digest, upstream_etag, registry, not_here, routing, age, group } => {
            let checked_at = now.before(*age);
            // This check of the tag happened `age` ago and is recorded late. It is ignored if the stored check is
            // newer. A stored time in the future comes from a wrong clock, and does not count as newer.
            let is_superseded = !age.is_zero()
                && current.as_ref().is_some_and(|current| (checked_at..=now).contains(&current.checked_at));
            if is_superseded {
                return Ok(());
            }

            let moved = current.as_ref().is_none_or(|tag| tag.digest != *digest);
            let confirmed = TagEntry::confirmed(before.as_ref(), *digest, upstream.epoch, now);
            let history = within_limit(context, entry, tag, confirmed.history.confirmed(*digest, checked_at))?;
            let tag_entry = TagEntry { checked_at, history, upstream_etag: upstream_etag.clone(), ..confirmed };
            TAGS.put(context.rows, key, &tag_entry)?;
            MISSING_SIGNATURES.delete(context.rows, key)?;

            let earlier = before.iter().flat_map(|before| before.history.iter());
            for dropped in earlier.filter(|seen| tag_entry.history.iter().all(|kept| kept.digest != seen.digest)) {
                PARENTS.delete(context.rows, parent_key(&dropped.digest, entry))?;
            }
            if moved {
                PARENTS.put(context.rows, parent_key(digest, entry), &Empty)?;
            }

            if moved || current.is_some_and(|tag| !tag.exists()) {
                context.changed(Changed::Tag(entry.clone(), Box::new(tag_entry.clone())));
            }

            last_used::add_group(context, entry, *group)?;
            let row = Indexed {
                kind: ContentKind::Manifest,
                descriptors: 0,
                other_group: entry_index::other_group(upstream, *group),
            };
            entry_index::entry_recorded(context, entry, row, position, IndexPosition::from(&tag_entry))?;

            if let Some(registry) = *registry {
                let route_key = TagKey { registry, repository: entry.repository.clone(), tag: tag.clone() };
                let not_here = count_absences(context, &route_key, *routing, not_here, checked_at)?;
                let route = Route { served: entry.clone(), previous: None, not_here, routing: *routing };
                record_route(context, &route_key, &route)?;
            }
        }
    }
    Ok(())
}

/// Records that the upstream no longer has a cached tag.
fn mark_gone(
    context: &mut Context<'_>,
    entry: &EntryRef,
    tag: &Tag,
    mut tag_entry: TagEntry,
    answer: TagAnswer,
) -> Result<(), ApplyError> {
    tag_entry.checked_at = context.counters.now;
    if std::mem::replace(&mut tag_entry.answer, answer) != answer {
        context.changed(Changed::Tag(entry.clone(), Box::new(tag_entry.clone())));
    }
    Ok(TAGS.put(context.rows, (entry.upstream, &entry.repository, tag), &tag_entry)?)
}

/// Returns an absence for each upstream in `not_here`. Its count continues that of the stored route, unless the
/// registry's routing has changed since.
fn count_absences(
    context: &Context<'_>,
    key: &TagKey,
    routing: Revision,
    not_here: &[UpstreamId],
    asked_at: Timestamp,
) -> Result<Vec<Absence>, ApplyError> {
    let route = ROUTES.get(context.rows, key)?;
    let earlier = match route {
        Some(route) if route.routing == routing => route.not_here,
        _ => Vec::new(),
    };

    let absence = |id: &UpstreamId| {
        let times = earlier.iter().find(|absence| absence.upstream == *id).map_or(0, |absence| absence.times);
        Absence { upstream: *id, asked_at, times: times.saturating_add(1) }
    };
    Ok(not_here.iter().map(absence).collect())
}

/// Trims a history that has grown too long. The digests that the rules of any group may select stay.
fn within_limit(
    context: &Context<'_>,
    entry: &EntryRef,
    tag: &Tag,
    history: TagHistory,
) -> Result<TagHistory, ApplyError> {
    if history.len() <= HISTORY_MAX {
        return Ok(history);
    }

    let mut spared = Vec::new();
    for rules in KeepingRules::load(context)?.of(entry.upstream, &entry.repository) {
        spared.extend(rules.selectable(context.rows, tag, &history)?);
    }
    Ok(history.trimmed(&spared, context.counters.now))
}

pub(crate) fn confirm_digest(
    context: &mut Context<'_>,
    group: GroupId,
    entry: &EntryRef,
    digest: Digest,
) -> Result<Outcome, ApplyError> {
    let upstream = context.upstream(entry.upstream)?;
    facts::record_seen(context, group, &upstream, &entry.repository, digest)?;

    let Some(tag) = entry.reference.tag() else { return Ok(Outcome::Done) };
    let key = (entry.upstream, &entry.repository, tag);
    let Some(mut row) = TAGS.get(context.rows, key)? else { return Ok(Outcome::Done) };

    row.history = row.history.confirmed(digest, context.counters.now);
    TAGS.put(context.rows, key, &row)?;
    context.changed(Changed::Tag(entry.clone(), Box::new(row)));
    Ok(Outcome::Done)
}

/// Stores a route, if the tag that it leads to is cached or is being downloaded.
pub(crate) fn record_route(context: &mut Context<'_>, key: &TagKey, route: &Route) -> Result<Outcome, ApplyError> {
    let is_fetched = read::lease(context.rows, &LeaseKey::Manifest(route.served.clone()))?.is_some();
    if is_fetched || leads_to_tag(context, route)? {
        let previous = match ROUTES.get(context.rows, key)? {
            Some(old) if old.served == route.served => old.previous,
            Some(old) if may_be_held(context, key, &old.served)? => old.previous.or(Some(old.served)),
            old => old.map(|old| old.served),
        };
        ROUTES.put(context.rows, key, &Route { previous, ..route.clone() })?;
    }
    Ok(Outcome::Done)
}

/// Whether a cooldown may have kept all digests of the tag `entry` from the clients of the registry so far.
fn may_be_held(context: &Context<'_>, key: &TagKey, entry: &EntryRef) -> Result<bool, ApplyError> {
    let Some(tag) = entry.reference.tag() else { return Ok(false) };
    let group = context.registry(key.registry)?.group;
    let Some(row) = read::tag_entry(context.rows, entry.upstream, &entry.repository, tag)? else { return Ok(false) };

    let longest_delay = context.policy(group)?.rules().filter_map(|entry| entry.rule.delay).max();
    let is_held = row
        .history
        .iter()
        .all(|seen| longest_delay.is_some_and(|delay| context.counters.now.since(seen.first_seen_at) < delay));
    Ok(is_held)
}

/// Whether the tag that `route` leads to is cached.
pub(crate) fn leads_to_tag(context: &Context<'_>, route: &Route) -> Result<bool, ApplyError> {
    Ok(route.served.reference.tag().is_some() && read::has_entry(context.rows, &route.served)?)
}

/// Records that `upstream` was asked for a tag again and still does not have it. This updates the tag's `Route`, the
/// stored result of asking a virtual registry's upstreams in order.
fn record_absence(context: &mut Context<'_>, upstream: &Upstream, key: &TagKey) -> Result<(), ApplyError> {
    let Some(mut route) = ROUTES.get(context.rows, key)? else { return Ok(()) };
    if let Some(absence) = route.not_here.iter_mut().find(|absence| absence.upstream == upstream.id) {
        absence.asked_at = context.counters.now;
        absence.times = absence.times.saturating_add(1);
        ROUTES.put(context.rows, key, &route)?;
    }
    Ok(())
}
