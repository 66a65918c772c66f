//! The tab that lists the tags whose newest digest is not served, and the form that releases such a digest.

use askama::Template;
use roadstead_api::{Release, TagState, WithheldQuery, WithheldTag, WithheldTags, v1};

use super::scope::{CHECKS, RECALLS, RULES, Scope, Tab, WITHHELD};
use crate::components::{Badge, Form, ImageName, Pager, Sign, State};
use crate::error::Result;
use crate::fields::Fields;
use crate::format::{self, short_id};
use crate::pages::company;
use crate::pages::images::withheld_sign;
use crate::visit::Visit;

pub const RELEASE: &str = "/ui/policy/withheld/release";

#[derive(Template)]
#[template(path = "policy/withheld.html")]
struct WithheldTab<'a> {
    visit: &'a Visit,
    scope: &'a Scope,
    withheld: &'a WithheldTags,
    filters: Vec<Tab>,
    is_filtered: bool,
    rows: Vec<WithheldRow<'a>>,
    pager: Pager,
}

struct WithheldRow<'a> {
    withheld: &'a WithheldTag,
    image: ImageName,
    badge: Badge,
    /// Which digest pulls get, and which one is withheld.
    digests: String,
    cause: String,
    /// The page where the cause can be inspected or changed.
    cause_link: String,
    /// The URL of the form that lets the digest through, if the visitor may use it and that would help.
    release: Option<String>,
}

#[derive(Template)]
#[template(path = "policy/release.html")]
struct ReleasePage {
    image: ImageName,
    reach: &'static str,
    back: String,
    form: Form,
}

pub async fn show(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    let query = WithheldQuery { state: visit.query.parsed("state"), search: visit.query.optional("q") };
    let number = visit.query.parsed::<usize>("tags").unwrap_or(1).max(1);
    let withheld =
        visit.api.call(v1::LIST_WITHHELD_TAGS.id(scope.id()).fields(&query).page(number, Pager::ROWS)).await?;

    let filter = |state: Option<TagState>| Tab {
        label: state.map_or("All", TagState::label),
        link: scope.link_with(
            WITHHELD,
            Fields::of("state", state.map_or("", TagState::name)).with("q", visit.query.text("q")),
        ),
        is_current: state == query.state,
    };
    let states = TagState::ALL.iter().copied().filter(|state| *state != TagState::Serving);

    let tab = WithheldTab {
        visit: &visit,
        scope: &scope,
        withheld: &withheld,
        filters: [None].into_iter().chain(states.map(Some)).map(filter).collect(),
        is_filtered: query.state.is_some() || query.search.is_some(),
        rows: withheld.tags.iter().map(|tag| WithheldRow::new(&visit, &scope, tag)).collect(),
        pager: Pager::page(WITHHELD, &visit.query, "tags", withheld.total as usize),
    };
    scope.tab(&visit, WITHHELD, &tab)
}

impl<'a> WithheldRow<'a> {
    fn new(visit: &Visit, scope: &Scope, withheld: &'a WithheldTag) -> Self {
        let sign = withheld_sign(withheld.state, withheld.served.is_some());
        let digests = match &withheld.served {
            Some(served) => format!("Serving {} instead of {}", short_id(served), short_id(&withheld.newest)),
            None => format!("Pulls fail. The newest digest is {}", short_id(&withheld.newest)),
        };
        let cause_link = match withheld.state {
            TagState::Recalled | TagState::WaitingForAcceptance => scope.link(RECALLS),
            TagState::FailedCheck | TagState::WaitingForCheck => scope.link(CHECKS),
            TagState::Denied if withheld.rule.is_none() => format!("/ui/upstreams/{}#filters", withheld.upstream_id),
            _ if withheld.is_inherited => scope.link(RULES) + "#inherited",
            _ => scope.link(RULES),
        };

        Self {
            withheld,
            image: ImageName::new(format!("{}:{}", withheld.name, withheld.tag))
                .linked(withheld.registry_ids.first().copied()),
            badge: Badge::new(sign, withheld.state.label()),
            digests,
            cause: cause(withheld),
            cause_link,
            release: release_address(visit, scope, withheld),
        }
    }
}

fn release_address(visit: &Visit, scope: &Scope, withheld: &WithheldTag) -> Option<String> {
    let group = company::releasing_group(visit, scope.group.id, withheld.is_inherited)?;
    match withheld.state {
        TagState::WaitingForAcceptance | TagState::InCooldown | TagState::FailedCheck | TagState::WaitingForCheck => {
            let image = Fields::of("image", format!("{}@{}", withheld.name, withheld.newest));
            Some(if group == scope.group.id {
                scope.link_with(RELEASE, image)
            } else {
                image.with("group", group).link(RELEASE)
            })
        }
        TagState::Denied | TagState::Recalled | TagState::Pinned | TagState::Serving => None,
    }
}

/// Why a tag is withheld, as a sentence. The badge above it already says that a digest was recalled.
fn cause(withheld: &WithheldTag) -> String {
    match (&withheld.check, &withheld.reason) {
        (Some(check), Some(reason)) if withheld.state == TagState::FailedCheck => {
            format::sentence(&format!("Failed “{check}”: {reason}"))
        }
        (Some(check), _) => format!("Must pass “{check}”."),
        (None, Some(reason)) if withheld.state == TagState::Recalled && !withheld.is_inherited => {
            format::sentence(reason)
        }
        _ => format::sentence(&withheld.cause().replace('`', "")),
    }
}

pub async fn show_release(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    visit.check_may_change(scope.group.id)?;
    release_page(&visit, &scope, Form::default())
}

fn release_page(visit: &Visit, scope: &Scope, form: Form) -> Result {
    let page = ReleasePage {
        image: ImageName::new(visit.query.text("image")),
        reach: company::reach_of_release(visit, scope.group.id),
        back: scope.link(WITHHELD),
        form,
    };
    visit.page("Release an image", &page)
}

pub async fn release(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    let image = visit.query.text("image");
    let release = Release { images: vec![image.to_owned()], reason: visit.form.optional("reason") };

    match visit.api.call(v1::RELEASE_IMAGES.id(scope.id()).fields(&release)).await {
        Ok(effects) => visit.done(
            &scope.link(WITHHELD),
            format!("Released {}.{}", short_id(image), format::unconfirmed(&effects.unconfirmed_gateways)),
        ),
        Err(error) => release_page(&visit, &scope, Form::refused(&visit.form, error)?),
    }
}
