//! Reports what a recall has changed: what its tags get now, which repositories are held, and which of their images are
//! suspect. The first of these can also be previewed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use roadstead_api::{DecisionEffects, NewImage, NewImages, Puller, Pullers, RecallPreview, RecalledTag};
use roadstead_cache::admission::facts::tag_evidence;
use roadstead_metadata::snapshot::{RegistryView, Snapshot, UpstreamView};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::decision::{DecisionKind, DigestDecision, is_company};
use roadstead_proto::configuration::hold::Hold;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::Effect;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::image::tag_history::SeenDigest;
use roadstead_proto::metadata::query::{ImagesQuery, MovedTagsQuery, TagView};
use roadstead_proto::policy::{Audience, GroupPolicy, ImageRules, Policies};
use roadstead_proto::records::statistics::PullersQuery;
use roadstead_proto::text::list;
use roadstead_proto::time::Timestamp;

use super::holds::{self, Source};
use crate::call::ReportCall;
use crate::error::ApiError;
use crate::v1::reports::pullers::{decisions, pullers};

/// The most repositories whose later images a recall lists, because all their tags have to be read.
const SEARCHED_REPOSITORIES_MAX: usize = 10;
/// The most later images that a recall lists.
const LATER_IMAGES_MAX: usize = 10;
/// The most teams and groups that are named for one result of a tag.
const NAMED_CLIENTS_MAX: usize = 5;

pub(super) struct RecallReport<'a> {
    pub(super) call: &'a ReportCall,
    /// The group that has made the recall.
    pub(super) group: Option<GroupId>,
    /// The group that the report covers. `None` for all.
    pub(super) shown: Option<GroupId>,
    /// The digests that a person has named.
    pub(super) recalled: &'a [Digest],
}

/// What a tag gets after the recall. See [`RecalledTag`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Fallback {
    digest: Option<Digest>,
    restriction: Option<String>,
}

/// The clients of a group that are in one team, or that no rule names.
type Clients = (GroupId, Option<String>);

