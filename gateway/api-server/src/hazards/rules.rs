//! Finds the images in use that a change of rules, teams or filters affects. The decisions are those of a pull.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use futures::future::try_join_all;
use roadstead_api::hazard::{Hazard, HazardKind};
use roadstead_metadata::snapshot::{RegistryView, Snapshot, UpstreamView};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, Registry, RegistryId};
use roadstead_proto::configuration::rule::{CheckName, Effect};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::image_reference::with_reference;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::policy::{ClientRules, ImageRules, StoredEvidence};
use roadstead_proto::text::counted;

use super::admission::{Shift, requests, shift};
use super::policy_changes::{AffectedGroups, PolicyChange};
use super::usage::{Clients, Usage};
use crate::adoption::weeks::PulledImage;
use crate::adoption::work_limit::WorkLimit;
use crate::services::CommonServices;

/// The number of images whose evidence is read at the same time.
const READS_AT_ONCE: usize = 16;

/// The images in use that a change affects, by what happens to them.
#[derive(Default)]
struct Effects<'a> {
    denied: BTreeSet<(String, Option<Tag>)>,
    held: BTreeSet<String>,
    /// The groups of `denied` and `held`.
    refused_in: AffectedGroups<'a>,
    set_back: BTreeSet<String>,
    set_back_in: AffectedGroups<'a>,
    unchecked: BTreeSet<(String, Option<Tag>)>,
    unchecked_in: AffectedGroups<'a>,
    /// Each with the check that it no longer needs.
    released: BTreeSet<(String, String)>,
    released_in: AffectedGroups<'a>,
}

/// Each hazard sums up all groups of `changes`.
pub(super) async fn hazards(
    common: &CommonServices,
    configuration: &Configuration,
    changes: &[(PolicyChange<'_>, Arc<Usage>)],
) -> Vec<Hazard> {
    let snapshot = common.snapshots.current();
    let mut effects = Effects::default();
    let mut work = WorkLimit::default();
    let mut is_complete = true;

    for (change, usage) in changes {
        let rules = change.policies.iter().flat_map(|policy| policy.own_rules().by_precedence());
        let named_registries = rules.filter_map(|entry| entry.rule.registry.as_deref()).collect();
        let mut comparison = Comparison {
            common,
            snapshot: &snapshot,
            configuration,
            change,
            named_registries,
            client_rules: HashMap::new(),
            effects: &mut effects,
            is_complete: !usage.is_incomplete,
        };
        let has_failed = comparison.add_all(usage, &mut work).await.is_err();
        is_complete &= comparison.is_complete && !has_failed;
    }

    let mut hazards = effects.hazards();
    if !is_complete && hazards.is_empty() {
        let message = "Not all images in use could be examined, so the rules may refuse some of them.".to_owned();
        hazards.push(Hazard { kind: HazardKind::PullsRefused, message });
    }
    // A gap concerns all groups alike.
    if let Some((_, usage)) = changes.first() {
        usage.name_gap(&mut hazards);
    }
    hazards
}

/// Examines the images of one group.
struct Comparison<'a, 'g> {
    common: &'a CommonServices,
    snapshot: &'a Snapshot,
    configuration: &'a Configuration,
    change: &'a PolicyChange<'g>,
    /// The registries that the `in` clause of a rule names, before or after the change.
    named_registries: HashSet<&'a str>,
    /// The rules before and after the change, for each registry and account so far.
    client_rules: HashMap<(RegistryId, String), [ClientRules; 2]>,
    effects: &'a mut Effects<'g>,
    is_complete: bool,
}

/// A registry through which clients can pull from a repository.
#[derive(Clone, Copy)]
struct Source<'a> {
    registry: &'a Registry,
    view: &'a RegistryView,
    upstream: &'a UpstreamView,
}

/// An image whose cooldown or checks change. Only evidence tells what that does.
struct ChangedImage<'a> {
    source: Source<'a>,
    image: PulledImage,
    /// The rules before and after, for each account whose rules change.
    rules: Vec<[ImageRules; 2]>,
}

