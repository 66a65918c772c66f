//! The audit log: pulls and changes, newest first.

mod period;

use askama::Template;
use axum::Router;
use axum::routing::get;
use http::StatusCode;
use roadstead_api::{
    AuditEvent, AuditEvents, EventKind, ExportFormat, RecordBody, Time, TrafficFilter, TrafficQuery, TrafficStep, v1,
};
use serde_json::{Value, json};

use self::period::Period;
use super::{audit_fields, rule_form};
use crate::components::{Form, ImageName, Sign, State, Unavailable};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format::{self, counted};
use crate::visit::Visit;

const PATH: &str = "/ui/audit";
/// The fields of the query that stay when the visitor chooses another kind of event.
const FILTERS: [&str; 7] = ["image", "who", "client", "group", "days", "from", "to"];

pub fn routes() -> Router {
    Router::new().route(PATH, get(show)).route("/ui/audit/csv", get(download))
}

#[derive(Template)]
#[template(path = "audit.html")]
struct AuditPage<'a> {
    visit: &'a Visit,
    summary: String,
    form: Form,
    /// For each filter link: its label, its URL, and whether it is the active filter.
    filters: [(&'static str, String, bool); 5],
    /// The path of the group, if the query names one.
    group: Option<String>,
    found: Result<AuditEvents>,
    older: Option<String>,
    csv: String,
}

async fn show(visit: Visit) -> Result {
    if !visit.is_auditor() {
        let message = "You need the auditor role to read the audit log. To find out why a pull failed, select \
                       “Why did my pull fail?” at the bottom of this page.";
        return Err(PageError::new(StatusCode::FORBIDDEN, message));
    }

    let query = &visit.query;
    let mut kept = Fields::default();
    for name in FILTERS {
        kept = kept.with(name, query.text(name));
    }
    let shown = kept.clone().with("kind", query.text("kind")).with("failed", query.text("failed"));
    let is_filtered = shown.iter().any(|(_, value)| !value.is_empty()) || query.has("cursor");

    let period = Period::of(query, &visit.clock);
    let values = period.as_ref().map_or(shown.clone(), |period| period.fill_in(shown.clone(), &visit.clock));
    let (form, summary, found) = match search(&visit, period).await {
        Ok((period, found)) if is_filtered => (Form::new(values), summary(&visit, &period, &found), Ok(found)),
        Ok((_, found)) => (Form::new(values), summary_for_today(&visit).await, Ok(found)),
        Err(error) if error.status == StatusCode::BAD_REQUEST => {
            (Form::refused(&values, error)?, String::new(), Ok(AuditEvents::default()))
        }
        Err(error) => (Form::new(values), String::new(), Err(error)),
    };

    let of_kind = |label, kind: &str| {
        (label, kept.clone().with("kind", kind).link(PATH), query.text("kind") == kind && !query.has("failed"))
    };
    let filters = [
        of_kind("All events", ""),
        of_kind("Pulls", "pull"),
        ("Failed pulls", kept.clone().with("failed", true).link(PATH), query.has("failed")),
        of_kind("Changes", "change"),
        of_kind("Sign-ins", "sign_in"),
    ];

    let cursor = found.as_ref().ok().and_then(|found| found.next_cursor.as_ref());
    let older = cursor.map(|cursor| shown.clone().with("cursor", cursor).link(PATH));
    let csv = shown.link("/ui/audit/csv");
    let group = group_path(&visit).await;
    visit.page("Audit log", &AuditPage { visit: &visit, summary, form, filters, group, found, older, csv })
}

/// Converts a team name to a value for the audit log's `who` filter, by adding the prefix `team:`. A name that
/// begins with `person:` denotes a single person, and is returned unchanged.
pub fn of_team(team: &str) -> String {
    if team.starts_with("person:") { team.to_owned() } else { format!("team:{team}") }
}

async fn search(visit: &Visit, period: Result<Period>) -> Result<(Period, AuditEvents)> {
    let period = period?;
    let mut fields = api_filter(&visit.query, &period);
    fields["cursor"] = json!(visit.query.optional("cursor"));

    let mut found = visit.api.call(v1::LIST_AUDIT_EVENTS.unchecked_fields(fields)).await?;
    if !visit.has_groups() {
        for event in &mut found.events {
            event.omit_default_group();
        }
    }
    Ok((period, found))
}

async fn download(visit: Visit) -> Result {
    let mut fields = api_filter(&visit.query, &Period::of(&visit.query, &visit.clock)?);
    fields["format"] = json!(ExportFormat::Csv);
    visit.download(v1::EXPORT_AUDIT_EVENTS.unchecked_fields(fields), "audit").await
}

fn api_filter(query: &Fields, period: &Period) -> Value {
    json!({
        "image": query.optional("image"),
        "who": query.optional("who"),
        "client": query.optional("client"),
        "group_id": query.optional("group"),
        "kind": query.optional("kind"),
        "from": Time::from(period.from),
        "to": period.to.map(Time::from),
        // The filter matches substrings, so the empty text selects every record that has an error.
        "error": query.has("failed").then_some(""),
    })
}

async fn group_path(visit: &Visit) -> Option<String> {
    let named = visit.query.optional("group")?;
    let groups = visit.groups().await.unwrap_or_default();
    Some(groups.into_iter().find(|group| group.id.to_string() == named).map_or(named, |group| group.path))
}

/// The sentence above the filtered audit log, which says how many events match.
fn summary(visit: &Visit, period: &Period, found: &AuditEvents) -> String {
    let query = &visit.query;
    let mut counts: Vec<String> = Vec::new();
    for wanted in ["pull", "failed pull", "change", "other event"] {
        let number: u64 = found.events.iter().filter(|event| noun(event) == wanted).map(|event| event.count).sum();
        if number > 0 {
            counts.push(counted(number, wanted));
        }
    }

    let events = match (&counts[..], query.text("kind")) {
        ([], _) if query.has("failed") => "No failed pulls".to_owned(),
        ([], kind @ ("change" | "pull")) => format!("No {kind}s"),
        ([], _) => "No records".to_owned(),
        _ => format::list(&counts),
    };

    let filter_phrase = |word: &str, name: &str| match query.optional(name) {
        Some(text) => format!(" {word} “{}”", format::account(text.trim_start_matches("team:"))),
        None => String::new(),
    };
    let filters = [filter_phrase("for", "image"), filter_phrase("by", "who"), filter_phrase("from", "client")].concat();

    let is_all = found.next_cursor.is_none() && !query.has("cursor");
    let scope = if is_all { period.phrase(&visit.clock) } else { "on this page".to_owned() };
    let has_gap = found.events.iter().any(|event| event.kind == EventKind::Gap);
    let caveat = if has_gap { " The log has a gap in this time, so there may have been more." } else { "" };
    format!("{events}{filters} {scope}.{caveat}")
}

fn noun(event: &AuditEvent) -> &'static str {
    let is_test = matches!(&event.first().body, RecordBody::Change(change) if [".test", ".sign_in"].iter().any(|end| change.action.ends_with(end)));
    match event.kind {
        EventKind::Pull => "pull",
        EventKind::FailedPull => "failed pull",
        EventKind::Change if !event.has_failed() && !is_test => "change",
        EventKind::Gap => "gap",
        EventKind::Change | EventKind::SignIn | EventKind::Request => "other event",
    }
}

