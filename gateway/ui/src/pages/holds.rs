//! What the pages for images and for policy both need to know about held repositories.

use roadstead_api::{GroupName, HoldsQuery, RepositoryHold, v1};

use super::company::{COMPANY, may_lift};
use crate::error::Result;
use crate::fields::Fields;
use crate::visit::Visit;

pub const ACCEPT: &str = "/ui/policy/recalls/accept";

/// The URL of the form that accepts the repository with this full name.
pub fn accept_address(group: u64, repository: &str) -> String {
    Fields::of("repository", repository).with("group", group).link(ACCEPT)
}

/// The group in which the visitor can accept a repository that has these `holds` in `group`. That is the company if all of
/// them are the company's. Otherwise a group ends its own holds, and those of the company go on.
pub fn accepting_group(visit: &Visit, group: u64, holds: &[RepositoryHold]) -> Option<u64> {
    let is_of_company = |hold: &RepositoryHold| hold.group_id == Some(COMPANY);
    let group = if holds.iter().all(is_of_company) { COMPANY } else { group };

    let mut ended = holds.iter().filter(|hold| group == COMPANY || !is_of_company(hold));
    (!holds.is_empty() && ended.all(|hold| may_lift(visit, hold.group_id))).then_some(group)
}

/// The URL of the form that accepts a repository, given all its `holds` in `group`. `None` if the visitor may not use it.
pub fn accept_link(visit: &Visit, group: u64, holds: &[RepositoryHold]) -> Option<String> {
    Some(accept_address(accepting_group(visit, group, holds)?, &holds.first()?.name))
}

/// Reads the open holds of the repository with this full name.
pub async fn holds_of(visit: &Visit, group: u64, repository: &str) -> Result<Vec<RepositoryHold>> {
    let query = HoldsQuery { repository: Some(repository.to_owned()) };
    visit.list(v1::LIST_HOLDS.id(GroupName::Id(group)).fields(&query)).await
}
