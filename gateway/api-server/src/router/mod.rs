//! Handles a request: verifies the caller, reads the parameters, calls the handler and renders the answer.

mod handler;

use std::any::TypeId;
use std::borrow::Cow;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock, OnceLock};

use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::response::Response;
use axum::routing::{MethodFilter, MethodRouter, get};
use axum::{Extension, Router};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderValue, Uri};
use roadstead_access::authentication::AuthenticatedPrincipal;
use roadstead_access::authentication::error::AuthError;
use roadstead_api::endpoints::{Endpoint, Operation, Parameter, ParameterLocation};
use roadstead_api::hazard::{ACCEPT_HAZARDS, AcceptedHazards, KEEP_SOURCES, PreviewStep};
use roadstead_base::config::AnonymousPull;
use roadstead_base::http_server::request_body::BodyError;
use roadstead_base::http_server::{Authentication, Authorized, IncomingRequest, request_body};
use roadstead_base::limits::buffer_memory::{Buffer, BufferOwner};
use roadstead_base::limits::concurrency::{ConcurrencyLimits, Slot};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::limits;
use roadstead_rpc::pb::admin::v1::{NodeRole, NodeStatus};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use self::handler::{Handler, JsonArguments, Started, encode};
use crate::call::Call;
use crate::error::{ApiError, ErrorFormat};
use crate::pagination::PageParams;
use crate::reply::EncodedReply;
use crate::services::{CommonServices, DiagnosisServices, Services, usage_query};
use crate::{openapi, params, presented_token};

/// How many requests with a large body a gateway serves at once. Each group gets one of them, and admins get one.
const LARGE_REQUESTS_MAX: usize = 8;

/// A handler whose types have been checked against its endpoint, and then erased.
type ErasedHandler<C = Call> = Arc<dyn Fn(C, &Arc<Services>, JsonArguments) -> Started + Send + Sync>;

type PathParameters = Result<Path<HashMap<String, String>>, PathRejection>;

/// A call without credentials.
pub(super) struct AnonymousCall {
    pub(super) common: Arc<CommonServices>,
    pub(super) services: Arc<DiagnosisServices>,
    /// The URL at which the caller reaches this gateway.
    pub(super) base: String,
    pub(super) client: IpAddr,
    /// The gateway-wide setting for anonymous pulls, as it applies to this client.
    pub(super) anonymous_pull: AnonymousPull,
}

/// An endpoint and its handler.
#[derive(Clone)]
pub(super) struct Route {
    pub(super) endpoint: Operation,
    /// The endpoint's parameters. They are generated from its schema on first use, because generating them for all
    /// endpoints would slow down the start of the process.
    parameters: OnceLock<Vec<Parameter>>,
    handler: ErasedHandler,
    /// The handler for calls without credentials. Most endpoints have none, and refuse such calls.
    anonymous: Option<ErasedHandler<AnonymousCall>>,
    /// Set if a body may be as large as a whole configuration. The key is the caller's group, or `None` for an admin.
    large_requests: Option<ConcurrencyLimits<Option<GroupId>>>,
}

