//! The tab that lists the held repositories and the recalled and released digests of a group, and undoes a recall or
//! release.

use askama::Template;
use roadstead_api::{DecisionKind, DigestDecision, GroupName, HoldsQuery, RepositoryHold, UndoDecisions, v1};

use super::scope::{RECALLS, Scope};
use crate::api::List;
use crate::components::{Badge, ImageName, Pager, Question, Sign, State};
use crate::error::Result;
use crate::fields::Fields;
use crate::format::{self, short_id};
use crate::pages::company;
use crate::pages::holds::accept_link;
use crate::pages::images::decision_badge;
use crate::visit::Visit;

pub const UNDO: &str = "/ui/policy/recalls/undo";

#[derive(Template)]
#[template(path = "policy/recalls.html")]
struct RecallsTab<'a> {
    visit: &'a Visit,
    scope: &'a Scope,
    holds: Vec<HoldRow<'a>>,
    rows: Vec<DecisionRow<'a>>,
    pager: Pager,
    is_complete: bool,
    undo: String,
}

struct HoldRow<'a> {
    /// The earliest hold of the repository.
    hold: &'a RepositoryHold,
    /// Says that a hold is not only this group's.
    reach: Option<&'static str>,
    /// The URL of the form that ends a hold. `None` if the visitor may not use it.
    accept: Option<String>,
}

struct DecisionRow<'a> {
    decision: &'a DigestDecision,
    image: Option<ImageName>,
    short_digest: String,
    badge: Badge,
    /// The names and groups to which the decision applies.
    reach: String,
    author: String,
    /// The URL of the page that shows who pulled the digest. Readers may not open it.
    pullers: Option<String>,
    may_undo: bool,
}

pub async fn show(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    let mut all = List::read(&visit.api, v1::LIST_DECISIONS.id(scope.id())).await?;
    let is_complete = all.is_complete();
    // The platforms of a recalled index are recalled and restored together with it.
    all.entries.retain(|decision| decision.cause.is_none());

    let mut holds = visit.list(v1::LIST_HOLDS.id(scope.id()).fields(&HoldsQuery::default())).await?;
    holds.sort_by(|left, right| (&left.name, left.since.as_str()).cmp(&(&right.name, right.since.as_str())));
    let of_repositories = holds.chunk_by(|left, right| left.name == right.name);
    let holds = of_repositories.map(|holds| HoldRow::new(&visit, &scope, holds)).collect();

    let pager = Pager::page(RECALLS, &visit.query, "decisions", all.entries.len());
    let rows = pager.of(&all.entries).iter().map(|decision| DecisionRow::new(&visit, &scope, decision)).collect();
    let tab = RecallsTab { visit: &visit, scope: &scope, holds, rows, pager, is_complete, undo: scope.link(UNDO) };
    scope.tab(&visit, RECALLS, &tab)
}

impl<'a> HoldRow<'a> {
    /// `holds` are those of one repository, the earliest first.
    fn new(visit: &Visit, scope: &Scope, holds: &'a [RepositoryHold]) -> Self {
        let is_for_all = holds.iter().any(|hold| company::is_for_all_groups(visit, hold.group_id));
        let reach = is_for_all.then_some(if scope.inherits() { "Held by the company" } else { "In all groups" });
        Self { hold: &holds[0], reach, accept: accept_link(visit, scope.group.id, holds) }
    }
}

impl<'a> DecisionRow<'a> {
    fn new(visit: &Visit, scope: &Scope, decision: &'a DigestDecision) -> Self {
        let badge = decision_badge(decision.kind);
        let image = decision.name.as_ref().or(decision.image.as_ref()).map(|name| ImageName::new(name.as_str()));
        let names = if decision.name.is_some() { "Under this name" } else { "Under any name" };
        let groups = match decision.only_in {
            _ if company::is_inherited(decision.group_id, scope.group.id) => ", by the company",
            _ if !company::is_for_all_groups(visit, decision.group_id) => "",
            None => ", in all groups",
            Some(only) if only == scope.group.id => ", in this group only",
            Some(_) => ", in another group",
        };

        let pullers = Fields::of("group", scope.group.id).with("image", &decision.digest).link("/ui/who");
        Self {
            decision,
            image,
            short_digest: short_id(&decision.digest),
            badge,
            reach: format!("{names}{groups}"),
            author: format::account(&decision.author),
            pullers: visit.is_auditor().then_some(pullers),
            may_undo: company::may_undo(visit, decision),
        }
    }
}

pub async fn undo(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    visit.check_may_change(scope.group.id)?;

    let digest = visit.form.text("digest");
    let kind = visit.form.parsed("kind");
    let (action, consequence) = match kind {
        Some(DecisionKind::Released) => ("release", "Cooldowns, checks and holds will apply to this digest again."),
        _ => (
            "recall",
            "Clients will be able to pull this digest again, and its tags may return to it. A repository that is held \
             only because of this recall will get new images again.",
        ),
    };
    let subject = format!("the {action} of {}", short_id(digest));
    let author = visit.form.parsed("author").unwrap_or(scope.group.id);
    let reach = if visit.is_admin() && visit.binds_others(author) { " This applies to all groups." } else { "" };
    let question = Question::new(format!("Undo {subject}?"), format!("{consequence}{reach}"), scope.link(RECALLS));
    if let Some(page) = visit.ask(question)? {
        return Ok(page);
    }

    let undo = UndoDecisions {
        digests: vec![digest.to_owned()],
        kind,
        all_groups: visit.form.has("all_groups"),
        if_recalled_by: visit.form.time("recalled_at"),
    };
    let effects = visit.api.call(v1::UNDO_DECISIONS.id(GroupName::Id(author)).fields(&undo)).await?;
    visit.done(&scope.link(RECALLS), format!("Undid {subject}.{}", format::unconfirmed(&effects.unconfirmed_gateways)))
}
