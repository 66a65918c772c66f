//! The form that ends the hold of a repository.

use askama::Template;
use roadstead_api::{AcceptRepository, GroupName, HoldsQuery, RepositoryHold, v1};

use super::scope::{RECALLS, Scope};
use crate::components::{Form, ImageName, Sign, State};
use crate::error::Result;
use crate::fields::Fields;
use crate::format::{self, short_id};
use crate::pages::images::NewImageTable;
use crate::visit::Visit;

pub const PATH: &str = "/ui/policy/recalls/accept";

#[derive(Template)]
#[template(path = "policy/accept.html")]
struct AcceptPage<'a> {
    visit: &'a Visit,
    repository: ImageName,
    /// The repository's holds, the earliest first. The group's own recalls and those in all groups have separate ones.
    holds: &'a [RepositoryHold],
    covers_all_groups: bool,
    /// `None` if no image is known to wait.
    waiting: Option<NewImageTable<'a>>,
    back: String,
    form: Form,
}

/// The URL of the form for the repository with this full name.
pub fn accept_address(group: u64, repository: &str) -> String {
    Fields::of("repository", repository).with("group", group).link(PATH)
}

/// Reads the open holds of the repository with this full name.
pub async fn holds_of(visit: &Visit, group: u64, repository: &str) -> Result<Vec<RepositoryHold>> {
    let query = HoldsQuery { repository: Some(repository.to_owned()) };
    visit.list(v1::LIST_HOLDS.id(GroupName::Id(group)).fields(&query)).await
}

pub async fn show(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    visit.check_may_change(scope.group.id)?;
    page(&visit, &scope, Form::default()).await
}

async fn page(visit: &Visit, scope: &Scope, form: Form) -> Result {
    let repository = visit.query.text("repository");
    let mut holds = holds_of(visit, scope.group.id, repository).await?;
    holds.sort_by(|left, right| left.since.as_str().cmp(right.since.as_str()));

    let waiting = holds.first().and_then(|earliest| earliest.waiting.as_ref());
    let page = AcceptPage {
        visit,
        repository: ImageName::new(repository),
        holds: &holds,
        covers_all_groups: holds.iter().any(|hold| hold.group_id.is_none()),
        waiting: waiting.and_then(|images| NewImageTable::new(visit, Some(scope.group.id), images)),
        back: scope.link(RECALLS),
        form,
    };
    visit.page("Accept a repository", &page)
}

pub async fn accept(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    let repository = visit.query.text("repository");
    let request = AcceptRepository { repository: repository.to_owned(), all_groups: visit.form.has("all_groups") };

    match visit.api.call(v1::ACCEPT_REPOSITORY.id(scope.id()).fields(&request)).await {
        Ok(effects) => visit.done(
            &scope.link(RECALLS),
            format!("Accepted {repository}.{}", format::unconfirmed(&effects.unconfirmed_gateways)),
        ),
        Err(error) => page(&visit, &scope, Form::refused(&visit.form, error)?).await,
    }
}
