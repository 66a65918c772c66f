//! Creates and expires the upstreams that pulls cause.
//!
//! An automatic upstream is an ordinary row with one link, at the position [`Link::AUTOMATIC`]. Gateways reload the
//! configuration when one comes or goes, but that is no change of what people have configured: it fails no command that
//! depends on an unchanged configuration, and triggers no backup.

use roadstead_proto::cache::object::ProtectedImages;
use roadstead_proto::configuration::registry::{Link, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::GroupRules;
use roadstead_proto::configuration::upstream::{AutomaticLimits, Upstream, UpstreamSettings};
use roadstead_proto::metadata::outcome::{Changed, Outcome};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::time::Timestamp;

use super::served_hosts::ServedHosts;
use super::upstreams;
use crate::rows::RowsError;
use crate::table::{CONTENT_ACCESS, ENTRY_USES, USAGE};
use crate::{ApplyError, Context};

/// Rows per scan. The first row of an upstream that is in use often shows that.
const SCAN_SIZE: usize = 256;

pub(crate) fn create(
    context: &mut Context<'_>,
    registry: RegistryId,
    settings: &UpstreamSettings,
    limits: AutomaticLimits,
) -> Result<Outcome, ApplyError> {
    let registry = context.registry(registry)?;
    // A person may have turned the setting off or removed the host since the gateway read the configuration.
    let host = settings.url.namespace().and_then(|host| registry.automatic_host(&host).ok());
    let host = host.ok_or(Refusal::Changed)?;
    if ServedHosts::load(context.rows)?.covers(registry.id, host.name()) {
        return Ok(Outcome::Done);
    }

    let mut others: Vec<Upstream> = context.all()?;
    others.retain(|other| other.settings.is_automatic());
    let of_group = || others.iter().filter(|other| other.group == registry.group);
    if of_group().filter(|other| other.settings.created_for == settings.created_for).count() >= limits.per_client {
        return Err(Refusal::TooManyHostsOfClient(limits.per_client).into());
    }
    if of_group().count() >= limits.per_group {
        return Err(Refusal::TooManyHostsOfGroup(limits.per_group).into());
    }
    if others.len() >= limits.total {
        return Err(Refusal::TooManyHosts(limits.total).into());
    }

    let (upstream, link) = upstreams::add(context, &registry, Link::AUTOMATIC, settings)?;
    context.changed(Changed::Configuration);
    Ok(Outcome::UpstreamCreated { upstream, link, position: Link::AUTOMATIC })
}

pub(crate) fn expire(
    context: &mut Context<'_>,
    id: UpstreamId,
    unused_since: Timestamp,
    protected: &[ProtectedImages],
) -> Result<Outcome, ApplyError> {
    let upstream = context.upstream(id)?;
    if !upstream.settings.is_automatic()
        || is_used(context, &upstream, unused_since)?
        || is_pinned_or_held(context, &upstream)?
        || is_protected(context, &upstream, protected)?
    {
        return Ok(Outcome::UpstreamExpired(false));
    }

    for link in context.all::<Link>()?.into_iter().filter(|link| link.upstream == id) {
        context.delete::<Link>(link.id)?;
    }
    context.delete::<Upstream>(id)?;
    context.changed(Changed::Configuration);
    Ok(Outcome::UpstreamExpired(true))
}

fn is_used(context: &Context<'_>, upstream: &Upstream, since: Timestamp) -> Result<bool, RowsError> {
    if upstream.created_at >= since {
        return Ok(true);
    }

    for row in ENTRY_USES.rows_under(context.rows, (upstream.id,), SCAN_SIZE) {
        if row?.value()?.at >= since {
            return Ok(true);
        }
    }
    for row in USAGE.rows_under(context.rows, (upstream.id,), SCAN_SIZE) {
        if row?.value()?.downloaded_at >= since {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_pinned_or_held(context: &Context<'_>, upstream: &Upstream) -> Result<bool, RowsError> {
    let policy = context.policy(upstream.group)?;
    let start = upstream.settings.host() + "/";

    let lists = policy.inherited_rules().into_iter().chain([policy.own_rules()]);
    let is_pinned = lists.flat_map(GroupRules::pins).any(|pin| pin.rule.image.as_str().starts_with(&start));
    let is_held = policy.decisions().open_holds().any(|hold| hold.name.as_str().starts_with(&start));
    Ok(is_pinned || is_held)
}

/// Whether a pattern of `protected_images` names one of the upstream's cached repositories.
fn is_protected(context: &Context<'_>, upstream: &Upstream, protected: &[ProtectedImages]) -> Result<bool, ApplyError> {
    let group = context.group(upstream.group)?;
    let patterns: Vec<_> = protected.iter().filter_map(|pattern| pattern.at(&group, upstream)).collect();

    let mut after = None;
    while let Some(row) = CONTENT_ACCESS.first(context.rows, (upstream.id,), after.as_deref())? {
        let (_, repository, _) = row.key()?;
        if patterns.iter().any(|pattern| pattern.includes(&repository)) {
            return Ok(true);
        }
        after = Some(CONTENT_ACCESS.end_of((upstream.id, &repository)));
    }
    Ok(false)
}
