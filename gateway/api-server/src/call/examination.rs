//! Examines a change for hazards before it is proposed. A dry run on a metadata node gives the configuration after the
//! change, and the command is then applied only if the configuration is still the one that was examined.

use roadstead_api::hazard::Hazard;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::rule::Effect;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::command::{Command, CreateToken, Proposal, PutToken, UpdateRegistry};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::{Consistency, DryRun, DryRunQuery};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{MetaError, MetaStoreExt as _};

use super::Call;
use crate::error::ApiError;
use crate::hazards::{Displacement, Examiner};

/// How often a change is examined, if other changes keep coming between the examination and the command.
const EXAMINATIONS_MAX: usize = 100;

/// A command that has been examined and proposed.
pub(super) struct Examined {
    /// The examined configuration.
    pub(super) before: Configuration,
    pub(super) applied: Result<Outcome, MetaError>,
    /// The private names whose sources are to be forgotten, if the command was applied.
    pub(super) displaced: Vec<Displacement>,
}

/// Whether a command can change which upstreams a registry asks for a name without a host, or in which order.
pub(crate) fn may_displace(command: &Command) -> bool {
    matches!(
        command,
        Command::UpdateUpstream { .. }
            | Command::DeleteUpstream(_)
            | Command::ReplaceLinks { .. }
            | Command::MoveLink { .. }
            | Command::Unlink(_)
    )
}

/// Whether a command can have a hazard. The match has no wildcard, so that a new command needs a decision here.
#[expect(clippy::match_same_arms, reason = "each arm has its own reason")]
#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) fn may_be_hazardous(command: &Command) -> bool {
    match command {
        Command::Within { command, .. } => may_be_hazardous(command),
        Command::Transaction(commands) => commands.iter().any(may_be_hazardous),

        // These decide which images clients get, and from where.
        Command::ChangeRules { rules, if_rules, .. } => rules.filtered(|rule| rule.effect != Effect::Pin) != *if_rules,
        Command::UpdateRegistry(UpdateRegistry {
            anonymous_pull,
            official_images,
            auto_upstreams: _,
            restored_host: _,
            id: _,
            name: _,
            description: _,
            prefix: _,
            warm_up: _,
        }) => *anonymous_pull == Some(true) || *official_images == Some(false),
        Command::ChangeTeams { .. }
        | Command::CreateUpstream { .. }
        | Command::UpdateUpstream { .. }
        | Command::DeleteUpstream(_)
        | Command::Link { .. }
        | Command::ReplaceLinks { .. }
        | Command::MoveLink { .. }
        | Command::Unlink(_) => true,

        // This also deletes the upstreams that no other registry uses, which may have pinned images.
        Command::DeleteRegistry(_) => true,

        // These decide who signs in, and with which role. Without a sign-in rule, its clients may match a wider one.
        Command::CreateToken(CreateToken { role, .. }) | Command::PutToken(PutToken { role, .. }) => {
            *role == Role::Admin
        }
        Command::PutIdentityProvider { .. }
        | Command::PutSignInRule { .. }
        | Command::DeleteSignInRule(_)
        | Command::PutGitLab { .. } => true,

        // Responses to an incident do exactly what they name, and must stay fast.
        Command::ChangeDecisions { .. }
        | Command::AcceptRepository { .. }
        | Command::VoidResults(_)
        | Command::RevokeToken(_)
        | Command::RotateToken { .. }
        | Command::SetAdminToken(_)
        | Command::RetireSigningKey(_)
        | Command::SignOut { .. } => false,

        // These delete exactly what they name, and nothing takes its place. `examine_purge` examines purges.
        Command::DeleteGroup(_)
        | Command::ReleasePrefix(_)
        | Command::DeleteIdentityProvider(_)
        | Command::DeleteGitLab
        | Command::PurgeRegistry(_)
        | Command::PurgeUpstream(_)
        | Command::PurgeEntry(_)
        | Command::ForgetSources { .. }
        | Command::CreateCleanupPolicy { .. }
        | Command::UpdateCleanupPolicy(_)
        | Command::DeleteCleanupPolicy(_)
        | Command::RemoveGateways(_) => false,

        // These affect no pull and no sign-in.
        Command::CreateGroup(_)
        | Command::CreateRegistry(_)
        | Command::CreateUnlinkedUpstream { .. }
        | Command::ChangeWebhook { .. }
        | Command::AddSigningKey { .. }
        | Command::ResealSigningKey { .. }
        | Command::ResealCredentials { .. } => false,

        // Servers and workers send these in the course of their work.
        Command::Bootstrap(_)
        | Command::CreateAutomaticUpstream { .. }
        | Command::ExpireAutomaticUpstream { .. }
        | Command::ConfirmDigest { .. }
        | Command::SetRejection { .. }
        | Command::RecordPlatforms { .. }
        | Command::DemoteImages { .. }
        | Command::LimitFacts { .. }
        | Command::QueueChecks(_)
        | Command::ClaimCheck { .. }
        | Command::ExtendClaim(_)
        | Command::ReportCheck(_)
        | Command::AddNotices(_)
        | Command::RecordDelivery(_)
        | Command::RecordTokenUses(_)
        | Command::EvictUnused { .. }
        | Command::DropUnused { .. }
        | Command::OpenSession(_)
        | Command::EndSessions(_)
        | Command::ExpireSessions(_)
        | Command::Acquire(_)
        | Command::Release { .. }
        | Command::Complete(_)
        | Command::RecordAccess(_)
        | Command::EvictObjects(_)
        | Command::RetireObjects { .. }
        | Command::ForgetRetired { .. }
        | Command::DropInvalidated
        | Command::Sweep(_)
        | Command::RecordRoute(..)
        | Command::RecordSource { .. }
        | Command::DeriveSources
        | Command::MigrateRecords
        | Command::RecordUsage { .. }
        | Command::RecordStories(_)
        | Command::RecordMarks(_)
        | Command::RecordStatistics(_) => false,
    }
}

