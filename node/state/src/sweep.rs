//! The daily sweep, which removes metadata rows that have expired or refer to something deleted.
//!
//! A command that deletes something often cannot find all dependent rows, or would have too many to remove. The sweep
//! finds them by reading whole tables, a thousand rows per command. Its progress is stored, so that any gateway can
//! continue it.
//!
//! If the leader's clock ran ahead, tokens, tags and statistics would be removed too early and for good. So the sweep
//! measures their age against a time that the clocks of other machines have confirmed. See `day_of_statistics` for the
//! one exception.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use roadstead_proto::cache::entry::{EntryRef, TagEntry, TagKey};
use roadstead_proto::configuration::registry::{Link, UpstreamId};
use roadstead_proto::configuration::token::REVOKED_SECRET_KEPT;
use roadstead_proto::day::Day;
use roadstead_proto::epoch::Epoch;
use roadstead_proto::image::name::Reference;
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::row::{Purge, SweepProgress};
use roadstead_proto::records::facts::IN_USE;
use roadstead_proto::records::statistics::Series;
use roadstead_proto::records::story::{STORY_KEPT, Story};
use roadstead_proto::time::Timestamp;

use crate::cache::{last_used, rejections, removal, sources, tags};
use crate::configuration::tokens;
use crate::records::pullers::{legacy, pulls};
use crate::records::statistics::{self, Layout};
use crate::records::{digests, platforms, pull_indexes, stories};
use crate::rows::{InvalidKey, RawRow, RowsError};
use crate::table::{
    self, ANNOUNCED_EVENTS, CONTENT_ACCESS, DESCRIPTORS, DIGEST_FACTS, DIGEST_ORIGINS, ENTRY_COUNTS, ENTRY_USES,
    LOCATIONS, LOST_GATEWAYS, MISSING_SIGNATURES, PLATFORMS, PULLED_DIGESTS, PULLED_TAGS, PULLERS, PULLS, PURGES,
    REGISTRIES, REJECTIONS, REVOKED_SECRETS, ROUTES, SIGN_OUTS, STATISTICS_BY_DAY, STORIES, SWEEP, TAGS, TOKENS,
    TableId, UPSTREAMS, USAGE,
};
use crate::{ApplyError, Context, read};

/// How long an expired token stays in the list of tokens, so that an operator can see why sign-ins with it are refused.
const EXPIRED_TOKEN_KEPT: Duration = Duration::from_hours(7 * 24);
/// How long the metadata remembers that a cache entry was deleted on request (purged). The record keeps a download that
/// began before the purge from restoring the entry. Once the record is removed, all downloads that old are discarded,
/// whatever their entry. So this time must be longer than any download.
const PURGE_KEPT: Duration = Duration::from_hours(7 * 24);
/// How long an unused tag is kept after its manifest has left the cache, if no other upstream is asked after the tag's
/// upstream. The tag is not removed at once, because an upstream with a lower priority may be added. The stored tag
/// would then keep that upstream from serving another image under the same name.
///
/// The tag is kept for as long as its image counts as in use, because cooldowns and checks depend on its history.
const EMPTY_TAG_KEPT: Duration = IN_USE;
/// How long an unused tag is kept after its upstream's cache was invalidated. While the tag is stored, upstreams with a
/// lower priority cannot serve another image under its name. Such tags must expire, because no quota limits their
/// number.
const RESERVED_TAG_KEPT: Duration = Duration::from_hours(400 * 24);
/// How long the usage counts of a tag or digest are kept if it is not in the cache. The delay is needed because a
/// client's use can be counted while the download is still running.
const UNCACHED_USE_KEPT: Duration = Duration::from_hours(24);

/// The tables that the daily sweep examines, in order. `Routes`, `Usage` and `EntryUses` come after `Tags`, because
/// their rows become obsolete when their tag is removed.
const TABLES: [TableId; 24] = [
    TableId::StatisticsByDay,
    TableId::StatisticsByHalfHour,
    TableId::StatisticsByWeek,
    TableId::Tokens,
    TableId::SignOuts,
    TableId::EntryCounts,
    TableId::Purges,
    TableId::Tags,
    TableId::Routes,
    TableId::Usage,
    TableId::EntryUses,
    TableId::DigestOrigins,
    TableId::Stories,
    TableId::MissingSignatures,
    TableId::Rejections,
    TableId::Pullers,
    TableId::LostGateways,
    TableId::DigestFacts,
    TableId::AnnouncedEvents,
    TableId::RevokedSecrets,
    TableId::Platforms,
    TableId::Pulls,
    TableId::PulledTags,
    TableId::PulledDigests,
];

