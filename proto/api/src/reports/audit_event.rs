//! The events of the audit log: whole pulls, changes, sign-ins and gaps. The server joins the stored records into them.
//! The web interface, the export and `roadstead audit` describe them in the same words.

use roadstead_proto::cache::object::DEFAULT_GROUP;
use roadstead_proto::image_reference::with_reference;
use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::audit::{ChangeLine, FieldChange, HIDDEN, PullLine, Record, RecordBody, RuleChanges, UNKNOWN_PRINCIPAL};
use super::usage::AuditQuery;
use crate::{Coverage, Time, csv};

/// Most events in one response. The export has no limit.
pub const AUDIT_EVENTS_MAX: usize = 5000;

/// Selects events of the audit log.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct AuditEventFilter {
    #[serde(flatten)]
    pub common: AuditQuery,
    /// Filter by the IP address of the client.
    #[schemars(length(max = limits::NAME_MAX))]
    pub client: Option<String>,
}

/// Selects one page of events.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct AuditEventQuery {
    #[serde(flatten)]
    pub filter: AuditEventFilter,
    /// Continues a search with the same filters: the value of `next_cursor` in the previous response.
    #[schemars(length(max = limits::NAME_MAX))]
    pub cursor: Option<String>,
    /// The most events to return. Default: 100.
    #[schemars(range(min = 1, max = AUDIT_EVENTS_MAX))]
    pub limit: Option<usize>,
}

/// Selects the events of an export.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct AuditExportQuery {
    #[serde(flatten)]
    pub filter: AuditEventFilter,
    /// The format of the response. Default: JSON Lines.
    pub format: Option<ExportFormat>,
    /// Ends an export that was not cut off with a line of the kind `end`. Default: false.
    pub mark_end: Option<bool>,
}

names! {
    /// The format of an export.
    ExportFormat {
        Csv = "csv",
        JsonLines = "jsonl",
    }
}

/// The lines of an export that are no events.
impl ExportFormat {
    /// Sent while the search finds nothing, so that no proxy closes the connection as idle.
    pub fn keep_alive_line(self) -> String {
        self.line("keep_alive", "The search continues.")
    }

    /// See [`AuditExportQuery::mark_end`].
    pub fn end_line(self) -> String {
        self.line("end", "This export is complete.")
    }

    /// Takes the place of [`Self::end_line`] if the export has an event of the kind `gap`.
    pub fn end_with_gaps_line(self) -> String {
        self.line("end", "This export has reached its end, but has gaps.")
    }

    /// The last line of an export that has failed.
    pub fn error_line(self, message: &str) -> String {
        self.line("error", message)
    }

    fn line(self, kind: &str, message: &str) -> String {
        match self {
            Self::Csv => csv::line(&[&"", &"", &message, &"", &"", &"", &"", &"", &"", &kind, &0, &"", &""]),
            Self::JsonLines => format!("{}\n", json!({ "kind": kind, "message": message })),
        }
    }
}

/// One page of events.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditEvents {
    /// The events, newest first. A search that takes long returns fewer than `limit`, or none.
    pub events: Vec<AuditEvent>,
    /// Continues the search; null once it has covered the period.
    pub next_cursor: Option<String>,
    /// How far back the search has got; null once it has covered the period.
    pub searched_back_to: Option<Time>,
    /// Which records had not reached the log, in the part of the period that this page covers. Records that a gateway has
    /// dropped are events of the kind `gap` instead.
    #[serde(default)]
    pub coverage: Coverage,
}

names! {
    /// The kind of an event.
    EventKind {
        /// One client has asked for one image, however many requests that took.
        Pull = "pull",
        /// A pull that was refused, or has failed at a manifest or a layer.
        FailedPull = "failed_pull",
        /// Requests that count as no pull, such as those for a signature.
        Request = "request",
        /// A change, or a refused attempt at one.
        Change = "change",
        /// A sign-in or a sign-out, including a refused one.
        SignIn = "sign_in",
        /// Records were lost at this time. A search returns it whatever its filters are.
        Gap = "gap",
    }
}

