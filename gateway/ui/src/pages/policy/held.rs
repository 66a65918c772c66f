//! The tab that lists the tags whose newest digest is not served, and the form that releases or accepts such a digest.

use askama::Template;
use roadstead_api::endpoints::Endpoint;
use roadstead_api::{DecisionEffects, GroupName, HeldQuery, HeldTag, HeldTags, Release, TagState, v1};

use super::scope::{CHECKS, HELD, RECALLS, RULES, Scope, Tab};
use crate::components::{Badge, Form, ImageName, Pager, Sign, State};
use crate::error::Result;
use crate::fields::Fields;
use crate::format::{self, short_id};
use crate::pages::images::withheld_sign;
use crate::visit::Visit;

pub const RELEASE: &str = "/ui/policy/held/release";
pub const ACCEPT: &str = "/ui/policy/held/accept";

/// The two ways to let a held digest through. They share their form.
struct Action {
    path: &'static str,
    verb: &'static str,
    done: &'static str,
    effect: &'static str,
    endpoint: Endpoint<GroupName, Release, DecisionEffects>,
}

impl Action {
    const RELEASE: Self = Self {
        path: RELEASE,
        verb: "Release",
        done: "Released",
        effect: "A released digest bypasses all cooldowns and checks, so clients get it on their next pull.",
        endpoint: v1::RELEASE_IMAGES,
    };
    const ACCEPT: Self = Self {
        path: ACCEPT,
        verb: "Accept",
        done: "Accepted",
        effect: "This image has followed a recalled one, so confirm with its publisher that the digest is genuine. \
                 Accepting it also lets the tag’s future images through. Cooldowns and checks still apply.",
        endpoint: v1::ACCEPT_IMAGES,
    };

    fn of(visit: &Visit) -> Self {
        if visit.uri.path() == ACCEPT { Self::ACCEPT } else { Self::RELEASE }
    }
}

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
    /// The label and URL of the form that lets the digest through, if the visitor may use it and that would help.
    release: Option<(&'static str, String)>,
}

#[derive(Template)]
#[template(path = "policy/release.html")]
struct ReleasePage {
    action: Action,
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

        let action = match held.state {
            TagState::WaitingForAcceptance => Some(Action::ACCEPT),
            TagState::Held | TagState::FailedCheck | TagState::WaitingForCheck => Some(Action::RELEASE),
            TagState::Denied | TagState::Recalled | TagState::Pinned | TagState::Serving => None,
        };
        let release = Fields::of("image", format!("{}@{}", held.name, held.newest));
        Self {
            held,
            image: ImageName::new(format!("{}:{}", held.name, held.tag)).linked(held.registry_ids.first().copied()),
            badge: Badge::new(sign, held.state.label()),
            digests,
            cause: cause(held),
            cause_link,
            release: action
                .filter(|_| scope.may_change)
                .map(|action| (action.verb, scope.link_with(action.path, release))),
        }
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
    let action = Action::of(visit);
    let title = format!("{} an image", action.verb);
    let page = ReleasePage { action, image: ImageName::new(visit.query.text("image")), back: scope.link(HELD), form };
    visit.page(&title, &page)
}

pub async fn release(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    let image = visit.query.text("image");
    let release = Release { images: vec![image.to_owned()], reason: visit.form.optional("reason") };

    let Action { done, endpoint, .. } = Action::of(&visit);
    match visit.api.call(endpoint.id(scope.id()).fields(&release)).await {
        Ok(effects) => visit.done(
            &scope.link(HELD),
            format!("{done} {}.{}", short_id(image), format::unconfirmed(&effects.unconfirmed_gateways)),
        ),
        Err(error) => release_page(&visit, &scope, Form::refused(&visit.form, error)?),
    }
}
