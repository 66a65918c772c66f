//! Handles a request: verifies the caller, reads the parameters, calls the handler and renders the answer.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, LazyLock, OnceLock};

use axum::Router;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodFilter, MethodRouter, get, on};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{Extensions, HeaderValue, Request, Uri};
use roadstead_proto::domain::limits;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::caller;
use super::endpoint::{Endpoint, PageFields, Parameter};
use super::error::{ApiError, render};
use super::openapi;
use super::page::PageParams;
use super::params;
use super::reply::Reply;
use super::request::Call;
use super::services::Manage;
use crate::api::schema::schema_of;
use crate::auth::AuthenticatedPrincipal;
use crate::auth::error::AuthError;
use crate::body;
use crate::buffers::{Buffer, BufferOwner};
use crate::server::{Authorized, IncomingRequest};

/// Takes the parameters of the query or body as an object.
type Handler<C = Call> =
    Arc<dyn Fn(C, Map<String, Value>) -> BoxFuture<'static, Result<Reply, ApiError>> + Send + Sync>;

/// A call without credentials.
pub(super) struct AnonymousCall {
    pub(super) manage: Arc<Manage>,
    pub(super) client: IpAddr,
    /// Whether the gateway's own setting lets this client pull without a token.
    pub(super) is_anonymous_pull_on: bool,
}

/// An endpoint and its handler.
#[derive(Clone)]
pub(super) struct Route {
    pub(super) endpoint: Arc<Endpoint>,
    /// Generated from the schemas on the first call, because that would prolong every start.
    parameters: Arc<OnceLock<Vec<Parameter>>>,
    handler: Handler,
    /// For calls without credentials. Most endpoints refuse them.
    anonymous: Option<Handler<AnonymousCall>>,
}

