//! Finds the pinned images that a registry could no longer serve after a change of its upstreams.

use roadstead_base::secrets::encryption::Keyring;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::Registry;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::time::Timestamp;

use super::lineup::Lineup;
use super::plans::{Plans, WrittenName};

pub(crate) struct StrandedPin<'a> {
    pub(crate) registry: &'a Registry,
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
        let Some(group) = after.groups.iter().find(|group| group.id == registry.group) else { continue };
        let mut rules = group.rules.to_vec();
        rules.retain(|rule| {
            let is_of_registry = rule.registry.as_ref().is_none_or(|only| *only == registry.name);
            rule.digest.is_some() && is_of_registry && !rule.has_ended(now)
        });
        if rules.is_empty() {
            continue;
        }

        let plans = Plans::new(&old, &new, keyring);
        for rule in rules {
            let (Some(digest), Some(tag)) = (rule.digest, &rule.tag) else { continue };
            let Some(name) = WrittenName::full(rule.image.as_str()) else { continue };

            let [was_asked, is_asked] = plans.asked(&name, Some(&Reference::Digest(digest)), [None; 2]);
            if !was_asked.is_empty() && is_asked.is_empty() {
                stranded.push(StrandedPin {
                    registry,
                    name: format!("{}:{}", rule.image.as_str(), tag.as_str()),
                    digest,
                });
            }
        }
    }
    stranded
}
