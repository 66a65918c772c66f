use roadstead_proto::image::name::split_tag;
use roadstead_proto::image_reference::with_reference;
use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::story::{Step, Story};
use crate::{
    CheckResult, DecisionKind, DigestDecision, Effect, RepositorySource, Role, Rule, TagState, Time, UpstreamFailure,
};

/// The predicted outcome of a pull.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Explanation {
    /// The ID of the virtual registry that the image is pulled through.
    pub registry_id: u64,
    /// The image, as given in the request.
    pub image: String,
    /// The repository that a pull gets. It differs from the requested one if a rule replaces the image.
    pub repository: String,
    /// The full name of that repository, at the upstream that has it or is tried first.
    pub name: String,
    /// The tag or digest.
    pub reference: String,
    /// What a client writes after Roadstead's address to pull the requested image. Null if only a client that uses
    /// Roadstead as a mirror can pull it, because its host cannot be part of an image name.
    #[serde(default)]
    pub pull_name: Option<String>,
    #[serde(flatten)]
    pub by_rules: RuleOutcome,
    /// The steps that a pull would take, up to its first request to an upstream.
    pub steps: Vec<Step>,
    /// Why the rules deny the pull; null if they allow it from at least one upstream.
    pub refused: Option<String>,
    /// The digest of the manifest that a pull gets; null if unknown.
    pub digest: Option<String>,
    /// The size of the manifest in bytes; null if unknown.
    pub size: Option<u64>,
    /// The media type of the manifest; null if unknown.
    pub media_type: Option<String>,
    /// Whether the cached copy may be served.
    pub freshness: Freshness,
    /// When the upstream last confirmed the tag; null without a cached tag.
    pub checked_at: Option<Time>,
    /// When the cached copy stops being fresh. Null if it stays fresh forever, if nothing is cached, or if the copy
    /// became stale before the end of its TTL.
    pub fresh_until: Option<Time>,
    /// When pulls will begin to fail, if the upstream has deleted the tag and the cached copy is still served.
    #[serde(default)]
    pub served_until: Option<Time>,
    /// The ID of the upstream that the cached copy came from; null if there is no usable copy.
    pub answered_by: Option<u64>,
    /// The upstream that a pull would try first; null if it would contact none.
    pub asked_first: Option<u64>,
    /// Whether the manifest is in the object store of this region.
    pub stored: bool,
    /// Whether the manifest is stored only in the object store of another region.
    pub stored_elsewhere: bool,
    /// How much of the image is stored. For an index, there is one item for each platform whose manifest is stored.
    pub stored_images: Vec<StoredImage>,
    /// The host that serves the requested name. Null if the name includes a host, or has not been served yet.
    pub source: Option<RepositorySource>,
    /// The upstreams in lookup order.
    pub upstreams: Vec<ExplainedUpstream>,
    /// Whether the host has no upstream yet, and a pull would try to create one.
    #[serde(default)]
    pub creates_upstream: bool,
    /// Whether the rules, or the settings of the registry and the gateway, refuse a pull without a token.
    pub needs_token: bool,
    /// The tokens and CI jobs that may pull the image; null unless the caller is a maintainer or an admin.
    pub who_may_pull: Option<Vec<PermittedPuller>>,
    /// The record of the last request for the image or one of its blobs that failed in the past 24 hours; null unless
    /// the caller is a maintainer or an admin.
    pub last_failure: Option<Story>,
    /// Who deleted the image from the cache in the past 24 hours, if it has not been cached again; null unless the
    /// caller is a maintainer or an admin.
    pub deletion: Option<Deletion>,
}

impl Explanation {
    /// The full name of the requested image, with its tag or digest. A name that may still mean the images of several
    /// upstreams is returned as it was given. That includes a single word, which may stand for an official image.
    pub fn requested(&self) -> String {
        let is_cached =
            self.upstreams.iter().any(|upstream| upstream.cached && upstream.eligibility == Eligibility::Allowed);
        let is_certain =
            (is_cached && self.refused.is_none()) || (self.upstreams.len() == 1 && self.repository.contains('/'));
        let name = if is_certain { with_reference(&self.name, &self.reference) } else { self.image.clone() };
        self.by_rules.replaces.clone().unwrap_or(name)
    }