impl Route {
    /// An endpoint without parameters in the query or body, except for those of pages.
    pub(super) fn new<F>(endpoint: Endpoint, handler: impl Fn(Call) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Reply, ApiError>> + Send + 'static,
    {
        let handler: Handler = Arc::new(move |call, _| Box::pin(handler(call)));
        Self { endpoint: Arc::new(endpoint), parameters: Arc::default(), handler, anonymous: None }
    }

    /// An endpoint whose handler takes the parameters of the query or body as a `T`.
    pub(super) fn with<T, F>(endpoint: Endpoint, handler: impl Fn(Call, T) -> F + Send + Sync + 'static) -> Self
    where
        T: DeserializeOwned + JsonSchema + 'static,
        F: Future<Output = Result<Reply, ApiError>> + Send + 'static,
    {
        let endpoint = Endpoint { request: Some(schema_of::<T>), ..endpoint };
        Self { endpoint: Arc::new(endpoint), parameters: Arc::default(), handler: parsing(handler), anonymous: None }
    }

    /// Also answers calls without credentials. Only for a GET request with all its parameters in the query.
    pub(super) fn or_anonymous<T, F>(self, handler: impl Fn(AnonymousCall, T) -> F + Send + Sync + 'static) -> Self
    where
        T: DeserializeOwned + 'static,
        F: Future<Output = Result<Reply, ApiError>> + Send + 'static,
    {
        Self { anonymous: Some(parsing(handler)), ..self }
    }
}

/// Passes the parameters to a handler as a `T`.
fn parsing<C, T, F>(handler: impl Fn(C, T) -> F + Send + Sync + 'static) -> Handler<C>
where
    T: DeserializeOwned + 'static,
    F: Future<Output = Result<Reply, ApiError>> + Send + 'static,
{
    Arc::new(move |call, parameters| match serde_json::from_value(parameters.into()) {
        Ok(parameters) => Box::pin(handler(call, parameters)),
        Err(error) => Box::pin(std::future::ready(Err(ApiError::Malformed(error.to_string())))),
    })
}

pub(super) fn router(manage: Arc<Manage>, routes: Vec<Route>) -> Router {
    let endpoints: Vec<Endpoint> = routes.iter().map(|route| Endpoint::clone(&route.endpoint)).collect();
    // Built on the first request for it. Most gateways never receive one, and it takes longer than the rest of the
    // start.
    let document = Arc::new(LazyLock::new(move || Bytes::from(openapi::document(&endpoints).to_string())));
    let mut by_path: HashMap<&'static str, (MethodRouter<Arc<Manage>>, Vec<String>)> = HashMap::new();
    for route in routes {
        let path = route.endpoint.path;
        let method = route.endpoint.method.clone();
        let (methods, names) = by_path.remove(path).unwrap_or_default();
        let Ok(filter) = MethodFilter::try_from(method.clone()) else { continue };
        let answer = move |State(manage): State<Arc<Manage>>,
                           path: Result<Path<HashMap<String, String>>, PathRejection>,
                           request: Request<axum::body::Body>| {
            let route = route.clone();
            async move {
                match answer(manage, &route, path, request).await {
                    Ok(reply) => reply.render(&route.endpoint),
                    Err(error) => render(&error),
                }
            }
        };
        let mut names = names;
        names.push(method.to_string());
        by_path.insert(path, (methods.merge(on(filter, answer)), names));
    }
    let mut router = Router::new();
    for (path, (methods, names)) in by_path {
        let allowed = names.join(", ");
        let other = move || async move { not_for(&allowed) };
        router = router.route(path, methods.fallback(other));
    }
    let describe =
        move || async move { ([(CONTENT_TYPE, "application/json")], Bytes::clone(&document)).into_response() };
    let router = router.route(openapi::PATH, get(describe).fallback(|| async { not_for("GET") }));
    router.fallback(|| async { render(&ApiError::NotFound) }).with_state(manage)
}

fn not_for(allowed: &str) -> Response {
    render(&ApiError::Method(allowed.to_owned()))
}

/// Removes a slash at the end of the path, which is tolerated. Returns `None` if there is none.
pub(super) fn without_last_slash(uri: &Uri) -> Option<Uri> {
    let path = uri.path().strip_suffix('/').filter(|path| !path.is_empty())?;
    let target = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    target.parse().ok()
}

async fn answer(
    manage: Arc<Manage>,
    route: &Route,
    path: Result<Path<HashMap<String, String>>, PathRejection>,
    request: Request<axum::body::Body>,
) -> Result<Reply, ApiError> {
    let (head, body) = request.into_parts();
    let parameters = route.parameters.get_or_init(|| route.endpoint.parameters());
    let unknown = route.endpoint.unknown_parameters();
    if let Some(handler) = route.anonymous.as_ref().filter(|_| caller::presented(&head).is_none()) {
        let parameters = params::read(parameters, unknown, &HashMap::new(), &head, &Bytes::new()).await?;
        let is_anonymous_pull_on = manage.anonymous_pull.applies(&head);
        return handler(
            AnonymousCall { manage, client: client_of(&head.extensions), is_anonymous_pull_on },
            parameters,
        )
        .await;
    }
    let caller = signed_in(&manage, &head).await?;
    let path = match path {
        Ok(Path(path)) => path,
        Err(PathRejection::MissingPathParams(_)) => HashMap::new(),
        // The path parameter is not valid text.
        Err(_) => return Err(ApiError::invalid("id")),
    };
    // The body is read only if the endpoint uses it.
    let owner = BufferOwner::Group(caller.group);
    let body = if route.endpoint.takes_body() {
        body::read(body, Buffer::new(manage.client.buffers(), owner)).await.map_err(ApiError::Body)?
    } else {
        Bytes::new()
    };
    let mut parameters = params::read(parameters, unknown, &path, &head, &body).await?;
    // A client may take its time with the body, and lose its rights meanwhile.
    let caller = caller.renewed(&manage.snapshots.current()).ok_or(ApiError::Unauthorized)?;
    let id = parameters.remove("id").unwrap_or_default();
    let page = ["page", "per_page"].map(|name| parameters.get(name).and_then(Value::as_i64));
    let page = PageFields { page: page[0], per_page: page[1] };
    let request = head.extensions.get::<RequestOrigin>().map(|origin| origin.id.clone());
    let call = Call {
        base: manage.public_url.of(&head),
        manage,
        caller,
        id,
        page: PageParams::new(page),
        fields: parameters.keys().cloned().collect(),
        accepts: head.headers.get(http::header::ACCEPT).cloned(),
        uri: head.uri,
        role: route.endpoint.role,
        request: request.unwrap_or_else(|| HeaderValue::from_static("-")),
        about: OnceLock::new(),
    };
    (route.handler)(call, parameters).await
}

/// What an API request's extensions hold of its [`IncomingRequest`].
#[derive(Debug, Clone)]
pub(super) struct RequestOrigin {
    id: HeaderValue,
    client: IpAddr,
    authorized: Authorized,
}

fn client_of(extensions: &Extensions) -> IpAddr {
    extensions.get::<RequestOrigin>().map_or(Ipv4Addr::UNSPECIFIED.into(), |origin| origin.client)
}

async fn signed_in(manage: &Manage, head: &Parts) -> Result<AuthenticatedPrincipal, ApiError> {
    let token = caller::presented(head).ok_or(ApiError::Unauthorized)?;
    if manage.snapshots.disconnected_for() > limits::MAX_DISCONNECTED_AUTH {
        return Err(ApiError::CutOff);
    }
    let snapshot = manage.snapshots.current();
    let origin = head.extensions.get::<RequestOrigin>();
    let client = client_of(&head.extensions);
    match manage.authenticator.sign_in_to_manage(&token, &snapshot, client, manage.clock.now()).await {
        Ok(signed) => {
            manage.usage.used(&signed);
            if let Some(origin) = origin {
                origin.authorized.set(true);
            }
            Ok(signed)
        }
        Err(AuthError::Unavailable(_)) => Err(ApiError::Identity),
        Err(AuthError::NoRule(_)) => Err(ApiError::Unauthorized),
        Err(AuthError::Malformed | AuthError::Unknown) => {
            if let Some(RequestOrigin { id, client, .. }) = origin {
                manage.refused_sign_ins.add(*client, id).await;
            }
            Err(ApiError::Unauthorized)
        }
    }
}

/// Answers a request below `/api`.
pub(super) async fn serve(router: Router, request: IncomingRequest) -> Response {
    use tower::ServiceExt as _;
    let IncomingRequest { mut head, body, id, client, authorized } = request;
    head.extensions.insert(RequestOrigin { id, client, authorized });
    if let Some(uri) = without_last_slash(&head.uri) {
        head.uri = uri;
    }
    router.oneshot(Request::from_parts(head, body)).await.unwrap_or_else(|never| match never {})
}
