//! Compares a declared registry or upstream with the one on the server. Produces the lines of the plan and the fields
//! to send.

use roadstead_api::spec::{Field, upstream_settings};
use roadstead_api::{FullUpstream, Rule, UpstreamSpec};
use roadstead_cli_common::text_forms::shown;
use roadstead_cli_common::upstream_table::written_value;
use serde_json::{Map, Value, json};

use super::steps::{Action, Step};

pub(super) struct ObjectDiff {
    /// The object's name in the lines of the plan, such as `upstream default/hub`.
    object: String,
    lines: Vec<String>,
}

impl ObjectDiff {
    pub(super) fn new(object: String) -> Self {
        Self { object, lines: Vec::new() }
    }

    pub(super) fn add(&mut self, text: &str) {
        self.lines.push(format!("~ {}: {text}", self.object));
    }

    /// Compares one field of the object. If the declared value differs from the server's, adds a line to the plan and
    /// returns the declared value.
    pub(super) fn field<T: PartialEq + Clone + ToString>(
        &mut self,
        name: &str,
        current: &T,
        desired: Option<&T>,
    ) -> Option<T> {
        let desired = desired.filter(|desired| *desired != current)?;
        self.add(&format!("{name} {} -> {}", text(&current.to_string()), text(&desired.to_string())));
        Some(desired.clone())
    }

    /// Compares each field of the JSON object `desired` with that of `current`. The lines put `prefix` before the names.
    pub(super) fn values(&mut self, prefix: &str, current: &Value, desired: &Value) {
        let plain = |value: &Value| match value {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        let texts = |value: &Value| -> Vec<String> { value.as_array().into_iter().flatten().map(plain).collect() };

        for (key, new) in desired.as_object().into_iter().flatten() {
            let name = format!("{prefix}{key}");
            let old = &current[key];
            if new.is_array() {
                self.items(&name, &texts(old), &texts(new));
            } else {
                self.field(&name, &plain(old), Some(&plain(new)));
            }
        }
    }

    /// Adds a line to the plan for each item that a list gains or loses, or one line if only its order changes.
    pub(super) fn items(&mut self, name: &str, current: &[String], desired: &[String]) {
        let lines = self.lines.len();
        for added in desired.iter().filter(|item| !current.contains(item)) {
            self.add(&format!("{name} + {}", shown(added)));
        }
        for removed in current.iter().filter(|item| !desired.contains(item)) {
            self.add(&format!("{name} - {}", shown(removed)));
        }

        if self.lines.len() == lines && current != desired {
            self.add(&format!("{name} are reordered"));
        }
    }

    pub(super) fn step(self, action: Action) -> Option<Step> {
        (!self.lines.is_empty()).then_some(Step { action, lines: self.lines })
    }

    /// Adds a line to the plan for each rule or filter (such as `deny internal/**`) that is added, removed, changed or
    /// moved. Returns whether it added any line.
    pub(super) fn rules(&mut self, noun: &str, current: &[Rule], desired: &[Rule]) -> bool {
        let lines = self.lines.len();
        let mut left: Vec<(usize, &Rule)> = current.iter().enumerate().collect();
        let texts: Vec<String> = current.iter().map(Rule::to_string).collect();
        let mut last = None;
        for (index, rule) in desired.iter().enumerate() {
            let written = rule.to_string();
            let pattern = shown(&written);
            let identical = left.iter().position(|(_, other)| *other == rule);
            let same_pattern = || left.iter().position(|(other, _)| texts[*other] == written);
            let Some(found) = identical.or_else(same_pattern) else {
                self.add(&format!("{noun} + {pattern}"));
                continue;
            };

            let (before, previous) = left.remove(found);
            for (name, current, desired) in
                [("instead", &previous.instead, &rule.instead), ("reason", &previous.reason, &rule.reason)]
            {
                if current != desired {
                    let [current, desired] = [current, desired].map(|note| text(note.as_deref().unwrap_or_default()));
                    self.add(&format!("{noun} {pattern}: {name} {current} -> {desired}"));
                }
            }

            if last.is_some_and(|last| before < last) {
                self.add(&format!("{noun} {pattern} is number {}", index + 1));
            }
            last = last.max(Some(before));
        }

        for (_, rule) in left {
            self.add(&format!("{noun} - {}", shown(&rule.to_string())));
        }
        self.lines.len() > lines
    }
}

/// Formats a value for a line of the plan. An empty value is shown as `nothing`.
fn text(value: &str) -> String {
    if value.is_empty() { "nothing".to_owned() } else { shown(value) }
}

/// Compares an upstream's settings in the file with those on the server. Returns the settings that differ, and adds a
/// line for each to `difference`. The URL and the credentials are not compared here.
pub(super) fn settings(desired: &UpstreamSpec, current: &FullUpstream, difference: &mut ObjectDiff) -> UpstreamSpec {
    let [all_desired, all_current] = [json!(desired), json!(current)];
    let mut changed = Map::new();
    for field in upstream_settings() {
        let new = &all_desired[&field.name];
        let old = field.requested(&all_current[&field.name]);
        if new.is_null() || *new == old {
            continue;
        }

        match &desired.filters {
            Some(filters) if field.name == "filters" => _ = difference.rules("filter", &current.filters, filters),
            _ => difference.add(&format!("{} {} -> {}", field.key(), described(field, &old), described(field, new))),
        }
        changed.insert(field.name.clone(), new.clone());
    }
    UpstreamSpec::from_values(changed).expect("the values are those of a specification")
}

fn described(field: &Field, value: &Value) -> String {
    text(&match written_value(field, value) {
        Value::String(pem) if field.name == "ca" => match pem.matches("-----BEGIN").count() {
            0 => String::new(),
            1 => "one certificate".to_owned(),
            number => format!("{number} certificates"),
        },
        Value::String(text) => text,
        Value::Array(texts) => texts.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    })
}
