//! Sends a request to `/_control/` or to the registry, by its port and path.

use std::sync::Arc;

use http::header::HOST;
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;

use super::body::Body;
use super::control::http_api::{self, Control};
use super::faults::connection::ServerConnection;
use super::listener::AnswerRequest;
use super::requests::route::Origin;

/// The size limit of a form posted to the token endpoint. It is enough for a user name, a password and some scopes.
const FORM_LIMIT: usize = 64 * 1024;

/// Answers the requests of one port.
pub(super) fn answer(origin: Origin, control: Control) -> AnswerRequest {
    Arc::new(move |request, connection| Box::pin(dispatch(origin, control.clone(), request, connection)))
}

async fn dispatch(
    origin: Origin,
    control: Control,
    request: Request<Incoming>,
    connection: Arc<ServerConnection>,
) -> Response<Body> {
    if origin != Origin::Cdn && http_api::is_for(request.uri().path()) {
        return http_api::serve(&control, request).await;
    }
    if origin == Origin::Control {
        return http_api::text(StatusCode::NOT_FOUND, "this port only serves /_control/".to_owned());
    }

    let (mut head, body) = request.into_parts();
    set_host_header(&mut head);
    let form = if head.method == Method::POST { form(body).await } else { None };
    control.server.serve(origin, &head, form.as_deref(), connection).await
}

/// The form that a client posts to the token endpoint; `None` when it is not text, or too long.
async fn form(body: Incoming) -> Option<String> {
    let body = Limited::new(body, FORM_LIMIT).collect().await.ok()?.to_bytes();
    String::from_utf8(body.to_vec()).ok()
}

/// HTTP/2 has the host in the `:authority` of the request. This copies it into the `Host` header, which the handlers
/// read.
fn set_host_header(head: &mut Parts) {
    let authority = head.uri.authority().and_then(|authority| HeaderValue::from_str(authority.as_str()).ok());
    if let Some(authority) = authority
        && !head.headers.contains_key(HOST)
    {
        head.headers.insert(HOST, authority);
    }
}
