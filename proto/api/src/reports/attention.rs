use roadstead_proto::text::{count, counted, list};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// Narrows the list of what needs attention.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct AttentionQuery {
    /// Leaves out the items about upstreams and warm-ups that this registry does not use.
    pub registry_id: Option<u64>,
}

/// What needs attention, as far as the caller's role and group may see it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Attention {
    /// Whether pulls succeed.
    pub pulls: RecentPulls,
    /// The items, the most severe first. If a kind has more than six, the sixth stands for all the remaining ones.
    pub items: Vec<AttentionItem>,
    /// Whether the gateway could check everything that it is able to. If not, an empty list does not mean that all is
    /// well. The storage of other regions is never checked, and does not make the list incomplete.
    pub is_complete: bool,
    /// What could not be checked, such as `webhooks`.
    pub unchecked: Vec<String>,
    /// When the list was computed.
    pub checked_at: Time,
}

/// The pulls of the last five minutes at the gateway that answers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecentPulls {
    /// Pulls that were served.
    pub served: u64,
    /// Pulls that failed.
    pub failed: u64,
    /// Whether so many have failed that someone must act. The list then has an item of the kind `pulls_failing`.
    pub is_failing: bool,
    /// The gateway that has counted them; null if the cluster has no other gateway.
    pub gateway: Option<String>,
    /// Whether the gateway has run for less than five minutes. The counts then lack the pulls before its start.
    pub has_just_started: bool,
}

/// A problem or recent event that someone should look at.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AttentionItem {
    /// The kind of problem. Scripts should use this code, because the wording of the texts may change.
    pub kind: AttentionKind,
    /// How urgent the item is.
    pub severity: AttentionSeverity,
    /// What the item is about.
    pub subject: AttentionSubject,
    /// What has happened, in one sentence.
    pub summary: String,
    /// What the effect is, and what to do.
    pub advice: String,
    /// A command that fixes or investigates the problem; null if there is none that the caller may run.
    pub command: Option<String>,
}

/// What an item is about. All fields are null for the whole cluster, and for an item that stands for several others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AttentionSubject {
    /// The group that the subject belongs to.
    pub group_id: Option<u64>,
    /// The ID of the upstream, registry or token.
    pub id: Option<u64>,
    /// The name of the subject, such as that of a check, or a digest.
    pub name: Option<String>,
}

names! {
    /// How urgent an item is.
    AttentionSeverity {
        /// Something is failing, or expires within 14 days. `roadstead doctor` fails.
        Error = "error",
        /// Someone should look into it soon.
        Warning = "warning",
        /// Nothing is wrong yet. Such items are listed, but do not count as needing attention.
        Info = "info",
    }
}

names! {
    /// The kind of an item that needs attention.
    AttentionKind {
        /// So many pulls have failed in the last five minutes that someone must act. The subject is the most common cause.
        PullsFailing = "pulls_failing",
        /// The metadata accepts no writes.
        MetadataUnavailable = "metadata_unavailable",
        /// The gateway reaches no node. It refuses all tokens once its grace period has ended.
        GatewayCutOff = "gateway_cut_off",
        /// Another gateway has lost contact without shutting down, and may still be serving. Only admins see it.
        GatewayLost = "gateway_lost",
        /// A node does not respond, reports a problem or lags behind. Only admins see it.
        NodeUnhealthy = "node_unhealthy",
        /// A node belongs to the cluster from before the last restore. Only admins see it.
        NodeOutdated = "node_outdated",
        /// None of the addresses in the gateway's settings leads to one of the voters. Only admins see it.
        VoterNotConfigured = "voter_not_configured",
        /// A clock differs from the others in the cluster. Only admins see it.
        ClockSkew = "clock_skew",
        /// The object store is failing or full. Only admins see it.
        StorageUnavailable = "storage_unavailable",
        /// The object store belongs to another cluster. Only admins see it.
        StoreOfOtherCluster = "store_of_other_cluster",
        /// The last two scheduled backups are missing. Only admins see it.
        BackupOverdue = "backup_overdue",
        /// Some servers run an older version. Only admins see it.
        MixedVersions = "mixed_versions",
        /// An upstream refuses its stored credentials.
        CredentialsRefused = "credentials_refused",
        /// The last request to an upstream, or the last renewal of its password, has failed.
        UpstreamFailing = "upstream_failing",
        /// An upstream is too slow or too limited to confirm every tag, so some are served without asking it.
        TagsUnconfirmed = "tags_unconfirmed",
        /// An upstream's rate limit is nearly used up.
        PullLimitLow = "pull_limit_low",
        /// The last scheduled warm-up of a registry could not download all images.
        WarmUpFailed = "warm_up_failed",
        /// A digest was recalled within the last three days.
        RecentRecall = "recent_recall",
        /// A repository gets no new images, because nobody has accepted it since a recall.
        RepositoryHeld = "repository_held",
        /// No worker for a required check has been seen for five minutes.
        WorkerSilent = "worker_silent",
        /// Pulls have been waiting for a check for five minutes, although a worker is running.
        ChecksDelayed = "checks_delayed",
        /// Tags in use cannot move to their newest image.
        TagsStuck = "tags_stuck",
        /// The last delivery to a webhook has failed. Readers do not see it.
        WebhookFailing = "webhook_failing",
        /// A certificate expires within 30 days, or has expired.
        CertificateExpiring = "certificate_expiring",
        /// A token expires within 30 days, or has expired. Only admins and the token itself see it.
        TokenExpiring = "token_expiring",
        /// A token that has expired or was revoked, or a previous secret that has ended, was refused in the last 15
        /// minutes. Only admins see it.
        TokenRefused = "token_refused",
        /// A token's previous secret expires within a day, and was used in the last 15 minutes. Only admins see it.
        PreviousSecretInUse = "previous_secret_in_use",
        /// A limit is at least 80% used. Readers do not see it.
        LimitNear = "limit_near",
        /// An upstream outside the group `default` claims another host than that of its URL, without an admin's approval.
        HostUnapproved = "host_unapproved",
        /// An upstream has had the TTL and the `on_not_found` of version 0.1 since before the upgrade.
        OldDefaults = "old_defaults",
        /// A setting works, but is risky or has no effect. It may be intended.
        QuestionableSetting = "questionable_setting",
        /// Any other item. Later versions add kinds, which clients should read as this one.
        #[serde(other)]
        Other = "other",
    }
}