/// Examines the next batch of rows, and removes the obsolete ones. If the previous sweep is complete and began on
/// another day, this starts a new sweep.
///
/// `confirmed` is the latest time that the clocks of other machines have confirmed. Ages are measured against it, so
/// that one wrong clock cannot expire rows early.
pub(super) fn step(context: &mut Context<'_>, confirmed: Timestamp) -> Result<Outcome, ApplyError> {
    let confirmed = confirmed.min(context.counters.now);
    let today = Day::of(context.counters.now);
    let is_current = |progress: &SweepProgress| progress.day == today && progress.confirmed_day >= Day::of(confirmed);
    let progress = match SWEEP.get(context.rows, ())? {
        Some(progress) if progress.table != 0 => progress,
        Some(progress) if is_current(&progress) => return remove_rows_of_deleted_registries(context),
        _ => SweepProgress { day: today, confirmed_day: Day::of(confirmed), table: TABLES[0].id().into(), after: None },
    };

    let table = progress.table;
    let mut after = progress.after.clone();
    let mut tables = TABLES.into_iter().skip_while(|candidate| u32::from(candidate.id()) != table).peekable();

    let mut sweep = Sweep::new(context, confirmed)?;
    let mut left = limits::REMOVAL_STEP;
    let mut removed = 0;

    while let Some(&table) = tables.peek()
        && left > 0
    {
        let mut rows = context.rows.scan(table, &[], after.as_deref(), left)?;
        if let Some(kept) = kept_days(table) {
            // The keys begin with the day, so the first row that is recent enough ends the sweep of this table.
            rows.retain(|(key, _)| sweep.is_of_day_older_than(key, kept));
        }

        left -= rows.len();
        if left == 0 {
            after = rows.last().map(|(key, _)| key.clone());
        } else {
            after = None;
            tables.next();
        }

        for raw in rows {
            removed += u64::from(sweep.remove_if_obsolete(context, table, raw)?);
        }
    }

    let table = tables.peek().map_or(0, |table| table.id().into());
    let progress = SweepProgress { table, after, ..progress };
    SWEEP.put(context.rows, (), &progress)?;

    Ok(Outcome::Swept { rows: removed, is_complete: table == 0 && is_current(&progress) })
}

/// How many days all rows of a table are kept at least, if its keys begin with a day.
fn kept_days(table: TableId) -> Option<u32> {
    match table {
        TableId::StatisticsByDay => Some(limits::IMAGE_DETAILS_KEPT_DAYS),
        // A week is kept until its last day has expired.
        TableId::StatisticsByWeek => Some(limits::STATISTICS_KEPT_DAYS + table::WEEK_DAYS - 1),
        TableId::StatisticsByHalfHour => Some(limits::HALF_HOURS_KEPT_DAYS),
        _ => None,
    }
}

/// The day that counts as today when old statistics are removed.
///
/// This is normally the day of `confirmed`, a time that other machines have confirmed. But if no machine confirms the
/// time, old statistics would never be removed. So the leader's own date is used if statistics exist for both days
/// before that date. They show that the leader's clock has not just jumped ahead.
fn day_of_statistics(context: &Context<'_>, confirmed: Timestamp) -> Result<Day, RowsError> {
    let today = Day::of(context.counters.now);
    for day in [today.before(1), today.before(2)] {
        if STATISTICS_BY_DAY.first(context.rows, (day,), None)?.is_none() {
            return Ok(Day::of(confirmed));
        }
    }
    Ok(today)
}

/// Removes the next batch of routes or sources that belong to a deleted virtual registry.
///
/// This does not wait for the daily sweep, because no quota limits routes. A tenant could otherwise fill the metadata
/// by repeatedly creating, using and deleting registries.
fn remove_rows_of_deleted_registries(context: &mut Context<'_>) -> Result<Outcome, ApplyError> {
    let mut after = None;
    while let Some(first) = ROUTES.first(context.rows, (), after.as_deref())? {
        let registry = first.key()?.registry;

        if !REGISTRIES.contains(context.rows, registry)? {
            let routes = ROUTES.scan(context.rows, (registry,), None, limits::REMOVAL_STEP)?;
            for route in &routes {
                ROUTES.delete(context.rows, route)?;
            }
            return Ok(Outcome::Swept { rows: routes.len() as u64, is_complete: false });
        }

        after = Some(ROUTES.end_of((registry,)));
    }

    let rows = sources::remove_those_of_deleted_registry(context)?;
    Ok(Outcome::Swept { rows, is_complete: rows == 0 })
}

/// The parts of the configuration that one step of the sweep needs.
struct Sweep {
    confirmed: Timestamp,
    day_of_statistics: Day,
    links: Vec<Link>,
    /// The upstreams that are followed by another upstream in some virtual registry. Their tags are kept longer,
    /// because a stored tag prevents the later upstreams from serving another image under the same name.
    reserving: BTreeSet<UpstreamId>,
    /// The current cache generation (epoch) of each upstream that was looked up so far. `None` for a deleted upstream.
    epochs: BTreeMap<UpstreamId, Option<Epoch>>,
}

