//! Reads the facts about digests. Every lookup is by key and reads a bounded number of rows, whatever the number of
//! images is. Only the searches for particular tags read all tags, in bounded memory.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::image::tag_history::first_image;
use roadstead_proto::metadata::query::{MovedTagsQuery, TagView};
use roadstead_proto::policy::{ImageRules, StoredDigest};
use roadstead_proto::records::facts::{
    DigestFacts, DigestRecord, FactsCount, FactsKey, FactsPage, FactsQuery, ImageInUse, InUsePage, InUseQuery, TagInUse,
};
use roadstead_proto::time::Timestamp;

use super::related_manifests::{RelatedManifests, parents};
use super::takeovers::TakeoverFinder;
use crate::policy;
use crate::rows::{Rows, RowsError};
use crate::table::{
    CONTENT_ACCESS, DIGEST_FACTS, ENTRY_USES, FACTS_COUNTS, PARENTS, PULLERS, PULLS, ReferenceKind, Row, TAGS,
};

/// The most tags that are read for one digest, and the most that a list of tags has.
const TAGS_MAX: usize = 100;
/// How many tags are held in memory at a time while all of them are read.
const TAGS_PAGE: usize = 1000;
/// The most indexes of a digest that are ranked.
const RANKED_INDEXES_MAX: usize = 1000;
/// The most indexes whose facts one query adds to those of its digests.
const INDEXES_MAX: usize = 32;
/// The most records of who pulled a digest that are searched for its tags, and the most tags that are taken from them.
const PULLERS_MAX: usize = 20_000;
const SERVED_TAGS_MAX: usize = 1000;
/// The number of rows that one page of the images in use examines.
const IN_USE_PAGE: usize = 1000;

/// A repository, with the full name that it has in one group.
pub(crate) struct NamedRepository<'a> {
    pub(crate) group: GroupId,
    pub(crate) name: &'a FullName,
    pub(crate) repository: &'a RepositoryName,
}

impl NamedRepository<'_> {
    pub(crate) fn key(&self, digest: Digest) -> FactsKey {
        FactsKey { group: self.group, name: self.name.clone(), digest }
    }
}

pub(crate) fn record(rows: &dyn Rows, key: &FactsKey) -> Result<Option<DigestRecord>, RowsError> {
    DIGEST_FACTS.get(rows, key)
}

pub fn count(rows: &dyn Rows, group: GroupId) -> Result<FactsCount, RowsError> {
    Ok(FACTS_COUNTS.get(rows, group)?.unwrap_or_default())
}

/// When a manifest was cached in a repository, if it still is.
pub(crate) fn cached_at(
    rows: &dyn Rows,
    upstream: UpstreamId,
    repository: &RepositoryName,
    digest: &Digest,
) -> Result<Option<Timestamp>, RowsError> {
    Ok(CONTENT_ACCESS.get(rows, (upstream, repository, digest))?.map(|access| access.created_at))
}

fn manifest_entry(upstream: UpstreamId, repository: &RepositoryName, digest: Digest) -> EntryRef {
    EntryRef { upstream, repository: repository.clone(), reference: Reference::Digest(digest) }
}

/// The cached and the `remembered` indexes that list a digest, the most useful first: those with the most passes, then
/// those that clients have pulled, then the oldest. So a publisher cannot displace them by pushing further indexes.
pub(crate) fn covering_indexes(
    rows: &dyn Rows,
    place: &NamedRepository<'_>,
    upstreams: &[UpstreamId],
    digest: Digest,
    remembered: &[Digest],
) -> Result<Vec<Digest>, RowsError> {
    let mut indexes = BTreeSet::from_iter(remembered.iter().copied());
    for upstream in upstreams {
        let entry = manifest_entry(*upstream, place.repository, digest);
        let references = parents(rows, &entry, &digest, ReferenceKind::Digest, RANKED_INDEXES_MAX)?;
        indexes.extend(references.iter().filter_map(Reference::digest));
    }

    let mut ranked = Vec::new();
    for index in indexes {
        let rank = record(rows, &place.key(index))?.map(|row| {
            let checks = BTreeSet::from_iter(row.passed.iter().map(|pass| &pass.check)).len();
            (checks, row.last_used_at.is_some(), Reverse(row.first_seen_at))
        });
        ranked.push((Reverse(rank), index));
    }
    ranked.sort();
    Ok(ranked.into_iter().take(INDEXES_MAX).map(|(_, index)| index).collect())
}

