//! The shared implementation of two admin-only Terraform resources: `roadstead_identity_provider` and
//! `roadstead_sign_in_rule`.

use async_trait::async_trait;
use roadstead_api::endpoints::{Endpoint, Request};
use serde_json::json;

use crate::failure::Failure;
use crate::lifecycle::{Resource, Server};
use crate::schema::Schema;
use crate::values::Object;

/// A generic resource that only admins may manage. Its Terraform attributes are sent unchanged as the body of the
/// create and replace requests.
pub(super) struct AdminCollection<Fields, Response> {
    pub(super) list: Request<Vec<Response>>,
    pub(super) show: Endpoint<u64, (), Response>,
    pub(super) create: Endpoint<(), Fields, Response>,
    pub(super) replace: Endpoint<u64, Fields, Response>,
    pub(super) delete: Endpoint<u64, (), ()>,
    pub(super) schema: fn() -> Schema,
}

#[async_trait]
impl<Fields, Response> Resource for AdminCollection<Fields, Response> {
    fn schema(&self) -> Schema {
        (self.schema)()
    }

    fn is_for_admins(&self) -> bool {
        true
    }

    async fn read(&self, server: &Server<'_>, id: u64) -> Result<Option<Object>, Failure> {
        server.get(self.show.clone().id(id)).await
    }

    async fn list(&self, server: &Server<'_>) -> Result<Vec<Object>, Failure> {
        server.list(self.list.clone()).await
    }

    async fn create(&self, server: &Server<'_>, settings: &Object) -> Result<Object, Failure> {
        server.send(self.create.clone().unchecked_fields(json!(settings))).await
    }

    async fn update(
        &self,
        server: &Server<'_>,
        id: u64,
        _prior: &Object,
        settings: &Object,
    ) -> Result<Object, Failure> {
        server.send(self.replace.clone().id(id).unchecked_fields(json!(settings))).await
    }

    async fn delete(&self, server: &Server<'_>, id: u64, _: &Object) -> Result<(), Failure> {
        server.delete(self.delete.clone().id(id)).await
    }
}
