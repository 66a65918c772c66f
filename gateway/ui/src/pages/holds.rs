//! What the pages for images and for policy both need to know about held repositories.

use roadstead_api::{GroupName, HoldsQuery, RepositoryHold, v1};

use crate::error::Result;
use crate::fields::Fields;
use crate::visit::Visit;

pub const ACCEPT: &str = "/ui/policy/recalls/accept";

/// The URL of the form that accepts the repository with this full name.
pub fn accept_address(group: u64, repository: &str) -> String {
    Fields::of("repository", repository).with("group", group).link(ACCEPT)
}

/// Reads the open holds of the repository with this full name.
pub async fn holds_of(visit: &Visit, group: u64, repository: &str) -> Result<Vec<RepositoryHold>> {
    let query = HoldsQuery { repository: Some(repository.to_owned()) };
    visit.list(v1::LIST_HOLDS.id(GroupName::Id(group)).fields(&query)).await
}
