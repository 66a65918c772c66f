use roadstead_proto::configuration::decision as domain;
use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Pullers, Time};

/// A recall or release of a digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DigestDecision {
    /// What was decided about the digest.
    pub kind: DecisionKind,
    /// The digest of a manifest.
    pub digest: String,
    /// The group that made the decision; null for a recall in all groups. The decisions of `default` bind all groups too.
    pub group_id: Option<u64>,
    /// The only group that a decision for all groups applies to; absent if it has no such limit. It is `default` itself
    /// for a release by a maintainer of that group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only_in: Option<u64>,
    /// The full image name that the decision applies to; null for a digest that a person has recalled, which is refused
    /// under all names.
    pub name: Option<String>,
    /// An image that has had the recalled digest, if one is known. Only the list of decisions sets it.
    pub image: Option<String>,
    /// The digest that a person has recalled, if this is one of its platforms.
    pub cause: Option<String>,
    /// Who made the decision; empty if it has a `cause`.
    pub author: String,
    /// The reason for the decision.
    pub reason: Option<String>,
    /// When the decision was made.
    pub at: Time,
    /// Whether some of this recall's platforms are still served, or some of its repositories are not held, because a
    /// limit was reached. Repeat the recall to complete it.
    pub is_incomplete: bool,
}

names! {
    /// What a person has decided about a digest.
    DecisionKind from domain::DecisionKind {
        /// The digest is blocked.
        Recalled = "recalled",
        /// The digest bypasses cooldowns and checks.
        Released = "released",
    }
}

/// Stops serving digests.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Recall {
    /// 1 to 1000 digests. Roadstead does not need to have seen them yet. The form `FULL NAME@DIGEST` also holds that
    /// repository.
    pub digests: Vec<String>,
    /// The reason for the recall, which is shown to clients.
    #[schemars(length(max = limits::RULE_NOTE_MAX))]
    pub reason: String,
    /// Whether to recall the digests in all groups, as a recall in `default` does too. Requires the admin role.
    #[serde(default)]
    pub all_groups: bool,
    /// Whether to recall a digest even if the cache knows it only as an image ID or a layer.
    #[serde(default)]
    pub force: bool,
    /// Whether to let the repositories of the digests keep getting new images, because their publisher is still trusted.
    /// This ends no hold that already exists.
    #[serde(default)]
    pub no_hold: bool,
}

/// A repository whose tags get no new images, because one of its images was recalled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RepositoryHold {
    /// The full name of the repository.
    pub name: String,
    /// The group that made the recalls; null for recalls in all groups. Only an admin can end such a hold, or one of
    /// `default` while other groups exist.
    pub group_id: Option<u64>,
    /// The recalled digests that have caused the hold, the earliest first.
    pub recalls: Vec<String>,
    /// The reason for the earliest recall.
    pub reason: Option<String>,
    /// When the hold began.
    pub since: Time,
    /// Changes whenever the hold's recalls do. See `if_versions` of the request that accepts a repository.
    #[serde(default)]
    pub version: String,
}

/// What accepting a held repository would release. A tag can still move after the review.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HoldReview {
    /// The images that the hold keeps from their tags, the newest first.
    pub waiting: Vec<NewImage>,
    /// The earlier images to which tags have moved back during the hold. They are already served.
    pub returned: Vec<NewImage>,
    /// The number of tags for which the upstream has just answered.
    pub checked_tags: u64,
    /// What could not be checked, as sentences. More images may be waiting unless this is empty.
    pub gaps: Vec<String>,
}

/// Filters the holds.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct HoldsQuery {
    /// The full name of a repository. Without it, only admins see all the holds that a group inherits.
    pub repository: Option<String>,
}

/// The images that have appeared in a repository after some time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewImages {
    /// Up to ten images, the newest first.
    pub images: Vec<NewImage>,
    /// Whether there are more, or may be more at an upstream of another group, whose cache is not shown.
    pub has_more: bool,
}

/// An image that a tag has pointed to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewImage {
    /// The full name with the tag.
    pub image: String,
    /// The digest of the manifest.
    pub digest: String,
    /// When Roadstead first saw the tag point to the digest.
    pub first_seen_at: Time,
}

