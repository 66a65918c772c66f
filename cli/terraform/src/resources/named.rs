//! Teams and webhooks have no number in the API, only a name that is unique in their group. Their ID in Terraform is
//! the ID of the group, a slash, and the name.

use async_trait::async_trait;
use roadstead_api::{Role, v1};
use roadstead_cli_common::text_forms::shown;

use crate::failure::Failure;
use crate::lifecycle::{Resource, Server};
use crate::schema::{Attribute, Type};
use crate::values::{Object, field, id, id_text};

/// Identifies a team or a webhook.
pub(super) struct Key {
    pub(super) group: u64,
    pub(super) name: String,
}

impl Key {
    pub(super) fn of(attributes: &Object) -> Self {
        let name = field(attributes, "name").as_str().unwrap_or_default().to_owned();
        Self { group: id(attributes, "group_id"), name }
    }

    fn parse(id: &str) -> Result<Self, Failure> {
        let invalid =
            || Failure::new(format!("the ID `{}` must consist of a group ID and a name, such as `1/shop`", shown(id)));
        let (group, name) = id.split_once('/').ok_or_else(invalid)?;
        Ok(Self { group: group.parse().map_err(|_| invalid())?, name: name.to_owned() })
    }

    pub(super) fn id(&self) -> String {
        format!("{}/{}", self.group, self.name)
    }

    /// Adds the attributes `id`, `group_id` and `name` to an object.
    pub(super) fn label(&self, mut object: Object) -> Object {
        object.insert("id".to_owned(), self.id().into());
        object.insert("group_id".to_owned(), self.group.into());
        object.insert("name".to_owned(), self.name.clone().into());
        object
    }

    /// Fails if the object exists, because the request that creates it would overwrite it.
    pub(super) async fn check_absent(&self, resource: &dyn Resource, server: &Server<'_>) -> Result<(), Failure> {
        let id = self.id();
        if resource.find(server, &id).await?.is_none() {
            return Ok(());
        }
        Err(Failure::new(format!("cannot {}: it already exists; import it with the ID {}", server.action, shown(&id))))
    }
}

/// A resource whose objects the API lists for one group at a time.
#[async_trait]
pub(super) trait ListedByGroup: Sync {
    /// The objects of a group, labelled with their [`Key`]. Empty if the group does not exist.
    async fn of_group(&self, server: &Server<'_>, group: u64) -> Result<Vec<Object>, Failure>;

    async fn of_own_groups(&self, server: &Server<'_>) -> Result<Vec<Object>, Failure> {
        let mut objects = Vec::new();
        for group in own_groups(server).await? {
            objects.extend(self.of_group(server, group).await?);
        }
        Ok(objects)
    }

    async fn with_id(&self, server: &Server<'_>, id: &str) -> Result<Option<Object>, Failure> {
        let group = Key::parse(id)?.group;
        Ok(self.of_group(server, group).await?.into_iter().find(|object| id_text(object) == id))
    }
}

pub(super) fn id_attribute() -> Attribute {
    Attribute::computed("id", Type::Text, "The group ID and the name, separated by a slash.")
}

/// The IDs of the groups that the provider's token may change. It also sees groups that only share an upstream with it.
async fn own_groups(server: &Server<'_>) -> Result<Vec<u64>, Failure> {
    let caller = server.caller().await?;
    if caller.role != Role::Admin {
        return Ok(vec![caller.group_id]);
    }
    Ok(server.list(v1::LIST_GROUPS).await?.iter().map(|group| id(group, "id")).collect())
}
