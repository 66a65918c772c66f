//! The tab that lists the tags whose newest digest is not served, and the form that releases such a digest.

use askama::Template;
use roadstead_api::{HeldQuery, HeldTag, HeldTags, Release, TagState, v1};

use super::accept::accept_address;
use super::scope::{CHECKS, HELD, RECALLS, RULES, Scope, Tab};
use crate::components::{Badge, Form, ImageName, Pager, Sign, State};
use crate::error::Result;
use crate::fields::Fields;
use crate::format::{self, short_id};
use crate::pages::images::withheld_sign;
use crate::visit::Visit;

pub const RELEASE: &str = "/ui/policy/held/release";

#[derive(Template)]
#[template(path = "policy/held.html")]
struct HeldTab<'a> {
    visit: &'a Visit,
    scope: &'a Scope,
    held: &'a HeldTags,
    filters: Vec<Tab>,
    is_filtered: bool,
    rows: Vec<HeldRow<'a>>,
    pager: Pager,
}

struct HeldRow<'a> {
    held: &'a HeldTag,
    image: ImageName,
    badge: Badge,
    /// Which digest pulls get, and which one is withheld.
    digests: String,
    cause: String,
    /// The page where the cause can be inspected or changed.
    cause_link: String,
    /// The labels and URLs of the forms that let the digest through, if the visitor may use them and that would help.
    actions: Vec<(&'static str, String)>,
}

#[derive(Template)]
#[template(path = "policy/release.html")]
struct ReleasePage {
    image: ImageName,
    back: String,
    form: Form,
}

pub async fn show(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    let query = HeldQuery { state: visit.query.parsed("state"), search: visit.query.optional("q") };
    let number = visit.query.parsed::<usize>("tags").unwrap_or(1).max(1);
    let held = visit.api.call(v1::LIST_HELD_TAGS.id(scope.id()).fields(&query).page(number, Pager::ROWS)).await?;

    let filter = |state: Option<TagState>| Tab {
        label: state.map_or("All", TagState::label),
        link: scope
            .link_with(HELD, Fields::of("state", state.map_or("", TagState::name)).with("q", visit.query.text("q"))),
        is_current: state == query.state,
    };
    let states = TagState::ALL.iter().copied().filter(|state| *state != TagState::Serving);

    let tab = HeldTab {
        visit: &visit,
        scope: &scope,
        held: &held,
        filters: [None].into_iter().chain(states.map(Some)).map(filter).collect(),
        is_filtered: query.state.is_some() || query.search.is_some(),
        rows: held.tags.iter().map(|tag| HeldRow::new(&scope, tag)).collect(),
        pager: Pager::page(HELD, &visit.query, "tags", held.total as usize),
    };
    scope.tab(&visit, HELD, &tab)
}

impl<'a> HeldRow<'a> {
    fn new(scope: &Scope, held: &'a HeldTag) -> Self {
        let sign = withheld_sign(held.state, held.served.is_some());
        let digests = match &held.served {
            Some(served) => format!("Serving {} instead of {}", short_id(served), short_id(&held.newest)),
            None => format!("Pulls fail. The newest digest is {}", short_id(&held.newest)),
        };
        let cause_link = match held.state {
            TagState::Recalled | TagState::WaitingForAcceptance => scope.link(RECALLS),
            TagState::FailedCheck | TagState::WaitingForCheck => scope.link(CHECKS),
            TagState::Denied if held.rule.is_none() => format!("/ui/upstreams/{}#filters", held.upstream_id),
            _ => scope.link(RULES),
        };

        Self {
            held,
            image: ImageName::new(format!("{}:{}", held.name, held.tag)).linked(held.registry_ids.first().copied()),
            badge: Badge::new(sign, held.state.label()),
            digests,
            cause: cause(held),
            cause_link,
            actions: if scope.may_change { actions(scope, held) } else { Vec::new() },
        }
    }
}

fn actions(scope: &Scope, held: &HeldTag) -> Vec<(&'static str, String)> {
    let image = format!("{}@{}", held.name, held.newest);
    let release = ("Release", scope.link_with(RELEASE, Fields::of("image", image)));
    match held.state {
        TagState::WaitingForAcceptance => vec![("Accept", accept_address(scope.group.id, &held.name)), release],
        TagState::InCooldown | TagState::FailedCheck | TagState::WaitingForCheck => vec![release],
        TagState::Denied | TagState::Recalled | TagState::Pinned | TagState::Serving => Vec::new(),
    }
}

/// Why a tag is held, as a sentence. The badge above it already says that a digest was recalled.
fn cause(held: &HeldTag) -> String {
    match (&held.check, &held.reason) {
        (Some(check), Some(reason)) if held.state == TagState::FailedCheck => {
            format::sentence(&format!("Failed “{check}”: {reason}"))
        }
        (Some(check), _) => format!("Must pass “{check}”."),
        (None, Some(reason)) if held.state == TagState::Recalled => format::sentence(reason),
        _ => format::sentence(&held.cause()),
    }
}

pub async fn show_release(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    visit.check_may_change(scope.group.id)?;
    release_page(&visit, &scope, Form::default())
}

fn release_page(visit: &Visit, scope: &Scope, form: Form) -> Result {
    let page = ReleasePage { image: ImageName::new(visit.query.text("image")), back: scope.link(HELD), form };
    visit.page("Release an image", &page)
}

pub async fn release(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    let image = visit.query.text("image");
    let release = Release { images: vec![image.to_owned()], reason: visit.form.optional("reason") };

    match visit.api.call(v1::RELEASE_IMAGES.id(scope.id()).fields(&release)).await {
        Ok(effects) => visit.done(
            &scope.link(HELD),
            format!("Released {}.{}", short_id(image), format::unconfirmed(&effects.unconfirmed_gateways)),
        ),
        Err(error) => release_page(&visit, &scope, Form::refused(&visit.form, error)?),
    }
}
