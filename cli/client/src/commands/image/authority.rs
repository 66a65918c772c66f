//! Tells how far a decision in some group reaches, and whether the caller can lift it. The server enforces this. The commands
//! need it to name the next step.

use anyhow::ensure;
use roadstead_api::{GroupName, Role, v1};
use roadstead_cli_common::api::Api;

use crate::error::Result;

/// The caller's standing in one group.
pub(super) struct Authority {
    pub(super) has_groups: bool,
    pub(super) is_admin: bool,
    /// Whether the group is the company, and other groups exist.
    pub(super) binds_others: bool,
    /// Whether the group is the company, and the caller belongs to another one.
    is_outsider: bool,
}

impl Authority {
    pub(super) async fn over(api: &Api, group: &GroupName) -> Result<Self> {
        let caller = api.call("identify the caller", v1::WHOAMI).await?;
        let has_groups = !caller.is_only_group;
        Ok(Self {
            has_groups,
            is_admin: caller.role == Role::Admin,
            binds_others: has_groups && group.is_company(),
            is_outsider: group.is_company() && !GroupName::Id(caller.group_id).is_company(),
        })
    }

    /// Whether the group's recalls and holds can be ended only by an admin, and the caller is not one.
    pub(super) fn needs_admin(&self) -> bool {
        self.binds_others && !self.is_admin
    }

    /// Fails if another group's maintainer acts for the company, to whom the server would deny that the group exists.
    pub(super) fn ensure_may(&self, action: &str) -> Result<()> {
        ensure!(
            self.is_admin || !self.is_outsider,
            "only an admin can {action} for the group `default`; ask one to run this command"
        );
        Ok(())
    }
}
