//! Finds the pinned images that a registry could no longer serve after a change of its upstreams.

use roadstead_base::secrets::encryption::Keyring;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, Registry};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::time::Timestamp;

use super::lineup::Lineup;
use super::plans::{Plans, WrittenName};

pub(crate) struct StrandedPin<'a> {
    pub(crate) registry: &'a Registry,
    /// The group that has the pin: that of the registry, or the company.
    pub(crate) owner: GroupId,
    /// The full name with the tag.
    pub(crate) name: String,
    pub(crate) digest: Digest,
}

pub(crate) fn stranded<'a>(
    before: &'a Configuration,
    after: &'a Configuration,
    keyring: &Keyring,
    now: Timestamp,
) -> Vec<StrandedPin<'a>> {
    let mut stranded = Vec::new();
    for (old, new) in Lineup::rerouted(before, after) {
        let registry = new.registry;
        let binding = after.groups.iter().filter(|group| [registry.group, GroupId::COMPANY].contains(&group.id));
        let mut rules: Vec<_> = binding.flat_map(|group| group.rules.pins().map(|pin| (group.id, &pin.rule))).collect();
        rules.retain(|(owner, rule)| {
            let is_of_registry =
                rule.registry.as_ref().is_none_or(|only| *owner == registry.group && *only == registry.name);
            is_of_registry && !rule.has_ended(now)
        });
        if rules.is_empty() {
            continue;
        }

        let plans = Plans::new(&old, &new, keyring);
        for (owner, rule) in rules {
            let (Some(digest), Some(tag)) = (rule.digest, &rule.tag) else { continue };
            let Some(name) = WrittenName::full(rule.image.as_str()) else { continue };

            let [was_asked, is_asked] = plans.asked(&name, Some(&Reference::Digest(digest)), [None; 2]);
            if !was_asked.is_empty() && is_asked.is_empty() {
                stranded.push(StrandedPin {
                    registry,
                    owner,
                    name: format!("{}:{}", rule.image.as_str(), tag.as_str()),
                    digest,
                });
            }
        }
    }
    stranded
}