/// The facts that a digest's own row has.
fn of_record(digest: Digest, row: Option<DigestRecord>) -> DigestFacts {
    let Some(row) = row else { return DigestFacts::unseen(digest) };
    DigestFacts {
        first_seen_at: Some(row.first_seen_at),
        confirmed_at: row.confirmed_at.max(row.last_used_at),
        passed: row.passed,
        indexes: row.indexes,
        served_tags: row.tags.clone(),
        tags: row.tags,
        ..DigestFacts::unseen(digest)
    }
}

/// What decides whether a tag may get one digest of its history.
pub(crate) fn stored_digest(
    rows: &dyn Rows,
    place: &NamedRepository<'_>,
    upstream: UpstreamId,
    digest: Digest,
) -> Result<StoredDigest, RowsError> {
    let entry = manifest_entry(upstream, place.repository, digest);
    let platforms = RelatedManifests::nested_platforms(rows, &entry, &digest)?;
    Ok(StoredDigest {
        facts: DigestFacts { platforms, ..of_record(digest, record(rows, &place.key(digest))?) },
        is_cached: super::has_entry(rows, &entry)?,
    })
}

/// The cached tags that have pointed to a digest, except signature tags.
pub(crate) fn tags_of(
    rows: &dyn Rows,
    upstream: UpstreamId,
    repository: &RepositoryName,
    digest: Digest,
) -> Result<Vec<Tag>, RowsError> {
    let references =
        parents(rows, &manifest_entry(upstream, repository, digest), &digest, ReferenceKind::Tag, TAGS_MAX)?;
    Ok(references.iter().filter_map(Reference::tag).filter(|tag| tag.subject().is_none()).cloned().collect())
}

/// Like [`tags_of`], but with every tag that makes a difference to the group's rules. If the digest has too many tags,
/// one is added for each further combination of rules that match a tag. A release tag is then found behind any number
/// of commit tags.
fn deciding_tags(rules: &mut LazyRules<'_>, upstream: UpstreamId, digest: Digest) -> Result<Vec<Tag>, RowsError> {
    let (rows, place) = (rules.rows, rules.place);
    let mut tags = tags_of(rows, upstream, place.repository, digest)?;
    if tags.len() < TAGS_MAX {
        return Ok(tags);
    }

    let patterns: Vec<_> = rules.get()?.matching().filter_map(|entry| entry.rule.tag.as_ref()).collect();
    if patterns.is_empty() {
        return Ok(tags);
    }

    let matches = |tag: &Tag| Vec::from_iter(patterns.iter().map(|pattern| pattern.matches(tag)));
    let mut combinations: BTreeSet<_> = tags.iter().map(matches).collect();
    for row in PARENTS.rows_under(rows, (upstream, place.repository, &digest, ReferenceKind::Tag), TAGS_PAGE) {
        let (.., Reference::Tag(tag)) = row?.key()? else { continue };
        if tags.len() < 2 * TAGS_MAX && tag.subject().is_none() && combinations.insert(matches(&tag)) {
            tags.push(tag);
        }
    }
    Ok(tags)
}

/// Whether clients of a group have requested a cached tag. At a shared upstream, the others belong to other groups.
pub(super) fn is_tag_of(rows: &dyn Rows, group: GroupId, tag: &EntryRef) -> Result<bool, RowsError> {
    Ok(ENTRY_USES.get(rows, tag)?.is_some_and(|used| used.groups.contains(&group)))
}

/// Like [`tags_of`], but only the tags of the group. Those of other groups do not count towards the limit.
fn own_tags(
    rows: &dyn Rows,
    place: &NamedRepository<'_>,
    upstream: UpstreamId,
    digest: Digest,
) -> Result<Vec<Tag>, RowsError> {
    let mut tags = Vec::new();
    for row in PARENTS.rows_under(rows, (upstream, place.repository, &digest, ReferenceKind::Tag), TAGS_MAX) {
        let (.., Reference::Tag(tag)) = row?.key()? else { continue };
        let entry = EntryRef { upstream, repository: place.repository.clone(), reference: Reference::Tag(tag.clone()) };
        if tag.subject().is_none() && is_tag_of(rows, place.group, &entry)? {
            tags.push(tag);
        }
        if tags.len() == TAGS_MAX {
            break;
        }
    }
    Ok(tags)
}

