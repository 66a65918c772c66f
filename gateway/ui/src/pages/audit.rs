//! The audit log: pulls and changes, newest first.

use askama::Template;
use axum::Router;
use axum::routing::get;
use http::StatusCode;
use roadstead_api::client::Page;
use roadstead_api::{
    ChangeLine, PullLine, Record, RecordBody, RuleChanges, Time, TrafficFilter, TrafficQuery, TrafficStep, UsageFormat,
    UsageQuery, v1,
};
use serde_json::json;

use super::rule_form;
use crate::components::{Form, ImageName, Sign, State, Unavailable};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format::{self, DAY, counted};
use crate::visit::Visit;

/// Records that are read for one page. Those of delivered layers are not shown.
const RECORDS: usize = 100;
const SPANS: &[(&str, &str)] = &[("1", "24 hours"), ("7", "7 days"), ("30", "30 days"), ("400", "400 days")];

pub fn routes() -> Router {
    Router::new().route("/ui/audit", get(show)).route("/ui/audit/csv", get(download))
}

#[derive(Template)]
#[template(path = "audit.html")]
struct AuditPage<'a> {
    visit: &'a Visit,
    headline: String,
    form: Form,
    /// The label, the address, and whether it is the current one.
    filters: [(&'static str, String, bool); 3],
    rows: Result<Vec<Row>>,
    older: Option<String>,
}

struct Row {
    at: Time,
    who: String,
    /// Such as "checked" or "changed upstream".
    verb: String,
    image: Option<ImageName>,
    /// The name of what was changed, and its page.
    object: Option<(String, Option<String>)>,
    /// The rules that a change adds and removes.
    rules: Option<String>,
    count: Option<u64>,
    result: State,
    /// Set for a failed pull, which has a story.
    request: Option<String>,
    is_unverified: bool,
}

async fn show(visit: Visit) -> Result {
    if !visit.is_maintainer() {
        let message = "The audit log takes the role maintainer. “Why did my pull fail?” at the end of this page shows your own failed pulls.";
        return Err(PageError::new(StatusCode::FORBIDDEN, message));
    }
    let query = &visit.query;
    let days = query.parsed("days").unwrap_or(7).clamp(1, 400);
    let kept =
        ["image", "principal", "days"].iter().fold(Fields::default(), |kept, name| kept.with(name, query.text(name)));
    let shown = kept.clone().with("kind", query.text("kind")).with("failed", query.text("failed"));

    let search = json!({
        "image": query.optional("image"),
        "principal": query.optional("principal"),
        "kind": query.optional("kind"),
        "from": visit.clock.before(days * DAY),
        "to": query.optional("to"),
        // Every error contains the empty text.
        "error": query.has("failed").then_some(""),
    });
    let page = query.parsed("page").unwrap_or(1);
    let records = visit.api.page(v1::LIST_AUDIT_RECORDS.unchecked_fields(search).page(page, RECORDS)).await;
    let older = records.as_ref().ok().and_then(|records| older(&visit, records, shown.clone()));
    let (form, rows) = match records {
        Err(error) if error.status == StatusCode::BAD_REQUEST => (Form::refused(&shown, error)?, Ok(Vec::new())),
        records => (
            Form::new(shown.with("days", days)),
            records.map(|page| page.entries.into_iter().filter_map(Row::of).collect()),
        ),
    };
    let filters = [
        ("Everything", kept.link("/ui/audit"), !query.has("kind") && !query.has("failed")),
        ("Changes", kept.clone().with("kind", "change").link("/ui/audit"), query.text("kind") == "change"),
        ("Failed pulls", kept.clone().with("failed", true).link("/ui/audit"), query.has("failed")),
    ];
    visit.page("Audit log", &AuditPage { visit: &visit, headline: headline(&visit).await, form, filters, rows, older })
}

async fn download(visit: Visit) -> Result {
    let query = UsageQuery { format: Some(UsageFormat::Csv), ..UsageQuery::default() };
    visit.download(v1::LIST_USAGE.fields(&query), "usage.csv").await
}

async fn headline(visit: &Visit) -> String {
    let since_midnight = TrafficFilter::since(visit.clock.midnight(visit.clock.now).into());
    let today = visit.api.call(v1::SHOW_TRAFFIC.fields(&TrafficQuery::new(since_midnight, TrafficStep::Total))).await;
    match today
        .ok()
        .and_then(|mut traffic| traffic.periods.pop())
        .map(|sum| (sum.pulls, sum.failed_pulls + sum.refused_pulls))
    {
        None | Some((0, 0)) => "Every pull and every change is recorded.".to_owned(),
        Some((pulls, 0)) => format!("Today: {}, and none failed.", counted(pulls, "pull")),
        Some((pulls, failed)) => {
            format!("Today: {}, and {} that failed.", counted(pulls, "pull"), counted(failed, "request"))
        }
    }
}

/// Pages count from a fixed end, so that new records do not shift them.
fn older(visit: &Visit, records: &Page<Record>, filter: Fields) -> Option<String> {
    let filter = match records.next() {
        Some(page) => {
            let end = visit.query.optional("to").unwrap_or_else(|| Time::from(visit.clock.now).to_string());
            filter.with("to", end).with("page", page)
        }
        None => filter.with("to", records.headers.get("x-looked-back-to")?.to_str().ok()?),
    };
    Some(filter.link("/ui/audit"))
}

impl Row {
    fn of(record: Record) -> Option<Self> {
        let principal = &record.principal;
        let row = Self {
            at: Time::parse(&record.at)?.into(),
            who: if principal.kind == "token" {
                principal.name.clone()
            } else {
                let subject = principal.subject.as_ref().map(|subject| format!(" ({subject})")).unwrap_or_default();
                format!("{} {}{subject}", principal.kind, principal.name)
            },
            verb: String::new(),
            image: None,
            object: None,
            rules: None,
            count: record.count,
            result: State::new(Sign::Well, "done"),
            request: None,
            is_unverified: record.is_unverified,
        };
        match record.body {
            RecordBody::Pull(pull) => row.of_pull(&pull, record.request_id),
            RecordBody::Change(change) => Some(row.of_change(change)),
        }
    }

    fn of_pull(self, pull: &PullLine, request: String) -> Option<Self> {
        let has_failed = pull.status >= 400 || pull.error.is_some();
        let (verb, name) = match (pull.operation.as_str(), pull.method.as_str()) {
            ("manifest", method) => {
                let separator = if pull.reference.contains(':') { '@' } else { ':' };
                (
                    if has_failed {
                        "tried to pull"
                    } else if method == "HEAD" {
                        "checked"
                    } else {
                        "got the manifest of"
                    },
                    format!("{}{separator}{}", pull.image, pull.reference),
                )
            }
            _ if has_failed => ("tried to pull a layer of", pull.image.clone()),
            _ => return None,
        };
        let result = match (pull.status, pull.cache.as_str()) {
            (404, _) => State::new(Sign::Warn, "not found"),
            (401 | 403, _) => State::new(Sign::Warn, "denied"),
            (status, _) if has_failed => State::new(Sign::Bad, format!("{status}, failed")),
            (_, "miss" | "collapsed") => {
                State::new(Sign::Well, format!("from {}", pull.upstream.as_deref().unwrap_or("an upstream")))
            }
            _ => State::new(Sign::Well, "from the cache"),
        };
        let image =
            if name.contains('*') { ImageName::new(name) } else { ImageName::new(name).linked(Some(pull.registry_id)) };
        let requested = pull.requested.as_ref().map(|name| format!("in place of {}", rule_form::short(name)));
        let rules =
            requested.or_else(|| Some(format!("with the warning “{}”", rule_form::short(pull.warning.as_ref()?))));
        let request = has_failed.then_some(request);
        Some(Self { verb: verb.to_owned(), image: Some(image), result, rules, request, ..self })
    }

    fn of_change(self, change: ChangeLine) -> Self {
        let (kind, action) = change.action.split_once('.').unwrap_or(("", &change.action));
        let page = match (kind, change.object.id) {
            _ if action == "delete" => None,
            ("upstream", Some(id)) => Some(format!("/ui/upstreams/{id}")),
            ("registry", Some(id)) => Some(format!("/ui/registries/{id}")),
            _ => None,
        };
        let result = if change.outcome == "ok" { self.result.clone() } else { State::new(Sign::Warn, &change.outcome) };
        // A form sends all its fields, and their list would say nothing.
        let verb = match (action, &change.fields[..]) {
            ("sign_in" | "sign_out", _) if kind.is_empty() => {
                let verb = if change.outcome == "ok" { "signed" } else { "tried to sign" };
                action.replace("sign_", &format!("{verb} "))
            }
            ("update", [field]) => format!("changed the {} of {kind}", field.replace('_', " ")),
            _ => past_tense(kind, action),
        };
        let rules = change.rules.as_ref().map(rules_text);
        Self { verb, object: change.object.name.map(|name| (name, page)), rules, result, ..self }
    }
}

fn rules_text(RuleChanges { added, removed, more }: &RuleChanges) -> String {
    let lists = [("Adds", added), ("Deletes", removed)].into_iter().filter(|(_, rules)| !rules.is_empty());
    let sentences = lists.map(|(verb, rules)| format!("{verb} “{}”.", rules.join("”, “")));
    let rest = (*more > 0).then(|| format!("And {} more.", format::count(*more)));
    sentences.chain(rest).collect::<Vec<_>>().join(" ")
}

fn past_tense(kind: &str, action: &str) -> String {
    let verb = match action {
        "update" => "changed".to_owned(),
        "put" => "set".to_owned(),
        "run" => "ran".to_owned(),
        "sign_in" => "signed in at".to_owned(),
        _ => format!("{}ed", action.trim_end_matches('e')),
    };
    format!("{verb} {}", kind.replace('_', " "))
}