impl Call {
    pub(crate) fn examiner(&self) -> Examiner {
        Examiner::new(self.common.clone(), self.caller.clone())
    }

    pub(super) fn must_examine(&self, command: &Command) -> bool {
        // A call that accepts every hazard still has to know which sources to forget.
        if self.accepted.is_all() { !self.keeps_sources && may_displace(command) } else { may_be_hazardous(command) }
    }

    /// The private names that lose their sources, if the caller accepts that.
    async fn displaced_by(
        &self,
        command: &Command,
        examiner: &mut Examiner,
        [before, after]: [&Configuration; 2],
    ) -> Vec<Displacement> {
        if self.keeps_sources || !may_displace(command) {
            return Vec::new();
        }
        examiner.displaced(before, after).await
    }

    /// All hazards of a change from one configuration to another. `displaced` are the private names whose sources it
    /// would forget.
    pub(crate) async fn hazards_between(
        &self,
        examiner: &mut Examiner,
        [before, after]: [&Configuration; 2],
        displaced: &[Displacement],
        open_shared_upstreams: bool,
    ) -> Result<Vec<Hazard>, ApiError> {
        let mut hazards = examiner.hazards(before, after, displaced, open_shared_upstreams).await?;
        hazards.extend(self.pins_lost_between(before, after).await?);
        Ok(hazards)
    }

    /// Proposes a command, unless it has hazards that the call does not accept.
    pub(super) async fn examine_and_propose(
        &self,
        command: &Command,
        open_shared_upstreams: bool,
        based_on: Option<Revision>,
    ) -> Result<Examined, ApiError> {
        let meta = &self.common.meta;
        let mut examiner = self.examiner();

        for attempt in 0..EXAMINATIONS_MAX {
            // After a conflict, only the leader is sure to have the change that caused it.
            let consistency = if attempt == 0 { Consistency::Local } else { Consistency::Linearizable };
            let before = meta.configuration(consistency).await?;
            let proposal = Proposal { at: self.now(), command: self.limited(command, open_shared_upstreams, None) };
            let DryRun { configuration: after, outcome } =
                *meta.query(&DryRunQuery(vec![proposal]), Consistency::Local).await?;
            if after.revision > before.revision {
                continue;
            }

            let displaced = self.displaced_by(command, &mut examiner, [&before, &after]).await;
            if !self.accepted.is_all() {
                let mut hazards =
                    self.hazards_between(&mut examiner, [&before, &after], &displaced, open_shared_upstreams).await?;
                hazards.retain(|hazard| !self.accepted.accepts(hazard));
                if !hazards.is_empty() {
                    return Err(ApiError::Hazards(hazards));
                }
            }

            // A command that the dry run has refused is proposed too, which gives the reason and an audit record.
            let revision = based_on.map_or(before.revision, |read| read.min(before.revision));
            let applied = meta.propose(self.limited(command, open_shared_upstreams, Some(revision))).await;

            // If the command's own condition has failed, only its handler can build a new one.
            let is_outdated = based_on.is_some() || outcome == Err(Refusal::Changed);
            if is_outdated || applied != Err(MetaError::Refused(Refusal::Changed)) {
                return Ok(Examined { before, applied, displaced });
            }
        }
        Err(ApiError::Changed)
    }

    /// Fails if the state machine would refuse a command. Changes nothing.
    pub(crate) async fn dry_run(&self, command: &Command) -> Result<(), ApiError> {
        let proposal = Proposal { at: self.now(), command: self.limited(command, false, None) };
        self.common.newest_available(&DryRunQuery(vec![proposal])).await?.outcome?;
        Ok(())
    }

    /// The configuration that a command would lead to. Changes nothing.
    pub(crate) async fn configuration_after(&self, command: &Command) -> Result<Configuration, ApiError> {
        let proposal = Proposal { at: self.now(), command: self.limited(command, false, None) };
        Ok(self.common.newest_available(&DryRunQuery(vec![proposal])).await?.configuration)
    }
}
