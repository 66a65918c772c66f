//! Stores decisions, and extends the recall of an index to its platforms, including those of its inner indexes. A recall
//! also [holds](super::holds) the repositories that have the digest that a person has named.
//!
//! The platforms are recalled only under the names at which the index has been seen, so that a crafted index cannot block
//! the images of other repositories. A platform is spared if it is an earlier image of that repository, or part of one. This is
//! decided once for each name, from what was known before the recall. Only a person removes a decision.
//!
//! The company's recall extends to the repositories of all groups. A row for a name that the company does not have is limited
//! to the group that has it, and takes that group's room in the configuration.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::decision::{DecisionKind, DigestDecision, is_company};
use roadstead_proto::configuration::hold::HoldRequest;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::Outcome;

use super::holds::{self, NewHolds};
use super::size_limit::{self, ConfigurationSizes, Room, payer};
use crate::policy::{self, StoredPolicies};
use crate::read::related_manifests::RelatedManifests;
use crate::rows::{Rows, RowsError};
use crate::table::{CONTENT_ACCESS, DECISIONS, DecisionKey};
use crate::{ApplyError, Context, read};

/// The most repositories of an index in which one command recalls its platforms.
const PLACES_MAX: usize = 2000;
/// The most entries of nested indexes that are examined for one recall. Beyond that, the recall is incomplete.
const NESTED_MAX: usize = 5000;
/// The size up to which a group's configuration may grow through rows that a publisher or another group has caused.
const UNASKED_BYTES_MAX: u64 = limits::CONFIGURATION_PER_GROUP / 2;

/// The holds and the recalls of platforms that take the room of one group.
#[derive(Default)]
struct Extension {
    requests: BTreeSet<HoldRequest>,
    platforms: Vec<DigestDecision>,
}

/// Divides what follows from the recalls of `group` by who pays for it. `group` itself comes first.
fn by_payer(
    group: Option<GroupId>,
    requests: BTreeSet<HoldRequest>,
    platforms: Vec<DigestDecision>,
) -> BTreeMap<Option<GroupId>, Extension> {
    let mut extensions = BTreeMap::<_, Extension>::new();
    for request in requests {
        extensions.entry(payer(group, request.only_in)).or_default().requests.insert(request);
    }
    for platform in platforms {
        extensions.entry(payer(group, platform.only_in)).or_default().platforms.push(platform);
    }
    extensions
}

impl Extension {
    fn platform_bytes(&self) -> u64 {
        self.platforms.iter().map(size_limit::length).sum()
    }
}