/// Adds what the cache entries of one upstream say about a digest: which of `tags` it has, and when it was seen there.
fn add_cache_entries(
    rows: &dyn Rows,
    place: &NamedRepository<'_>,
    upstream: UpstreamId,
    tags: &[Tag],
    facts: &mut DigestFacts,
) -> Result<(), RowsError> {
    let digest = facts.digest;
    let repository = place.repository;
    let mut sightings = Vec::from_iter(cached_at(rows, upstream, repository, &digest)?);

    for tag in tags {
        let entry = TAGS.get(rows, (upstream, repository, tag))?;
        let Some(seen) = entry.iter().flat_map(|entry| entry.history.iter()).find(|seen| seen.digest == digest) else {
            continue;
        };

        sightings.push(seen.first_seen_at);
        facts.confirmed_at = facts.confirmed_at.max(Some(seen.last_seen_at));
        if !facts.tags.contains(tag) {
            facts.tags.push(tag.clone());
        }
    }

    facts.first_seen_at = sightings.into_iter().chain(facts.first_seen_at).min();
    Ok(())
}

/// The rules and holds of a repository. Most searches do not need them, so they are read on first use.
struct LazyRules<'a> {
    rows: &'a dyn Rows,
    place: &'a NamedRepository<'a>,
    rules: Option<ImageRules>,
}

impl LazyRules<'_> {
    fn get(&mut self) -> Result<&ImageRules, RowsError> {
        let rules = match self.rules.take() {
            Some(rules) => rules,
            None => {
                policy::of_group(self.rows, self.place.group)?.for_all_clients(Timestamp(0)).of_image(self.place.name)
            }
        };
        Ok(self.rules.insert(rules))
    }
}

/// Adds the tags under which clients have got a digest, and for which its own row had no room.
fn add_served_tags(rows: &dyn Rows, query: &FactsQuery, facts: &mut DigestFacts) -> Result<(), RowsError> {
    let mut tags = BTreeSet::from_iter(facts.served_tags.drain(..));
    let image = (query.group, &query.repository, &facts.digest);
    let mut pullers = Vec::new();
    for row in PULLERS.scan(rows, image, None, PULLERS_MAX)? {
        pullers.push(row.key()?);
    }
    for row in PULLS.scan(rows, image, None, PULLERS_MAX)? {
        let key = row.key()?;
        pullers.extend(row.value()?.variants.into_iter().map(|variant| variant.into_row(&key).key));
    }

    for puller in pullers {
        let is_of_name = puller.upstream.is_some_and(|upstream| query.upstreams.contains(&upstream));
        if is_of_name && !puller.is_refusal() && tags.len() < SERVED_TAGS_MAX {
            tags.extend(puller.tag);
        }
    }
    facts.served_tags.extend(tags);
    Ok(())
}

pub fn search(rows: &dyn Rows, query: &FactsQuery, revision: Revision) -> Result<FactsPage, RowsError> {
    let FactsQuery { group, name, upstreams, repository, .. } = query;
    let place = NamedRepository { group: *group, name, repository };
    let mut rules = LazyRules { rows, place: &place, rules: None };

    let mut listed = BTreeSet::from_iter(query.digests.iter().copied());
    let most = listed.len() + INDEXES_MAX;
    let mut pending = VecDeque::from_iter(listed.iter().copied());
    let mut page = FactsPage { revision, facts: Vec::new() };
    while let Some(digest) = pending.pop_front() {
        let mut facts = of_record(digest, record(rows, &place.key(digest))?);
        if facts.may_lack_served_tags() && !rules.get()?.holds().is_empty() {
            add_served_tags(rows, query, &mut facts)?;
        }

        for upstream in upstreams {
            if query.with_platforms && facts.platforms.is_empty() {
                let entry = manifest_entry(*upstream, repository, digest);
                facts.platforms = RelatedManifests::nested_platforms(rows, &entry, &digest)?;
            }
            if query.with_lineage {
                let tags = deciding_tags(&mut rules, *upstream, digest)?;
                add_cache_entries(rows, &place, *upstream, &tags, &mut facts)?;
            }
        }

        if query.with_lineage {
            facts.indexes = covering_indexes(rows, &place, upstreams, digest, &facts.indexes)?;
            pending.extend(facts.indexes.iter().filter(|index| listed.len() < most && listed.insert(**index)));
        }
        page.facts.push(facts);
    }
    Ok(page)
}

