//! Ties the signature of a handler to the types that its endpoint declares.

use std::sync::Arc;

use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::call::{Call, FromCall};
use crate::error::ApiError;
use crate::reply::{EncodedReply, IntoReply};
use crate::services::Services;

type Running<T> = BoxFuture<'static, Result<T, ApiError>>;

/// The running handler, or the reason why its arguments could not be parsed.
pub(crate) type Started = Result<Running<EncodedReply>, ApiError>;

/// The parameters of a request. They conform to the endpoint's schema, but do not have their Rust types yet.
pub(crate) struct JsonArguments {
    /// The ID in the path; null if the path has none.
    id: Value,
    /// The parameters in the query and the body.
    pub(super) fields: Map<String, Value>,
}

impl JsonArguments {
    pub(super) fn new(mut parameters: Map<String, Value>) -> Self {
        Self { id: parameters.remove("id").unwrap_or_default(), fields: parameters }
    }

    fn parse_id<Id: DeserializeOwned>(&self) -> Result<Id, ApiError> {
        serde_json::from_value(self.id.clone()).map_err(|_| ApiError::invalid("id"))
    }

    pub(super) fn parse_fields<Fields: DeserializeOwned>(self) -> Result<Fields, ApiError> {
        serde_json::from_value(self.fields.into()).map_err(|error| ApiError::Malformed(error.to_string()))
    }
}

/// A function that can serve an `Endpoint<Id, Fields, Response>`.
///
/// The compiler infers `Signature`. It only keeps the four implementations from overlapping, as in axum's `Handler`.
#[diagnostic::on_unimplemented(
    message = "this function cannot handle an `Endpoint<{Id}, {Fields}, {Response}>`",
    note = "it must take a call, the ID `{Id}` and the fields `{Fields}`, leaving out those that are `()`",
    note = "its future must be `Send`, and return `{Response}` or `Reply<{Response}>` in a `Result<_, ApiError>`"
)]
pub(crate) trait Handler<Id, Fields, Response, Signature>: Send + Sync + 'static {
    fn start(&self, call: Call, services: &Arc<Services>, arguments: JsonArguments) -> Started;
}

pub(crate) enum TakesId {}
pub(crate) enum TakesFields {}

impl<H, C, Response, F, Body> Handler<(), (), Response, (C,)> for H
where
    H: Fn(C) -> F + Send + Sync + 'static,
    C: FromCall,
    F: Future<Output = Result<Body, ApiError>> + Send + 'static,
    Body: IntoReply<Response>,
{
    fn start(&self, call: Call, services: &Arc<Services>, _: JsonArguments) -> Started {
        let running = self(C::from_call(call, services));
        Ok(encode(Box::pin(running)))
    }
}

impl<H, C, Id, Response, F, Body> Handler<Id, (), Response, (C, TakesId)> for H
where
    H: Fn(C, Id) -> F + Send + Sync + 'static,
    C: FromCall,
    Id: DeserializeOwned,
    F: Future<Output = Result<Body, ApiError>> + Send + 'static,
    Body: IntoReply<Response>,
{
    fn start(&self, call: Call, services: &Arc<Services>, arguments: JsonArguments) -> Started {
        let running = self(C::from_call(call, services), arguments.parse_id()?);
        Ok(encode(Box::pin(running)))
    }
}

impl<H, C, Fields, Response, F, Body> Handler<(), Fields, Response, (C, TakesFields)> for H
where
    H: Fn(C, Fields) -> F + Send + Sync + 'static,
    C: FromCall,
    Fields: DeserializeOwned,
    F: Future<Output = Result<Body, ApiError>> + Send + 'static,
    Body: IntoReply<Response>,
{
    fn start(&self, call: Call, services: &Arc<Services>, arguments: JsonArguments) -> Started {
        let running = self(C::from_call(call, services), arguments.parse_fields()?);
        Ok(encode(Box::pin(running)))
    }
}