pub(crate) fn change(
    context: &mut Context<'_>,
    group: Option<GroupId>,
    add: &[DigestDecision],
    remove: &[Digest],
    hold: &[HoldRequest],
    removes_only_local: bool,
) -> Result<Outcome, ApplyError> {
    if let Some(group) = group {
        context.ensure_group(group)?;
    }

    let remove: BTreeSet<_> = remove.iter().collect();
    let is_removed = |decision: &DigestDecision| {
        decision.group == group
            && (decision.is_local() || !removes_only_local)
            && decision.cause.iter().chain([&decision.digest]).any(|digest| remove.contains(digest))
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
    let mut room = Room::measure(context)?;
    for decision in &new {
        if !DECISIONS.contains(context.rows, DecisionKey::of(decision))? {
            room.take(payer(group, decision.only_in), size_limit::length(decision))?;
        }
    }

    let mut extensions = by_payer(group, requests, platforms);
    for (payer, Extension { requests, .. }) in &mut extensions {
        if room.take(*payer, NewHolds::plan(context, group, requests)?.growth).is_err() {
            incomplete.extend(std::mem::take(requests).iter().map(|request| request.recall));
        }
    }
    for (payer, extension) in &mut extensions {
        // An admin's quota has no limit for a single group, which a crafted index must not exploit.
        let growth = extension.platform_bytes();
        if (*payer == group || growth <= UNASKED_BYTES_MAX) && room.take(*payer, growth).is_ok() {
            continue;
        }
        for platform in extension.platforms.drain(..).filter(|platform| !platform.is_marker()) {
            if !finder.is_recalled(platform.digest)? {
                incomplete.extend(platform.cause);
            }
        }
    }
    for decision in &mut new {
        decision.is_incomplete = decision.kind == DecisionKind::Recalled && incomplete.contains(&decision.digest);
    }

    if !remove.is_empty() {
        remove_if(context, is_removed)?;
        if !removes_only_local {
            holds::undo(context, group, &remove)?;
        }
    }
    store_all(context, &new)?;
    for Extension { requests, platforms } in extensions.values() {
        store_all(context, platforms)?;
        NewHolds::plan(context, group, requests)?.store(context)?;
    }
    Ok(Outcome::Done)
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
///
/// A release lifts only the rules of the group that has made it. `is_inherited` asks about a rule or check that the group
/// inherits from the company, and not about one of its own.
pub(crate) fn kind_under(
    rows: &dyn Rows,
    group: GroupId,
    name: &str,
    digest: &Digest,
    is_inherited: bool,
) -> Result<Option<DecisionKind>, RowsError> {
    let mut kind = None;
    for decision in of_digest(rows, digest)?.iter().filter(|decision| decision.holds_in(group)) {
        let is_recall = decision.kind == DecisionKind::Recalled;
        let is_of_company = decision.group.is_some_and(|author| author != group);
        if (!is_recall && is_of_company != is_inherited) || (is_of_company && !policy::company_binds_groups(rows)?) {
            continue;
        }

        let applies = match &decision.name {
            Some(other) if other.as_str() != name => {
                policy::of_group(rows, group)?.names_of(&FullName::from_stored(name)).contains(other)
            }
            _ => true,
        };
        if applies && is_recall {
            return Ok(Some(DecisionKind::Recalled));
        }
        kind = kind.or(applies.then_some(DecisionKind::Released));
    }
    Ok(kind)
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

        let mut is_complete = !finder.is_cut.get();
        let mut sizes = ConfigurationSizes::measure(context.rows)?;
        for (payer, extension) in by_payer(recall.group, requests, platforms) {
            is_complete &= store_within_limit(context, &mut sizes, recall.group, payer, &extension)?;
        }
        if !is_complete && !recall.is_incomplete {
            store_all(context, &[DigestDecision { is_incomplete: true, ..recall }])?;
        }
    }
    Ok(())
}

/// Stores as much of an extension of the recalls of `group` as fits into the room of `payer`. Returns whether that is all.
fn store_within_limit(
    context: &mut Context<'_>,
    sizes: &mut ConfigurationSizes,
    group: Option<GroupId>,
    payer: Option<GroupId>,
    extension: &Extension,
) -> Result<bool, RowsError> {
    let size = sizes.of(payer.unwrap_or(GroupId(0)));
    let used = size.group.max(size.total * limits::CONFIGURATION_PER_GROUP / limits::CONFIGURATION_MAX);
    let fits = |growth: u64| used + growth <= UNASKED_BYTES_MAX;

    let new_holds = NewHolds::plan(context, group, &extension.requests)?;
    if !extension.requests.is_empty() && fits(new_holds.growth) {
        new_holds.store(context)?;
        sizes.add(payer, new_holds.growth);
        // A restore must not end the hold, so it is backed up as promptly as a recall.
        context.counters.last_recall = context.revision;
    }

    let all_fit = fits(new_holds.growth + extension.platform_bytes());
    if all_fit {
        store_all(context, &extension.platforms)?;
        sizes.add(payer, extension.platform_bytes());
    }
    Ok(all_fit)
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
    /// The group that has made the recalls.
    group: Option<GroupId>,
    company_binds_groups: bool,
    policies: Arc<StoredPolicies>,
    related: RelatedManifests<'a>,
    /// The digests that the command itself recalls.
    recalled: BTreeSet<Digest>,
    /// Set when an index has more entries than were recorded or examined.
    is_cut: Cell<bool>,
}

impl<'a> PlatformFinder<'a> {
    fn new(rows: &'a dyn Rows, group: Option<GroupId>, recalled: BTreeSet<Digest>) -> Result<Self, RowsError> {
        let company_binds_groups = policy::company_binds_groups(rows)?;
        let related = RelatedManifests::new(rows, group.filter(|_| !(company_binds_groups && is_company(group))))?;
        let policies = StoredPolicies::load(rows)?;
        Ok(Self { rows, group, company_binds_groups, policies, related, recalled, is_cut: Cell::new(false) })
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
            for scope in self.scopes(&place)? {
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
            let scopes = self.scopes(place)?.into_iter();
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
        if !self.scopes(place)?.iter().any(is_here) {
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

    /// The names that the repository of `place` has in the groups to which the recalls apply.
    fn scopes(&self, place: &EntryRef) -> Result<BTreeSet<Scope>, RowsError> {
        let Some(upstream) = read::upstream(self.rows, place.upstream)? else { return Ok(BTreeSet::new()) };
        let name_in = |group| upstream.full_name(group, &place.repository);
        let mut users: Vec<_> = self.policies.users(upstream.id).map(|(group, _)| group).collect();

        let common = match self.group {
            // No group has the ID 0, so this name follows from the upstream's address or from an admin's approval.
            None => Some(name_in(GroupId(0))),
            Some(GroupId::COMPANY) if self.company_binds_groups => {
                let is_shared = upstream.settings.shared_policy().decide(&place.repository, None).allowed;
                users.retain(|group| is_shared || *group == upstream.group);
                users.contains(&GroupId::COMPANY).then(|| name_in(GroupId::COMPANY))
            }
            Some(group) => return Ok(BTreeSet::from([(name_in(group), None)])),
        };

        let own = users.into_iter().map(|group| (name_in(group), Some(group)));
        let mut scopes: BTreeSet<_> = own.filter(|(name, _)| Some(name) != common.as_ref()).collect();
        scopes.extend(common.map(|name| (name, None)));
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
                    && index != recall.digest
                    && !self.is_recalled(index)?
                    && self.is_earlier(recall, place, index)?
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Whether a person has recalled a digest wherever these recalls apply.
    fn is_recalled(&self, digest: Digest) -> Result<bool, RowsError> {
        let binds = |group: Option<GroupId>| {
            group.is_none() || group == self.group || (self.company_binds_groups && is_company(group))
        };
        let is_named = |decision: &DigestDecision| {
            decision.kind == DecisionKind::Recalled && decision.name.is_none() && binds(decision.group)
        };
        Ok(self.recalled.contains(&digest) || of_digest(self.rows, &digest)?.iter().any(is_named))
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
