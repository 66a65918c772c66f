//! Commands: domain ↔ protobuf.

use super::codec::{DecodeError, Record};
use super::field_types::WireField;
use crate::cache::entry::TagKey;
use crate::cache::lease::AcquireRequest;
use crate::configuration::registry::{GroupId, GroupRef};
use crate::configuration::upstream::AutomaticLimits;
use crate::epoch::Revision;
use crate::image::name::Reference;
use crate::metadata::command::{Bootstrap, Command, Proposal, PutToken};
use crate::metadata::fleet::Registration;
use crate::pb::meta::v1 as pb;
use crate::time::Timestamp;

variant_by_variant! {
    Command => proposal::Command;
    messages {
        [Command::Bootstrap(Bootstrap { group_path, registry_name, upstreams, auto_upstreams })] =
            Bootstrap { group_path, registry_name, upstreams, auto_upstreams },
        [Command::CreateGroup(path)] = CreateGroup { path },
        [Command::DeleteGroup(id)] = DeleteGroup { id },
        [Command::ChangeRules { group, rules, unpinned, if_rules }] = ChangeRules { group, rules, unpinned, if_rules },
        [Command::ChangeTeams { group, teams }] = ChangeTeams { group, teams },
        [Command::ChangeDecisions { group, add, remove, hold, removes_only_local }] =
            ChangeDecisions { group, add, remove, hold, removes_only_local },
        [Command::AcceptRepository { group, name, all_groups }] = AcceptRepository { group, name, all_groups },
        [Command::ConfirmDigest { group, entry, digest }] = ConfirmDigest { group, entry, digest },
        [Command::SetRejection { upstream, repository, is_rejected }] =
            SetRejection { upstream, repository, is_rejected },
        [Command::LimitFacts { group, limit, after }] = LimitFacts { group, limit, after },
        [Command::QueueChecks(runs)] = QueueChecks { runs },
        [Command::ClaimCheck { group, check, worker, all_groups }] = ClaimCheck { group, check, worker, all_groups },
        [Command::ChangeWebhook { group, name, webhook }] = ChangeWebhook { group, name, webhook },
        [Command::ReleasePrefix(prefix)] = ReleasePrefix { prefix },
        [Command::DeleteRegistry(id)] = DeleteRegistry { id },
        [Command::PurgeRegistry(id)] = PurgeRegistry { id },

        [Command::CreateUpstream { registry, settings, at_most }] = CreateUpstream { registry, settings, at_most },
        [Command::CreateAutomaticUpstream { registry, settings, limits: AutomaticLimits { per_client, per_group, total } }] =
            CreateAutomaticUpstream { registry, settings, per_client, per_group, total },
        [Command::ExpireAutomaticUpstream { id, unused_since, protected }] =
            ExpireAutomaticUpstream { id, unused_since, protected },
        [Command::CreateUnlinkedUpstream { group, settings }] = CreateUnlinkedUpstream { group, settings },
        [Command::UpdateUpstream { id, settings, if_updated_at }] = UpdateUpstream { id, settings, if_updated_at },
        [Command::DeleteUpstream(id)] = DeleteUpstream { id },
        [Command::PurgeUpstream(id)] = PurgeUpstream { id },
        [Command::PurgeEntry(entry)] = PurgeEntry { entry },
        [Command::Link { registry, upstream, at_most, across_groups }] =
            CreateLink { registry, upstream, at_most, across_groups },
        [Command::ReplaceLinks { registry, upstreams, at_most, across_groups }] =
            ReplaceLinks { registry, upstreams, at_most, across_groups },
        [Command::MoveLink { id, position }] = MoveLink { id, position },
        [Command::Unlink(id)] = DeleteLink { id },

        [Command::PutToken(PutToken { name, hash, group, role, expires_at })] =
            PutToken { name, hash, group, role, expires_at },
        [Command::SetAdminToken(hash)] = SetAdminToken { hash },
        [Command::SignOut { owner, ends_at }] = SignOut { owner, ends_at },
        [Command::RotateToken { id, hash, expires_at, overlap }] = RotateToken { id, hash, expires_at, overlap },
        [Command::RevokeToken(id)] = RevokeToken { id },
        [Command::RecordTokenUses(uses)] = RecordTokenUses { uses },
        [Command::AddSigningKey { sealed, public, newest }] = AddSigningKey { sealed, public, newest },
        [Command::RetireSigningKey(id)] = RetireSigningKey { id },
        [Command::ResealSigningKey { id, sealed }] = ResealSigningKey { id, sealed },
        [Command::ResealCredentials { upstream, password, id, if_updated_at }] =
            ResealCredentials { upstream, password, id, if_updated_at },
        [Command::PutIdentityProvider { id, settings, at_most }] = PutIdentityProvider { id, settings, at_most },
        [Command::DeleteIdentityProvider(id)] = DeleteIdentityProvider { id },
        [Command::PutSignInRule { id, settings, at_most }] = PutSignInRule { id, settings, at_most },
        [Command::DeleteSignInRule(id)] = DeleteSignInRule { id },
        [Command::PutGitLab { url, rules }] = PutGitlab as PutGitLab { url, rules },
        [Command::DeleteGitLab] = DeleteGitlab as DeleteGitLab {},

        [Command::CreateCleanupPolicy { group, settings }] = CreateCleanupPolicy { group, settings },
        [Command::DeleteCleanupPolicy(group)] = DeleteCleanupPolicy { group },
        [Command::EvictUnused { region, group, protected, confirmed }] =
            EvictUnused { region, group, protected, confirmed },
        [Command::DropUnused { group, upstream, unused_since, drops_tags, spares_protected, after }] =
            DropUnused { group, upstream, unused_since, drops_tags, spares_protected, after },

        [Command::OpenSession(Registration { gateway, region, address, version })] =
            OpenSession { gateway, region, address, version },
        [Command::EndSessions(ids)] = EndSessions { ids },
        [Command::ExpireSessions(ids)] = ExpireSessions as EndSessions { ids },
        [Command::RemoveGateways(gateways)] = RemoveGateways { gateways },
        [Command::Acquire(AcquireRequest { session, key, entry, upstream_epoch, region, unreadable })] =
            Acquire { session, key, entry, upstream_epoch, region, unreadable },
        [Command::Release { key, token }] = Release { key, token },

        [Command::RecordRoute(TagKey { registry, repository, tag }, route)] =
            RecordRoute { registry, repository, tag, route },
        [Command::RecordUsage { region, touches }] = RecordUsage { region, touches },
        [Command::RecordPlatforms { group, name, platforms }] = RecordPlatforms { group, name, platforms },
        [Command::DemoteImages { region, upstream, repository, digests }] =
            DemoteImages { region, upstream, repository, digests },
        [Command::RecordStories(stories)] = RecordStories { stories },
        [Command::RetireObjects { region, objects }] = RetireObjects { region, objects },
        [Command::ForgetRetired { region, objects }] = ForgetRetired { region, objects },
        [Command::DropInvalidated] = DropInvalidated {},
        [Command::RecordSource { key, source, replaces, limit }] = RecordSource { key, source, replaces, limit },
        [Command::ForgetSources { registry, repositories }] = ForgetSources { registry, repositories },
        [Command::DeriveSources] = DeriveSources {},
        [Command::MigrateRecords] = MigrateRecords {},
        [Command::Sweep(confirmed)] = Sweep { confirmed },
    }
    values {
        [Command::CreateRegistry(create)] = CreateRegistry(create),
        [Command::UpdateRegistry(update)] = UpdateRegistry(update),
        [Command::CreateToken(create)] = CreateToken(create),
        [Command::UpdateCleanupPolicy(update)] = UpdateCleanupPolicy(update),
        [Command::Complete(completion)] = Complete(completion),
        [Command::RecordAccess(access)] = RecordAccess(access),
        [Command::EvictObjects(eviction)] = EvictObjects(eviction),
        [Command::ExtendClaim(claim)] = ExtendClaim(claim),
        [Command::VoidResults(void)] = VoidResults(void),
        [Command::ReportCheck(report)] = ReportCheck(report),
        [Command::RecordStatistics(rows)] = RecordStatistics(rows),
        [Command::RecordMarks(marks)] = RecordMarks(marks),
        [Command::AddNotices(notices)] = AddNotices(notices),
        [Command::RecordDelivery(step)] = RecordDelivery(step),
    }
    to {
        // `Within` wraps another command. Its other fields are encoded in the enclosing `Proposal` message, so only the
        // wrapped command is encoded here.
        Command::Within { command, .. } => WireField::to_wire(&**command),
        Command::Transaction(commands) => {
            let step = |command: &Command| pb::Proposal { command: command.to_wire(), ..pb::Proposal::default() };
            pb::proposal::Command::Transaction(pb::Transaction { commands: commands.iter().map(step).collect() })
        }
    }
    from {
        pb::proposal::Command::Transaction(m) => {
            let command = |step: pb::Proposal| Command::from_wire(step.command, "Transaction", "commands");
            Command::Transaction(m.commands.into_iter().map(command).collect::<Result<_, _>>()?)
        }
    }
}

