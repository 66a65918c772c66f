use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::explanation::{Explanation, Freshness, RuleOutcome, TagDigest};

/// The name to look up.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct HistoryQuery {
    /// The image: `[host/]repository[:tag][@digest]`. Without a tag or a digest, any cache entry of the repository counts.
    #[schemars(length(max = limits::REQUEST_TARGET_MAX), extend("examples" = ["library/alpine:3.20"]))]
    pub image: String,
    /// Filter by virtual registry. Default: all that the caller can see.
    pub registry_id: Option<u64>,
}

/// An image that an upstream has delivered under the requested name. Rules and filters do not affect it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KnownImage {
    /// The virtual registry in which the name can mean this image.
    pub registry_id: u64,
    /// The group of that registry.
    pub group_id: u64,
    /// The upstream that has delivered the image.
    pub upstream_id: u64,
    /// The repository at that upstream, such as `library/alpine`.
    pub repository: String,
    /// The full name of the repository, such as `docker.io/library/alpine`.
    pub name: String,
    /// The digests that the tag has pointed to, the current one first, with their recalls, releases and holds. Empty
    /// unless the query names a tag.
    pub history: Vec<TagDigest>,
}

impl Explanation {
    /// Turns the explanation of a pull into one of the image that was named, given what is `known` about that name.
    ///
    /// The two differ if a rule or a filter denies or replaces the image. The result then has the name and the history of
    /// the image itself, and no served digest. Whatever shows the past or acts on a name must use it, so that it never
    /// takes a replacement for the original.
    #[must_use]
    pub fn of_named_image(&self, known: &[KnownImage]) -> Self {
        let replaced = self.replaced();
        if replaced.is_none() && (!self.by_rules.history.is_empty() || self.pin().is_some()) {
            return self.clone();
        }

        let (name, reference) = replaced.unwrap_or((&self.name, &self.reference));
        let mut in_registry = known.iter().filter(|image| image.registry_id == self.registry_id);
        let with_name = in_registry.clone().find(|image| image.name == name);
        // A rule names the image that it replaces. Otherwise `name` is only a guess.
        let image = if replaced.is_some() { with_name } else { with_name.or_else(|| in_registry.next()) };
        if replaced.is_none() && image.is_none_or(|image| image.history.is_empty()) {
            return self.clone();
        }

        let path = name.split_once('/').map_or(name, |(_, path)| path);
        Self {
            name: image.map_or(name, |image| &image.name).to_owned(),
            repository: image.map_or(path, |image| &image.repository).to_owned(),
            reference: reference.to_owned(),
            by_rules: RuleOutcome {
                history: image.map(|image| image.history.clone()).unwrap_or_default(),
                team_rules: self.by_rules.team_rules.clone(),
                overruled_pin: self.by_rules.overruled_pin.clone(),
                dormant_pin: self.by_rules.dormant_pin.clone(),
                is_held: self.by_rules.is_held,
                is_held_for_all_groups: self.by_rules.is_held_for_all_groups,
                refusal_state: self.by_rules.refusal_state,
                ..RuleOutcome::default()
            },
            digest: None,
            size: None,
            media_type: None,
            freshness: Freshness::Absent,
            checked_at: None,
            fresh_until: None,
            served_until: None,
            answered_by: None,
            stored: false,
            stored_elsewhere: false,
            stored_images: Vec::new(),
            ..self.clone()
        }
    }
}
