//! Decides which objects a caller may read and change: those of its own group (tenant), unless it is an admin. An
//! upstream that several groups use is controlled by its owner alone.

use roadstead_api::{self as api, GroupName};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Group, GroupId, Registry, RegistryId, UpstreamId};
use roadstead_proto::configuration::upstream::Upstream;

use super::{Call, find_group};
use crate::error::ApiError;

impl Call {
    /// Checks that the caller can see the group (else 404) and has the role that the endpoint requires (else 403).
    pub(crate) fn authorise(&self, group: GroupId) -> Result<(), ApiError> {
        // Remembers the group for the audit record. Only the first group that a call checks is kept, because that is
        // the group of the changed object.
        let _ = self.about.set(group);
        if !self.caller.can_see(group) {
            Err(ApiError::NotFound)
        } else if !self.caller.has_role(self.role, group) {
            Err(ApiError::Forbidden)
        } else {
            Ok(())
        }
    }

    /// The group in the path, if the caller is authorised for it.
    pub(crate) fn group(&self, configuration: &Configuration) -> Result<Group, ApiError> {
        let group = find_group(configuration, &self.group_name()?)?;
        self.authorise(group.id)?;
        Ok(group.clone())
    }

    /// The group whose objects are listed: the requested one, else the caller's own. `None` means all groups, for
    /// admins.
    pub(crate) fn listed_group(
        &self,
        configuration: &Configuration,
        requested: Option<&GroupName>,
    ) -> Result<Option<GroupId>, ApiError> {
        let group = match requested {
            Some(name) => find_group(configuration, name)?.id,
            None if self.is_admin() => return Ok(None),
            None => self.caller.group,
        };

        // This check is needed even for the caller's own group, because it also checks the caller's role. For example,
        // the audit log requires the maintainer role.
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

    /// The registry in the path, if the caller is authorised for it.
    pub(crate) async fn registry_in_path(&self) -> Result<Registry, ApiError> {
        let configuration = self.configuration().await?;
        self.registry(&configuration, self.id())
    }

    /// The upstream in the path, if the caller is authorised for it.
    pub(crate) async fn upstream_in_path(&self) -> Result<Upstream, ApiError> {
        let configuration = self.configuration().await?;
        self.upstream(&configuration, self.id())
    }

    /// Converts an upstream to its API form. The caller's group must own or use the upstream. The user name is removed
    /// if the caller cannot see the owning group.
    pub(crate) fn shown_upstream(&self, upstream: &Upstream) -> api::Upstream {
        let shown = api::Upstream::from(upstream);
        if self.caller.can_see(upstream.group) { shown } else { api::Upstream { username: None, ..shown } }
    }
}