/// The held repository to review or accept.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AcceptRepository {
    /// The full name of the repository.
    pub repository: String,
    /// Whether to end a hold that covers all groups. Requires the admin role.
    #[serde(default)]
    pub all_groups: bool,
    /// Guards against a newer recall: the request is refused unless this lists the `version` of every hold of the
    /// repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_versions: Option<Vec<String>>,
}

/// The images to release.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Release {
    /// 1 to 1000 images, each as `FULL NAME@DIGEST`. The request is refused if one of them is recalled.
    pub images: Vec<String>,
    /// The reason, which is shown in the audit log.
    #[schemars(length(max = limits::RULE_NOTE_MAX))]
    pub reason: Option<String>,
}

/// Undoes recalls and releases. A hold ends when all of its recalls have been undone.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct UndoDecisions {
    /// 1 to 1000 digests. Their decisions are deleted, with the recalls that they have caused.
    pub digests: Vec<String>,
    /// What to undo; null for everything. `recalled` skips the digests that are not recalled, and also removes the
    /// releases of the others. `released` fails if it would lift a recall.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<DecisionKind>,
    /// Whether to undo recalls that were made for all groups. Requires the admin role.
    #[serde(default)]
    pub all_groups: bool,
    /// Guards against undoing a newer recall: the request is refused if a digest was recalled after this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_recalled_by: Option<Time>,
}

/// The result of making or undoing decisions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DecisionEffects {
    /// The platforms and indexes that were recalled with the given digests.
    pub also_recalled: Vec<String>,
    /// The platforms that are still served, because an earlier index also includes them.
    pub spared: Vec<String>,
    /// The given digests whose platforms could not all be recalled, or whose repositories could not all be held.
    pub incomplete: Vec<String>,
    /// The given digests that are not cached. Their platforms and indexes are recalled when they are first seen.
    pub uncached: Vec<String>,
    /// The tags that would otherwise get a recalled digest.
    pub tags: Vec<RecalledTag>,
    /// Whether there are too many such tags to list. The recall applies to all of them.
    pub has_more_tags: bool,
    /// The repositories that are held because of the recalled digests.
    pub holds: Vec<RepositoryHold>,
    /// The images that appeared in those repositories after a recalled one, and before the hold. They are not recalled, and
    /// may still be served.
    pub later: NewImages,
    /// The gateways that have not confirmed the change, and may still serve the digests.
    pub unconfirmed_gateways: Vec<String>,
    /// Who pulled the recalled digests.
    pub pulled: Pullers,
}

/// The recall to preview.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RecallPreviewQuery {
    /// The digest of a manifest.
    #[schemars(
        length(max = limits::NAME_MAX),
        extend("examples" = ["sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"])
    )]
    pub digest: String,
}

/// What the tags that now get a digest would get after its recall. It covers the groups that the recall binds, as far as
/// the caller may see them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecallPreview {
    /// The result of a recall that holds the repositories.
    pub with_hold: Vec<RecalledTag>,
    /// The result of a recall with `no_hold`.
    pub without_hold: Vec<RecalledTag>,
    /// Whether there are too many such tags to list.
    pub has_more_tags: bool,
}

/// What a tag resolves to after a recall.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct RecalledTag {
    /// The full name with the tag.
    pub image: String,
    /// The digest that the tag now resolves to; null if pulls are refused or replaced.
    pub digest: Option<String>,
    /// How a rule or a filter keeps pulls from the tag anyway, such as ``denied by the rule `…` ``; absent if none does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restriction: Option<String>,
    /// The clients that get this result, such as ``team `shop` ``; absent if it is the same for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clients: Option<String>,
}

impl From<&domain::DigestDecision> for DigestDecision {
    fn from(decision: &domain::DigestDecision) -> Self {
        Self {
            kind: decision.kind.into(),
            digest: decision.digest.to_string(),
            group_id: decision.group.map(|group| group.0),
            only_in: decision.only_in.map(|group| group.0),
            name: decision.name.clone().map(String::from),
            image: None,
            cause: decision.cause.map(|digest| digest.to_string()),
            author: decision.author.clone(),
            reason: decision.reason.as_ref().map(ToString::to_string),
            at: decision.at.into(),
            is_incomplete: decision.is_incomplete,
        }
    }
}
