//! Turns audit records into readable rows, one for each pull or configuration change. The web interface, its CSV export
//! and `roadstead audit` show the same rows.

use roadstead_proto::cache::object::DEFAULT_GROUP;
use roadstead_proto::image_reference::with_reference;
use roadstead_proto::limits;

use super::audit::{ChangeLine, FieldChange, HIDDEN, PullLine, Record, RecordBody, RuleChanges};

/// One row of the audit log: a configuration change, or one pull. A pull can consist of several manifest requests: for
/// the tag, for its index, and for the image of one platform.
#[derive(Debug, Clone)]
pub struct AuditRow {
    /// The audit records that make up the row, oldest first. Never empty.
    records: Vec<Record>,
    /// Whether the client has begun to download layers. Later requests for manifests then belong to a new pull.
    is_closed: bool,
}

impl PullLine {
    /// The full name of the image, or its repository if the upstream is unknown.
    pub fn shown_name(&self) -> &str {
        self.name.as_ref().unwrap_or(&self.image)
    }

    fn has_failed(&self) -> bool {
        self.status >= 400 || self.error.is_some()
    }
}

fn pull_of(record: &Record) -> Option<&PullLine> {
    match &record.body {
        RecordBody::Pull(pull) => Some(pull),
        RecordBody::Change(_) => None,
    }
}

impl AuditRow {
    /// Groups audit records into rows. Both the records and the rows are ordered newest first. Successful requests for
    /// layers get no row.
    pub fn all(records: &[Record]) -> Vec<Self> {
        let mut rows: Vec<Self> = Vec::new();
        for record in records.iter().rev() {
            if let Some(pull) = pull_of(record) {
                let mut open = rows.iter_mut().rev().filter(|row| row.is_open_for(record, pull));
                if pull.operation == "blob" && !pull.has_failed() {
                    for row in open {
                        row.is_closed = true;
                    }
                    continue;
                }
                if let Some(row) = open.find(|row| row.first().count == record.count && row.continues_with(pull)) {
                    row.records.push(record.clone());
                    continue;
                }
            }

            rows.push(Self { records: vec![record.clone()], is_closed: false });
        }

        rows.reverse();
        rows
    }

    fn is_open_for(&self, record: &Record, pull: &PullLine) -> bool {
        let first = self.first();
        let is_same = |own: &PullLine| {
            (own.registry_id, &own.image, &own.client) == (pull.registry_id, &pull.image, &pull.client)
        };
        if self.is_closed || !pull_of(first).is_some_and(is_same) || first.principal != record.principal {
            return false;
        }

        let (Some(first_at), Some(next_at)) = (first.time(), record.time()) else { return false };
        next_at.distance(first_at) <= limits::SAME_PULL
    }

    fn continues_with(&self, next: &PullLine) -> bool {
        let Some(last) = self.pulls().last() else { return false };
        if next.method != "GET" || next.operation != "manifest" || next.has_failed() != last.has_failed() {
            return false;
        }

        let is_same_manifest = next.reference == last.reference || Some(&next.reference) == last.digest.as_ref();
        let may_be_platform = next.reference.contains(':') && !next.has_failed() && !is_same_manifest;
        match self.pulls().filter(|pull| pull.method == "GET").count() {
            0 => is_same_manifest || may_be_platform,
            1 => may_be_platform,
            _ => false,
        }
    }

    pub fn records(&self) -> &[Record] {
        &self.records
    }

    pub fn first(&self) -> &Record {
        &self.records[0]
    }

    /// The HTTP requests that make up this row's pull. Empty if the row is a configuration change.
    pub fn pulls(&self) -> impl Iterator<Item = &PullLine> {
        self.records.iter().filter_map(pull_of)
    }

    pub fn has_failed(&self) -> bool {
        match &self.first().body {
            RecordBody::Pull(pull) => pull.has_failed(),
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
            (kind, Some(subject)) => format!("{kind} {} ({subject})", principal.name),
            (kind, None) => format!("{kind} {}", principal.name).trim_end().to_owned(),
        }
    }