async fn summary_for_today(visit: &Visit) -> String {
    let since_midnight = TrafficFilter::since(visit.clock.midnight(visit.clock.now).into());
    let today = visit.api.call(v1::SHOW_TRAFFIC.fields(&TrafficQuery::new(since_midnight, TrafficStep::Total))).await;
    let total = today.ok().and_then(|mut traffic| traffic.periods.pop());

    match total.map(|sum| (sum.pulls, sum.failed_pulls + sum.refused_pulls)) {
        None | Some((0, 0)) => "Every pull and every change is recorded.".to_owned(),
        Some((pulls, 0)) => format!("Today: {} and no failures.", counted(pulls, "pull")),
        Some((pulls, failed)) => {
            format!("Today: {} and {}.", counted(pulls, "pull"), counted(failed, "failed pull"))
        }
    }
}

/// Whether the visitor can open the pages of the objects that an event names. A global auditor reads the log of groups
/// whose objects it cannot see.
fn has_pages(visit: &Visit, event: &AuditEvent) -> bool {
    visit.is_admin() || event.first().group_id == Some(visit.caller.group_id)
}

fn image(visit: &Visit, event: &AuditEvent) -> Option<ImageName> {
    let registry = event.pulls().next()?.registry_id;
    let [_, name, _] = event.phrase();
    let is_linked = !name.contains('*') && has_pages(visit, event);
    Some(if is_linked { ImageName::new(name).linked(Some(registry)) } else { ImageName::new(name) })
}

/// If an audit record describes a change to an upstream or registry, returns the URL of that object's page.
fn object_page(visit: &Visit, event: &AuditEvent) -> Option<String> {
    let RecordBody::Change(change) = &event.first().body else { return None };
    if change.action.ends_with(".delete") || !has_pages(visit, event) {
        return None;
    }

    match (change.object.kind.as_str(), change.object.id?) {
        ("upstream", id) => Some(format!("/ui/upstreams/{id}")),
        ("registry", id) => Some(format!("/ui/registries/{id}")),
        _ => None,
    }
}

fn details(visit: &Visit, event: &AuditEvent) -> String {
    let text = event.details_with(|change| audit_fields::reworded(change, &visit.clock)).join("; ");
    if event.pulls().next().is_some() { rule_form::short(&text) } else { text }
}

fn result(event: &AuditEvent) -> State {
    if !event.has_failed() {
        return State::new(Sign::Well, event.result());
    }

    let sign = match event.failed_request().map(|pull| pull.status) {
        None | Some(401 | 403 | 404) => Sign::Warn,
        Some(_) => Sign::Bad,
    };
    State::new(sign, event.result())
}
