//! Stores decisions, and extends the recall of an index to its platforms, including those of its inner indexes. A recall
//! also [holds](super::holds) the repositories that have the digest that a person has named.
//!
//! The platforms are recalled only under the names at which the index has been seen, so that a crafted index cannot block
//! the images of other repositories. A platform is spared if it is an earlier image of that repository, or part of one. This is
//! decided once for each name, from what was known before the recall. Only a person removes a decision.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::decision::{DecisionKind, DigestDecision};
use roadstead_proto::configuration::hold::HoldRequest;
use roadstead_proto::configuration::registry::{GroupId, Link};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::Outcome;

use super::holds::{self, NewHolds};
use super::size_limit::{self, configuration_size};
use crate::read::related_manifests::RelatedManifests;
use crate::resource_tables::load_resources;
use crate::rows::{Rows, RowsError};
use crate::table::{CONTENT_ACCESS, DECISIONS, DecisionKey, REGISTRIES};
use crate::{ApplyError, Context, read};

/// The most repositories of an index in which one command recalls its platforms.
const PLACES_MAX: usize = 2000;
/// The most entries of nested indexes that are examined for one recall. Beyond that, the recall is incomplete.
const NESTED_MAX: usize = 5000;

pub(crate) fn change(
    context: &mut Context<'_>,
    group: Option<GroupId>,
    add: &[DigestDecision],
    remove: &[Digest],
    hold: &[HoldRequest],
) -> Result<Outcome, ApplyError> {
    if let Some(group) = group {
        context.group(group)?;
    }

    let remove: BTreeSet<_> = remove.iter().collect();
    let is_removed = |decision: &DigestDecision| {
        decision.group == group && decision.cause.iter().chain([&decision.digest]).any(|digest| remove.contains(digest))
    };

    let mut new = Vec::new();
    for decision in add {
        let decision = DigestDecision { group, at: context.counters.now, ..decision.clone() };
        // A repeated recall keeps its author and its time, and does not give up its holds.
        let stored = DECISIONS.get(context.rows, DecisionKey::of(&decision))?;
        new.push(match stored.filter(|stored| decision.kind == DecisionKind::Recalled && !is_removed(stored)) {
            Some(stored) => DigestDecision { starts_holds: stored.starts_holds || decision.starts_holds, ..stored },
            None => decision,
        });
    }

    let recalls: Vec<_> = new.iter().filter(|decision| decision.kind == DecisionKind::Recalled).cloned().collect();
    let holding: BTreeSet<_> =
        add.iter().filter(|decision| decision.starts_holds).map(|recall| recall.digest).collect();
    let finder = PlatformFinder::new(context.rows, group, recalls.iter().map(|recall| recall.digest).collect())?;
    let mut requests: BTreeSet<_> = hold.iter().filter(|request| holding.contains(&request.recall)).cloned().collect();
    let mut platforms = Vec::new();
    let mut incomplete = BTreeSet::new();
    for recall in &recalls {
        let mut places = read::references(context.rows, &recall.digest, PLACES_MAX)?;
        if places.len() == PLACES_MAX {
            incomplete.insert(recall.digest);
        }
        places.retain(|place| finder.related.is_visible(place));

        if holding.contains(&recall.digest) {
            requests.extend(finder.hold_requests(recall, &places)?);
        }
        platforms.extend(finder.platform_recalls(recall, places, remove.contains(&recall.digest))?);
        if finder.is_cut.take() {
            incomplete.insert(recall.digest);
        }
    }

    // A publisher decides how many repositories and platforms an index has, and must not be able to prevent its recall.
    let mut growth = growth(context.rows, &new)?;
    size_limit::check_growth(context, group, growth)?;

    let of_holds = NewHolds::plan(context, group, &requests)?.growth;
    if has_room(context, group, growth + of_holds)? {
        growth += of_holds;
    } else {
        incomplete.extend(std::mem::take(&mut requests).iter().map(|request| request.recall));
    }

    if !has_room(context, group, growth + platforms.iter().map(size_limit::length).sum::<u64>())? {
        for platform in platforms.drain(..).filter(|platform| !platform.is_marker()) {
            let is_named = recalls.iter().any(|recall| recall.digest == platform.digest)
                || of_digest(context.rows, &platform.digest)?.iter().any(|own| is_named_recall(own, group));
            if !is_named {
                incomplete.extend(platform.cause);
            }
        }
    }
    for decision in &mut new {
        decision.is_incomplete = decision.kind == DecisionKind::Recalled && incomplete.contains(&decision.digest);
    }
    new.extend(platforms);

    if !remove.is_empty() {
        remove_if(context, is_removed)?;
        holds::undo(context, group, &remove)?;
    }
    store_all(context, &new)?;
    NewHolds::plan(context, group, &requests)?.store(context)?;
    Ok(Outcome::Done)
}

