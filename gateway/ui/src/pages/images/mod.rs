//! The pages about cached images.

mod actions;
mod forecast;
mod history;
mod image;
mod list;
mod new_images;
mod pullers;
mod recall;
mod shared;
mod status;

use axum::Router;
use axum::routing::get;
use roadstead_api::{ImageQuery, Images, v1};
use roadstead_proto::image::name::{Tag, split_tag};

pub use self::new_images::NewImageTable;
pub use self::pullers::search_address;
pub use self::shared::SharedImages;
pub use self::status::{check_sign, decision_badge, withheld_sign};
use crate::error::Result;
use crate::visit::Visit;

pub fn routes() -> Router {
    Router::new()
        .route("/ui/images", get(list::show).post(actions::change_chosen))
        .route(pullers::PATH, get(pullers::show).post(recall::change))
        .route("/ui/images/{*name}", get(image::show).post(actions::download_one))
}

/// Reads at most `most` cached images with this full name or repository. There can be several, one for each upstream.
pub async fn named(visit: &Visit, repository: &str, most: usize) -> Result<Images> {
    let query = ImageQuery { image: Some(repository.to_owned()), ..ImageQuery::default() };
    visit.api.call(v1::LIST_IMAGES.fields(&query).page(1, most)).await
}

/// Whether a tag holds a signature or another attachment of an image, such as `sha256-….sig`.
fn is_attachment(tag: &str) -> bool {
    tag.parse::<Tag>().is_ok_and(|tag| tag.subject().is_some())
}

/// Separates a repository from its tag or digest.
fn split_reference(name: &str) -> (&str, Option<&str>) {
    match name.split_once('@') {
        Some((repository, digest)) => (repository, Some(digest)),
        None => split_tag(name),
    }
}
