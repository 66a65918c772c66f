//! The server of the management API. The endpoints, the role that each requires, and the JSON types are in
//! `roadstead_api`.
//!
//! The router checks a request in this order: the credentials (401), the form of the parameters (400), whether the
//! object exists for the caller (404), the role of the caller (403), and last the values (400). An endpoint for admins
//! checks the role before it looks for the object. A handler turns a valid change into a command for the metadata
//! store, which checks for duplicate names and conflicts.

pub mod adoption;
mod audited_changes;
mod audited_values;
pub mod bookmarks;
mod call;
mod confirmation;
mod error;
mod hazards;
mod image_listing;
pub mod limit_readings;
pub mod metrics;
pub mod node_certificates;
mod openapi;
mod operations;
mod pagination;
mod params;
mod presented_token;
mod preview;
mod reply;
pub mod report_cache;
mod router;
mod rules;
pub mod services;
mod sources;
mod steps;
mod tag_statuses;
mod transaction;
mod v1;
mod v4;

use crate::services::Services;
use std::sync::Arc;

use async_trait::async_trait;
use axum::Router;
use axum::response::Response;
use roadstead_api::endpoints::Operation;
use roadstead_base::http_server::{IncomingRequest, RequestHandler};

use self::router::Route;
pub use crate::operations::own_secrets::has_own_secret;
pub use crate::v1::attention::metric::export_attention;

fn routes() -> Vec<Route> {
    let mut routes = [v4::routes(), v1::routes()].concat();
    let of_steps = [preview::route(&routes), transaction::route(&routes)];
    routes.extend(of_steps);
    routes
}

/// All endpoints that have a handler.
pub fn endpoints() -> Vec<Operation> {
    routes().into_iter().map(|route| route.endpoint).collect()
}

/// Answers requests below `/api`.
#[derive(Debug, Clone)]
pub struct Api(Router);

impl Api {
    pub fn new(services: Arc<Services>) -> Self {
        Self(router::router(services, routes()))
    }
}

#[async_trait]
impl RequestHandler for Api {
    async fn answer(&self, request: IncomingRequest) -> Response {
        router::serve(self.0.clone(), request).await
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;
    use roadstead_api::endpoints::ParameterLocation;
    use schemars::SchemaGenerator;

    use super::*;

    /// The source is read because a list of the constants would be one more place in which to forget an endpoint.
    const DECLARATIONS: &str = concat!(
        include_str!("../../../proto/api/src/endpoints/v1.rs"),
        include_str!("../../../proto/api/src/endpoints/v4.rs")
    );

    /// The text of each declaration, starting at its ID type.
    fn declarations() -> impl Iterator<Item = &'static str> {
        DECLARATIONS.split(": Endpoint<").skip(1)
    }

    fn operation_id(declaration: &str) -> &str {
        declaration.split('"').nth(1).expect("the first string of a declaration is its operation ID")
    }

    #[test]
    fn every_declared_endpoint_has_one_route() {
        let routed = endpoints();

        for id in declarations().map(operation_id) {
            let routes = routed.iter().filter(|endpoint| endpoint.id == id).count();
            assert_eq!(routes, 1, "{id} needs exactly one `Route::new`");
        }
        assert_eq!(declarations().count(), routed.len(), "some endpoints are declared in another file");
    }

    #[test]
    fn the_declared_id_type_matches_the_path() {
        for endpoint in endpoints() {
            let parameters = endpoint.parameters();
            let in_path = parameters.iter().find(|parameter| parameter.location == ParameterLocation::Path);
            let expected = match in_path {
                None => "()",
                Some(id) if id.schema["type"] == "integer" => "u64",
                Some(id) if id.schema["type"] == "string" => "String",
                Some(_) => "GroupName",
            };

            let declaration = declarations().find(|declaration| operation_id(declaration) == endpoint.id).unwrap();
            assert!(declaration.starts_with(expected), "the path of {} needs the ID type {expected}", endpoint.id);
        }
    }

    #[test]
    fn exactly_the_endpoints_without_a_response_type_have_status_204() {
        let mut generator = SchemaGenerator::default();
        let unit = generator.subschema_for::<()>();

        for endpoint in endpoints() {
            let is_unit = (endpoint.answer)(&mut generator) == unit;
            assert_eq!(is_unit, endpoint.success == StatusCode::NO_CONTENT, "{}", endpoint.id);
        }
    }
}