/// Whether the configuration can grow by `growth` bytes.
fn has_room(context: &Context<'_>, group: Option<GroupId>, growth: u64) -> Result<bool, ApplyError> {
    match size_limit::check_growth(context, group, growth) {
        Err(ApplyError::Refused(_)) => Ok(false),
        result => result.map(|()| true),
    }
}

/// The bytes that those of the decisions which are not stored yet add to the configuration.
fn growth(rows: &dyn Rows, decisions: &[DigestDecision]) -> Result<u64, RowsError> {
    let mut growth = 0;
    for decision in decisions {
        if !DECISIONS.contains(rows, DecisionKey::of(decision))? {
            growth += size_limit::length(decision);
        }
    }
    Ok(growth)
}

/// Whether a person has recalled the decision's digest in all groups, or in `group`.
fn is_named_recall(decision: &DigestDecision, group: Option<GroupId>) -> bool {
    decision.kind == DecisionKind::Recalled
        && decision.name.is_none()
        && (decision.group.is_none() || decision.group == group)
}

fn store_all(context: &mut Context<'_>, decisions: &[DigestDecision]) -> Result<(), RowsError> {
    for decision in decisions {
        DECISIONS.put(context.rows, DecisionKey::of(decision), decision)?;
    }
    context.configuration_changed();
    Ok(())
}

pub(super) fn remove_if(context: &mut Context<'_>, selects: impl Fn(&DigestDecision) -> bool) -> Result<(), RowsError> {
    let decisions = DECISIONS.values(context.rows, ())?;
    for decision in decisions.iter().filter(|decision| selects(decision)) {
        DECISIONS.delete(context.rows, DecisionKey::of(decision))?;
    }
    Ok(())
}

/// The decisions of all groups on a digest.
pub(crate) fn of_digest(rows: &dyn Rows, digest: &Digest) -> Result<Vec<DigestDecision>, RowsError> {
    DECISIONS.values(rows, (digest,))
}

/// The kind of the decision on a digest under a full name of a group. A recall comes first.
pub(crate) fn kind_under(
    rows: &dyn Rows,
    group: GroupId,
    name: &str,
    digest: &Digest,
) -> Result<Option<DecisionKind>, RowsError> {
    let mut decisions = of_digest(rows, digest)?;
    decisions.retain(|decision| decision.holds_in(group) && decision.name.as_deref().is_none_or(|own| own == name));
    Ok(decisions.iter().map(|decision| decision.kind).min_by_key(|kind| *kind != DecisionKind::Recalled))
}

/// Extends earlier recalls to a manifest that has just been cached. Its repository is held if a person has recalled it,
/// and its platforms are recalled also if it was recalled with an outer index.
///
/// Any publisher can cause this, so the new rows must fit into half of a group's configuration. Otherwise the recall is
/// marked as incomplete, which raises an alert.
pub(crate) fn manifest_seen(context: &mut Context<'_>, manifest: &EntryRef, digest: Digest) -> Result<(), RowsError> {
    for decision in of_digest(context.rows, &digest)? {
        if decision.kind != DecisionKind::Recalled || decision.is_marker() {
            continue;
        }
        let named = DigestDecision {
            group: decision.group,
            ..DigestDecision::new(decision.kind, decision.cause.unwrap_or(digest))
        };
        let Some(recall) = DECISIONS.get(context.rows, DecisionKey::of(&named))? else {
            continue;
        };

        let finder = PlatformFinder::new(context.rows, recall.group, BTreeSet::new())?;
        if !finder.related.is_visible(manifest) {
            continue;
        }
        let platforms = if decision.cause.is_some() {
            finder.inner_recalls(&recall, &decision, manifest)?
        } else {
            let is_renewed = false;
            finder.platform_recalls(&recall, vec![manifest.clone()], is_renewed)?
        };
        let mut requests = BTreeSet::new();
        if decision.starts_holds {
            for request in finder.hold_requests(&recall, std::slice::from_ref(manifest))? {
                if !holds::has_been_held(context.rows, recall.group, &request)? {
                    requests.insert(request);
                }
            }
        }
        if platforms.is_empty() && requests.is_empty() {
            continue;
        }

        let new_holds = NewHolds::plan(context, recall.group, &requests)?;
        let size = configuration_size(context.rows, recall.group.unwrap_or(GroupId(0)))?;
        let used = size.group.max(size.total * limits::CONFIGURATION_PER_GROUP / limits::CONFIGURATION_MAX);
        let fits = |growth: u64| used + growth <= limits::CONFIGURATION_PER_GROUP / 2;
        let all_fit = fits(new_holds.growth + platforms.iter().map(size_limit::length).sum::<u64>());
        let is_complete = all_fit && !finder.is_cut.get();
        if !requests.is_empty() && fits(new_holds.growth) {
            new_holds.store(context)?;
            // A restore must not end the hold, so it is backed up as promptly as a recall.
            context.counters.last_recall = context.revision;
        }
        if all_fit {
            store_all(context, &platforms)?;
        }
        if !is_complete && !recall.is_incomplete {
            store_all(context, &[DigestDecision { is_incomplete: true, ..recall }])?;
        }
    }
    Ok(())
}

