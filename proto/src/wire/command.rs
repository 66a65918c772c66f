//! Commands: domain ↔ protobuf, as one table for both directions.

use super::codec::{DecodeError, Record};
use super::field_types::WireField;
use super::fields::required;
use super::lease::{access_by_head_from, access_by_head_to, completion_from, completion_to};
use super::{configure, identity};
use crate::cache::entry::{Route, TagKey};
use crate::cache::lease::AcquireRequest;
use crate::configuration::ConfigurationQuota;
use crate::metadata::command::{Bootstrap, Command, Proposal, PutToken};
use crate::metadata::fleet::Registration;
use crate::pb::meta::v1 as pb;
use crate::pb::meta::v1::proposal::Command as Pb;
use crate::time::Timestamp;

/// Defines `command_to` and `command_from`, each as one exhaustive `match`.
///
/// A row of `both` is `[command] = Message { fields }`. The command is a pattern when encoding and an expression when
/// decoding. It names its values as the message names its fields, and [`WireField`] converts each of them. `to` and
/// `from` are ordinary match arms for the other commands.
macro_rules! conversions {
    (
        both { $([$($command:tt)*] = $message:ident { $($field:ident),* },)* }
        to { $($to:tt)* }
        from { $($from:tt)* }
    ) => {
        fn command_to(command: &Command) -> Pb {
            match command {
                $($($command)* => Pb::$message(pb::$message { $($field: WireField::to_wire($field)),* }),)*
                $($to)*
            }
        }

        fn command_from(command: Pb) -> Result<Command, DecodeError> {
            Ok(match command {
                $(Pb::$message(pb::$message { $($field),* }) => {
                    $(let $field = WireField::from_wire($field, stringify!($message), stringify!($field))?;)*
                    $($command)*
                })*
                $($from)*
            })
        }
    };
}