impl Route {
    /// Pairs an endpoint with its handler, which must have this signature:
    ///
    /// ```text
    /// async fn(call: impl FromCall, id: Id, fields: Fields) -> Result<R, ApiError>
    /// ```
    ///
    /// The handler leaves out `id` or `fields` if its type is `()`. It may return a [`Reply<R>`](crate::reply::Reply)
    /// instead of an `R`.
    pub(super) fn new<Id: 'static, Fields: 'static, R: 'static, Signature>(
        endpoint: Endpoint<Id, Fields, R>,
        handler: impl Handler<Id, Fields, R, Signature>,
    ) -> Self {
        let handler: ErasedHandler =
            Arc::new(move |call, services, arguments| handler.start(call, services, arguments));
        Self::erased(endpoint.operation, TypeId::of::<Endpoint<Id, Fields, R>>(), handler)
    }

    /// Like [`Self::new`], with a second handler for calls without credentials. It may be used only for a GET endpoint.
    pub(super) fn with_anonymous<Fields, R, Signature, F>(
        endpoint: Endpoint<(), Fields, R>,
        handler: impl Handler<(), Fields, R, Signature>,
        anonymous: fn(AnonymousCall, Fields) -> F,
    ) -> Self
    where
        Fields: DeserializeOwned + 'static,
        R: Serialize + 'static,
        F: Future<Output = Result<R, ApiError>> + Send + 'static,
    {
        let anonymous: ErasedHandler<AnonymousCall> = Arc::new(move |call, _, arguments| {
            let running = anonymous(call, arguments.parse_fields()?);
            Ok(encode::<R, R>(Box::pin(running)))
        });
        Self { anonymous: Some(anonymous), ..Self::new(endpoint, handler) }
    }

    fn erased(endpoint: Operation, checked_type: TypeId, handler: ErasedHandler) -> Self {
        // The methods with which clients build requests, such as `read_as`, change the type of an endpoint.
        assert!(checked_type == endpoint.declared_type, "{} must be routed with its declared types", endpoint.id);
        Self { endpoint, parameters: OnceLock::new(), handler, anonymous: None, large_requests: None }
    }

    /// Accepts a body with as much configuration as the caller may store.
    pub(super) fn with_large_bodies(self) -> Self {
        Self { large_requests: Some(ConcurrencyLimits::new(LARGE_REQUESTS_MAX, 1)), ..self }
    }

    /// Reads the body of a request, if the endpoint uses it. The slot must be held for as long as the body is in use.
    async fn read_body(
        &self,
        services: &Services,
        caller: &AuthenticatedPrincipal,
        body: Body,
    ) -> Result<(Bytes, Option<Slot>), ApiError> {
        if !self.endpoint.takes_body() {
            return Ok((Bytes::new(), None));
        }
        let Some(large_requests) = &self.large_requests else {
            let buffer = Buffer::new(&services.router.buffers, BufferOwner::Group(caller.group));
            return Ok((request_body::read(body, buffer).await.map_err(ApiError::Body)?, None));
        };

        let group = (caller.role != Role::Admin).then_some(caller.group);
        let per_group = usize::try_from(services.common.limits.configuration_per_group).unwrap_or(usize::MAX);
        let of_role =
            if group.is_some() { per_group.saturating_mul(limits::TRANSACTION_BODY_FACTOR) } else { usize::MAX };
        let max = of_role.clamp(limits::API_BODY_MAX, limits::TRANSACTION_BODY_MAX);
        if !caller.has_role(self.endpoint.role, caller.group) {
            drop(request_body::read_large(body, 0).await);
            return Err(ApiError::Forbidden);
        }

        let slot = large_requests.take(&group).await;
        match request_body::read_large(body, max).await {
            Ok(body) => Ok((body, Some(slot))),
            Err(BodyError::TooLarge) => Err(ApiError::TransactionTooLarge(max)),
            Err(error) => Err(ApiError::Body(error)),
        }
    }

    /// Runs the handler for one [step](crate::steps) of a preview or a transaction.
    pub(super) async fn run_step(
        &self,
        call: Call,
        services: &Arc<Services>,
        step: &PreviewStep,
    ) -> Result<EncodedReply, ApiError> {
        if self.endpoint.role == Role::Admin && !call.is_admin() {
            return Err(ApiError::Forbidden);
        }

        let (mut head, ()) = http::Request::new(()).into_parts();
        head.method = self.endpoint.method.clone();
        let path = HashMap::from([("id".to_owned(), step.id.clone())]);
        let body = Bytes::from(step.body.clone());

        // A step has no query, so its body has all parameters.
        let mut parameters = Cow::from(self.parameters.get_or_init(|| self.endpoint.parameters()));
        if !self.endpoint.takes_body() {
            for parameter in parameters.to_mut().iter_mut().filter(|one| one.location == ParameterLocation::Query) {
                parameter.location = ParameterLocation::Body;
            }
        }

        let parameters = params::read(&parameters, self.endpoint.unknown_parameters(), &path, &head, &body).await?;
        let keeps_sources = call.keeps_sources || is_of_gitlab(&self.endpoint);
        let call = Call { role: self.endpoint.role, keeps_sources, about: OnceLock::new(), ..call };
        (self.handler)(call, services, JsonArguments::new(parameters))?.await
    }
}