/// A full name to which a recall is extended, and the only group for which it counts, if it does not for all.
type Scope = (FullName, Option<GroupId>);

/// The recall of `digest` that follows from `recall` under one name.
fn caused_by(recall: &DigestDecision, (name, only_in): Scope, digest: Digest) -> DigestDecision {
    DigestDecision {
        group: recall.group,
        name: Some(name),
        cause: Some(recall.digest),
        only_in,
        at: recall.at,
        ..DigestDecision::new(DecisionKind::Recalled, digest)
    }
}

/// Finds the recalls that follow from that of an index, without writing them.
struct PlatformFinder<'a> {
    rows: &'a dyn Rows,
    related: RelatedManifests<'a>,
    /// The digests that the command itself recalls.
    recalled: BTreeSet<Digest>,
    /// Set when an index has more entries than were recorded or examined.
    is_cut: Cell<bool>,
}

impl<'a> PlatformFinder<'a> {
    fn new(rows: &'a dyn Rows, group: Option<GroupId>, recalled: BTreeSet<Digest>) -> Result<Self, RowsError> {
        Ok(Self { rows, related: RelatedManifests::new(rows, group)?, recalled, is_cut: Cell::new(false) })
    }

    /// The rows for the names of `places`, which are cache entries of the recalled index. Names that have been decided
    /// before are left out, unless the same command removes the earlier recall (`is_renewed`).
    fn platform_recalls(
        &self,
        recall: &DigestDecision,
        places: Vec<EntryRef>,
        is_renewed: bool,
    ) -> Result<Vec<DigestDecision>, RowsError> {
        let mut by_scope = BTreeMap::<Scope, Vec<EntryRef>>::new();
        for place in places {
            for scope in self.scopes(recall, &place)? {
                by_scope.entry(scope).or_default().push(place.clone());
            }
        }

        let mut new = Vec::new();
        for (scope, places) in by_scope {
            let row = |digest| caused_by(recall, scope.clone(), digest);
            let marker = row(recall.digest);
            if !is_renewed && DECISIONS.contains(self.rows, DecisionKey::of(&marker))? {
                continue;
            }

            if !self.platforms_at(&places, recall.digest)?.is_empty() {
                new.push(marker);
            }
            new.extend(self.unspared_within(recall, &places, recall.digest)?.into_iter().map(row));
        }
        Ok(new)
    }

    /// The holds for the names of `places`, which are cache entries of the recalled digest.
    fn hold_requests(&self, recall: &DigestDecision, places: &[EntryRef]) -> Result<Vec<HoldRequest>, RowsError> {
        let mut requests = Vec::new();
        for place in places {
            let scopes = self.scopes(recall, place)?.into_iter();
            requests.extend(scopes.map(|(name, only_in)| HoldRequest { name, only_in, recall: recall.digest }));
        }
        Ok(requests)
    }

    /// The rows for the platforms of an inner index at `place`, which has the row `inner` because of `recall`.
    fn inner_recalls(
        &self,
        recall: &DigestDecision,
        inner: &DigestDecision,
        place: &EntryRef,
    ) -> Result<Vec<DigestDecision>, RowsError> {
        let is_here = |(name, only_in): &Scope| (Some(name), *only_in) == (inner.name.as_ref(), inner.only_in);
        if !self.scopes(recall, place)?.iter().any(is_here) {
            return Ok(Vec::new());
        }

        // An index with a recalled manifest in it has been decided before.
        for listed in RelatedManifests::nested_platforms(self.rows, place, &inner.digest)? {
            let key = DecisionKey::of(&DigestDecision { digest: listed, ..inner.clone() });
            if listed == recall.digest || DECISIONS.contains(self.rows, key)? {
                return Ok(Vec::new());
            }
        }

        let platforms = self.unspared_within(recall, std::slice::from_ref(place), inner.digest)?;
        Ok(platforms.into_iter().map(|digest| DigestDecision { digest, ..inner.clone() }).collect())
    }

    fn platforms_at(&self, places: &[EntryRef], index: Digest) -> Result<BTreeSet<Digest>, RowsError> {
        let mut platforms = BTreeSet::new();
        for place in places {
            let recorded = RelatedManifests::platforms(self.rows, place, &index)?;
            if recorded.len() >= limits::DESCRIPTORS_PER_MANIFEST {
                self.is_cut.set(true);
            }
            platforms.extend(recorded);
        }
        Ok(platforms)
    }