impl<'a> Comparison<'a, '_> {
    async fn add_all(&mut self, usage: &Usage, work: &mut WorkLimit) -> Result<(), MetaError> {
        let images = Vec::from_iter(&usage.images);

        for images in images.chunk_by(|a, b| (a.upstream, &a.repository) == (b.upstream, &b.repository)) {
            let PulledImage { group, upstream, repository, .. } = images[0];
            let Some(upstream) = self.configuration.upstream(*upstream) else { continue };
            let name = upstream.full_name(*group, repository);
            let Some(may_affect) = work.run(|| self.change.may_affect(&name)).await else {
                self.is_complete = false;
                return Ok(());
            };
            if !may_affect {
                continue;
            }

            let mut clients = Clients::default();
            if self.change.depends_on_team(&name) {
                clients = Clients::read(self.common, *group, repository).await?;
                self.is_complete &= !clients.is_incomplete;
            }

            let mut changed = Vec::new();
            for source in self.sources(&name, images[0]) {
                for image in images {
                    let accounts = clients.accounts.get(&image.tag);
                    let Some(rules) = work.run(|| self.changed_rules(source, &name, image, accounts)).await else {
                        self.is_complete = false;
                        return Ok(());
                    };
                    if !rules.is_empty() {
                        let image = PulledImage { upstream: source.upstream.upstream.id, ..(*image).clone() };
                        changed.push(ChangedImage { source, image, rules });
                    }
                }
            }
            self.add_shifts(&name, &changed).await?;
        }
        Ok(())
    }

    /// The registries that can serve the repository of `image` under `name`. Those that no rule names all have the same
    /// rules, so one of them stands for the others.
    fn sources(&self, name: &FullName, image: &PulledImage) -> Vec<Source<'a>> {
        let mut sources = Vec::new();
        for registry in self.configuration.registries.iter().filter(|registry| registry.group == image.group) {
            let Some(view) = self.snapshot.registries.get(&registry.id) else { continue };
            let with_same_name = || view.upstreams.iter().find(|other| other.full_name(&image.repository) == *name);
            if let Some(upstream) = view.upstream(image.upstream).or_else(with_same_name) {
                sources.push(Source { registry, view, upstream });
            }
        }

        let (mut named, others): (Vec<_>, Vec<_>) =
            sources.into_iter().partition(|source| self.named_registries.contains(source.registry.name.as_str()));
        // The upstream that the image came from has the evidence about it.
        named.extend(others.into_iter().min_by_key(|source| source.upstream.upstream.id != image.upstream));
        named
    }

    /// Notes if the image becomes denied. Returns the rules before and after for each account whose cooldown, checks or
    /// allowed digests may change. Without `accounts`, it examines the rules of a client that is in no team.
    fn changed_rules(
        &mut self,
        source: Source<'_>,
        name: &FullName,
        image: &PulledImage,
        accounts: Option<&BTreeSet<String>>,
    ) -> Vec<[ImageRules; 2]> {
        let (tag, now) = (image.tag.as_ref(), self.common.clock.now());
        let without_team = BTreeSet::from([String::new()]);

        let mut changed = Vec::new();
        for account in accounts.unwrap_or(&without_team) {
            let client_rules = self.client_rules.entry((source.registry.id, account.clone())).or_insert_with(|| {
                let policies = self.change.policies.each_ref();
                policies.map(|policy| policy.for_client(&source.registry.name, || account.clone().into(), now))
            });
            let [before, after] = client_rules.each_ref().map(|rules| rules.of_image(name));

            // The client does not get this image today, or is meant to get another one.
            if before.denying_or_replacing(tag).is_some() {
                continue;
            }
            if let Some(deciding) = after.denying_or_replacing(tag) {
                if deciding.rule.effect == Effect::Deny {
                    self.effects.denied.insert((name.to_string(), image.tag.clone()));
                    self.effects.refused_in.add(self.change);
                }
                continue;
            }

            let cooldowns = [&before, &after].map(|rules| {
                let deciding = rules.deciding(Effect::Cooldown, tag, now);
                Vec::from_iter(deciding.map(|entry| (entry.rule.delay, entry.rule.strict, entry.is_inherited)))
            });
            let limits_digests = tag.is_none() && after.denial_of_other_tags().is_some();
            if limits_digests || cooldowns[0] != cooldowns[1] || checks(&before, tag) != checks(&after, tag) {
                changed.push([before, after]);
            }
        }
        changed
    }

    async fn add_shifts(&mut self, name: &FullName, changed: &[ChangedImage<'_>]) -> Result<(), MetaError> {
        let (meta, now) = (&*self.common.meta, self.common.clock.now());
        for batch in changed.chunks(READS_AT_ONCE) {
            let mut reads = Vec::new();
            for ChangedImage { source, image, .. } in batch {
                reads.push(requests(meta, source.view, source.upstream, image, now));
            }

            for (changed, requests) in batch.iter().zip(try_join_all(reads).await?) {
                for rules in &changed.rules {
                    self.effects.add_shifts(self.change, name, &changed.image, rules, &requests);
                }
            }
        }
        Ok(())
    }
}