pub(super) fn router(services: Arc<Services>, routes: Vec<Route>) -> Router {
    let endpoints: Vec<Operation> = routes.iter().map(|route| route.endpoint.clone()).collect();
    // The OpenAPI document is built when it is first requested. Most gateways never serve it, and building it takes
    // longer than all the rest of the gateway's start-up.
    let document = Arc::new(LazyLock::new(move || Bytes::from(openapi::document(&endpoints).to_string())));

    let mut by_path: HashMap<&'static str, (MethodRouter<Arc<Services>>, Vec<String>)> = HashMap::new();
    for route in routes.into_iter().map(Arc::new) {
        let Ok(filter) = MethodFilter::try_from(route.endpoint.method.clone()) else { continue };
        let (methods, names) = by_path.entry(route.endpoint.path).or_default();
        names.push(route.endpoint.method.to_string());
        let answer = move |State(services): State<Arc<Services>>,
                           Extension(origin): Extension<RequestOrigin>,
                           path: PathParameters,
                           request: Request| async move {
            let format = origin.error_format;
            match answer(&services, &route, origin, path, request).await {
                Ok(reply) => reply.render(&route.endpoint),
                Err(error) => error.render(format),
            }
        };
        *methods = std::mem::take(methods).on(filter, answer);
    }

    let describe = move || async move { ([(CONTENT_TYPE, "application/json")], Bytes::clone(&document)) };
    by_path.insert(openapi::PATH, (get(describe), vec!["GET".to_owned()]));

    let mut router = Router::new();
    for (path, (methods, names)) in by_path {
        let not_allowed = move |Extension(origin): Extension<RequestOrigin>| async move {
            ApiError::Method(names.join(", ")).render(origin.error_format)
        };
        router = router.route(path, methods.fallback(not_allowed));
    }
    router.fallback(unknown_path).with_state(services)
}

/// Clients take `not_found` to mean that an object is gone, so v1 has a separate code. v4 responds as GitLab does.
async fn unknown_path(Extension(origin): Extension<RequestOrigin>, uri: Uri) -> Response {
    let error = if uri.path().starts_with("/api/v1/") { ApiError::UnknownEndpoint } else { ApiError::NotFound };
    error.render(origin.error_format)
}

/// Returns the URI without the trailing slash of its path, or `None` if the path has no trailing slash.
fn without_last_slash(uri: &Uri) -> Option<Uri> {
    let path = uri.path().strip_suffix('/').filter(|path| !path.is_empty())?;
    let target = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    target.parse().ok()
}

async fn answer(
    services: &Arc<Services>,
    route: &Route,
    origin: RequestOrigin,
    path: PathParameters,
    request: Request,
) -> Result<EncodedReply, ApiError> {
    let (head, body) = request.into_parts();
    let parameters = route.parameters.get_or_init(|| route.endpoint.parameters());
    let unknown = route.endpoint.unknown_parameters();

    if let Some(handler) = &route.anonymous
        && presented_token::presented(&head).is_none()
    {
        let parameters = params::read(parameters, unknown, &HashMap::new(), &head, &Bytes::new()).await?;
        let call = AnonymousCall {
            common: Arc::clone(&services.common),
            services: Arc::clone(&services.diagnosis),
            base: services.router.public_url.of(&head),
            client: origin.client,
            anonymous_pull: services.common.anonymous_pull.for_request(&head),
        };
        return handler(call, services, JsonArguments::new(parameters))?.await;
    }

    let caller = signed_in(services, &route.endpoint, &head, &origin).await?;
    if caller.check().is_some() != route.endpoint.is_for_workers {
        return Err(ApiError::Forbidden);
    }

    let path = match path {
        Ok(Path(path)) => path,
        Err(PathRejection::MissingPathParams(_)) => HashMap::new(),
        // The path parameter is not valid text.
        Err(_) => return Err(ApiError::invalid("id")),
    };
    let (body, _slot) = route.read_body(services, &caller, body).await?;
    let parameters = params::read(parameters, unknown, &path, &head, &body).await?;

    // The rights are checked again, because the caller may have lost them while it slowly sent the body.
    let caller = caller.renewed(&services.common.snapshots.current()).ok_or(ApiError::Unauthorized)?;
    // The admin role does not depend on a group, so the router can check it. Other roles are checked by the handler,
    // which knows the group of the object.
    if route.endpoint.role == Role::Admin && caller.role != Role::Admin {
        return Err(ApiError::Forbidden);
    }

    let arguments = JsonArguments::new(parameters);
    let [page, per_page] = ["page", "per_page"].map(|name| arguments.fields.get(name).and_then(Value::as_i64));
    let accepted = accepted_hazards(&head, origin.error_format)?;
    let keeps_sources =
        is_of_gitlab(&route.endpoint) || head.headers.get(KEEP_SOURCES).is_some_and(|value| value == "true");
    let is_admin = caller.role == Role::Admin;
    let call = Call {
        base: services.router.public_url.of(&head),
        common: Arc::clone(&services.common),
        caller,
        client: origin.client,
        page: PageParams::new(page, per_page),
        fields: arguments.fields.keys().cloned().collect(),
        uri: head.uri,
        role: route.endpoint.role,
        outlives_quorum: route.endpoint.outlives_quorum,
        request: origin.id,
        error_format: origin.error_format,
        about: OnceLock::new(),
        accepted,
        keeps_sources,
        step: None,
    };

    match (route.handler)(call, services, arguments)?.await {
        // A node with a problem can hold up all the others, so an admin is told which one it is.
        Err(ApiError::Meta(error)) if is_admin => match node_problems(services).await {
            Some(problems) => Err(ApiError::NodeProblems(problems)),
            None => Err(ApiError::Meta(error)),
        },
        result => result,
    }
}

