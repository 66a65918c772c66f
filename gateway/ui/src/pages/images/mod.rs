//! The pages about cached images.

mod actions;
mod forecast;
mod history;
mod image;
mod list;
mod new_images;
mod pullers;
mod recall;
mod recall_outlook;
mod shared;
mod status;

use axum::Router;
use axum::routing::get;
use roadstead_api::{ImageQuery, Images, v1};
use roadstead_proto::image::name::{Tag, split_tag};

pub use self::new_images::NewImageTable;
pub use self::shared::SharedImages;
pub use self::status::{check_sign, decision_badge, withheld_sign};
use crate::error::Result;
use crate::fields::Fields;
use crate::visit::Visit;

/// The page that shows who pulled something.
const WHO_PATH: &str = "/ui/who";

pub fn routes() -> Router {
    Router::new()
        .route("/ui/images", get(list::show).post(actions::change_chosen))
        .route(WHO_PATH, get(pullers::show).post(recall::change))
        .route("/ui/images/{*name}", get(image::show).post(actions::download_one))
}

/// The URL of the page that shows who pulled an image or a digest in one group.
fn who_address(group: u64, image: &str) -> String {
    Fields::of("group", group).with("image", image).link(WHO_PATH)
}

/// The URL of the same page for a digest or a finding, in all groups that the visitor can see.
pub fn search_address(subject: &str) -> String {
    Fields::of("image", subject).link(WHO_PATH)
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