/// A pull, a change, a sign-in or a gap.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditEvent {
    /// The time of its first request.
    pub at: Time,
    /// What kind of event it is.
    pub kind: EventKind,
    /// How many equal events it stands for. Usually 1.
    pub count: u64,
    /// The IP address of the client; null unless the event is a pull or a refused sign-in.
    pub client: Option<String>,
    /// The stored records, beginning with that of the first request. Layers that were served are left out. A merged
    /// record can belong to several events.
    pub records: Vec<Record>,
}

impl AuditEvent {
    /// `records` must not be empty.
    pub fn new(at: Time, kind: EventKind, count: u64, records: Vec<Record>) -> Self {
        Self { at, kind, count, client: records[0].client().map(str::to_owned), records }
    }

    pub fn first(&self) -> &Record {
        &self.records[0]
    }

    /// The HTTP requests that make up a pull. Empty for other events.
    pub fn pulls(&self) -> impl Iterator<Item = &PullLine> {
        self.records.iter().filter_map(Record::pull)
    }

    /// The request that stands for the failure of a pull. `None` if it has not failed, or if a retry has succeeded.
    pub fn failed_request(&self) -> Option<&PullLine> {
        let mut failed = self.pulls().filter(|pull| pull.has_failed() && self.kind != EventKind::Pull);
        // A client that was asked to wait gets its real answer last.
        let first = failed.next()?;
        Some(if first.status == 429 { failed.last().unwrap_or(first) } else { first })
    }

    pub fn has_failed(&self) -> bool {
        match &self.first().body {
            RecordBody::Pull(_) => self.failed_request().is_some(),
            RecordBody::Change(change) => change.outcome != "ok",
        }
    }

    /// Describes the principal: a token by its name alone, and any other principal by its kind and name.
    pub fn who(&self) -> String {
        let principal = &self.first().principal;
        match (principal.kind.as_str(), &principal.subject) {
            ("token", _) => principal.name.clone(),
            // The name of a GitLab job already contains the word "job", as in `shop/web job 1106`.
            ("job", None) if principal.name.contains(" job ") => principal.name.clone(),
            ("system", _) => "Roadstead".to_owned(),
            (UNKNOWN_PRINCIPAL, _) => UNKNOWN_PRINCIPAL.to_owned(),
            (kind, Some(subject)) => format!("{kind} {} ({subject})", principal.name),
            (kind, None) => format!("{kind} {}", principal.name).trim_end().to_owned(),
        }
    }

    /// What happened, in three parts: the words before the name of the image or object, that name, and the words after it.
    pub fn phrase(&self) -> [String; 3] {
        let [verb, name, mut rest] = match &self.first().body {
            RecordBody::Change(_) if self.kind == EventKind::Gap => {
                ["has a gap in its audit log".to_owned(), String::new(), format!("until {}", self.first().at)]
            }
            RecordBody::Change(change) => change_phrase(change),
            RecordBody::Pull(pull) if self.kind == EventKind::Request => {
                ["requested".to_owned(), with_reference(pull.shown_name(), &pull.reference), String::new()]
            }
            RecordBody::Pull(pull) if pull.is_direct() && !self.has_failed() => {
                let name = with_reference(pull.shown_name(), &pull.reference);
                ["was sent to the origin for".to_owned(), name, String::new()]
            }
            RecordBody::Pull(pull) if pull.operation == "blob" => {
                ["tried to pull a layer of".to_owned(), pull.shown_name().to_owned(), String::new()]
            }
            RecordBody::Pull(pull) => {
                let done = if self.pulls().all(|pull| pull.method == "HEAD") { "revalidated" } else { "pulled" };
                let verb = if self.has_failed() { "tried to pull" } else { done };
                [verb.to_owned(), with_reference(pull.shown_name(), &pull.reference), String::new()]
            }
        };

        if self.count > 1 {
            rest += &format!(" {} times", self.count);
        }
        [verb, name, rest.trim_start().to_owned()]
    }