    /// What happened, in three parts: the words before the name of the image or object, that name, and the words after it.
    pub fn phrase(&self) -> [String; 3] {
        let [verb, name, mut rest] = match &self.first().body {
            RecordBody::Change(change) => change_phrase(change),
            RecordBody::Pull(pull) if pull.operation == "blob" => {
                ["tried to pull a layer of".to_owned(), pull.shown_name().to_owned(), String::new()]
            }
            RecordBody::Pull(pull) => {
                let done = if self.pulls().all(|pull| pull.method == "HEAD") { "revalidated" } else { "pulled" };
                let verb = if pull.has_failed() { "tried to pull" } else { done };
                [verb.to_owned(), with_reference(pull.shown_name(), &pull.reference), String::new()]
            }
        };

        if let Some(count) = self.first().count
            && count > 1
        {
            rest += &format!(" {count} times");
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
            RecordBody::Pull(pull) => match (&pull.requested, &pull.warning) {
                (Some(name), _) => vec![format!("in place of {name}")],
                (None, Some(warning)) => vec![format!("with the warning “{warning}”")],
                (None, None) => Vec::new(),
            },
            RecordBody::Change(change) => {
                let fields = change.changes.iter().map(|field| field_text(&reword(field)));
                fields.chain(change.rules.as_ref().map(rules_text)).collect()
            }
        }
    }

    /// Rewords the row for an installation with one group. A group that has since been deleted is still named. The
    /// row's records then differ from the stored ones, so they are only for display.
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
        let fetched = self.pulls().find(|pull| matches!(pull.cache.as_str(), "miss" | "collapsed"));
        match &self.first().body {
            RecordBody::Change(change) if self.has_failed() => change.outcome.clone(),
            RecordBody::Change(_) => "done".to_owned(),
            RecordBody::Pull(pull) => match (pull.status, fetched) {
                (404, _) => "not found".to_owned(),
                (401 | 403, _) => "denied".to_owned(),
                (status, _) if pull.has_failed() => format!("{status}, failed"),
                (_, Some(pull)) => format!("from {}", pull.upstream.as_deref().unwrap_or("an upstream")),
                (_, None) if let Some(upstream) = &pull.upstream => format!("from the cache of {upstream}"),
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

    /// A request such as `ci GET 1`. The tag `1` is the index `d:index`, and the tag `gone` does not exist.
    fn record(request: &str) -> Record {
        let [who, method, reference] = request.split(' ').collect::<Vec<_>>()[..] else { panic!("{request}") };
        let record = json!({
            "at": "2030-01-01T00:00:00.000Z", "gateway": "a", "request_id": "1", "kind": "pull", "registry_id": 1,
            "principal": {"kind": "token", "name": who}, "method": method, "image": "a", "reference": reference,
            "operation": if reference == "d:layer" { "blob" } else { "manifest" },
            "digest": if reference == "1" { "d:index" } else { reference },
            "status": if reference == "gone" { 404 } else { 200 }, "cache": "hit", "bytes": 0, "duration_ms": 0,
        });
        serde_json::from_value(record).unwrap()
    }

    #[test]
    fn a_job_is_called_a_job_once() {
        for (name, expected) in [("shop/web job 1106", "shop/web job 1106"), ("shop/web", "job shop/web")] {
            let mut record = record("ci GET 1");
            record.principal = serde_json::from_value(json!({ "kind": "job", "name": name })).unwrap();
            assert_eq!(AuditRow::all(&[record])[0].who(), expected);
        }
    }

    #[test]
    fn each_pull_has_one_row() {
        for (requests, expected) in [
            ("ci HEAD 1, ci GET d:index, ci GET d:image, ci GET d:layer", "pulled a:1"),
            ("ci GET 1, ci GET 1, ci GET d:image, ci GET d:image", "pulled a:1, pulled a:1"),
            ("ci HEAD 1, ci HEAD 1", "revalidated a:1, revalidated a:1"),
            ("ci HEAD gone, ci GET gone", "tried to pull a:gone"),
            ("ci GET 1, other GET d:image", "pulled a:1, pulled a@d:image"),
            ("ci GET 1, ci GET d:layer, ci GET d:other", "pulled a:1, pulled a@d:other"),
        ] {
            let records: Vec<Record> = requests.rsplit(", ").map(record).collect();
            let rows: Vec<String> = AuditRow::all(&records).iter().rev().map(AuditRow::what).collect();
            assert_eq!(rows.join(", "), expected, "{requests}");
        }
    }
}