pub fn in_use(rows: &dyn Rows, query: &InUseQuery) -> Result<InUsePage, RowsError> {
    let after = query.after.as_deref();
    let mut batch = match &query.name {
        Some(name) => DIGEST_FACTS.scan(rows, (query.group, name), after, IN_USE_PAGE)?,
        None => DIGEST_FACTS.scan(rows, (query.group,), after, IN_USE_PAGE)?,
    };

    let finder = TakeoverFinder::new(rows, query.group)?;
    let mut images = Vec::new();
    for stored in &batch {
        let Some(key) = stored.try_key() else { continue };
        let row = stored.value()?;
        if !row.is_in_use(query.now) || !(query.with_platforms || row.indexes.is_empty()) {
            continue;
        }

        // Every use records both of these.
        let (Some(upstream), Some(last_used_at)) = (row.upstream, row.last_served_at()) else { continue };
        let repository = row.repository.clone();
        let mut facts = of_record(key.digest, Some(row));
        let place = NamedRepository { group: key.group, name: &key.name, repository: &repository };
        let tags = own_tags(rows, &place, upstream, key.digest)?;
        add_cache_entries(rows, &place, upstream, &tags, &mut facts)?;

        let mut tag_entries = Vec::new();
        for tag in &facts.tags {
            let Some(entry) = super::tag_entry(rows, upstream, &repository, tag)? else { continue };
            let own = EntryRef { upstream, repository: repository.clone(), reference: Reference::Tag(tag.clone()) };
            tag_entries.push(TagInUse { tag: tag.clone(), takeovers: finder.of(&own, tag, &entry)?, entry });
        }
        images.push(ImageInUse { upstream, repository, facts, last_used_at, tag_entries });
    }

    let next = if batch.len() == IN_USE_PAGE { batch.pop().map(Row::into_cursor) } else { None };
    Ok(InUsePage { images, next })
}

/// The tags that have got a digest after the query's time, the most recent first.
pub fn moved_tags(rows: &dyn Rows, query: &MovedTagsQuery) -> Result<Vec<TagView>, RowsError> {
    latest_tags(rows, query.upstream, &query.repository, query.group, |tag| {
        tag.history.iter().map(|seen| seen.first_seen_at).max().filter(|moved_at| *moved_at > query.after)
    })
}

/// The tags that were first seen most recently. Tag lists leave such tags out while rules refuse them.
pub fn newest_tags(
    rows: &dyn Rows,
    upstream: UpstreamId,
    repository: &RepositoryName,
) -> Result<Vec<TagView>, RowsError> {
    latest_tags(rows, upstream, repository, None, |tag| {
        Some(first_image(&tag.history).map(|seen| seen.first_seen_at).unwrap_or_default())
    })
}

/// The tags of a repository with the latest times, the latest first. Signature tags, those without a time, and those
/// that `group` has not requested are left out.
fn latest_tags(
    rows: &dyn Rows,
    upstream: UpstreamId,
    repository: &RepositoryName,
    group: Option<GroupId>,
    time_of: impl Fn(&TagView) -> Option<Timestamp>,
) -> Result<Vec<TagView>, RowsError> {
    let mut tags = Vec::new();
    for page in TAGS.pages(rows, (upstream, repository), None, TAGS_PAGE) {
        for row in page? {
            let (upstream, repository, tag) = row.key()?;
            if tag.subject().is_some() {
                continue;
            }

            let entry = EntryRef { upstream, repository, reference: Reference::Tag(tag) };
            if group.map_or(Ok(true), |group| is_tag_of(rows, group, &entry))? {
                tags.push(TagView { entry, history: row.value()?.history });
            }
        }

        tags.retain(|tag| time_of(tag).is_some());
        tags.sort_by_cached_key(|tag| Reverse(time_of(tag)));
        tags.truncate(TAGS_MAX);
    }
    Ok(tags)
}
