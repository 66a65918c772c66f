//! The page that shows who has got an image or a digest. For a digest, it has the forms that recall and release it.

use askama::Template;
use roadstead_api::{GroupName, Pullers, PullersQuery, UsageFormat, VerdictEffects, VerdictKind, v1};

use crate::components::{Form, ImageName, Pager, Sign, State};
use crate::error::Result;
use crate::fields::Fields;
use crate::format::{self, short_id};
use crate::visit::Visit;

pub(super) const PATH: &str = "/ui/who";
/// The most refused clients that the page lists.
const REFUSED_SHOWN: usize = 100;

#[derive(Template)]
#[template(path = "images/who.html")]
struct WhoPage<'a> {
    visit: &'a Visit,
    /// The image or digest, as the headline names it.
    subject: String,
    /// Set if the page is about one digest.
    digest: Option<&'a str>,
    answer: Pullers,
    rows: Pager,
    form: Form,
    effects: Option<VerdictEffects>,
}

/// The URL of the page for an image or a digest.
pub(super) fn address(group: u64, image: &str) -> String {
    Fields::of("group", group).with("image", image).link(PATH)
}

pub(super) fn group(visit: &Visit) -> GroupName {
    GroupName::Id(visit.query.parsed("group").unwrap_or(visit.caller.group_id))
}

pub(super) fn digest(visit: &Visit) -> Option<&str> {
    let last_part = visit.query.text("image").rsplit('@').next()?;
    let is_digest = last_part.starts_with("sha256:") || last_part.starts_with("sha512:");
    is_digest.then_some(last_part)
}

pub async fn show(visit: Visit) -> Result {
    page(&visit, Form::default(), None).await
}

pub(super) async fn page(visit: &Visit, form: Form, effects: Option<VerdictEffects>) -> Result {
    let image = visit.query.text("image");
    let query = PullersQuery { image: Some(image.to_owned()), group_id: Some(group(visit)), ..PullersQuery::default() };
    if visit.query.has("csv") {
        let query = PullersQuery { format: Some(UsageFormat::Csv), ..query };
        return visit.download(v1::SHOW_PULLERS.fields(&query), "pulls.csv").await;
    }

    let answer = visit.api.call(v1::SHOW_PULLERS.fields(&query)).await?;
    let digest = digest(visit);
    let subject = if digest == Some(image) { short_id(image) } else { image.to_owned() };
    let rows = Pager::page(PATH, &visit.query, "clients", answer.pullers.len());
    visit.page(&subject.clone(), &WhoPage { visit, subject, digest, answer, rows, form, effects })
}

impl WhoPage<'_> {
    fn is_recalled(&self) -> bool {
        self.answer.verdict.as_ref().is_some_and(|verdict| verdict.kind == VerdictKind::Recalled)
    }
}