impl<H, C, Id, Fields, Response, F, Body> Handler<Id, Fields, Response, (C, TakesId, TakesFields)> for H
where
    H: Fn(C, Id, Fields) -> F + Send + Sync + 'static,
    C: FromCall,
    Id: DeserializeOwned,
    Fields: DeserializeOwned,
    F: Future<Output = Result<Body, ApiError>> + Send + 'static,
    Body: IntoReply<Response>,
{
    fn start(&self, call: Call, services: &Arc<Services>, arguments: JsonArguments) -> Started {
        let running = self(C::from_call(call, services), arguments.parse_id()?, arguments.parse_fields()?);
        Ok(encode(Box::pin(running)))
    }
}

/// Encodes the result of a handler. The future is boxed first, so that this is compiled once for each response type
/// rather than for each handler.
pub(super) fn encode<Response, Body: IntoReply<Response>>(running: Running<Body>) -> Running<EncodedReply> {
    Box::pin(async move { Ok(running.await?.into_reply()?.into_encoded()) })
}

/// These tests are decided when they are compiled. A `compile_fail` doctest would need the router to be public.
#[cfg(test)]
mod tests {
    use roadstead_api::endpoints::{Endpoint, Lines};
    use roadstead_api::{Garbage, Group, GroupName, GroupSpec, Scrub, Teams, TeamsChange, v1};

    use super::*;
    use crate::reply::Reply;

    struct Accepted;
    struct Rejected;

    /// Method lookup finds this `verdict` first, provided that the handler fits the endpoint.
    trait Fits<Signature> {
        fn verdict(&self) -> Accepted {
            Accepted
        }
    }

    impl<I, T, R, S, H: Handler<I, T, R, S>> Fits<S> for (Endpoint<I, T, R>, H) {}

    /// Otherwise it falls back on this one, because it tries `&mut self` after `&self`.
    trait DoesNotFit {
        fn verdict(&mut self) -> Rejected {
            Rejected
        }
    }

    impl<E, H> DoesNotFit for (E, H) {}

    async fn handler<Id, Fields, Body>(_: Call, _: Id, _: Fields) -> Result<Body, ApiError> {
        Err(ApiError::NotFound)
    }

    async fn without_arguments<Body>(_: Call) -> Result<Body, ApiError> {
        Err(ApiError::NotFound)
    }

    #[test]
    fn a_handler_with_the_declared_types_is_accepted() {
        let Accepted = (v1::CHANGE_TEAMS, handler::<GroupName, TeamsChange, Teams>).verdict();
        let Accepted = (v1::CHANGE_TEAMS, handler::<GroupName, TeamsChange, Reply<Teams>>).verdict();
        let Accepted = (v1::SCRUB, without_arguments::<Reply<Lines<Scrub>>>).verdict();
    }

    #[test]
    fn a_wrong_response_type_is_rejected() {
        let Rejected = (v1::CHANGE_TEAMS, handler::<GroupName, TeamsChange, Group>).verdict();
        let Rejected = (v1::CHANGE_TEAMS, handler::<GroupName, TeamsChange, Reply<Group>>).verdict();
        let Rejected = (v1::CHANGE_TEAMS, handler::<GroupName, TeamsChange, Value>).verdict();
        let Rejected = (v1::CHANGE_TEAMS, handler::<GroupName, TeamsChange, EncodedReply>).verdict();
        let Rejected = (v1::SCRUB, without_arguments::<Reply<Lines<Garbage>>>).verdict();
    }

    #[test]
    fn wrong_or_missing_arguments_are_rejected() {
        let Rejected = (v1::CHANGE_TEAMS, handler::<u64, TeamsChange, Teams>).verdict();
        let Rejected = (v1::CHANGE_TEAMS, handler::<GroupName, GroupSpec, Teams>).verdict();
        let Rejected = (v1::CHANGE_TEAMS, without_arguments::<Teams>).verdict();
    }
}