    /// What happened, as one text: the three parts of `phrase`, joined.
    pub fn what(&self) -> String {
        self.phrase().into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
    }

    /// Details for display. For a configuration change, these are the values and rules that it set. For a pull, they
    /// name the image that a rule replaced, or the warning that the client got.
    pub fn details(&self) -> Vec<String> {
        self.details_with(FieldChange::clone)
    }

    /// Like [`Self::details`], but `reword` replaces the API's name and values of each changed field.
    pub fn details_with(&self, reword: impl Fn(&FieldChange) -> FieldChange) -> Vec<String> {
        match &self.first().body {
            RecordBody::Pull(pull) => {
                let by_rule = match (&pull.requested, &pull.warning) {
                    (Some(name), _) => Some(format!("in place of {name}")),
                    (None, warning) => warning.as_ref().map(|warning| format!("with the warning “{warning}”")),
                };
                let by_failure = match self.failed_request() {
                    Some(failed) if failed.operation == "blob" && pull.operation != "blob" => Some("failed at a layer"),
                    None if self.pulls().any(PullLine::has_failed) => Some("after a retry"),
                    _ => None,
                };
                by_rule.into_iter().chain(by_failure.map(str::to_owned)).collect()
            }
            RecordBody::Change(change) => {
                let fields = change.changes.iter().map(|field| field_text(&reword(field)));
                fields.chain(change.rules.as_ref().map(rules_text)).collect()
            }
        }
    }

    /// Rewords the event for an installation with one group. A group that has since been deleted is still named. The
    /// event's records then differ from the stored ones, so they are only for display.
    pub fn omit_default_group(&mut self) {
        for record in &mut self.records {
            if let RecordBody::Change(change) = &mut record.body {
                omit_default_group(change);
            }
        }
    }

    pub fn is_unverified(&self) -> bool {
        self.records.iter().any(|record| record.is_unverified)
    }

    pub fn result(&self) -> String {
        let served = self.pulls().find(|pull| !pull.has_failed());
        let fetched = self.pulls().find(|pull| matches!(pull.cache.as_str(), "miss" | "collapsed"));
        match &self.first().body {
            RecordBody::Change(change) if self.has_failed() => change.outcome.clone(),
            RecordBody::Change(_) => "done".to_owned(),
            RecordBody::Pull(first) => match (self.failed_request().map(|failed| failed.status), fetched) {
                (Some(404), _) => "not found".to_owned(),
                (Some(401 | 403), _) => "denied".to_owned(),
                (Some(status), _) => format!("{status}, failed"),
                _ if first.is_direct() => "direct, from the origin".to_owned(),
                (_, Some(pull)) => format!("from {}", pull.upstream.as_deref().unwrap_or("an upstream")),
                (_, None) if let Some(upstream) = &served.unwrap_or(first).upstream => {
                    format!("from the cache of {upstream}")
                }
                (_, None) => "from the cache".to_owned(),
            },
        }
    }
}

fn omit_default_group(change: &mut ChangeLine) {
    change.changes.retain(|FieldChange { field, old, new }| {
        field != "group" || old.iter().chain(new).any(|path| path != DEFAULT_GROUP)
    });

    if let Some(rules) = &mut change.rules
        && change.object.kind == "gitlab"
    {
        let suffix = format!(" in group {DEFAULT_GROUP}");
        for rule in rules.added.iter_mut().chain(&mut rules.removed) {
            *rule = rule.trim_end_matches(&suffix).to_owned();
        }
    }

    if change.object.name.as_deref() != Some(DEFAULT_GROUP) {
        return;
    }
    if change.action == "group.update" {
        let is_about_teams = change.fields.iter().any(|field| field == "teams");
        change.action = if is_about_teams { "teams.update" } else { "rules.update" }.to_owned();
        change.object.id = None;
        change.object.name = None;
    } else if change.object.kind == "cleanup_policy" {
        change.object.name = None;
    }
}

