//! The management API: `/api/v4`, the contract that scripts for GitLab's Container Virtual Registry use, and `/api/v1`,
//! Roadstead's own.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `serve` | a request from sign-in to answer; when a token is refused (401) or cannot be verified (503) |
//! | `caller` | in which header or query parameter a token may be, and which of several counts (pure) |
//! | [`endpoint`] | the role that each method needs (reader, maintainer), success statuses, parameters |
//! | `routes` | the list of all endpoints: a new file of endpoints is added here |
//! | `services` | what handlers use; when the configuration is read without a quorum |
//! | `params` | reads path, query, form and JSON: missing, unknown and repeated parameters, at most 1000 (pure) |
//! | `request` | whether the caller sees a group (404) and has the role (403); applies changes and audits them |
//! | `reply` | successful answers: body, headers, no caching |
//! | `error` | status and text of every error, and `Retry-After` |
//! | `progress` | answers that report the progress of long work, line by line |
//! | `page` | pages of a list: 20 entries by default, `X-Total`, `X-Next-Page`, `Link` |
//! | [`openapi`] | the OpenAPI document at `/api/openapi.json` |
//! | `registries` | virtual registries: list, create, show, change, delete, purge (R1 to R6) |
//! | `upstreams` | upstreams: list, create, show, change, delete, purge; concurrent changes (U1, U3 to U8) |
//! | `upstream_settings` | valid values of an upstream's fields; when a new URL removes the stored credentials (pure) |
//! | `test_connection` | connection tests: how long one waits to start, which causes the caller may see (U2, U9) |
//! | `links` | adds an upstream to a registry, moves it in the lookup order, removes it (A1 to A3) |
//! | `entries` | lists and deletes cache entries (C1, C2) |
//! | `file_sha1` | SHA-1s of listed cache entries: how long the list waits, how many are computed at once |
//! | `image_listing` | the sizes and pulls of all cached images of a group |
//! | `kept_counts` | how long that listing and the adoption report are kept; when they are counted in the background |
//! | `cleanup` | shows and changes the cleanup policy of a group (P) |
//! | `audited_changes` | the names of changes in the audit log, such as `upstream.update` (pure) |
//! | `v1` | Roadstead's own API, one resource per file |
//!
//! [`crate::api`] has the JSON fields of requests and responses. Decisions that are made elsewhere:
//!
//! - defaults and limits of stored values: `proto::domain`, mostly in `limits`
//! - unique names and conflicts: `proto::state`
//! - which addresses are closed to upstreams: `upstream::network`
//! - the steps of a connection test and its timeout: `upstream::connection_test`
//! - when a cleanup runs: `crate::cleanup`; which entries it removes: `proto::state::cleanup`
//!
//! Order of checks: the credentials (401), the form of the parameters (400), whether the object exists for the caller
//! (404), the role of the caller (403), and last the domain model (400).

mod audited_changes;
mod caller;
mod cleanup;
pub mod endpoint;
mod entries;
mod error;
pub(crate) mod file_sha1;
mod image_listing;
pub(crate) mod kept_counts;
mod links;
pub mod openapi;
mod page;
mod params;
mod progress;
mod registries;
mod reply;
mod request;
mod routes;
mod serve;
mod services;
mod test_connection;
mod upstream_settings;
mod upstreams;
mod v1;

use std::sync::Arc;

use async_trait::async_trait;
use axum::Router;
use axum::response::Response;

use crate::server::{IncomingRequest, RequestHandler};
pub use routes::endpoints;
pub use services::Manage;

/// Answers requests below `/api`.
#[derive(Debug, Clone)]
pub struct Api(Router);

impl Api {
    pub fn new(manage: Arc<Manage>) -> Self {
        Self(serve::router(manage, routes::all()))
    }
}

#[async_trait]
impl RequestHandler for Api {
    async fn answer(&self, request: IncomingRequest) -> Response {
        serve::serve(self.0.clone(), request).await
    }
}