variant_by_variant! {
    Reference => reference::Kind in Reference.kind;
    values {
        [Reference::Tag(tag)] = Tag(tag),
        [Reference::Digest(digest)] = Digest(digest),
    }
}

variant_by_variant! {
    GroupRef => create_registry::Group;
    values {
        [GroupRef::Path(path)] = GroupPath(path),
    }
    to {
        GroupRef::Id(id) => pb::create_registry::Group::GroupId(id.0),
    }
    from {
        pb::create_registry::Group::GroupId(id) => {
            GroupRef::Id(GroupId::from_number(id).ok_or(DecodeError::field("CreateRegistry", "group"))?)
        }
    }
}

impl Record for Proposal {
    type Message = pb::Proposal;

    fn to_message(&self) -> pb::Proposal {
        let plain = pb::Proposal { at: self.at.0, command: self.command.to_wire(), ..pb::Proposal::default() };
        match self.command {
            Command::Within {
                quota,
                open_shared_upstreams,
                if_unchanged_since,
                remembers_removals,
                keeps_cooldowns,
                searched_max,
                ..
            } => pb::Proposal {
                quota: Some(quota.to_message()),
                open_shared_upstreams,
                if_unchanged_since: if_unchanged_since.map(|revision| revision.0),
                remembers_removals,
                keeps_cooldowns,
                searched_max: searched_max.to_wire(),
                ..plain
            },
            _ => plain,
        }
    }

    fn from_message(m: pb::Proposal) -> Result<Self, DecodeError> {
        let command = Command::from_wire(m.command, "Proposal", "command")?;
        let command = match m.quota {
            Some(quota) => Command::Within {
                quota: Record::from_message(quota)?,
                open_shared_upstreams: m.open_shared_upstreams,
                if_unchanged_since: m.if_unchanged_since.map(Revision),
                remembers_removals: m.remembers_removals,
                keeps_cooldowns: m.keeps_cooldowns,
                searched_max: WireField::from_wire(m.searched_max, "Proposal", "searched_max")?,
                command: Box::new(command),
            },
            None => command,
        };
        Ok(Self { at: Timestamp(m.at), command })
    }
}
