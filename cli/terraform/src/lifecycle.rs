//! What a resource has to implement, and its requests to the management API.

use std::time::Duration;

use async_trait::async_trait;
use roadstead_api::{Caller, Request, v1};
use roadstead_cli_common::api::{Api, ApiError};
use serde::de::DeserializeOwned;

use crate::failure::Failure;
use crate::schema::Schema;
use crate::values::{Object, Values};

/// In milliseconds. Together they outlast an election, and the removal of a gateway from a load balancer.
const RETRY_PAUSES: [u64; 5] = [250, 750, 2000, 3000, 4000];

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

    /// The part of an object that the code manages, for a resource with this state.
    async fn managed(&self, _server: &Server<'_>, _state: &Object, actual: Object) -> Result<Object, Failure> {
        Ok(actual)
    }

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
    /// `None` if the object does not exist, or belongs to another group than the token.
    pub(super) async fn get<R>(&self, request: Request<R>) -> Result<Option<Object>, Failure> {
        match self.call::<Object>(request.read_as()).await {
            Ok(object) => Ok(Some(object)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) async fn list<R>(&self, request: Request<Vec<R>>) -> Result<Vec<Object>, Failure> {
        let request: Request<Vec<Object>> = request.read_as();
        Ok(with_retries(true, || self.api.list(&self.action, request.clone())).await?.into_value())
    }

    pub(super) async fn send<R>(&self, request: Request<R>) -> Result<Object, Failure> {
        Ok(self.call(request.read_as()).await?)
    }

    /// Succeeds if the object does not exist: it may have been deleted with another one.
    pub(super) async fn delete(&self, request: Request<()>) -> Result<(), Failure> {
        match self.call(request).await {
            Err(error) if error.is_not_found() => Ok(()),
            deleted => Ok(deleted?),
        }
    }

    /// Whom the token stands for.
    pub(super) async fn caller(&self) -> Result<Caller, Failure> {
        Ok(self.call(v1::WHOAMI).await?)
    }

    async fn call<T: DeserializeOwned>(&self, request: Request<T>) -> Result<T, ApiError> {
        let is_repeatable = request.operation.method.as_str() != "POST";
        Ok(with_retries(is_repeatable, || self.api.call(&self.action, request.clone())).await?.into_value())
    }
}

/// Repeats a request while a gateway restarts or the nodes elect a leader. One that creates an object is repeated only if it was not sent.
async fn with_retries<T, F: Future<Output = Result<T, ApiError>>>(
    is_repeatable: bool,
    attempt: impl Fn() -> F,
) -> Result<T, ApiError> {
    for pause in RETRY_PAUSES {
        match attempt().await {
            Err(ApiError::Unreachable { .. }) => {}
            Err(ApiError::ConnectionLost { .. } | ApiError::Failed { .. }) if is_repeatable => {}
            result => return result,
        }
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
    attempt().await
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

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// How often a request is sent to a server that answers 503 twice.
    async fn attempts(is_repeatable: bool) -> u32 {
        let count = Cell::new(0);
        let attempt = || {
            let failure = ApiError::Failed { action: String::new(), url: String::new(), reason: "503".to_owned() };
            std::future::ready(if count.replace(count.get() + 1) < 2 { Err(failure) } else { Ok(()) })
        };
        assert_eq!(with_retries(is_repeatable, attempt).await.is_ok(), is_repeatable);
        count.get()
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_request_is_repeated_unless_it_may_have_created_something() {
        assert_eq!([attempts(true).await, attempts(false).await], [3, 1]);
    }
}