fn change_phrase(change: &ChangeLine) -> [String; 3] {
    let (kind, action) = change.action.split_once('.').unwrap_or(("", &change.action));
    let regular = format!("{}ed", action.trim_end_matches('e'));
    let (present, past, preposition) = match (kind, action) {
        ("link", "create") => ("add", "added", "to"),
        ("link", "delete") => ("remove", "removed", "from"),
        ("", "sign_in") => ("sign in", "signed in", ""),
        (_, "sign_in") => ("sign in at", "signed in at", ""),
        (_, "sign_out") => ("sign out", "signed out", ""),
        (_, "forget_source") => ("forget the source of", "forgot the source of", "in"),
        (_, "first_use") => ("create the automatic", "created the automatic", ""),
        (_, "expire") => ("remove the unused", "removed the unused", ""),
        (_, "take_over") => ("take over", "took over", ""),
        (_, "update" | "*") => ("change", "changed", ""),
        (_, "undo") => ("undo the recall or release of", "undid the recall or release of", ""),
        (_, "put") => ("set", "set", ""),
        (_, "run") => ("run", "ran", ""),
        _ => (action, regular.as_str(), "in"),
    };
    let verb = if change.outcome == "ok" || action == "test" { past.to_owned() } else { format!("tried to {present}") };

    let related = |kind: &str| change.related.iter().find(|object| object.kind == kind)?.name.clone();
    let own_name = change.object.name.clone().or_else(|| change.object.id.map(|id| id.to_string()));
    if let (Some(repository), Some(digests)) = (related("repository"), &own_name) {
        return [format!("{verb} image"), repository, format!("({digests})")];
    }

    let (kind, name) = match related("upstream") {
        Some(upstream) => ("upstream", upstream),
        None => (kind, own_name.unwrap_or_default()),
    };
    let rest = related("registry").map(|name| format!("{preposition} registry {name}")).unwrap_or_default();

    let noun = kind.replace("sign_in", "sign-in").replace('_', " ");
    [format!("{verb} {noun}").trim_end().to_owned(), name, rest]
}

fn field_text(FieldChange { field, old, new }: &FieldChange) -> String {
    match (old.as_deref(), new.as_deref()) {
        (Some(HIDDEN), Some(HIDDEN)) => format!("{field}: replaced"),
        (Some(old), Some(new)) => format!("{field}: {old} → {new}"),
        (Some(old), None) => format!("{field}: was {old}"),
        (None, new) => format!("{field}: {}", new.unwrap_or_default()),
    }
}

fn rules_text(RuleChanges { added, removed, more }: &RuleChanges) -> String {
    let lists = [("Adds", added), ("Deletes", removed)].into_iter().filter(|(_, rules)| !rules.is_empty());
    let mut sentences: Vec<_> = lists.map(|(verb, rules)| format!("{verb} “{}”.", rules.join("”, “"))).collect();
    if *more > 0 {
        sentences.push(format!("And {more} more."));
    }

    sentences.join(" ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_job_is_called_a_job_once() {
        for (name, expected) in [("shop/web job 1106", "shop/web job 1106"), ("shop/web", "job shop/web")] {
            let record = json!({
                "at": "2030-01-01T00:00:00.000Z", "gateway": "a", "request_id": "1", "kind": "change",
                "principal": {"kind": "job", "name": name}, "action": "a", "object": {"type": "a"}, "fields": [],
                "outcome": "ok",
            });
            let records = vec![serde_json::from_value(record).unwrap()];
            assert_eq!(AuditEvent::new(Time::default(), EventKind::Change, 1, records).who(), expected);
        }
    }
}
