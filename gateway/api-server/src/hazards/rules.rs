//! Finds the images in use that a change of rules, teams or filters affects. The decisions are those of a pull.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};

use futures::future::try_join_all;
use roadstead_api::hazard::{Hazard, HazardKind};
use roadstead_metadata::snapshot::{RegistryView, Snapshot, UpstreamView};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Group, GroupId, Registry, RegistryId};
use roadstead_proto::configuration::rule::{CheckName, Effect, Rule};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::image_reference::with_reference;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::policy::{ClientRules, ImageRules, StoredEvidence};
use roadstead_proto::text::counted;

use super::admission::{Shift, requests, shift};
use super::usage::{Clients, Usage};
use crate::adoption::weeks::PulledImage;
use crate::adoption::work_limit::WorkLimit;
use crate::services::CommonServices;

/// The number of images whose evidence is read at the same time.
const READS_AT_ONCE: usize = 16;

/// The rules that can refuse a pull or hold a digest back, and the exceptions to them.
fn restrictions(group: &Group) -> Vec<Rule> {
    let mut rules = group.rules.to_vec();
    rules.retain(|rule| !matches!(rule.effect, Effect::Warn | Effect::Pin));
    rules
}

/// Applies renames to the rules of a group. `renamed` has each registry before and after the change.
///
/// A rule follows its registry to a new name, and would otherwise look like a new rule.
pub(super) fn with_new_registry_names<'a>(group: &'a Group, renamed: &[[&Registry; 2]]) -> Cow<'a, Group> {
    let mut group = Cow::Borrowed(group);
    for [old, new] in renamed {
        if old.group != group.id {
            continue;
        }

        group.to_mut().rules = group.rules.filtered(|rule| {
            if rule.registry.as_ref() == Some(&old.name) {
                rule.registry = Some(new.name.clone());
            }
            true
        });
    }
    group
}

/// Whether the change of a group can have a hazard, so that its images in use have to be read.
pub(super) fn may_differ(old: &Group, new: &Group) -> bool {
    if old.rules == new.rules && old.teams == new.teams {
        return false;
    }

    let [before, after] = [old, new].map(restrictions);
    before != after || (old.teams != new.teams && after.iter().any(names_teams))
}

fn names_teams(rule: &Rule) -> bool {
    !rule.teams.is_empty()
}

/// The names of the images in use that a change affects, by what happens to them.
#[derive(Default)]
struct Effects {
    denied: BTreeSet<(String, Option<Tag>)>,
    held: BTreeSet<String>,
    set_back: BTreeSet<String>,
    unchecked: BTreeSet<(String, Option<Tag>)>,
    /// Each with the check that it no longer needs.
    released: BTreeSet<(String, String)>,
}

pub(super) async fn hazards(
    common: &CommonServices,
    configuration: &Configuration,
    old: &Group,
    new: &Group,
    usage: &Usage,
) -> Vec<Hazard> {
    let snapshot = common.snapshots.current();
    let mut comparison = Comparison {
        common,
        snapshot: &snapshot,
        configuration,
        old,
        new,
        restrictions: [old, new].map(restrictions),
        client_rules: HashMap::new(),
        effects: Effects::default(),
        is_complete: !usage.is_incomplete,
    };
    let has_failed = comparison.add_all(usage).await.is_err();
    let is_complete = comparison.is_complete && !has_failed;

    let mut hazards = comparison.effects.hazards();
    if !is_complete && hazards.is_empty() {
        let message = "Not all images in use could be examined, so the rules may refuse some of them.".to_owned();
        hazards.push(Hazard { kind: HazardKind::PullsRefused, message });
    }
    hazards
}

struct Comparison<'a> {
    common: &'a CommonServices,
    snapshot: &'a Snapshot,
    configuration: &'a Configuration,
    old: &'a Group,
    new: &'a Group,
    /// The [`restrictions`] before and after the change.
    restrictions: [Vec<Rule>; 2],
    /// The rules before and after the change, for each registry and account so far.
    client_rules: HashMap<(RegistryId, String), [ClientRules; 2]>,
    effects: Effects,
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