conversions! {
    both {
        [Command::Bootstrap(Bootstrap { group_path, registry_name, upstreams })] =
            Bootstrap { group_path, registry_name, upstreams },
        [Command::CreateGroup(path)] = CreateGroup { path },
        [Command::DeleteGroup(id)] = DeleteGroup { id },
        [Command::ReleasePrefix(prefix)] = ReleasePrefix { prefix },
        [Command::DeleteRegistry(id)] = DeleteRegistry { id },
        [Command::PurgeRegistry(id)] = PurgeRegistry { id },

        [Command::CreateUpstream { registry, settings, at_most }] = CreateUpstream { registry, settings, at_most },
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
        [Command::RevokeToken(id)] = RevokeToken { id },
        [Command::RecordTokenUses(uses)] = RecordTokenUses { uses },
        [Command::AddSigningKey { sealed, public, newest }] = AddSigningKey { sealed, public, newest },
        [Command::RetireSigningKey(id)] = RetireSigningKey { id },
        [Command::ResealSigningKey { id, sealed }] = ResealSigningKey { id, sealed },
        [Command::ResealCredentials { upstream, password, id, if_updated_at }] =
            ResealCredentials { upstream, password, id, if_updated_at },
        [Command::PutIdentityProvider { id, settings, at_most }] = PutIdentityProvider { id, settings, at_most },
        [Command::DeleteIdentityProvider(id)] = DeleteIdentityProvider { id },
        [Command::PutClaimRule { id, settings, at_most }] = PutClaimRule { id, settings, at_most },
        [Command::DeleteClaimRule(id)] = DeleteClaimRule { id },

        [Command::CreateCleanupPolicy { group, settings }] = CreateCleanupPolicy { group, settings },
        [Command::DeleteCleanupPolicy(group)] = DeleteCleanupPolicy { group },
        [Command::BeginCleanup { group, keep: keep_seconds }] = BeginCleanup { group, keep_seconds },
        [Command::DropUnused { group, run, confirmed }] = DropUnused { group, run, confirmed },

        [Command::OpenSession(Registration { gateway, region, address, version })] =
            OpenSession { gateway, region, address, version },
        [Command::EndSessions(ids)] = EndSessions { ids },
        [Command::Acquire(AcquireRequest { session, key, entry, upstream_epoch, region, unreadable })] =
            Acquire { session, key, entry, upstream_epoch, region, unreadable },
        [Command::Release { key, token }] = Release { key, token },

        [Command::RecordUsage { region, touches }] = RecordUsage { region, touches },
        [Command::RecordStories(stories)] = RecordStories { stories },
        [Command::RecordStatistics(rows)] = RecordStatistics { rows },
        [Command::RetireObjects { region, objects }] = RetireObjects { region, objects },
        [Command::ForgetRetired { region, objects }] = ForgetRetired { region, objects },
        [Command::DropInvalidated] = DropInvalidated {},
        [Command::Sweep(confirmed)] = Sweep { confirmed },
    }
    to {
        // The limits are fields of the proposal.
        Command::Within { command, .. } => command_to(command),
        Command::CreateRegistry(create) => Pb::CreateRegistry(configure::create_registry_to(create)),
        Command::UpdateRegistry(update) => Pb::UpdateRegistry(configure::update_registry_to(update)),
        Command::CreateToken(create) => Pb::CreateToken(create.to_message()),
        Command::PutGitLab { url, rules } => {
            Pb::PutGitlab(pb::PutGitLab { url: url.as_str().to_owned(), rules: identity::project_rules_to(rules) })
        }
        Command::DeleteGitLab => Pb::DeleteGitlab(pb::DeleteGitLab {}),
        Command::UpdateCleanupPolicy(update) => Pb::UpdateCleanupPolicy(update.to_message()),
        Command::EndCleanup(end) => Pb::EndCleanup(end.to_message()),
        Command::Complete(completion) => Pb::Complete(completion_to(completion)),
        Command::RecordAccess(confirmed) => Pb::RecordAccess(access_by_head_to(confirmed)),
        Command::EvictObjects(eviction) => Pb::EvictObjects(eviction.to_message()),
        Command::RecordRoute(key, route) => {
            let pb::TagQuery { registry, repository, tag } = key.to_message();
            Pb::RecordRoute(pb::RecordRoute { registry, repository, tag, route: Some(route.to_message()) })
        }
    }
    from {
        Pb::CreateRegistry(m) => Command::CreateRegistry(configure::create_registry_from(m)?),
        Pb::UpdateRegistry(m) => Command::UpdateRegistry(configure::update_registry_from(m)?),
        Pb::CreateToken(m) => Command::CreateToken(Record::from_message(m)?),
        Pb::PutGitlab(m) => Command::PutGitLab {
            url: identity::url(&m.url, "PutGitLab")?,
            rules: identity::project_rules_from(m.rules)?,
        },
        Pb::DeleteGitlab(pb::DeleteGitLab {}) => Command::DeleteGitLab,
        Pb::UpdateCleanupPolicy(m) => Command::UpdateCleanupPolicy(Record::from_message(m)?),
        Pb::EndCleanup(m) => Command::EndCleanup(Record::from_message(m)?),
        Pb::Complete(m) => Command::Complete(completion_from(m)?),
        Pb::RecordAccess(m) => Command::RecordAccess(access_by_head_from(m)?),
        Pb::EvictObjects(m) => Command::EvictObjects(Record::from_message(m)?),
        Pb::RecordRoute(pb::RecordRoute { registry, repository, tag, route }) => Command::RecordRoute(
            TagKey::from_message(pb::TagQuery { registry, repository, tag })?,
            Route::from_message(required(route, "RecordRoute", "route")?)?,
        ),
    }
}

impl Record for Proposal {
    type Message = pb::Proposal;

    fn to_message(&self) -> pb::Proposal {
        let (quota, open_shared_upstreams) = match self.command {
            Command::Within { quota, open_shared_upstreams, .. } => {
                let quota = pb::ConfigurationQuota { per_group: quota.per_group, total: quota.total };
                (Some(quota), open_shared_upstreams)
            }
            _ => (None, false),
        };
        pb::Proposal { at: self.at.0, command: Some(command_to(&self.command)), quota, open_shared_upstreams }
    }

    fn from_message(m: pb::Proposal) -> Result<Self, DecodeError> {
        let command = command_from(required(m.command, "Proposal", "command")?)?;
        let command = match m.quota {
            Some(quota) => Command::Within {
                quota: ConfigurationQuota { per_group: quota.per_group, total: quota.total },
                open_shared_upstreams: m.open_shared_upstreams,
                command: Box::new(command),
            },
            None => command,
        };
        Ok(Self { at: Timestamp(m.at), command })
    }
}
