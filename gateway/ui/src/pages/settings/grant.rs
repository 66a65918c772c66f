//! The form fields for the group and the role that a token or a rule gives.

use roadstead_api::{Group, GroupName, Role};

use crate::error::{PageError, Result};
use crate::visit::Visit;

/// The options of the field `role`.
pub const ROLES: &[(&str, &str)] = &[
    ("reader", "Reader – can pull images and view reports"),
    ("auditor", "Auditor – can also read the audit log"),
    ("global_auditor", "Global auditor – can read the audit log of the whole installation"),
    ("maintainer", "Maintainer – can read the audit log, and change registries and policy"),
    ("admin", "Admin – has full access"),
];

/// Reads the fields `group_id` and `role` of a form. They default to the visitor's group and the reader role.
pub fn group_and_role(visit: &Visit) -> Result<(GroupName, Role)> {
    let group =
        visit.form.optional("group_id").map_or(GroupName::Id(visit.caller.group_id), |text| text.as_str().into());
    let Some(name) = visit.form.optional("role") else { return Ok((group, Role::Reader)) };
    Ok((
        group,
        name.parse()
            .map_err(|()| PageError::field("role", "must be reader, auditor, global_auditor, maintainer or admin"))?,
    ))
}

/// The groups that the visitor sees, by ID.
pub struct Groups(pub Vec<Group>);

impl Groups {
    pub async fn read(visit: &Visit) -> Result<Self> {
        visit.groups().await.map(Self)
    }

    /// Whether there is more than one group. Pages mention groups only if there is.
    pub fn are_several(&self) -> bool {
        self.0.len() > 1
    }

    /// Whether `id` is the group that was created with the cluster. That group holds the admin token and cannot be
    /// deleted.
    pub fn is_first(&self, id: &u64) -> bool {
        self.0.first().is_some_and(|group| group.id == *id)
    }

    pub fn path(&self, id: &u64) -> String {
        match self.0.iter().find(|group| group.id == *id) {
            Some(group) => group.path.clone(),
            None => id.to_string(),
        }
    }

    pub fn path_of(&self, name: &GroupName) -> String {
        match name {
            GroupName::Id(id) => self.path(id),
            GroupName::Path(path) => path.clone(),
        }
    }

    /// The options of the form field `group_id`. Their values are group paths. The API accepts a path in place of an
    /// ID, because a path is never a number.
    pub fn options(&self) -> Vec<(&str, &str)> {
        self.0.iter().map(|group| (group.path.as_str(), group.path.as_str())).collect()
    }
}