impl<'a> Comparison<'a> {
    async fn add_all(&mut self, usage: &Usage) -> Result<(), MetaError> {
        let images = Vec::from_iter(&usage.images);
        let mut work = WorkLimit::default();

        for images in images.chunk_by(|a, b| (a.upstream, &a.repository) == (b.upstream, &b.repository)) {
            let PulledImage { group, upstream, repository, .. } = images[0];
            let Some(upstream) = self.configuration.upstream(*upstream) else { continue };
            let name = upstream.full_name(*group, repository);
            if !self.may_affect(&name) {
                continue;
            }

            let mut clients = Clients::default();
            if self.depends_on_team(&name) {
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

    /// Whether the change concerns any rule for this full name.
    fn may_affect(&self, name: &FullName) -> bool {
        let [before, after] = self
            .restrictions
            .each_ref()
            .map(|rules| rules.iter().filter(|rule| rule.image.matches_name(name)).collect::<Vec<_>>());
        before != after || (self.old.teams != self.new.teams && after.into_iter().any(names_teams))
    }

    fn depends_on_team(&self, name: &FullName) -> bool {
        let now = self.common.clock.now();
        let groups = [self.old, self.new];
        groups.iter().any(|group| ClientRules::of_all_clients(&group.rules, now).of_image(name).depends_on_team())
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

        let (mut named, others): (Vec<_>, Vec<_>) = sources.into_iter().partition(|source| {
            self.restrictions.iter().flatten().any(|rule| rule.registry.as_ref() == Some(&source.registry.name))
        });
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
                [self.old, self.new].map(|group| {
                    ClientRules::new(&group.rules, &group.teams, &source.registry.name, || account.clone(), now)
                        .with_decisions(source.view.decisions.clone())
                })
            });
            let [before, after] = client_rules.each_ref().map(|rules| rules.of_image(name));

            // The client does not get this image today, or is meant to get another one.
            if before.denying_or_replacing(tag).is_some() {
                continue;
            }
            if let Some(deciding) = after.denying_or_replacing(tag) {
                if deciding.rule.effect == Effect::Deny {
                    self.effects.denied.insert((name.to_string(), image.tag.clone()));
                }
                continue;
            }

            let cooldowns = [&before, &after].map(|rules| {
                rules.deciding(Effect::Cooldown, tag, now).map(|entry| (entry.rule.delay, entry.rule.strict))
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
                    self.effects.add_shifts(name, &changed.image, rules, &requests);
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

impl Effects {
    fn add_shifts(
        &mut self,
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
                    let dropped = old_checks.difference(&new_checks).next();
                    self.released.extend(dropped.map(|check| (requested, check.to_string())));
                }
                _ if !new_checks.is_subset(&old_checks) => {
                    self.unchecked.insert((name.to_string(), image.tag.clone()));
                }
                Shift::Refused => {
                    self.held.insert(requested);
                }
                Shift::SetBack => {
                    self.set_back.insert(requested);
                }
            }
        }
    }

    fn hazards(&self) -> Vec<Hazard> {
        let mut hazards = Vec::new();
        let mut add = |kind, message| hazards.push(Hazard { kind, message });

        if let Some(example) = self.denied.first().map(|(name, _)| name).or(self.held.first()) {
            let refused = images(self.denied.len() + self.held.len());
            add(
                HazardKind::PullsRefused,
                format!(
                    "It would refuse {refused} in use at once, such as {example}. Add `from DATE` to only warn \
                         until that date."
                ),
            );
        }
        if !self.unchecked.is_empty() {
            let unchecked = images(self.unchecked.len());
            add(
                HazardKind::PullsRefused,
                format!(
                    "The check is missing for {unchecked} in use, whose pulls would be refused at once. Add `from \
                         DATE` to give workers time to check them first."
                ),
            );
        }
        if let Some(example) = self.set_back.first() {
            let tags = counted(self.set_back.len() as u64, "tag");
            add(
                HazardKind::SourceChanged,
                format!("It would roll {tags} back to an earlier image at once, such as {example}."),
            );
        }
        if let Some((example, check)) = self.released.first() {
            let released = images(self.released.len());
            add(
                HazardKind::CheckSkipped,
                format!(
                    "Clients would get {released} that the rules currently hold back, such as {example} without \
                         the check `{check}`."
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
