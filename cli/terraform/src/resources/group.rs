//! The resource and the data source `roadstead_group`.

use async_trait::async_trait;
use roadstead_api::{GroupName, spec, v1};
use serde_json::json;

use crate::failure::Failure;
use crate::lifecycle::{Resource, Server};
use crate::schema::{Attribute, Schema, Type};
use crate::values::{Object, Values};

pub(super) struct Group;

pub(super) fn data_source() -> Schema {
    Schema {
        name: "group",
        description: "Looks up an existing group, such as `default`, or the group of a maintainer's token.",
        attributes: vec![
            Attribute::required("path", Type::Text, "The path of the group."),
            Attribute::id("The ID of the group."),
        ],
    }
}

#[async_trait]
impl Resource for Group {
    fn schema(&self) -> Schema {
        Schema {
            name: "group",
            description: "A tenant with its own virtual registries, upstreams and tokens. Requires the admin role. A \
                          group can be deleted only when it is empty.",
            attributes: Attribute::all_of(&spec::GROUP, "The ID of the group."),
        }
    }

    async fn read(&self, server: &Server<'_>, id: u64) -> Result<Option<Object>, Failure> {
        server.get(v1::SHOW_GROUP.id(GroupName::Id(id))).await
    }

    /// Refuses a change of `path`. Groups cannot be renamed, and replacing the group would delete all its registries,
    /// upstreams and tokens.
    fn check_plan(&self, prior: Option<&Object>, planned: &Values, _config: &Values) -> Result<(), Failure> {
        match (prior, planned.known.get("path")) {
            (Some(prior), Some(path)) if prior.get("path") != Some(path) => Err(Failure::invalid(
                "path",
                "cannot be changed; add a second group, and remove this one once it is unused",
            )),
            _ => Ok(()),
        }
    }

    async fn list(&self, server: &Server<'_>) -> Result<Vec<Object>, Failure> {
        server.list(v1::LIST_GROUPS).await
    }

    async fn create(&self, server: &Server<'_>, settings: &Object) -> Result<Object, Failure> {
        server.send(v1::CREATE_GROUP.unchecked_fields(json!(settings))).await
    }

    async fn delete(&self, server: &Server<'_>, id: u64, _: &Object) -> Result<(), Failure> {
        server.delete(v1::DELETE_GROUP.id(GroupName::Id(id))).await
    }
}
