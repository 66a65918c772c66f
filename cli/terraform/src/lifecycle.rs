//! What a resource has to implement, and its requests to the management API.

use async_trait::async_trait;
use roadstead_api::Request;
use roadstead_cli_common::api::Api;

use crate::failure::Failure;
use crate::schema::Schema;
use crate::values::{Object, Values};

/// A kind of object of the API. Methods return objects with the fields that the API reports, and at least an `id`.
///
/// `settings` has every attribute that can be configured, with defaults and write-only values.
#[async_trait]
pub(super) trait Resource: Sync {
    fn schema(&self) -> Schema;

    /// Whether only admins can read the objects.
    fn is_for_admins(&self) -> bool {
        false
    }

    /// Refuses a plan that cannot be applied, before Terraform changes anything. Only `config` has the write-only values.
    fn check_plan(&self, _prior: Option<&Object>, _planned: &Values, _config: &Values) -> Result<(), Failure> {
        Ok(())
    }

    /// All objects that the token can see.
    async fn list(&self, server: &Server<'_>) -> Result<Vec<Object>, Failure>;

    /// `None` if the object does not exist.
    async fn read(&self, server: &Server<'_>, id: u64) -> Result<Option<Object>, Failure>;

    /// Creates the object with one change.
    async fn create(&self, server: &Server<'_>, settings: &Object) -> Result<Object, Failure>;

    /// Makes the further changes that a new object needs. If they fail, the object is in the state nevertheless.
    async fn complete(&self, _server: &Server<'_>, created: &Object, _settings: &Object) -> Result<Object, Failure> {
        Ok(created.clone())
    }

    /// The default is for objects that cannot be changed: a new value of any attribute replaces them.
    async fn update(
        &self,
        _server: &Server<'_>,
        _id: u64,
        prior: &Object,
        _settings: &Object,
    ) -> Result<Object, Failure> {
        Ok(prior.clone())
    }

    async fn delete(&self, server: &Server<'_>, id: u64) -> Result<(), Failure>;
}

/// The API, for the requests of one action.
pub(super) struct Server<'a> {
    pub(super) api: &'a Api,
    /// Named in errors, such as `create the upstream`.
    pub(super) action: String,
}

impl Server<'_> {
    /// `None` if the object does not exist.
    pub(super) async fn get<R>(&self, request: Request<R>) -> Result<Option<Object>, Failure> {
        match self.api.call::<Object>(&self.action, request.read_as()).await {
            Ok(object) => Ok(Some(object.into_value())),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) async fn list<R>(&self, request: Request<Vec<R>>) -> Result<Vec<Object>, Failure> {
        Ok(self.api.list::<Object>(&self.action, request.read_as()).await?.into_value())
    }

    pub(super) async fn send<R>(&self, request: Request<R>) -> Result<Object, Failure> {
        Ok(self.api.call::<Object>(&self.action, request.read_as()).await?.into_value())
    }

    /// Succeeds if the object does not exist: it may have been deleted with another one.
    pub(super) async fn delete(&self, request: Request<()>) -> Result<(), Failure> {
        match self.api.call(&self.action, request).await {
            Err(error) if !error.is_not_found() => Err(error.into()),
            _ => Ok(()),
        }
    }
}

/// Refuses to create an object that exists only once, and that the API would overwrite.
pub(super) async fn check_absent(resource: &dyn Resource, server: &Server<'_>, id: u64) -> Result<(), Failure> {
    match resource.read(server, id).await? {
        Some(_) => {
            Err(Failure::new(format!("cannot {}: it exists already; import it with the ID {id}", server.action)))
        }
        None => Ok(()),
    }
}

/// Reads an object that has to exist.
pub(super) async fn existing(resource: &dyn Resource, server: &Server<'_>, id: u64) -> Result<Object, Failure> {
    let missing =
        || Failure::new(format!("{} {id} does not exist, or the token has no access to it", resource.schema().noun()));
    resource.read(server, id).await?.ok_or_else(missing)
}
