//! Decides which commands are backed up ahead of the schedule.
//!
//! A restore undoes every change since its backup. That is dangerous if it brings back a compromised image, a forged
//! pass or a leaked credential. The state machine therefore records the revision of each such change in the
//! configuration, so it does not matter which API or which region the change came from.

use super::command::{Command, UpdateRegistry};

/// A change that a restore must not undo.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecurityChange {
    /// A decision on a digest, such as a recall, was made or undone.
    Recall,
    /// Something else that was trusted or allowed may no longer be: a credential, a check result, an image or an
    /// upstream.
    Revocation,
}

impl Command {
    /// Whether this command is a security change, provided that it changes the configuration.
    ///
    /// A command counts if it can take anything away, because an unnecessary backup does less harm than a missing one.
    /// The result is stored, so it must never change for an existing command.
    #[expect(clippy::match_same_arms, reason = "each arm has its own reason")]
    pub fn security_change(&self) -> Option<SecurityChange> {
        match self {
            Self::Within { command, .. } => command.security_change(),
            Self::Transaction(commands) => commands.iter().find_map(Self::security_change),
            Self::ChangeDecisions { .. } => Some(SecurityChange::Recall),

            // Who can authenticate, and where secrets are sent or how they are encrypted.
            Self::PutToken(_)
            | Self::SetAdminToken(_)
            | Self::RotateToken { .. }
            | Self::RevokeToken(_)
            | Self::RetireSigningKey(_)
            | Self::ResealSigningKey { .. }
            | Self::ResealCredentials { .. }
            | Self::PutIdentityProvider { .. }
            | Self::DeleteIdentityProvider(_)
            | Self::PutSignInRule { .. }
            | Self::DeleteSignInRule(_)
            | Self::PutGitLab { .. }
            | Self::DeleteGitLab
            | Self::ChangeWebhook { .. }
            | Self::DeleteGroup(_) => Some(SecurityChange::Revocation),

            // Which images are served. A new upstream may own names, and so take them away from the others.
            Self::ChangeRules { .. }
            | Self::ChangeTeams { .. }
            | Self::VoidResults(_)
            | Self::DeleteRegistry(_)
            | Self::PurgeRegistry(_)
            | Self::CreateUpstream { .. }
            | Self::UpdateUpstream { .. }
            | Self::DeleteUpstream(_)
            | Self::PurgeUpstream(_)
            | Self::Link { .. }
            | Self::ReplaceLinks { .. }
            | Self::MoveLink { .. }
            | Self::Unlink(_) => Some(SecurityChange::Revocation),

            Self::UpdateRegistry(update) => {
                let UpdateRegistry {
                    anonymous_pull,
                    prefix,
                    official_images,
                    auto_upstreams,
                    restored_host: _,
                    id: _,
                    name: _,
                    description: _,
                    warm_up: _,
                } = update;
                let affects_pulls = anonymous_pull.is_some()
                    || prefix.is_some()
                    || official_images.is_some()
                    || auto_upstreams.is_some();
                affects_pulls.then_some(SecurityChange::Revocation)
            }

            // Losing these changes gives nobody any access.
            Self::Bootstrap(_)
            | Self::CreateGroup(_)
            | Self::CreateRegistry(_)
            | Self::CreateUnlinkedUpstream { .. }
            | Self::CreateToken(_)
            | Self::AddSigningKey { .. }
            | Self::AcceptRepository { .. }
            | Self::ReleasePrefix(_)
            | Self::CreateCleanupPolicy { .. }
            | Self::UpdateCleanupPolicy(_)
            | Self::DeleteCleanupPolicy(_)
            | Self::RemoveGateways(_) => None,

            // Any reader can sign out, and the session expires within hours. A deleted entry is not blocked: the next
            // pull downloads it again.
            Self::SignOut { .. } | Self::PurgeEntry(_) => None,

            // The routine work of gateways and workers.
            Self::ConfirmDigest { .. }
            | Self::CreateAutomaticUpstream { .. }
            | Self::ExpireAutomaticUpstream { .. }
            | Self::SetRejection { .. }
            | Self::RecordPlatforms { .. }
            | Self::DemoteImages { .. }
            | Self::LimitFacts { .. }
            | Self::QueueChecks(_)
            | Self::ClaimCheck { .. }
            | Self::ExtendClaim(_)
            | Self::ReportCheck(_)
            | Self::AddNotices(_)
            | Self::RecordDelivery(_)
            | Self::RecordTokenUses(_)
            | Self::EvictUnused { .. }
            | Self::DropUnused { .. }
            | Self::OpenSession(_)
            | Self::EndSessions(_)
            | Self::ExpireSessions(_)
            | Self::Acquire(_)
            | Self::Release { .. }
            | Self::Complete(_)
            | Self::RecordAccess(_)
            | Self::EvictObjects(_)
            | Self::RetireObjects { .. }
            | Self::ForgetRetired { .. }
            | Self::DropInvalidated
            | Self::Sweep(_)
            | Self::RecordRoute(..)
            | Self::RecordSource { .. }
            | Self::ForgetSources { .. }
            | Self::DeriveSources
            | Self::MigrateRecords
            | Self::RecordUsage { .. }
            | Self::RecordStories(_)
            | Self::RecordMarks(_)
            | Self::RecordStatistics(_) => None,
        }
    }
}
