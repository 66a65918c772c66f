//! Finds the images in use that a change of rules, teams or filters affects. The decisions are those of a pull.
//!
//! A `deny` without a wildcard names the one image that it refuses, and is no hazard.

use std::collections::BTreeSet;

use roadstead_api::hazard::{Hazard, HazardKind};
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Group, GroupId, RegistryId};
use roadstead_proto::configuration::rule::{CheckName, Effect, Rule};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::name::Tag;
use roadstead_proto::image_reference::with_reference;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::policy::{ClientRules, ImageRules};
use roadstead_proto::text::counted;

use super::admission::{Shift, requests, shift};
use super::usage::Usage;
use crate::adoption::weeks::PulledImage;
use crate::adoption::work_limit::WorkLimit;
use crate::services::CommonServices;

fn names_one_image(rule: &Rule) -> bool {
    rule.effect == Effect::Deny && !rule.image.as_str().contains('*')
}

/// The rules that can refuse a pull or hold a digest back, and the exceptions to them.
fn restrictions(group: &Group) -> Vec<Rule> {
    let mut rules = group.rules.to_vec();
    rules.retain(|rule| !matches!(rule.effect, Effect::Warn | Effect::Pin) && !names_one_image(rule));
    rules
}

/// Whether the change of a group can have a hazard, so that its pulls have to be read.
pub(super) fn may_differ(old: &Group, new: &Group) -> bool {
    if old.rules == new.rules && old.teams == new.teams {
        return false;
    }

    let rules = restrictions(new);
    restrictions(old) != rules || (old.teams != new.teams && rules.iter().any(|rule| !rule.teams.is_empty()))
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
    let comparison = Comparison { common, snapshot: &snapshot, configuration, old, new };

    let mut effects = Effects::default();
    let mut work = WorkLimit::default();
    let mut is_complete = !usage.is_incomplete;
    for ((registry, image), accounts) in &usage.pulls {
        let Some(changed) = work.run(|| comparison.changed_rules(*registry, image, accounts, &mut effects)).await
        else {
            is_complete = false;
            break;
        };
        if comparison.add_shifts(*registry, image, &changed, &mut effects).await.is_err() {
            is_complete = false;
            break;
        }
    }

    let mut hazards = effects.hazards();
    if !is_complete && hazards.is_empty() {
        let message = "Not all recorded pulls could be examined, so the rules may refuse images in use.".to_owned();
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
}

impl Comparison<'_> {
    /// Notes if the image becomes denied. Returns the rules before and after for each account whose cooldown or checks
    /// change, because only evidence tells what that does.
    fn changed_rules(
        &self,
        registry: RegistryId,
        image: &PulledImage,
        accounts: &BTreeSet<String>,
        effects: &mut Effects,
    ) -> Vec<[ImageRules; 2]> {
        let (Some(stored), Some(view)) =
            (self.configuration.registry(registry), self.snapshot.registries.get(&registry))
        else {
            return Vec::new();
        };
        let Some(upstream) = view.upstream(image.upstream) else { return Vec::new() };
        let (name, tag, now) = (upstream.full_name(&image.repository), image.tag.as_ref(), self.common.clock.now());

        let mut changed = Vec::new();
        for account in accounts {
            let [before, after] = [self.old, self.new].map(|group| {
                let rules = ClientRules::new(&group.rules, &group.teams, &stored.name, || account.clone(), now);
                rules.with_verdicts(view.verdicts.clone()).of_image(&name)
            });

            // The client does not get this image today, or is meant to get another one.
            if before.denying_or_replacing(tag).is_some() {
                continue;
            }
            if let Some(deciding) = after.denying_or_replacing(tag) {
                if deciding.rule.effect == Effect::Deny && !names_one_image(&deciding.rule) {
                    effects.denied.insert((name.clone(), image.tag.clone()));
                }
                continue;
            }

            let cooldowns = [&before, &after].map(|rules| {
                rules.deciding(Effect::Cooldown, tag, now).map(|entry| (entry.rule.delay, entry.rule.strict))
            });
            if cooldowns[0] != cooldowns[1] || checks(&before, tag) != checks(&after, tag) {
                changed.push([before, after]);
            }
        }
        changed
    }

    async fn add_shifts(
        &self,
        registry: RegistryId,
        image: &PulledImage,
        changed: &[[ImageRules; 2]],
        effects: &mut Effects,
    ) -> Result<(), MetaError> {
        if changed.is_empty() {
            return Ok(());
        }
        let Some(registry) = self.snapshot.registries.get(&registry) else { return Ok(()) };
        let Some(upstream) = registry.upstream(image.upstream) else { return Ok(()) };
        let requests = requests(&*self.common.meta, registry, upstream, image, self.common.clock.now()).await?;

        let name = upstream.full_name(&image.repository);
        for [before, after] in changed {
            let (old_checks, new_checks) = (checks(before, image.tag.as_ref()), checks(after, image.tag.as_ref()));
            for (reference, evidence) in &requests {
                let Some(shift) = shift(before, after, reference, evidence) else { continue };
                let requested = with_reference(&name, &reference.to_string());
                match shift {
                    Shift::Released => {
                        let dropped = old_checks.difference(&new_checks).next();
                        effects.released.extend(dropped.map(|check| (requested, check.to_string())));
                    }
                    _ if !new_checks.is_subset(&old_checks) => {
                        effects.unchecked.insert((name.clone(), image.tag.clone()));
                    }
                    Shift::Refused => {
                        effects.held.insert(requested);
                    }
                    Shift::SetBack => {
                        effects.set_back.insert(requested);
                    }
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
        let deciding = after.decide(repository, tag).rule.and_then(|index| new.settings.rules.as_slice().get(index));
        before.allows(repository, tag) && !after.allows(repository, tag) && !deciding.is_some_and(names_one_image)
    };

    let mut lost = BTreeSet::new();
    let mut work = WorkLimit::default();
    for (_, image) in usage.pulls.keys() {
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
