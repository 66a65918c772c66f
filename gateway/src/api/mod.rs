//! The JSON of the management API: one file per resource, with the types of its requests and responses.
//!
//! The server, the command line and the files of `roadstead apply` use these types, and the OpenAPI document is generated from
//! them: their doc comments are its descriptions.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `registry` | fields of a virtual registry, such as `anonymous_pull` and `pull_prefix` |
//! | `upstream` | fields of an upstream, such as `cache_validity_hours`, `on_error` and `owns`; never its password |
//! | `link` | fields of an upstream's position in a registry |
//! | `rule` | fields of a rule that allows or denies images |
//! | `connection_test` | fields of a connection test and its result |
//! | `group` | fields of a group; how a request names one, by ID or path |
//! | `token` | fields of a token and of the caller; the names of the roles |
//! | `cache_entry` | fields of a cache entry, and the search in a list of them |
//! | `cleanup_policy` | fields of a cleanup policy and of its last run |
//! | `explanation` | fields of the answer where an image would come from |
//! | `story` | fields of the story of a request and of its steps; the causes, and the advice for each |
//! | `expiry` | fields of a certificate or token that expires |
//! | `usage` | fields of usage statistics; the filters of the audit log |
//! | `traffic` | fields of the traffic over time, of savings, of the use of pull limits and of refusals by rules |
//! | `adoption` | fields of the report on hardened images, and of the trial of a rule |
//! | `activity` | fields of what a gateway does now: pulls a minute, downloads, upstreams, latest pulls |
//! | `cluster` | fields of the regions, gateways and nodes of the cluster |
//! | `signing_key` | fields of a key that signs short-lived tokens |
//! | `secrets` | fields of the report which keys encrypt the stored secrets |
//! | `storage` | the space that images take, and what a garbage collection or a scrub has found |
//! | `image` | fields of a cached image, of its tags and pulls, and of its deletion |
//! | `warm_up` | images to download before a client pulls them |
//! | `identity_provider` | fields of an identity provider, and the kinds of providers |
//! | `claim_rule` | fields of a rule that accepts ID tokens by their claims |
//! | `gitlab` | fields of the GitLab instance whose job tokens are accepted |
//! | `names` | the macro for enums whose values have one name in JSON, files and the command line |
//! | `secret_field` | passwords and tokens in requests, which are sent but never printed |
//! | `time` | the format of times |
//! | [`schema`] | unknown keys, and numbers that are written as text; patterns of names and group paths |
//!
//! In a request, every optional field may be left out. Responses have all fields. Audit records have their fields in
//! `crate::audit::record`. Defaults and limits are in `proto::domain`, and the endpoints in [`crate::manage`].

#[macro_use]
mod names;

mod activity;
mod adoption;
mod cache_entry;
mod claim_rule;
mod cleanup_policy;
mod cluster;
mod connection_test;
mod expiry;
mod explanation;
mod gitlab;
mod group;
mod identity_provider;
mod image;
mod link;
mod registry;
mod rule;
pub mod schema;
mod secret_field;
mod secrets;
mod signing_key;
mod storage;
mod story;
mod time;
mod token;
mod traffic;
mod upstream;
mod usage;
mod warm_up;

pub use crate::audit::recent::PullCounts;
pub use crate::audit::record::{ChangeLine, PrincipalLine, PullLine, Record, RecordBody, RuleChanges};
pub use activity::{ACTIVITY_ROWS_MAX, Activity, Download, LatestPull, PullsUntil, UpstreamActivity};
pub use adoption::{
    Adoption, AdoptionCounts, AdoptionQuery, AdoptionWeek, Counterpart, DeniedImage, HardenedUpstream, PrincipalPulls,
    ReplaceableImage, RuleTrial, RuleTrialQuery, TeamAdoption,
};
pub use cache_entry::{CacheEntry, CacheEntryQuery};
pub use claim_rule::{ClaimRule, ClaimRuleFields};
pub use cleanup_policy::{CleanupPolicy, CleanupPolicyFields, CleanupRun, CleanupStatus};
pub use cluster::{Cluster, ClusterGateway, ClusterNode, Region};
pub use connection_test::{ConnectionTest, ConnectionTestFields};
pub use expiry::Expiry;
pub use explanation::{
    DecidingRule, Deletion, ExplainedUpstream, Explanation, ExplanationQuery, Freshness, PermittedPuller, Pulled,
    PulledQuery, StoredImage, Verdict,
};
pub use gitlab::{GitLab, GitLabChange, GitLabFields, ProjectRule};
pub use group::{Group, GroupFields, GroupName, GroupQuery};
pub use identity_provider::{IdentityProvider, IdentityProviderFields, IdentityProviderKind};
pub use image::{
    IMAGE_USE_DAYS, Image, ImageCounts, ImageDetails, ImageDetailsQuery, ImageKind, ImageOrder, ImagePurgeFields,
    ImageQuery, ImageTag, Images, PurgedImage, TeamPulls,
};
pub use link::{Link, LinkFields, LinkPosition, SharedLinkFields};
pub use registry::{
    FullRegistry, FullRegistryFields, Registry, RegistryFields, RegistryUpstream, RegistryWithUpstreams,
    UNKNOWN_NAMESPACE, UpstreamOrder, WITHOUT_PATH,
};
pub use rule::{Effect, Rule, RuleList};
pub use secrets::{Resealed, SealedUnder, Secrets};
pub use signing_key::SigningKey;
pub use storage::{
    DamagedObject, DeletedImage, Garbage, GarbageFields, STORAGE_USES_MAX, Scrub, Storage, StorageGrouping,
    StorageQuery, StorageUse, Unused, UnusedQuery,
};
pub use story::{Cause, CauseCount, Step, Story, Why, WhyQuery};
pub use time::Time;
pub use token::{Caller, LoginToken, NewToken, Role, Token, TokenFields};
pub use traffic::{
    DEFAULT_PRICE_PER_GB, ManifestDownloads, PullLimitUse, Refusals, RefusedPulls, Saved, Savings, SavingsPart,
    SavingsQuery, Traffic, TrafficFilter, TrafficGrouping, TrafficOwner, TrafficPeriod, TrafficQuery, TrafficSpan,
    TrafficStep,
};
pub use upstream::{
    ConnectionFields, FullUpstream, FullUpstreamFields, OnError, OnNotFound, PullLimit, UnlinkedUpstreamFields,
    Upstream, UpstreamFailure, UpstreamFields, UpstreamOfRegistry, UpstreamPosition, UpstreamQuery,
    UpstreamWithRegistries,
};
pub use usage::{AuditQuery, RecordKind, Usage, UsageFormat, UsageGrouping, UsageQuery};
pub use warm_up::{
    ScheduledWarmUp, ScheduledWarmUpFields, WARM_UP_HOURS_DEFAULT, WARM_UP_IMAGES_MAX, WARM_UP_TEXT_MAX, WarmUpFields,
    WarmedImage,
};
pub(crate) use warm_up::{WARM_UP_HOURS_MAX, WARM_UP_PLATFORMS_MAX};