    /// The full name and the tag or digest of the requested image, if a rule replaces it.
    pub fn replaced(&self) -> Option<(&str, &str)> {
        let requested = self.by_rules.replaces.as_deref()?;
        let (name, tag) = split_tag(requested);
        requested.split_once('@').or(tag.map(|tag| (name, tag)))
    }

    /// The full name and tag of the image that a pull gets instead of the requested one, if a rule replaces that.
    pub fn replacement(&self) -> Option<String> {
        self.by_rules.replaces.is_some().then(|| with_reference(&self.name, &self.reference))
    }

    /// The rule that pins the tag, if there is one.
    pub fn pin(&self) -> Option<&Rule> {
        self.by_rules.selected_by.as_ref().map(|deciding| &deciding.rule).filter(|rule| rule.effect == Effect::Pin)
    }
}

/// How the group's rules, and those that it inherits, affect a pull.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RuleOutcome {
    /// The full name and tag of the requested image, if a rule replaces it.
    pub replaces: Option<String>,
    /// The rule that selects the tag's digest: a pin, a cooldown or a check; null without such a rule.
    pub selected_by: Option<DecidingRule>,
    /// The text of the `Warning` header; null without one.
    pub warning: Option<String>,
    /// The digests that the tag has pointed to, the current one first; at most 50.
    pub history: Vec<TagDigest>,
    /// The checks of the served digest and of the newer ones.
    pub checks: Vec<CheckResult>,
    /// The names of the checks that rules require for the tag.
    pub required_checks: Vec<String>,
    /// The recall that refuses the pull or keeps a newer digest from being served; null if there is none.
    pub recall: Option<DigestDecision>,
    /// The kind of reason for which the pull is refused; null unless `refused` is set.
    pub refusal_state: Option<TagState>,
    /// The rules for particular teams that apply to the image. Those teams may get another result.
    #[serde(default)]
    pub team_rules: Vec<Rule>,
    /// The pin of the requested tag, if it has no effect because its digest is recalled.
    pub overruled_pin: Option<Rule>,
    /// The pin of the requested tag, if it has no effect for now because pulls are refused or replaced.
    #[serde(default)]
    pub dormant_pin: Option<Rule>,
    /// Whether the requested repository is held after a recall.
    #[serde(default)]
    pub is_held: bool,
    /// Whether that hold is one of the group `default` that binds other groups too, so that only an admin can end it.
    #[serde(default)]
    pub is_held_for_all_groups: bool,
}

/// A digest that a tag has pointed to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TagDigest {
    /// The digest of the manifest.
    pub digest: String,
    /// When Roadstead first saw the tag point to this digest.
    pub first_seen_at: Time,
    /// When the cooldown for this new digest expires; null if no rule holds it back.
    pub cooldown_until: Option<Time>,
    /// Whether someone has recalled or released the digest; null if nobody has.
    pub decision: Option<DecisionKind>,
    /// Whether a hold of the repository keeps the digest from the tag.
    pub awaits_acceptance: bool,
    /// Whether the digest has waited during a hold, and the upstream has not named it for the tag since.
    pub awaits_confirmation: bool,
    /// A required check that the digest has not passed; null if there is none.
    pub missing_check: Option<String>,
    /// The required checks that the digest has passed.
    pub passed_checks: Vec<String>,
}

impl TagDigest {
    /// Whether the digest is recalled, or lists a manifest that is.
    pub fn is_recalled(&self) -> bool {
        self.decision == Some(DecisionKind::Recalled)
    }
}

/// The deletion of an image from the cache.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Deletion {
    /// When the image was deleted from the cache.
    #[schemars(extend("format" = "date-time"))]
    pub at: String,
    /// Who deleted the image, such as `token:admin`.
    pub by: String,
}

/// How much of an image is in the object store of this region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StoredImage {
    /// The image's platform in the multi-platform index, such as `linux/amd64`; null without one.
    pub platform: Option<String>,
    /// The number of the image's blobs: the configuration and the layers.
    pub blobs: usize,
    /// How many of the image's blobs are stored.
    pub stored_blobs: usize,
    /// The size of all the image's blobs in bytes, as its manifest states it.
    pub bytes: u64,
}

