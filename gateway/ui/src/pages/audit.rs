//! The audit log: pulls and changes, newest first.

use askama::Template;
use axum::Router;
use axum::response::IntoResponse as _;
use axum::routing::get;
use http::StatusCode;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use roadstead_api::client::Page;
use roadstead_api::{AuditRow, Record, RecordBody, Request, Time, TrafficFilter, TrafficQuery, TrafficStep, csv, v1};
use roadstead_proto::time::DAY;
use serde_json::json;

use super::{audit_fields, rule_form};
use crate::api::LIST_MAX;
use crate::components::{Form, ImageName, Sign, State, Unavailable};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format::{self, counted};
use crate::visit::Visit;

/// The number of audit records that are read for one page. Successful layer downloads are not shown, so a page may show
/// fewer rows.
const RECORDS: usize = 100;
const SPANS: &[(&str, &str)] = &[("1", "24 hours"), ("7", "7 days"), ("30", "30 days"), ("400", "400 days")];

pub fn routes() -> Router {
    Router::new().route("/ui/audit", get(show)).route("/ui/audit/csv", get(download))
}

#[derive(Template)]
#[template(path = "audit.html")]
struct AuditPage<'a> {
    visit: &'a Visit,
    summary: String,
    form: Form,
    /// For each filter link: its label, its URL, and whether it is the active filter.
    filters: [(&'static str, String, bool); 4],
    rows: Result<Vec<AuditRow>>,
    older: Option<String>,
    csv: String,
}

async fn show(visit: Visit) -> Result {
    if !visit.is_maintainer() {
        let message = "You need the maintainer role to read the audit log. To find out why a pull failed, select \
                       “Why did my pull fail?” at the bottom of this page.";
        return Err(PageError::new(StatusCode::FORBIDDEN, message));
    }

    let query = &visit.query;
    let mut kept = Fields::default();
    for name in ["image", "who", "days"] {
        kept = kept.with(name, query.text(name));
    }
    let shown = kept.clone().with("kind", query.text("kind")).with("failed", query.text("failed"));

    let page = query.parsed("page").unwrap_or(1);
    let records = visit.api.page(search(&visit, query.optional("to")).page(page, RECORDS)).await;
    let older = records.as_ref().ok().and_then(|records| older_records_link(&visit, records, shown.clone()));
    let csv = shown.clone().with("to", query.text("to")).link("/ui/audit/csv");
    let (form, rows) = match records {
        Err(error) if error.status == StatusCode::BAD_REQUEST => (Form::refused(&shown, error)?, Ok(Vec::new())),
        records => (Form::new(shown.with("days", days(query))), records.map(|page| shown_rows(&visit, &page.entries))),
    };

    let filters = [
        ("All events", kept.link("/ui/audit"), !query.has("kind") && !query.has("failed")),
        ("Changes", kept.clone().with("kind", "change").link("/ui/audit"), query.text("kind") == "change"),
        ("Sign-ins", kept.clone().with("kind", "sign_in").link("/ui/audit"), query.text("kind") == "sign_in"),
        ("Failed pulls", kept.clone().with("failed", true).link("/ui/audit"), query.has("failed")),
    ];
    let is_filtered = ["image", "who", "days", "kind", "failed", "to"].iter().any(|name| query.has(name));
    let summary = match &rows {
        Ok(rows) if is_filtered => summary(query, rows, older.is_none() && !query.has("to")),
        _ => summary_for_today(&visit).await,
    };

    visit.page("Audit log", &AuditPage { visit: &visit, summary, form, filters, rows, older, csv })
}

/// Converts a team name to a value for the audit log's `who` filter, by adding the prefix `team:`. A name that
/// begins with `person:` denotes a single person, and is returned unchanged.
pub fn of_team(team: &str) -> String {
    if team.starts_with("person:") { team.to_owned() } else { format!("team:{team}") }
}

fn shown_rows(visit: &Visit, records: &[Record]) -> Vec<AuditRow> {
    let mut rows = AuditRow::all(records);
    if !visit.has_groups() {
        for row in &mut rows {
            row.omit_default_group();
        }
    }
    rows
}

fn days(query: &Fields) -> u32 {
    query.parsed("days").unwrap_or(7).clamp(1, 400)
}

fn search(visit: &Visit, to: Option<String>) -> Request<Vec<Record>> {
    let query = &visit.query;
    v1::LIST_AUDIT_RECORDS.unchecked_fields(json!({
        "image": query.optional("image"),
        "who": query.optional("who"),
        "kind": query.optional("kind"),
        "from": visit.clock.before(days(query) * DAY),
        "to": to,
        // The filter matches substrings, so the empty text selects every record that has an error.
        "error": query.has("failed").then_some(""),
    }))
}

async fn download(visit: Visit) -> Result {
    let records = visit.api.list(search(&visit, Some(search_end(&visit))), LIST_MAX).await?;

    let mut text = "time,who,what,details,result,digests,request_id,verified\r\n".to_owned();
    for row in AuditRow::all(&records.entries) {
        let mut digests: Vec<&str> = row.pulls().filter_map(|pull| pull.digest.as_deref()).collect();
        digests.dedup();
        text += &csv::line(&[
            &row.first().at,
            &row.who(),
            &row.what(),
            &row.details().join("; "),
            &row.result(),
            &digests.join(" "),
            &row.first().request_id,
            &!row.is_unverified(),
        ]);
    }
    if records.next().is_some() || records.looked_back_to().is_some() {
        text += ",,Older records are left out. `roadstead audit` reads them.,,,,,\r\n";
    }

    let headers = [(CONTENT_TYPE, csv::MEDIA_TYPE), (CONTENT_DISPOSITION, "attachment; filename=\"audit.csv\"")];
    Ok((headers, text).into_response())
}

/// The sentence above the filtered audit log, which says how many rows match. `is_all` is true if `rows` covers the
/// whole searched time span, and not just one page of it.
fn summary(query: &Fields, rows: &[AuditRow], is_all: bool) -> String {
    let noun = |row: &AuditRow| match &row.first().body {
        RecordBody::Pull(_) if row.has_failed() => "failed pull",
        RecordBody::Pull(_) => "pull",
        RecordBody::Change(change)
            if row.has_failed() || change.action.contains("sign_") || change.action.ends_with(".test") =>
        {
            "other event"
        }
        RecordBody::Change(_) => "change",
    };
    let mut counts: Vec<String> = Vec::new();
    for wanted in ["pull", "failed pull", "change", "other event"] {
        let number: u64 = rows.iter().filter(|row| noun(row) == wanted).map(|row| row.first().count.unwrap_or(1)).sum();
        if number > 0 {
            counts.push(counted(number, wanted));
        }
    }

    let found = match (&counts[..], query.text("kind")) {
        ([], _) if query.has("failed") => "No failed pulls".to_owned(),
        ([], kind @ ("change" | "pull")) => format!("No {kind}s"),
        ([], _) => "No records".to_owned(),
        _ => format::list(&counts),
    };

    let filter_phrase = |word: &str, name: &str| match query.optional(name) {
        Some(text) => format!(" {word} “{}”", format::account(text.trim_start_matches("team:"))),
        None => String::new(),
    };
    let image = filter_phrase("for", "image");
    let who = filter_phrase("by", "who");

    let scope = if is_all {
        format!("in the last {}", format::span((days(query) * DAY).as_secs()))
    } else {
        "on this page".to_owned()
    };
    format!("{found}{image}{who} {scope}.")
}

async fn summary_for_today(visit: &Visit) -> String {
    let since_midnight = TrafficFilter::since(visit.clock.midnight(visit.clock.now).into());
    let today = visit.api.call(v1::SHOW_TRAFFIC.fields(&TrafficQuery::new(since_midnight, TrafficStep::Total))).await;
    let total = today.ok().and_then(|mut traffic| traffic.periods.pop());

    match total.map(|sum| (sum.pulls, sum.failed_pulls + sum.refused_pulls)) {
        None | Some((0, 0)) => "Every pull and every change is recorded.".to_owned(),
        Some((pulls, 0)) => format!("Today: {} and no failures.", counted(pulls, "pull")),
        Some((pulls, failed)) => {
            format!("Today: {} and {}.", counted(pulls, "pull"), counted(failed, "failed request"))
        }
    }
}

/// The end of the searched time span. It stays fixed while the visitor pages, so that new records do not shift the
/// pages.
fn search_end(visit: &Visit) -> String {
    visit.query.optional("to").unwrap_or_else(|| Time::from(visit.clock.now).to_string())
}

fn older_records_link(visit: &Visit, records: &Page<Record>, filter: Fields) -> Option<String> {
    let filter = match records.next() {
        Some(page) => filter.with("to", search_end(visit)).with("page", page),
        None => filter.with("to", records.looked_back_to()?),
    };
    Some(filter.link("/ui/audit"))
}

fn time(row: &AuditRow) -> Time {
    row.first().time().unwrap_or_default().into()
}

fn image(row: &AuditRow) -> Option<ImageName> {
    let registry = row.pulls().next()?.registry_id;
    let [_, name, _] = row.phrase();
    Some(if name.contains('*') { ImageName::new(name) } else { ImageName::new(name).linked(Some(registry)) })
}

/// If an audit record describes a change to an upstream or registry, returns the URL of that object's page.
fn object_page(row: &AuditRow) -> Option<String> {
    let RecordBody::Change(change) = &row.first().body else { return None };
    if change.action.ends_with(".delete") {
        return None;
    }

    match (change.object.kind.as_str(), change.object.id?) {
        ("upstream", id) => Some(format!("/ui/upstreams/{id}")),
        ("registry", id) => Some(format!("/ui/registries/{id}")),
        _ => None,
    }
}

fn details(visit: &Visit, row: &AuditRow) -> String {
    let text = row.details_with(|change| audit_fields::reworded(change, &visit.clock)).join("; ");
    if row.pulls().next().is_some() { rule_form::short(&text) } else { text }
}

fn result(row: &AuditRow) -> State {
    if !row.has_failed() {
        return State::new(Sign::Well, row.result());
    }

    let sign = match row.pulls().next().map(|pull| pull.status) {
        None | Some(401 | 403 | 404) => Sign::Warn,
        Some(_) => Sign::Bad,
    };
    State::new(sign, row.result())
}
