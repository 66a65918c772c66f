use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::story::{Step, Story};
use crate::{Role, Rule, Time, UpstreamFailure};

/// The predicted outcome of a pull.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Explanation {
    /// The virtual registry.
    pub registry_id: u64,
    /// The image, as given in the request.
    pub image: String,
    /// The repository that a pull gets. After a replacement, it is not the requested one.
    pub repository: String,
    /// The tag or digest.
    pub reference: String,
    #[serde(flatten)]
    pub by_rules: RuleOutcome,
    /// What would happen, up to the first request to an upstream.
    pub steps: Vec<Step>,
    /// Why the rules deny the pull; null if they allow an upstream.
    pub refused: Option<String>,
    /// The digest of the manifest that a pull gets; null if unknown.
    pub digest: Option<String>,
    /// The size of the manifest in bytes; null if unknown.
    pub size: Option<u64>,
    /// Its media type; null if unknown.
    pub media_type: Option<String>,
    /// Whether the cached copy may be served.
    pub freshness: Freshness,
    /// When the upstream last confirmed the tag; null without a cached tag.
    pub checked_at: Option<Time>,
    /// When the cached copy stops being fresh; null if never, if there is none, or if it is stale before its time.
    pub fresh_until: Option<Time>,
    /// The upstream of the cached copy; null without a usable one.
    pub answered_by: Option<u64>,
    /// The upstream that a pull would ask first; null if it would ask none.
    pub asked_first: Option<u64>,
    /// Whether the manifest is in the object store of this region.
    pub stored: bool,
    /// Whether it is only in the object store of another region.
    pub stored_elsewhere: bool,
    /// What is stored of the image. For an index, of each of its images whose manifest is stored.
    pub stored_images: Vec<StoredImage>,
    /// The upstreams in the order they are asked.
    pub upstreams: Vec<ExplainedUpstream>,
    /// Whether a pull needs a token, by the settings of the registry and the gateway.
    pub needs_token: bool,
    /// The principals that may pull; null below the maintainer role.
    pub who_may_pull: Option<Vec<PermittedPuller>>,
    /// The story of the last failed request of the past 24 hours for the image or one of its blobs; null below the maintainer role.
    pub last_failure: Option<Story>,
    /// Who deleted the image from the cache in the past 24 hours, if it is still absent; null below the maintainer role.
    pub deletion: Option<Deletion>,
}

/// What the rules of the registry do to a pull.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleOutcome {
    /// The requested image, if a rule replaces it.
    pub replaces: Option<String>,
    /// The pin or the cooldown that applies to the tag; null without one.
    pub selected_by: Option<DecidingRule>,
    /// The text of the `Warning` header; null without one.
    pub warning: Option<String>,
    /// The digests that the tag has pointed to, the current one first; at most 50.
    pub history: Vec<TagDigest>,
}

/// A digest that a tag has pointed to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TagDigest {
    /// The digest of the manifest.
    pub digest: String,
    /// When Roadstead first saw the tag point to it.
    pub first_seen_at: Time,
    /// When its cooldown ends; null if it is not held.
    pub held_until: Option<Time>,
}

/// The deletion of an image from the cache.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Deletion {
    /// When it was deleted.
    #[schemars(extend("format" = "date-time"))]
    pub at: String,
    /// The principal, such as `token:admin`.
    pub by: String,
}

/// How much of an image is in the object store of this region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StoredImage {
    /// Its platform in the index, such as `linux/amd64`; null without one.
    pub platform: Option<String>,
    /// The number of its blobs: the configuration and the layers.
    pub blobs: usize,
    /// How many of them are stored.
    pub stored_blobs: usize,
    /// The size of all its blobs, as its manifest states it.
    pub bytes: u64,
}

names! {
    /// Whether the cached copy may be served.
    Freshness {
        /// Served without asking the upstream.
        Fresh = "fresh",
        /// The upstream is asked first. Served if that fails.
        Stale = "stale",
        /// Too old to be served.
        Expired = "expired",
        /// No cached copy can be served before an upstream is asked.
        Absent = "absent",
    }
}

/// An upstream and its state for the image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExplainedUpstream {
    /// Its ID.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// Its URL.
    pub url: String,
    /// Its position, from 1; 1 is asked first.
    pub position: usize,
    /// Whether its rules allow the image. `not_owner`: it is not asked, because it owns other images or another upstream owns this one.
    pub verdict: Verdict,
    /// The rule that decided; null if none matched.
    pub rule: Option<DecidingRule>,
    /// Whether the image is cached from it.
    pub cached: bool,
    /// Whether it delivered the tag before its cache was purged or invalidated, so that no lower upstream is asked.
    pub reserved: bool,
    /// Whether it lacked the image when last asked.
    pub not_here: bool,
    /// Whether it delivered the tag, and the image is no longer stored.
    pub evicted: bool,
    /// Whether it belongs to another group, and the caller may not see what is cached of the image.
    pub hidden: bool,
    /// Why its last request failed at a gateway of the cluster; null if no gateway reports a failure.
    pub failure: Option<UpstreamFailure>,
}

names! {
    /// The decision of the rules of an upstream.
    Verdict {
        Allowed = "allowed",
        Denied = "denied",
        NotOwner = "not_owner",
    }
}

/// The rule that decided.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DecidingRule {
    /// Its position in the rules, from 1.
    pub index: usize,
    #[serde(flatten)]
    pub rule: Rule,
}

/// A principal that may pull.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PermittedPuller {
    /// `token`, `claim_rule` or `project_rule`.
    pub kind: String,
    /// The token name, the required claims, or the pattern of project paths.
    pub name: String,
    /// Its role.
    pub role: Role,
}

/// The image to explain.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ExplanationQuery {
    /// The virtual registry.
    pub registry_id: u64,
    /// The image as for `docker pull`: `[host/]repository[:tag][@digest]`. Default tag: `latest`.
    #[schemars(length(max = limits::REQUEST_TARGET_MAX))]
    pub image: String,
    /// The team or project whose rules apply, such as `shop`, `shop/checkout`, `token:ci` or `anonymous`. Default: the caller's.
    #[schemars(length(max = limits::NAME_MAX))]
    pub team: Option<String>,
}

/// The pulls to look for.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PulledQuery {
    /// The virtual registry.
    pub registry_id: u64,
    /// The image: `repository[:tag][@digest]`. Pulls of any tag or blob of the repository count.
    #[schemars(length(max = limits::REQUEST_TARGET_MAX))]
    pub image: String,
    /// The `now_ms` of an earlier response; at most the last hour is searched. Without it, `pulled` is false.
    pub since_ms: Option<u64>,
}

/// Whether a registry has served an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Pulled {
    /// Whether the audit log has a successful request.
    pub pulled: bool,
    /// The time of the gateway, in milliseconds since 1970.
    pub now_ms: u64,
    /// How much later the requests to other gateways appear; 0 if the region has no other one.
    pub delay_seconds: u64,
}
