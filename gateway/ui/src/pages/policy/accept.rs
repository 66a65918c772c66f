//! The form that ends the hold of a repository.

use askama::Template;
use roadstead_api::{AcceptRepository, HoldReview, NewImages, RepositoryHold, v1};

use super::scope::{RECALLS, Scope};
use crate::components::{Form, ImageName, Sign, State};
use crate::error::Result;
use crate::format::{self, short_id};
use crate::pages::company::{self, COMPANY};
use crate::pages::holds::{accept_link, accepting_group, holds_of};
use crate::pages::images::NewImageTable;
use crate::visit::Visit;

#[derive(Template)]
#[template(path = "policy/accept.html")]
struct AcceptPage<'a> {
    visit: &'a Visit,
    scope: &'a Scope,
    repository: ImageName,
    /// The repository's holds, the earliest first. The recalls of each author have a separate one.
    holds: &'a [RepositoryHold],
    covers_all_groups: bool,
    /// `None` if the visitor may not accept the repository in this group.
    review: Option<Review<'a>>,
    /// The URL of this form in the group in which the visitor may accept the repository, if there is one.
    permitted: Option<String>,
    back: String,
    form: Form,
}

struct Review<'a> {
    waiting: Option<NewImageTable<'a>>,
    returned: Option<NewImageTable<'a>>,
    /// The number of tags for which the upstream has answered, with its noun.
    checked: String,
    gaps: Vec<String>,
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

    let covers_all_groups = holds.iter().any(|hold| hold.group_id.is_none());
    let may_accept = accepting_group(visit, scope.group.id, &holds) == Some(scope.group.id);
    let request =
        AcceptRepository { repository: repository.to_owned(), all_groups: covers_all_groups, if_versions: None };
    let HoldReview { waiting, returned, checked_tags, gaps } = if may_accept {
        visit.api.call(v1::REVIEW_HOLD.id(scope.id()).fields(&request)).await?
    } else {
        HoldReview::default()
    };

    let lists = [waiting, returned].map(|images| NewImages { images, has_more: false });
    let [waiting, returned] = lists.each_ref().map(|list| NewImageTable::new(visit, Some(scope.group.id), list));
    let page = AcceptPage {
        visit,
        scope,
        repository: ImageName::new(repository),
        holds: &holds,
        covers_all_groups,
        review: may_accept.then_some(Review { waiting, returned, checked: format::counted(checked_tags, "tag"), gaps }),
        permitted: accept_link(visit, scope.group.id, &holds),
        back: scope.link(RECALLS),
        form,
    };
    visit.page("Accept a repository", &page)
}

impl AcceptPage<'_> {
    /// Follows the start of a hold that is not only this group's.
    fn reach(&self, hold: &RepositoryHold) -> &'static str {
        match company::is_for_all_groups(self.visit, hold.group_id) {
            true if self.scope.inherits() => ", by the company",
            true => ", in all groups",
            false => "",
        }
    }

    fn keeps_hold_of_company(&self) -> bool {
        self.scope.inherits() && self.holds.iter().any(|hold| hold.group_id == Some(COMPANY))
    }
}

pub async fn accept(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    let repository = visit.query.text("repository");
    let request = AcceptRepository {
        repository: repository.to_owned(),
        all_groups: visit.form.has("all_groups"),
        if_versions: visit.form.has("versions").then(|| visit.form.words("versions")),
    };

    match visit.api.call(v1::ACCEPT_REPOSITORY.id(scope.id()).fields(&request)).await {
        Ok(effects) => visit.done(
            &scope.link(RECALLS),
            format!("Accepted {repository}.{}", format::unconfirmed(&effects.unconfirmed_gateways)),
        ),
        Err(error) => page(&visit, &scope, Form::refused(&visit.form, error)?).await,
    }
}
