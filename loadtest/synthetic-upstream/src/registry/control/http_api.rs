//! `/_control/…`: reads the counters and changes the upstream over HTTP, for scripts. These requests are not counted.
//! `docs/developers/testing.md` lists them.

use std::sync::Arc;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::change::Recipe;
use crate::registry::Fault;
use crate::registry::body::Body;
use crate::registry::listener::Ports;
use crate::registry::serve::Server;

/// The size limit of a request body. It is more than any sensible list of faults needs.
const BODY_LIMIT: usize = 1024 * 1024;

/// The parts of an upstream that control requests affect.
#[derive(Clone, Debug)]
pub(crate) struct Control {
    pub(crate) server: Arc<Server>,
    /// The listening ports of the registry and its CDN, which a `/_control/down` request closes. `None` if the control
    /// API is served on the registry's own port, because the request would then close its own connection.
    pub(crate) ports: Option<Arc<Ports>>,
}

pub(crate) fn is_for(path: &str) -> bool {
    path.starts_with("/_control/")
}

pub(crate) async fn serve(control: &Control, request: Request<Incoming>) -> Response<Body> {
    let (head, body) = request.into_parts();
    let name = head.uri.path().strip_prefix("/_control/").unwrap_or_default();
    let answer = handle(control, head.method.as_str(), name, body).await;
    answer.unwrap_or_else(|reason| text(StatusCode::BAD_REQUEST, format!("{name}: {reason}")))
}

/// Carries out one `/_control/` request. Returns an error message if the request body is invalid.
async fn handle(control: &Control, method: &str, name: &str, body: Incoming) -> Result<Response<Body>, String> {
    let server = &control.server;
    match (method, name, &control.ports) {
        ("GET", "counters", _) => return Ok(json_body(StatusCode::OK, &server.counters())),
        ("POST", "counters/reset", _) => server.reset_counters(),
        ("PUT", "bandwidth", _) => server.set_bandwidth(read_json(body).await?),
        ("PUT", "faults", _) => {
            let faults: Vec<Fault> = read_json(body).await?;
            faults.iter().try_for_each(Fault::check).map_err(|error| error.to_string())?;
            server.set_faults(faults);
        }
        ("POST", "images", _) => {
            let recipes: Vec<Recipe> = read_json(body).await?;
            recipes.iter().try_for_each(Recipe::check).map_err(|error| error.to_string())?;

            let mut created = Vec::new();
            for recipe in recipes {
                created.push(Arc::clone(server).push_recipe(recipe).await);
            }
            return Ok(json_body(StatusCode::CREATED, &created));
        }
        ("POST", "down", Some(ports)) => ports.close().await,
        ("POST", "up", Some(ports)) => {
            if let Err(error) = ports.reopen().await {
                return Ok(text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()));
            }
        }
        ("POST", "down" | "up", None) => {
            return Ok(text(StatusCode::CONFLICT, format!("`{name}` is served only on the port of --control-listen")));
        }
        _ => return Ok(text(StatusCode::NOT_FOUND, format!("unknown endpoint: {method} /_control/{name}"))),
    }

    Ok(text(StatusCode::NO_CONTENT, String::new()))
}

async fn read_json<T: DeserializeOwned>(body: Incoming) -> Result<T, String> {
    let body = Limited::new(body, BODY_LIMIT).collect().await.map_err(|error| error.to_string())?;
    serde_json::from_slice(&body.to_bytes()).map_err(|error| error.to_string())
}

pub(crate) fn text(status: StatusCode, text: String) -> Response<Body> {
    let mut response = Response::new(Full::new(Bytes::from(text)).boxed_unsync());
    *response.status_mut() = status;
    response
}

fn json_body(status: StatusCode, value: &impl Serialize) -> Response<Body> {
    let mut response = match serde_json::to_string_pretty(value) {
        Ok(json) => text(status, json),
        Err(error) => return text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    };
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}