names! {
    /// Whether the cached copy may be served.
    #[derive(Default)]
    Freshness {
        /// The cached copy is served without contacting the upstream.
        Fresh = "fresh",
        /// The cached copy is revalidated with the upstream first, and served if that request fails.
        Stale = "stale",
        /// The cached copy is too old to be served.
        Expired = "expired",
        /// There is no cached copy that can be served without contacting an upstream.
        #[default]
        Absent = "absent",
    }
}

/// An upstream and its state for the image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExplainedUpstream {
    /// The ID of the upstream.
    pub id: u64,
    /// The name of the upstream.
    pub name: String,
    /// The URL of the upstream.
    pub url: String,
    /// The upstream's position in the virtual registry. The upstream at position 1 is tried first.
    pub position: usize,
    /// Whether the upstream's filters allow the image. `not_owner` means that the upstream is skipped: it is restricted
    /// to other image names, or this name is reserved for another upstream. `not_source` means that it is skipped
    /// because another host is the repository's source.
    pub eligibility: Eligibility,
    /// The filter that decided the outcome; null if none matched.
    pub rule: Option<DecidingRule>,
    /// Whether the cache has the image from this upstream.
    pub cached: bool,
    /// Whether the tag is reserved for this upstream, because the upstream served it before its cache was purged or
    /// invalidated. Upstreams with a lower priority are then not tried for the tag.
    pub reserved: bool,
    /// Whether the upstream did not have the image at the last lookup.
    pub not_here: bool,
    /// Whether this upstream served the tag, but the image has since been evicted from the cache.
    pub evicted: bool,
    /// Whether the upstream's cached data for the image is hidden from the caller, because another group owns the
    /// upstream.
    pub hidden: bool,
    /// Why the last request to this upstream failed at a gateway of the cluster; null if no gateway reports a failure.
    pub failure: Option<UpstreamFailure>,
}

names! {
    /// Whether an upstream may serve an image.
    Eligibility {
        Allowed = "allowed",
        Denied = "denied",
        NotOwner = "not_owner",
        NotSource = "not_source",
    }
}

/// The rule that decided the outcome of a pull, with its position in the list of rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DecidingRule {
    /// The position of the rule in its list of rules, from 1.
    pub index: usize,
    #[serde(flatten)]
    pub rule: Rule,
}

/// Who may pull.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PermittedPuller {
    /// `token`, `sign_in_rule` or `project_rule`.
    pub kind: String,
    /// The token name, the required claims, or the pattern of project paths.
    pub name: String,
    /// The role of the token or of the CI jobs.
    pub role: Role,
}

/// The image to explain.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ExplanationQuery {
    /// The ID of the virtual registry that the image is pulled through.
    pub registry_id: u64,
    /// The image as for `docker pull`: `[host/]repository[:tag][@digest]`. Default tag: `latest`.
    #[schemars(length(max = limits::REQUEST_TARGET_MAX))]
    pub image: String,
    /// The team or project whose rules apply, such as `shop`, `shop/checkout`, `token:ci` or `anonymous`. Default: the caller's.
    #[schemars(length(max = limits::NAME_MAX))]
    pub team: Option<String>,
}

/// Asks whether an image was recently pulled through a virtual registry.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PulledQuery {
    /// The ID of the virtual registry that the image is pulled through.
    pub registry_id: u64,
    /// The image: `repository[:tag][@digest]`. Pulls of any tag or blob of the repository count.
    #[schemars(length(max = limits::REQUEST_TARGET_MAX))]
    pub image: String,
    /// The start of the search: the `now_ms` of an earlier response. At most the last hour is searched. Without this
    /// parameter, `pulled` is false.
    pub since_ms: Option<u64>,
}

/// Whether a registry has served an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Pulled {
    /// Whether the audit log has a successful request for the image.
    pub pulled: bool,
    /// Whether such a request came from the caller's own address.
    pub is_from_caller: bool,
    /// The gateway's current time, in milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// How many seconds it takes until pulls through other gateways appear in the audit log; 0 if the region has only
    /// this gateway.
    pub delay_seconds: u64,
}