impl RecallReport<'_> {
    /// Who has got the recalled digests in a group, or in all.
    pub(super) async fn pullers(
        &self,
        configuration: &Configuration,
        group: Option<GroupId>,
    ) -> Result<Pullers, ApiError> {
        let search = PullersQuery { group, to: Timestamp(u64::MAX), ..PullersQuery::default() };
        pullers(self.call, configuration, self.recalled, search).await
    }

    /// `before` is the configuration without the recall.
    pub(super) async fn effects(
        &self,
        before: &Snapshot,
        configuration: &Configuration,
        pulled: Pullers,
    ) -> Result<DecisionEffects, ApiError> {
        let roots = BTreeSet::from_iter(self.recalled);
        let own = || decisions(configuration, self.shown).filter(|decision| decision.group == self.group);

        let caused = own().filter(|decision| decision.cause.is_some_and(|cause| roots.contains(&cause)));
        let mut all: BTreeSet<_> =
            caused.map(|decision| decision.digest).chain(self.recalled.iter().copied()).collect();
        let query = ImagesQuery { group: self.shown, digests: all.iter().copied().collect() };
        let images = self.call.common.newest_available(&query).await?;
        all.extend(&images.indexes);

        let query = ImagesQuery { group: self.shown, digests: self.recalled.to_vec() };
        let named = self.call.common.newest_available(&query).await?;
        let mut spared = BTreeSet::from_iter(named.platforms);
        for decision in decisions(configuration, self.shown) {
            if decision.kind == DecisionKind::Recalled && self.counts(decision) {
                spared.remove(&decision.digest);
            }
        }

        let mut holds: Vec<_> = configuration.holds.iter().collect();
        holds.retain(|hold| {
            (hold.is_open() && hold.group == self.group && self.shown.is_none_or(|group| hold.covers(group)))
                && hold.recalls.iter().any(|digest| roots.contains(digest))
        });
        let mut held: Vec<_> = holds.iter().map(|hold| holds::shown(configuration, hold)).collect();
        held.sort_by(|left, right| left.name.cmp(&right.name));
        held.dedup_by(|left, right| left.name == right.name);

        let tags = self.tags(before, &configuration.policies(), &images.tags, &all, &pulled).await?;
        let later = self.later_images(&holds, &images.tags, &all).await?;
        let incomplete = own().filter(|decision| decision.is_incomplete && roots.contains(&decision.digest));
        Ok(DecisionEffects {
            incomplete: incomplete.map(|decision| decision.digest.to_string()).collect(),
            also_recalled: all.iter().filter(|digest| !roots.contains(digest)).map(Digest::to_string).collect(),
            spared: spared.iter().map(Digest::to_string).collect(),
            uncached: named.uncached.iter().map(Digest::to_string).collect(),
            tags,
            has_more_tags: images.has_more_tags,
            holds: held,
            later,
            pulled,
            unconfirmed_gateways: Vec::new(),
        })
    }

    /// What the tags would get if `recall`, which is of the one digest of this report, were added to `configuration`.
    pub(super) async fn preview(
        &self,
        mut configuration: Configuration,
        recall: DigestDecision,
    ) -> Result<RecallPreview, ApiError> {
        let (call, digest) = (self.call, recall.digest);
        let snapshot = call.snapshot();
        let pulled = self.pullers(&configuration, self.shown).await?;
        let images = call.common.newest_available(&ImagesQuery { group: self.shown, digests: vec![digest] }).await?;
        let recalled: BTreeSet<_> = images.indexes.iter().copied().chain([digest]).collect();

        configuration.decisions.push(DigestDecision { group: self.group, at: call.now(), ..recall });
        let without_hold = self.tags(&snapshot, &configuration.policies(), &images.tags, &recalled, &pulled).await?;

        let mut names = BTreeSet::new();
        for registry in snapshot.registries.values().filter(|view| self.covers(view.registry.group)) {
            for TagView { entry, .. } in &images.tags {
                names.extend(registry.upstream(entry.upstream).map(|view| view.full_name(&entry.repository)));
            }
        }
        configuration.holds.extend(names.into_iter().map(|name| Hold {
            name,
            group: self.group,
            only_in: None,
            recalls: vec![digest],
            since: call.now(),
            ended_at: None,
            former_pins: Vec::new(),
        }));
        let with_hold = self.tags(&snapshot, &configuration.policies(), &images.tags, &recalled, &pulled).await?;

        Ok(RecallPreview { with_hold, without_hold, has_more_tags: images.has_more_tags })
    }

    /// Whether another decision settles its digest for the report. That of a single group does not for the company.
    fn counts(&self, decision: &DigestDecision) -> bool {
        decision.group == self.group || is_company(decision.group)
    }

    fn covers(&self, group: GroupId) -> bool {
        self.shown.is_none_or(|shown| shown == group)
    }

    /// The images that the repositories of `holds` got after one of the `recalled` digests, and before they were held.
    /// `tags` are those that have pointed to such a digest.
    async fn later_images(
        &self,
        holds: &[&Hold],
        tags: &[TagView],
        recalled: &BTreeSet<Digest>,
    ) -> Result<NewImages, ApiError> {
        let call = self.call;
        let snapshot = call.snapshot();
        let names: BTreeSet<_> = holds.iter().map(|hold| &hold.name).collect();
        let mut found = BTreeSet::new();
        let mut has_more = names.len() > SEARCHED_REPOSITORIES_MAX;

        for name in names.into_iter().take(SEARCHED_REPOSITORIES_MAX) {
            let own = tags.iter().filter(|tag| name.ends_with(&format!("/{}", tag.entry.repository)));
            let sightings = own.flat_map(|tag| tag.history.iter()).filter(|seen| recalled.contains(&seen.digest));
            let Some(after) = sightings.map(|seen| seen.first_seen_at).min() else { continue };

            let mut searched = BTreeSet::new();
            for Source { registry, view, repository } in holds::sources(&snapshot, name, |group| self.covers(group)) {
                let covering = holds.iter().filter(|hold| hold.name == *name && hold.covers(registry.registry.group));
                let Some(held_since) = covering.map(|hold| hold.since).min() else { continue };

                // The cache of a shared upstream would reveal what other groups pull.
                let is_visible = call.caller.can_see(view.upstream.group);
                has_more |= !is_visible;
                if !is_visible || !searched.insert(view.upstream.id) {
                    continue;
                }

                let rules = registry.policy.for_all_clients(call.now()).of_image(name);
                let is_later = |seen: &&SeenDigest| {
                    (after < seen.first_seen_at && seen.first_seen_at <= held_since)
                        && !recalled.contains(&seen.digest)
                        && !rules.decision_on(seen.digest).is_some_and(|decision| self.counts(decision))
                };
                let query = MovedTagsQuery { upstream: view.upstream.id, repository, after, group: self.shown };
                for tag in call.common.newest_available(&query).await? {
                    for seen in tag.history.iter().filter(is_later) {
                        let image = format!("{name}:{}", tag.entry.reference);
                        found.insert((Reverse(seen.first_seen_at), image, seen.digest.to_string()));
                    }
                }
            }
        }

        has_more |= found.len() > LATER_IMAGES_MAX;
        let newest = found.into_iter().take(LATER_IMAGES_MAX);
        let images = newest.map(|(Reverse(at), image, digest)| NewImage { image, digest, first_seen_at: at.into() });
        Ok(NewImages { images: images.collect(), has_more })
    }

    /// What those of `tags` get under the policies `after` that would otherwise get one of the digests `recalled`.
    async fn tags(
        &self,
        before: &Snapshot,
        after: &Policies,
        tags: &[TagView],
        recalled: &BTreeSet<Digest>,
        pulled: &Pullers,
    ) -> Result<Vec<RecalledTag>, ApiError> {
        let snapshot = self.call.snapshot();
        let mut by_image = BTreeMap::<String, BTreeMap<Fallback, BTreeSet<Clients>>>::new();
        for registry in snapshot.registries.values().filter(|view| self.covers(view.registry.group)) {
            let group = registry.registry.group;
            let earlier = before.registries.get(&registry.registry.id).unwrap_or(registry);
            let policy = after.of(group);
            for known @ TagView { entry, .. } in tags {
                let (Some(view), Some(tag)) = (registry.upstream(entry.upstream), entry.reference.tag()) else {
                    continue;
                };

                // The cache of a shared upstream would reveal what other groups pull. A report on all groups has each tag
                // from the upstream's owner, and needs to add only the groups that use the tag.
                let name = view.full_name(&entry.repository);
                let is_own = |puller: &Puller| {
                    puller.group_id == group.0 && puller.name == name.as_str() && puller.tags.contains(tag.as_str())
                };
                let needs_pull = match self.shown {
                    Some(_) => !self.call.caller.can_see(view.upstream.group),
                    None => view.other_group.is_some() && group != GroupId::COMPANY,
                };
                if needs_pull && !pulled.pullers.iter().any(is_own) {
                    continue;
                }

                for (team, fallback) in
                    self.fallbacks(registry, [&earlier.policy, &policy], view, known, recalled).await?
                {
                    let of_image = by_image.entry(format!("{name}:{tag}")).or_default();
                    of_image.entry(fallback).or_default().insert((group, team));
                }
            }
        }
        Ok(by_image.iter().flat_map(|(image, fallbacks)| labelled(&snapshot, image, fallbacks)).collect())
    }

    /// What a tag gets in one registry, for the clients that no rule names and for each team that gets something else.
    /// Those who may not pull it are left out, unless nobody may.
    async fn fallbacks(
        &self,
        registry: &RegistryView,
        before_and_after: [&GroupPolicy; 2],
        view: &UpstreamView,
        TagView { entry, history }: &TagView,
        recalled: &BTreeSet<Digest>,
    ) -> Result<Vec<(Option<String>, Fallback)>, ApiError> {
        let Some(tag) = entry.reference.tag() else { return Ok(Vec::new()) };
        let evidence = tag_evidence(&*self.call.common.meta, registry, view, &entry.repository, history).await?;
        let served = |rules: &ImageRules| rules.decide(&entry.reference, &evidence).digest();
        let name = view.full_name(&entry.repository);
        let [old_audiences, mut audiences] =
            before_and_after.map(|policy| policy.audiences(&registry.registry.name, &name, self.call.now()));

        let restriction = |audience: &Audience| restriction(&audience.of_image, view, &entry.repository, tag);
        if audiences.iter().any(|audience| restriction(audience).is_none()) {
            audiences.retain(|audience| restriction(audience).is_none());
        }

        let mut fallbacks = Vec::new();
        for audience @ Audience { team, of_image: rules, .. } in &audiences {
            // A repeated recall reports the same tags, so the recalled digests at the front of the history count too.
            let is_recalled = |digest: &Digest| matches!(rules.recall_within(*digest, &evidence), Ok(Some(_)));
            let skipped = history.iter().map(|seen| seen.digest).take_while(is_recalled);
            let served_before =
                old_audiences.iter().find(|old| old.team == *team).and_then(|old| served(&old.of_image));
            if !skipped.chain(served_before).any(|digest| recalled.contains(&digest) && is_recalled(&digest)) {
                continue;
            }

            let restriction = restriction(audience);
            let fallback = Fallback { digest: served(rules).filter(|_| restriction.is_none()), restriction };
            if !fallbacks.contains(&(None, fallback.clone())) {
                fallbacks.push((team.clone(), fallback));
            }
        }
        Ok(fallbacks)
    }
}

