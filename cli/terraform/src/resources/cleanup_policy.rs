//! The resource `roadstead_cleanup_policy`: a group's policy for deleting old cache entries.

use async_trait::async_trait;
use roadstead_api::{GroupName, spec, v1};
use serde_json::Value;

use crate::failure::Failure;
use crate::lifecycle::{Resource, Server, check_absent};
use crate::schema::{Attribute, Schema};
use crate::values::{Object, field, id};

pub(super) struct CleanupPolicy;

fn with_id(mut policy: Object) -> Object {
    policy.insert("id".to_owned(), id(&policy, "group_id").into());
    policy
}

/// The settings without `group_id`, which the API takes in the path and rejects in the body.
fn request_fields(settings: &Object) -> Value {
    spec::CLEANUP_POLICY.iter().map(|setting| (setting.name.clone(), field(settings, &setting.name).clone())).collect()
}

#[async_trait]
impl Resource for CleanupPolicy {
    fn schema(&self) -> Schema {
        let group = Attribute::group("The ID of the group.");
        // `enabled` defaults to true here, although the API, like GitLab's, defaults to false. A user who declares a
        // policy in Terraform wants it to run.
        let settings = spec::CLEANUP_POLICY
            .iter()
            .map(Attribute::from)
            .map(|attribute| if attribute.name == "enabled" { attribute.default(true) } else { attribute });
        Schema {
            name: "cleanup_policy",
            description: "Evicts a group's cached images once they have been unused for a number of days. Pinned, \
                          held and protected images are kept. A group can have one policy.",
            attributes: [group].into_iter().chain(settings).chain([Attribute::id("The ID of the group.")]).collect(),
        }
    }

    async fn list(&self, server: &Server<'_>) -> Result<Vec<Object>, Failure> {
        let mut policies = Vec::new();
        for group in server.list(v1::LIST_GROUPS).await? {
            policies.extend(self.read(server, id(&group, "id")).await?);
        }
        Ok(policies)
    }

    async fn read(&self, server: &Server<'_>, id: u64) -> Result<Option<Object>, Failure> {
        Ok(server.get(v1::SHOW_CLEANUP_POLICY.id(GroupName::Id(id))).await?.map(with_id))
    }

    async fn create(&self, server: &Server<'_>, settings: &Object) -> Result<Object, Failure> {
        let group = id(settings, "group_id");
        check_absent(self, server, group).await?;
        server
            .send(v1::CREATE_CLEANUP_POLICY.id(GroupName::Id(group)).unchecked_fields(request_fields(settings)))
            .await
            .map(with_id)
    }

    async fn update(
        &self,
        server: &Server<'_>,
        id: u64,
        _prior: &Object,
        settings: &Object,
    ) -> Result<Object, Failure> {
        server.send(v1::UPDATE_CLEANUP_POLICY.id(GroupName::Id(id)).unchecked_fields(request_fields(settings))).await
    }

    async fn delete(&self, server: &Server<'_>, id: u64, _: &Object) -> Result<(), Failure> {
        server.delete(v1::DELETE_CLEANUP_POLICY.id(GroupName::Id(id))).await
    }
}