/// A sentence for each node that responds and reports a problem, such as a stalled disk. `None` if there is none.
async fn node_problems(services: &Services) -> Option<String> {
    let client = services.diagnosis.nodes.as_ref()?;
    let mut nodes = client.probe_nodes(usage_query(services.common.region.clone())).await.group;
    nodes.retain(|node| node.role() != NodeRole::Unknown && !node.error.is_empty());

    let describe = |node: &NodeStatus| format!("Node {} at `{}`: {}.", node.node, node.address, node.error);
    let problems: Vec<String> = nodes.iter().map(describe).collect();
    (!problems.is_empty()).then(|| problems.join(" "))
}

fn is_of_gitlab(endpoint: &Operation) -> bool {
    endpoint.path.starts_with("/api/v4/")
}

/// The hazards that a request accepts. GitLab's API knows no hazards, so its clients accept all.
fn accepted_hazards(head: &Parts, format: ErrorFormat) -> Result<AcceptedHazards, ApiError> {
    if format == ErrorFormat::GitLab {
        return Ok(AcceptedHazards::all());
    }

    let Some(value) = head.headers.get(ACCEPT_HAZARDS) else { return Ok(AcceptedHazards::default()) };
    let parsed = String::from_utf8_lossy(value.as_bytes()).parse::<AcceptedHazards>();
    parsed.map_err(|reason| ApiError::invalid_because("X-Accept-Hazards", reason))
}

/// The parts of an [`IncomingRequest`] that are passed through the router as a request extension.
#[derive(Clone)]
struct RequestOrigin {
    id: HeaderValue,
    client: IpAddr,
    authorized: Authorized,
    error_format: ErrorFormat,
}

async fn signed_in(
    services: &Services,
    endpoint: &Operation,
    head: &Parts,
    origin: &RequestOrigin,
) -> Result<AuthenticatedPrincipal, ApiError> {
    let token = presented_token::presented(head).ok_or(ApiError::Unauthorized)?;
    // A gateway that has long been cut off from the metadata nodes may have missed the revocation of the token.
    let contact = services.common.snapshots.contact();
    if !contact.accepts_tokens_for_pulls() {
        return Err(ApiError::Unavailable(
            "this gateway has been disconnected from the metadata nodes for too long to verify a token",
        ));
    }
    if !endpoint.outlives_quorum && !contact.accepts_tokens_for_management() {
        return Err(ApiError::Unavailable(
            "this gateway has been without a quorum for too long to rule out that the token was revoked; until the \
             quorum is back, only pulls, `roadstead status`, `roadstead doctor` and `roadstead why` work",
        ));
    }

    let snapshot = services.common.snapshots.current();
    let now = services.common.clock.now();
    match services.router.authenticator.sign_in_to_manage(&token, &snapshot, origin.client, now).await {
        Ok(signed) => {
            services.router.usage.used(&signed);
            origin.authorized.set(Authentication::SignedIn);
            Ok(signed)
        }
        Err(AuthError::Unavailable(_)) => Err(ApiError::Unavailable(
            "the CI system that issued this token is unreachable, so the token cannot be verified",
        )),
        Err(AuthError::NoRule(_) | AuthError::ExpiredIdToken) => Err(ApiError::Unauthorized),
        Err(AuthError::Malformed | AuthError::Unknown) => {
            let rejected = services.router.authenticator.rejected_token(&token, &snapshot);
            services.router.refused_sign_ins.add(origin.client, &origin.id, rejected.as_ref());
            Err(ApiError::Unauthorized)
        }
    }
}

/// Answers a request below `/api`.
pub(super) async fn serve(router: Router, request: IncomingRequest) -> Response {
    use tower::ServiceExt as _;
    let IncomingRequest { mut head, body, id, client, authorized } = request;
    let error_format = ErrorFormat::of(&head);
    head.extensions.insert(RequestOrigin { id, client, authorized, error_format });
    if let Some(uri) = without_last_slash(&head.uri) {
        head.uri = uri;
    }

    let Ok(response) = router.oneshot(Request::from_parts(head, body)).await;
    response
}