fn checks<'a>(rules: &'a ImageRules, tag: Option<&Tag>) -> BTreeSet<&'a CheckName> {
    rules.required(tag, rules.now()).map(|(_, check)| check).collect()
}

fn images(count: usize) -> String {
    counted(count as u64, "image")
}

impl<'a> Effects<'a> {
    fn add_shifts(
        &mut self,
        change: &PolicyChange<'a>,
        name: &FullName,
        image: &PulledImage,
        [before, after]: &[ImageRules; 2],
        requests: &[(Reference, StoredEvidence)],
    ) {
        let (old_checks, new_checks) = (checks(before, image.tag.as_ref()), checks(after, image.tag.as_ref()));
        for (reference, evidence) in requests {
            let Some(shift) = shift(before, after, reference, evidence) else { continue };
            let requested = with_reference(name, &reference.to_string());
            match shift {
                Shift::Released => {
                    if let Some(dropped) = old_checks.difference(&new_checks).next() {
                        self.released.insert((requested, dropped.written().to_owned()));
                        self.released_in.add(change);
                    }
                }
                _ if !new_checks.is_subset(&old_checks) => {
                    self.unchecked.insert((name.to_string(), image.tag.clone()));
                    self.unchecked_in.add(change);
                }
                Shift::Refused => {
                    self.held.insert(requested);
                    self.refused_in.add(change);
                }
                Shift::SetBack => {
                    self.set_back.insert(requested);
                    self.set_back_in.add(change);
                }
            }
        }
    }

    fn hazards(&self) -> Vec<Hazard> {
        let mut hazards = Vec::new();
        let Self { refused_in, set_back_in, unchecked_in, released_in, .. } = self;
        let mut add = |kind, message| hazards.push(Hazard { kind, message });

        if let Some(example) = self.denied.first().map(|(name, _)| name).or(self.held.first()) {
            let refused = images(self.denied.len() + self.held.len());
            add(
                HazardKind::PullsRefused,
                format!(
                    "It would refuse {refused} in use at once, such as {example}.{refused_in} With a start date \
                     (`from DATE`), the rule only warns until then."
                ),
            );
        }
        if !self.unchecked.is_empty() {
            let unchecked = images(self.unchecked.len());
            add(
                HazardKind::PullsRefused,
                format!(
                    "The check is missing for {unchecked} in use, whose pulls would be refused at once.{unchecked_in} Add `from \
                         DATE` to give workers time to check them first."
                ),
            );
        }
        if let Some(example) = self.set_back.first() {
            let tags = counted(self.set_back.len() as u64, "tag");
            add(
                HazardKind::SourceChanged,
                format!("It would roll {tags} back to an earlier image at once, such as {example}.{set_back_in}"),
            );
        }
        if let Some((example, check)) = self.released.first() {
            let released = images(self.released.len());
            add(
                HazardKind::CheckSkipped,
                format!(
                    "Clients would get {released} that the rules currently hold back, such as {example} without \
                         the check `{check}`.{released_in}"
                ),
            );
        }
        hazards
    }
}

/// The hazard of an upstream whose new filters or owned names exclude images that `group` pulls from it.
pub(super) async fn filtered_out(old: &Upstream, new: &Upstream, group: GroupId, usage: &Usage) -> Option<Hazard> {
    let (before, after) = (old.settings.policy(), new.settings.policy());
    let is_lost = |image: &PulledImage| {
        let (repository, tag) = (&image.repository, image.tag.as_ref());
        before.allows(repository, tag) && !after.allows(repository, tag)
    };

    let mut lost = BTreeSet::new();
    let mut work = WorkLimit::default();
    for image in &usage.images {
        // An image that there was no time for counts as lost.
        if image.upstream == new.id && work.run(|| is_lost(image)).await.unwrap_or(true) {
            lost.insert(image);
        }
    }

    let example = old.full_name(group, &lost.first()?.repository);
    let message =
        format!("`{}` would no longer serve {} in use, such as {example}.", new.settings.name, images(lost.len()));
    Some(Hazard { kind: HazardKind::PullsRefused, message })
}