impl Sweep {
    fn new(context: &Context<'_>, confirmed: Timestamp) -> Result<Self, ApplyError> {
        let links = context.all::<Link>()?;
        let positions: BTreeSet<_> = links.iter().map(|link| (link.registry, link.position)).collect();
        let has_lower = |link: &&Link| positions.contains(&(link.registry, link.position.wrapping_add(1)));
        let reserving = links.iter().filter(has_lower).map(|link| link.upstream).collect();
        let day_of_statistics = day_of_statistics(context, confirmed)?;
        Ok(Self { confirmed, day_of_statistics, links, reserving, epochs: BTreeMap::new() })
    }

    /// Whether a key of statistics begins with a day that is more than `days` ago.
    fn is_of_day_older_than(&self, key: &[u8], days: u32) -> bool {
        key < STATISTICS_BY_DAY.start_of((self.day_of_statistics.before(days),)).as_slice()
    }

    /// Removes one row of `table` if it has expired or refers to something that no longer exists. Returns whether it
    /// was removed.
    fn remove_if_obsolete(
        &mut self,
        context: &mut Context<'_>,
        table: TableId,
        raw: RawRow,
    ) -> Result<bool, ApplyError> {
        let now = context.counters.now;
        let is_older = |at: Timestamp, kept: Duration| now.since(at) > kept;
        let key = raw.0.clone();

        let is_obsolete = match table {
            TableId::StatisticsByDay => {
                let is_obsolete = table::is_key_of_series(&key, Series::Images)
                    || self.is_of_day_older_than(&key, limits::STATISTICS_KEPT_DAYS);
                if is_obsolete {
                    statistics::release(context, Layout::Day, raw)?;
                }
                is_obsolete
            }
            TableId::StatisticsByWeek => {
                statistics::release(context, Layout::Week, raw)?;
                true
            }
            TableId::StatisticsByHalfHour => true,
            TableId::Tokens => {
                let token = TOKENS.row(raw).value()?;
                let is_long_past = |at| self.confirmed.since(at) > EXPIRED_TOKEN_KEPT;
                let is_obsolete = token.expires_at.is_some_and(is_long_past)
                    && token.previous_secrets().iter().all(|secret| is_long_past(secret.expires_at));
                if is_obsolete {
                    tokens::revoke(context, token.id)?;
                }
                is_obsolete
            }
            TableId::RevokedSecrets => self.confirmed.since(REVOKED_SECRETS.row(raw).value()?.at) > REVOKED_SECRET_KEPT,
            TableId::SignOuts => SIGN_OUTS.row(raw).key()?.ends_at < self.confirmed,
            TableId::EntryCounts => !UPSTREAMS.contains(context.rows, ENTRY_COUNTS.row(raw).key()?)?,
            TableId::Purges => {
                let row = PURGES.row(raw);
                let purge = row.value()?;
                let is_obsolete = is_older(purge.at, PURGE_KEPT);
                if is_obsolete {
                    self.apply_purge(context, &row.key()?, purge)?;
                }
                is_obsolete
            }
            TableId::Tags => {
                let row = TAGS.row(raw);
                let (upstream, repository, tag) = row.key()?;
                let entry = EntryRef { upstream, repository, reference: Reference::Tag(tag) };
                let is_obsolete = self.is_obsolete_tag(context, &entry, &row.value()?)?;
                if is_obsolete {
                    removal::remove(context, &entry, &self.links)?;
                }
                is_obsolete
            }
            TableId::MissingSignatures => {
                let (upstream, repository, tag) = MISSING_SIGNATURES.row(raw).key()?;
                let subject = tag.subject().ok_or(InvalidKey(table))?;
                !CONTENT_ACCESS.contains(context.rows, (upstream, repository, subject))?
            }
            TableId::Rejections => rejections::is_obsolete(context.rows, REJECTIONS.row(raw).key()?)?,
            TableId::Routes => {
                let row = ROUTES.row(raw);
                let (key, route) = (row.key()?, row.value()?);
                let is_needed = tags::leads_to_tag(context, &route)? || sources::needs(context.rows, &key, &route)?;
                !REGISTRIES.contains(context.rows, key.registry)? || !is_needed
            }
            TableId::Usage => {
                let row = USAGE.row(raw);
                is_older(row.value()?.downloaded_at, UNCACHED_USE_KEPT) && !is_cached_or_named(context, &row.key()?)?
            }
            TableId::EntryUses => {
                let row = ENTRY_USES.row(raw);
                is_older(row.value()?.at, UNCACHED_USE_KEPT) && !is_cached_or_named(context, &row.key()?)?
            }
            TableId::DigestOrigins => {
                // The row is obsolete if no region stores the content.
                let (_, digest) = DIGEST_ORIGINS.row(raw).key()?;
                LOCATIONS.first(context.rows, (digest,), None)?.is_none()
            }
            TableId::Pullers => legacy::expires(context, &PULLERS.row(raw), self.confirmed)?,
            TableId::Pulls => pulls::expires(context, &PULLS.row(raw), self.confirmed)?,
            TableId::PulledTags => {
                let row = PULLED_TAGS.row(raw);
                let (group, ..) = row.key()?;
                pull_indexes::expires(context, group, row.value()?, self.confirmed)?
            }
            TableId::PulledDigests => {
                let row = PULLED_DIGESTS.row(raw);
                let (_, _, group, _) = row.key()?;
                pull_indexes::expires(context, group, row.value()?, self.confirmed)?
            }
            TableId::AnnouncedEvents => ANNOUNCED_EVENTS.row(raw).value()?.at < self.confirmed,
            TableId::DigestFacts => {
                return Ok(digests::remove_if_expired(context, &DIGEST_FACTS.row(raw), self.confirmed)?);
            }
            TableId::Platforms => platforms::is_obsolete(context.rows, &PLATFORMS.row(raw), self.confirmed)?,
            TableId::LostGateways => is_older(LOST_GATEWAYS.row(raw).value()?.at, limits::PULLERS_KEPT),
            TableId::Stories => {
                let has_expired = |story: &Story| self.confirmed.since(story.at).max(story.at.since(now)) > STORY_KEPT;
                return Ok(stories::remove_if(context, &STORIES.row(raw), has_expired)?);
            }
            _ => false,
        };

        if is_obsolete {
            context.rows.delete(table, &key)?;
        }
        Ok(is_obsolete)
    }

