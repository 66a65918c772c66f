//! The resource `roadstead_gitlab`: the GitLab instance whose CI job tokens the server accepts.

use async_trait::async_trait;
use roadstead_api::{spec, v1};
use serde_json::json;

use crate::failure::Failure;
use crate::lifecycle::{Resource, Server, check_absent};
use crate::schema::{Attribute, Schema};
use crate::values::Object;

/// The fixed ID of this resource. A server has at most one GitLab instance, and the API gives it no ID.
const ID: u64 = 1;

pub(super) struct GitLab;

fn with_id(mut instance: Object) -> Object {
    instance.insert("id".to_owned(), ID.into());
    instance
}

#[async_trait]
impl Resource for GitLab {
    fn schema(&self) -> Schema {
        Schema {
            name: "gitlab",
            description: "The GitLab instance whose job tokens (`CI_JOB_TOKEN`) are accepted. A server can have one. \
                          Requires the admin role.",
            attributes: Attribute::all_of(&spec::GITLAB, "Always 1."),
        }
    }

    fn is_for_admins(&self) -> bool {
        true
    }

    async fn list(&self, server: &Server<'_>) -> Result<Vec<Object>, Failure> {
        Ok(self.read(server, ID).await?.into_iter().collect())
    }

    async fn read(&self, server: &Server<'_>, _id: u64) -> Result<Option<Object>, Failure> {
        Ok(server.get(v1::SHOW_GITLAB).await?.map(with_id))
    }

    async fn create(&self, server: &Server<'_>, settings: &Object) -> Result<Object, Failure> {
        check_absent(self, server, ID).await?;
        self.update(server, ID, settings, settings).await
    }

    async fn update(
        &self,
        server: &Server<'_>,
        _id: u64,
        _prior: &Object,
        settings: &Object,
    ) -> Result<Object, Failure> {
        server.send(v1::REPLACE_GITLAB.unchecked_fields(json!(settings))).await.map(with_id)
    }

    async fn delete(&self, server: &Server<'_>, _id: u64, _: &Object) -> Result<(), Failure> {
        server.delete(v1::DELETE_GITLAB).await
    }
}