/// The results of one tag. Each names its clients, unless all get the same.
fn labelled(snapshot: &Snapshot, image: &str, fallbacks: &BTreeMap<Fallback, BTreeSet<Clients>>) -> Vec<RecalledTag> {
    let groups: BTreeSet<_> = fallbacks.values().flatten().map(|(group, _)| group).collect();
    let label = |(group, team): &Clients| match (team, groups.len() > 1) {
        (Some(team), true) => Some(format!("team `{team}` of group `{}`", snapshot.group_path(*group))),
        (Some(team), false) => Some(format!("team `{team}`")),
        (None, true) => Some(format!("group `{}`", snapshot.group_path(*group))),
        (None, false) => None,
    };

    let shown = |(Fallback { digest, restriction }, clients): (&Fallback, &BTreeSet<Clients>)| {
        let is_for_all = fallbacks.len() == 1 && clients.iter().any(|(_, team)| team.is_none());
        let labels: Option<Vec<_>> = clients.iter().map(label).collect();
        let clients = labels.filter(|_| !is_for_all).map(|mut labels| {
            if labels.len() > NAMED_CLIENTS_MAX {
                let others = labels.split_off(NAMED_CLIENTS_MAX - 1).len();
                labels.push(format!("{others} more"));
            }
            list(&labels)
        });

        let digest = digest.map(|digest| digest.to_string());
        RecalledTag { image: image.to_owned(), digest, restriction: restriction.clone(), clients }
    };
    fallbacks.iter().map(shown).collect()
}

/// See [`RecalledTag::restriction`].
fn restriction(rules: &ImageRules, view: &UpstreamView, repository: &RepositoryName, tag: &Tag) -> Option<String> {
    if let Some(entry) = rules.denying_or_replacing(Some(tag)) {
        let verb = if entry.rule.effect == Effect::Deny { "denied" } else { "replaced" };
        return Some(format!("{verb} by the {entry}"));
    }
    (!view.policy.decide(repository, Some(tag)).allowed).then(|| "denied by the filters of its upstream".to_owned())
}
