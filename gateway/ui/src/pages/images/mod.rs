//! Cached images.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `list` | all images: search, filters, order |
//! | `image` | one image: which registry and tag are shown; its tags, pulls and size |
//! | `forecast` | what a pull of it would get, in words (pure) |
//! | `changes` | purges and downloads; how long a form waits for a download |

mod changes;
mod forecast;
mod image;
mod list;

use axum::Router;
use axum::routing::get;
use roadstead_gateway::api::Images;

use crate::error::Result;
use crate::fields::Fields;
use crate::visit::Visit;

pub fn routes() -> Router {
    Router::new()
        .route("/ui/images", get(list::show).post(changes::change_chosen))
        .route("/ui/images/{*name}", get(image::show).post(changes::download_one))
}

/// The cached images that pass the filters of `query`.
pub async fn find(visit: &Visit, query: Fields) -> Result<Images> {
    visit.api.get(&query.link("/api/v1/images")).await
}

/// `repository:tag` or `repository@digest`.
pub fn with_reference(repository: &str, reference: &str) -> String {
    format!("{repository}{}{reference}", if reference.contains(':') { '@' } else { ':' })
}

/// Separates a repository from its tag or digest.
fn split_reference(name: &str) -> (&str, Option<&str>) {
    let parts = name.split_once('@').or_else(|| name.split_once(':'));
    parts.map_or((name, None), |(repository, reference)| (repository, Some(reference)))
}

/// The name with the path of a registry. The API adds no `library/` to it, and takes no part of it for a host.
fn in_registry(registry: u64, name: &str) -> String {
    format!("virtual_registries/container/{registry}/{name}")
}