    /// The manifests that are recalled with `index`, at any depth. An inner index that is spared keeps its platforms.
    fn unspared_within(
        &self,
        recall: &DigestDecision,
        places: &[EntryRef],
        index: Digest,
    ) -> Result<BTreeSet<Digest>, RowsError> {
        let mut taken = BTreeSet::from([index]);
        let mut examined = BTreeSet::new();
        let mut pending = VecDeque::from([index]);
        let mut entries = 0;
        while let Some(outer) = pending.pop_front() {
            let platforms = self.platforms_at(places, outer)?;
            entries += platforms.len();
            if entries > NESTED_MAX {
                self.is_cut.set(true);
                break;
            }

            for platform in platforms {
                if examined.insert(platform) && !self.is_spared(recall, places, platform, &taken)? {
                    taken.insert(platform);
                    pending.push_back(platform);
                }
            }
        }

        taken.remove(&index);
        Ok(taken)
    }

    /// The names that the repository of `place` has in the groups to which `recall` applies.
    fn scopes(&self, recall: &DigestDecision, place: &EntryRef) -> Result<BTreeSet<Scope>, RowsError> {
        let Some(upstream) = read::upstream(self.rows, place.upstream)? else { return Ok(BTreeSet::new()) };
        let name_in = |group| upstream.full_name(group, &place.repository);
        if let Some(group) = recall.group {
            return Ok(BTreeSet::from([(name_in(group), None)]));
        }

        // No group has the ID 0, so this name follows from the upstream's address or from an admin's approval.
        let common = name_in(GroupId(0));
        let mut scopes = BTreeSet::new();
        for link in load_resources::<Link>(self.rows)?.iter().filter(|link| link.upstream == upstream.id) {
            let registry = REGISTRIES.get(self.rows, link.registry)?;
            let own = registry.map(|registry| (name_in(registry.group), Some(registry.group)));
            scopes.extend(own.filter(|(name, _)| *name != common));
        }
        scopes.insert((common, None));
        Ok(scopes)
    }

    /// Whether an image that was seen before the recalled index is `platform`, or has it too. The indexes in `taken` are
    /// part of the recalled one.
    fn is_spared(
        &self,
        recall: &DigestDecision,
        places: &[EntryRef],
        platform: Digest,
        taken: &BTreeSet<Digest>,
    ) -> Result<bool, RowsError> {
        for place in places {
            if !self.related.tags(place, &platform)?.is_empty() && self.is_earlier(recall, place, platform)? {
                return Ok(true);
            }
            for index in self.related.indexes(place, &platform)? {
                if !taken.contains(&index)
                    && !self.is_recalled(recall, index)?
                    && self.is_earlier(recall, place, index)?
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn is_recalled(&self, recall: &DigestDecision, index: Digest) -> Result<bool, RowsError> {
        let holds_here = |decision: &DigestDecision| is_named_recall(decision, recall.group);
        Ok(index == recall.digest
            || self.recalled.contains(&index)
            || of_digest(self.rows, &index)?.iter().any(holds_here))
    }

    /// Whether a tag pointed to `digest` before it pointed to the recalled index, and before the recall. `None` if no
    /// tag has had both.
    fn precedes_in_a_tag(
        &self,
        recall: &DigestDecision,
        place: &EntryRef,
        digest: Digest,
    ) -> Result<Option<bool>, RowsError> {
        for tag in self.related.tags(place, &digest)? {
            let seen_at = |digest| tag.history.iter().find(|seen| seen.digest == digest).map(|seen| seen.first_seen_at);
            if let (Some(own), Some(of_recalled)) = (seen_at(digest), seen_at(recall.digest)) {
                return Ok(Some(own < of_recalled && own <= recall.at));
            }
        }
        Ok(None)
    }

    /// Whether `index` was seen at `place` before the recalled index, and before the recall. Histories are asked first,
    /// because an index that was evicted and fetched again has a new cache entry.
    fn is_earlier(&self, recall: &DigestDecision, place: &EntryRef, index: Digest) -> Result<bool, RowsError> {
        if let Some(precedes) = self.precedes_in_a_tag(recall, place, index)? {
            return Ok(precedes);
        }

        let access = |digest: &Digest| CONTENT_ACCESS.get(self.rows, (place.upstream, &place.repository, digest));
        let (Some(own), Some(recalled)) = (access(&index)?, access(&recall.digest)?) else { return Ok(false) };
        Ok(own.create_revision < recalled.create_revision && own.created_at <= recall.at)
    }
}