    /// Prepares the removal of a purge record, which says that a cache entry was deleted on request. The record has two
    /// effects that must outlast it. First, downloads that began before the purge must be discarded, so
    /// `last_swept_purge` is raised. Second, the upstream's earlier 404 responses for the tag are outdated, so they are
    /// removed from the cache.
    fn apply_purge(&self, context: &mut Context<'_>, entry: &EntryRef, purge: Purge) -> Result<(), ApplyError> {
        context.counters.last_swept_purge = context.counters.last_swept_purge.max(purge.epoch);

        let Some(tag) = entry.reference.tag() else { return Ok(()) };
        for link in self.links.iter().filter(|link| link.upstream == entry.upstream) {
            let key = TagKey { registry: link.registry, repository: entry.repository.clone(), tag: tag.clone() };
            if let Some(mut route) = ROUTES.get(context.rows, &key)? {
                route.not_here.retain(|absence| absence.upstream != entry.upstream || purge.at < absence.asked_at);
                ROUTES.put(context.rows, &key, &route)?;
            }
        }
        Ok(())
    }

    fn is_obsolete_tag(&mut self, context: &Context<'_>, entry: &EntryRef, tag: &TagEntry) -> Result<bool, ApplyError> {
        let Some(epoch) = self.epoch(context, entry.upstream)? else { return Ok(true) };
        let is_invalidated = tag.upstream_epoch != epoch;
        let kept = match (self.reserving.contains(&entry.upstream), is_invalidated) {
            // The tag is still valid, and it prevents upstreams with a lower priority from serving another image under
            // its name. Such a tag never expires. The group's limit on tags bounds how many there are.
            (true, false) => return Ok(false),
            (true, true) => RESERVED_TAG_KEPT,
            (false, _) => EMPTY_TAG_KEPT,
        };

        let manifest = (entry.upstream, &entry.repository, &tag.digest);
        if !is_invalidated && CONTENT_ACCESS.contains(context.rows, manifest)? {
            return Ok(false);
        }

        Ok(self.confirmed.since(last_used::at(context, entry, tag.checked_at)?) > kept)
    }

    fn epoch(&mut self, context: &Context<'_>, id: UpstreamId) -> Result<Option<Epoch>, ApplyError> {
        if let Some(epoch) = self.epochs.get(&id) {
            return Ok(*epoch);
        }

        let epoch = read::upstream(context.rows, id)?.map(|upstream| upstream.epoch);
        self.epochs.insert(id, epoch);
        Ok(epoch)
    }
}

/// Whether a tag or digest is cached, or is referenced by a cached manifest. If so, the sweep keeps its usage counts.
/// They are removed later, when the entry or that manifest leaves the cache.
fn is_cached_or_named(context: &Context<'_>, entry: &EntryRef) -> Result<bool, RowsError> {
    if read::has_entry(context.rows, entry)? {
        return Ok(true);
    }

    let Some(digest) = entry.reference.digest() else { return Ok(false) };
    DESCRIPTORS.contains(context.rows, (entry.upstream, &entry.repository, digest))
}