impl AttentionKind {
    /// Whether items of this kind can be errors. Each such kind is exported as a metric, and has an alert and an entry
    /// in the runbook.
    pub fn can_be_error(self) -> bool {
        match self {
            Self::PullsFailing
            | Self::MetadataUnavailable
            | Self::GatewayCutOff
            | Self::NodeOutdated
            | Self::ClockSkew
            | Self::StorageUnavailable
            | Self::StoreOfOtherCluster
            | Self::BackupOverdue
            | Self::CredentialsRefused
            | Self::UpstreamFailing
            | Self::CertificateExpiring
            | Self::TokenExpiring
            | Self::TokenRefused
            | Self::PreviousSecretInUse => true,
            Self::NodeUnhealthy
            | Self::VoterNotConfigured
            | Self::GatewayLost
            | Self::MixedVersions
            | Self::TagsUnconfirmed
            | Self::PullLimitLow
            | Self::WarmUpFailed
            | Self::RecentRecall
            | Self::RepositoryHeld
            | Self::WorkerSilent
            | Self::ChecksDelayed
            | Self::TagsStuck
            | Self::WebhookFailing
            | Self::HostUnapproved
            | Self::OldDefaults
            | Self::QuestionableSetting
            | Self::LimitNear
            | Self::Other => false,
        }
    }

    /// Whether items of this kind are about the gateways, the nodes or their storage.
    pub fn is_about_cluster(self) -> bool {
        matches!(
            self,
            Self::MetadataUnavailable
                | Self::GatewayCutOff
                | Self::GatewayLost
                | Self::NodeUnhealthy
                | Self::NodeOutdated
                | Self::VoterNotConfigured
                | Self::ClockSkew
                | Self::StorageUnavailable
                | Self::StoreOfOtherCluster
                | Self::BackupOverdue
                | Self::MixedVersions
                | Self::CertificateExpiring
        )
    }
}

impl RecentPulls {
    /// Whether more pulls have failed than were served, even if they are too few for an alert.
    pub fn have_mostly_failed(&self) -> bool {
        self.failed > self.served
    }

    /// Says in one sentence whether pulls succeed.
    pub fn summary(&self) -> String {
        let total = counted(self.served + self.failed, "pull");
        let result = match (self.served, self.failed) {
            (0, 0) => "No pulls".to_owned(),
            (_, 0) => format!("{total} served and none failed"),
            (_, failed) => format!("{} of {total} failed", count(failed)),
        };

        if self.has_just_started {
            let server = self.gateway.as_ref().map_or("the server".to_owned(), |name| format!("gateway `{name}`"));
            return format!("{result} since {server} started, less than 5 minutes ago.");
        }

        let place = self.gateway.as_ref().map(|name| format!(" at gateway `{name}`")).unwrap_or_default();
        format!("{result} in the last 5 minutes{place}.")
    }
}

impl Attention {
    /// The number of errors and warnings. Other items may describe an intended state, which never ends.
    pub fn problems(&self) -> usize {
        self.items.iter().filter(|item| item.severity != AttentionSeverity::Info).count()
    }

    /// Sums up the list in one or two sentences. It says that nothing needs attention only if the list is complete.
    pub fn summary(&self) -> String {
        let found = match self.problems() as u64 {
            0 if self.is_complete && self.pulls.have_mostly_failed() => {
                "Most of the recent pulls failed. Run `roadstead why` for the causes.".to_owned()
            }
            0 if self.is_complete => "Nothing needs attention.".to_owned(),
            0 => "No problems were found, but the status is incomplete.".to_owned(),
            1 => "1 item needs attention.".to_owned(),
            items => format!("{} need attention.", counted(items, "item")),
        };
        if self.unchecked.is_empty() { found } else { format!("{found} Could not check {}.", list(&self.unchecked)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_from_a_newer_server_can_be_read() {
        assert_eq!(serde_json::from_str::<AttentionKind>(r#""added_later""#).unwrap().name(), "other");
    }

    #[test]
    fn a_summary_claims_nothing_about_the_time_before_a_restart() {
        let after_restart = RecentPulls { has_just_started: true, ..RecentPulls::default() };
        assert_eq!(after_restart.summary(), "No pulls since the server started, less than 5 minutes ago.");
        assert_eq!(RecentPulls::default().summary(), "No pulls in the last 5 minutes.");
    }

    #[test]
    fn there_is_no_all_clear_while_most_pulls_fail() {
        for (failed, expected) in [(5, "Nothing needs attention."), (11, "Most of the recent pulls failed.")] {
            let pulls = RecentPulls { served: 5, failed, ..RecentPulls::default() };
            let summary = Attention { pulls, is_complete: true, ..Attention::default() }.summary();
            assert!(summary.starts_with(expected), "{summary}");
        }
    }
}
