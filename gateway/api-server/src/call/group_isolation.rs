//! Decides which objects a caller may read and change: those of its own group (tenant), unless it is an admin. An
//! upstream that several groups use is controlled by its owner, as far as the policy of the others does not depend on it.

use roadstead_api::{self as api, GroupName};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::decision::DigestDecision;
use roadstead_proto::configuration::registry::{Group, GroupId, Registry, RegistryId, UpstreamId};
use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings};
use roadstead_proto::metadata::command::Command;

use super::{Call, company, find_group};
use crate::error::ApiError;

impl Call {
    /// Whether the caller may make this call for any group. An admin may make every call, and a global auditor those
    /// that require the auditor role.
    pub(crate) fn covers_all_groups(&self) -> bool {
        self.is_admin() || (self.role == Role::Auditor && self.caller.role.audits_all_groups())
    }

    /// Checks that the caller can see the group (else 404) and has the role that the endpoint requires (else 403).
    pub(crate) fn authorise(&self, group: GroupId) -> Result<(), ApiError> {
        // Remembers the group for the audit record. Only the first group that a call checks is kept, because that is
        // the group of the changed object.
        let _ = self.about.set(group);
        if self.covers_all_groups() {
            Ok(())
        } else if !self.caller.can_see(group) {
            Err(ApiError::NotFound)
        } else if !self.caller.has_role(self.role, group) {
            Err(ApiError::Forbidden)
        } else {
            Ok(())
        }
    }

    /// The group with this ID or path, if the caller is authorised for it.
    pub(crate) fn group(&self, configuration: &Configuration, name: &GroupName) -> Result<Group, ApiError> {
        let group = find_group(configuration, name)?;
        self.authorise(group.id)?;
        Ok(group.clone())
    }

    /// The group whose objects are listed: the requested one, else the caller's own. `None` means all groups.
    pub(crate) fn listed_group(
        &self,
        configuration: &Configuration,
        requested: Option<&GroupName>,
    ) -> Result<Option<GroupId>, ApiError> {
        let group = match requested {
            Some(name) => find_group(configuration, name)?.id,
            None if self.covers_all_groups() => return Ok(None),
            None => self.caller.group,
        };

        // This check is needed even for the caller's own group, because it also checks the caller's role. For example,
        // the audit log requires the auditor role.
        self.authorise(group)?;
        Ok(Some(group))
    }

    /// The registry with this number, if the caller is authorised for it.
    pub(crate) fn registry(&self, configuration: &Configuration, id: u64) -> Result<Registry, ApiError> {
        let registry = configuration.registry(RegistryId(id)).ok_or(ApiError::NotFound)?;
        self.authorise(registry.group)?;
        Ok(registry.clone())
    }

    /// The upstream with this number, if the caller is authorised for it.
    pub(crate) fn upstream(&self, configuration: &Configuration, id: u64) -> Result<Upstream, ApiError> {
        let upstream = configuration.upstream(UpstreamId(id)).ok_or(ApiError::NotFound)?;
        self.authorise(upstream.group)?;
        Ok(upstream.clone())
    }

    /// Reads a group from the current configuration, if the caller is authorised for it.
    pub(crate) async fn load_group(&self, name: &GroupName) -> Result<Group, ApiError> {
        let configuration = self.configuration().await?;
        self.group(&configuration, name)
    }

    /// Reads a registry from the current configuration, if the caller is authorised for it.
    pub(crate) async fn load_registry(&self, id: u64) -> Result<Registry, ApiError> {
        let configuration = self.configuration().await?;
        self.registry(&configuration, id)
    }

    /// Reads an upstream from the current configuration, if the caller is authorised for it.
    pub(crate) async fn load_upstream(&self, id: u64) -> Result<Upstream, ApiError> {
        let configuration = self.configuration().await?;
        self.upstream(&configuration, id)
    }

    /// Refuses a command with which a maintainer would change the policy of other groups, or evade the company's.
    pub(super) async fn protect_other_groups(&self, command: &Command) -> Result<(), ApiError> {
        if self.is_admin() || !company::may_need_admin(command) {
            return Ok(());
        }

        let configuration = self.configuration().await?;
        check_shared_upstream(&configuration, command)?;
        company::check(&configuration, command, self.caller.group, self.now())
    }

    /// Whether a group that is created at this moment could take away the caller's right to give a command. A transaction is
    /// committed only if the configuration is unchanged anyway.
    pub(super) fn may_bind_other_groups(&self, command: &Command) -> bool {
        let is_company_maintainer = !self.is_admin() && self.caller.group == GroupId::COMPANY;
        let is_purge = matches!(command, Command::PurgeEntry(_));
        is_company_maintainer && !self.is_in_transaction() && !is_purge && company::may_need_admin(command)
    }

    /// Whether the caller may see a decision. The company's may have the names of repositories that are private to itself,
    /// or to the one group that they are limited to.
    pub(crate) fn may_see_decision(&self, decision: &DigestDecision) -> bool {
        self.covers_all_groups()
            || decision.name.is_none()
            || decision.only_in.or(decision.group) == Some(self.caller.group)
    }

    /// Converts an upstream to its API form. The caller's group must own or use the upstream. The user name is removed
    /// if the caller cannot see the owning group.
    pub(crate) fn shown_upstream(&self, upstream: &Upstream) -> api::Upstream {
        let shown = api::Upstream::from(upstream);
        if self.caller.can_see(upstream.group) { shown } else { api::Upstream { username: None, ..shown } }
    }
}

/// Refuses a command with which the owner of a shared upstream would weaken the policy of the other groups.
fn check_shared_upstream(configuration: &Configuration, command: &Command) -> Result<(), ApiError> {
    let id = match command {
        Command::UpdateUpstream { id, .. } | Command::DeleteUpstream(id) => *id,
        Command::PurgeEntry(entry) if entry.reference.tag().is_some() => entry.upstream,
        _ => return Ok(()),
    };
    let Some(upstream) = configuration.upstream(id).filter(|upstream| configuration.is_shared(upstream)) else {
        return Ok(());
    };

    let (field, reason) = match command {
        Command::UpdateUpstream { settings, .. } => match reserved_setting(upstream, settings) {
            Some(field) => (field, "can only be changed by an admin"),
            None => return Ok(()),
        },
        // The names would pass to other upstreams, which the rules for this one do not cover.
        Command::DeleteUpstream(_) => ("base", "only an admin can delete the upstream"),
        // Cooldowns and recalls fall back on the history that is deleted with the tag.
        _ => ("base", "only an admin can delete a tag and its history"),
    };
    Err(ApiError::field(field, format_args!("{reason}, because other groups use this upstream")))
}

/// The first changed setting that decides which image names an upstream serves in other groups, or which full names
/// those images have there. The rules and decisions of these groups match on the full names.
fn reserved_setting(upstream: &Upstream, new: &UpstreamSettings) -> Option<&'static str> {
    let old = &upstream.settings;
    if old.url.as_str() != new.url.as_str() {
        return Some("url");
    }
    let approved = [old, new].map(|settings| settings.stands_for.as_ref().filter(|_| settings.approved.stands_for));
    if approved[0] != approved[1] {
        return Some("stands_for");
    }
    // In the other groups, the company's rules also match the host that the upstream has in its own.
    if old.host() != new.host() {
        return Some(if old.stands_for == new.stands_for { "name" } else { "stands_for" });
    }
    if !new.shared_policy().owns_the_same(&old.shared_policy()) {
        return Some("owns");
    }
    (old.host_only != new.host_only).then_some("host_only")
}
