//! `/_control/…`: reads the counters and changes the upstream over HTTP, for scripts. These requests are not counted.
//!
//! Each setting is a field of [`Change`], and the body of the request is its value: `PUT /_control/redirect` with `true`
//! is the change `{"redirect": true}`. If the field is a list, a single element may be sent without the list. If the
//! value can only be `true`, the body may be empty.
//!
//! | request | what it does |
//! |---|---|
//! | `GET /_control/counters` | the counters |
//! | `GET /_control/faults`, `GET /_control/quirks` | the faults or the quirks, and how many requests matched each |
//! | `GET /_control/rates` | the rate limits, and what is left of them |
//! | `PUT /_control/faults`, `quirks`, `bandwidth`, `redirect`, `auth`, `rates` | replaces the active values |
//! | `POST /_control/faults` | adds to the active faults |
//! | `POST /_control/images` | creates images; answers 201 and their digests |
//! | `POST /_control/tags`, `remove` | points a tag at another manifest; removes a tag, manifest or blob |
//! | `POST /_control/release`, `expire_redirects`, `revoke_tokens`, `counters/reset` | takes effect immediately |
//! | `POST /_control/down`, `up` | only on the port of `--control-listen` |
//! | `POST /_control/change` | applies several changes together |

use std::time::Instant;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use serde::Serialize;
use serde_json::{Value, json};

use super::apply::{ChangeError, Control};
use super::change::Change;
use crate::registry::body::Body;
use crate::registry::faults::plan::ActiveFaults;

/// More than any sensible set of faults needs.
const BODY_LIMIT: usize = 1024 * 1024;

pub(crate) fn is_for(path: &str) -> bool {
    path.starts_with("/_control/")
}

pub(crate) async fn serve(control: &Control, request: Request<Incoming>) -> Response<Body> {
    let (head, body) = request.into_parts();
    let name = head.uri.path().strip_prefix("/_control/").unwrap_or_default();
    if head.method == Method::GET {
        return get(control, name);
    }
    let Some(setting) = Setting::of(&head.method, name) else {
        return text(StatusCode::NOT_FOUND, format!("unknown endpoint: {} /_control/{name}", head.method));
    };
    let body = match Limited::new(body, BODY_LIMIT).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) => return text(StatusCode::BAD_REQUEST, format!("cannot read the request body: {error}")),
    };
    match setting.change(&body) {
        Ok(change) => answer(control.apply(change).await),
        Err(reason) => text(StatusCode::BAD_REQUEST, format!("{name}: {reason}")),
    }
}

fn get(control: &Control, name: &str) -> Response<Body> {
    let server = &control.server;
    match name {
        "counters" => json_body(StatusCode::OK, &server.counters.snapshot()),
        "faults" => json_body(StatusCode::OK, &list_faults(&server.faults)),
        "quirks" => json_body(StatusCode::OK, &list_faults(&server.quirks)),
        "rates" => json_body(StatusCode::OK, &server.rates.list(Instant::now())),
        _ => text(StatusCode::NOT_FOUND, format!("unknown endpoint: GET /_control/{name}")),
    }
}

fn list_faults(faults: &ActiveFaults) -> Vec<Value> {
    faults.list().into_iter().map(|(fault, matched)| json!({ "fault": fault, "met": matched })).collect()
}

/// The setting that a request changes, which its method and path determine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Setting {
    /// The body is the value of this field.
    Value(&'static str),
    /// The body is an element of this list, or all of it.
    List(&'static str),
    /// The body may be missing, and then has this value.
    Default(&'static str, bool),
    /// The body is a whole [`Change`].
    Whole,
}

impl Setting {
    fn of(method: &Method, name: &str) -> Option<Self> {
        Some(match (method.as_str(), name) {
            ("PUT", "faults") => Setting::Value("faults"),
            ("PUT", "quirks") => Setting::Value("quirks"),
            ("PUT", "bandwidth") => Setting::Value("bandwidth"),
            ("PUT", "redirect") => Setting::Value("redirect"),
            ("PUT", "auth") => Setting::Value("auth"),
            ("PUT", "rates") => Setting::Value("rates"),
            ("POST", "faults") => Setting::List("add_faults"),
            ("POST", "images") => Setting::List("images"),
            ("POST", "tags") => Setting::List("tags"),
            ("POST", "remove") => Setting::List("remove"),
            ("POST", "release") => Setting::Default("release", true),
            ("POST", "expire_redirects") => Setting::Default("expire_redirects", true),
            ("POST", "revoke_tokens") => Setting::Default("revoke_tokens", true),
            ("POST", "counters/reset") => Setting::Default("reset_counters", true),
            ("POST", "down") => Setting::Default("down", true),
            ("POST", "up") => Setting::Default("down", false),
            ("POST", "change") => Setting::Whole,
            _ => return None,
        })
    }

    fn change(self, body: &[u8]) -> Result<Change, String> {
        let value = match self {
            Setting::Default(_, value) if body.is_empty() => Value::Bool(value),
            _ => {
                serde_json::from_slice(body).map_err(|error| format!("the request body is not valid JSON: {error}"))?
            }
        };
        let fields = match (self, value) {
            (Setting::Whole, value) => value,
            (Setting::Value(field) | Setting::Default(field, _), value) => json!({ field: value }),
            (Setting::List(field), Value::Array(values)) => json!({ field: values }),
            (Setting::List(field), value) => json!({ field: [value] }),
        };
        let change: Change = serde_json::from_value(fields).map_err(|error| error.to_string())?;
        change.check().map_err(|error| error.to_string())?;
        Ok(change)
    }
}

fn answer(created: Result<Vec<crate::registry::CreatedImage>, ChangeError>) -> Response<Body> {
    match created {
        Ok(created) if created.is_empty() => text(StatusCode::NO_CONTENT, String::new()),
        Ok(created) => json_body(StatusCode::CREATED, &created),
        Err(error) => {
            let status = match &error {
                ChangeError::Unknown { .. } => StatusCode::NOT_FOUND,
                ChangeError::OwnPort => StatusCode::CONFLICT,
                ChangeError::Port(_) => StatusCode::INTERNAL_SERVER_ERROR,
            };
            text(status, error.to_string())
        }
    }
}

pub(crate) fn text(status: StatusCode, text: String) -> Response<Body> {
    let mut response = Response::new(Full::new(Bytes::from(text)).boxed_unsync());
    *response.status_mut() = status;
    response
}

fn json_body(status: StatusCode, value: &impl Serialize) -> Response<Body> {
    let json = match serde_json::to_vec_pretty(value) {
        Ok(json) => json,
        Err(error) => return text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    };
    let mut response = Response::new(Full::new(Bytes::from(json)).boxed_unsync());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}
