//! Differences of one object, as text and as request fields.

use std::time::Duration;

use roadstead_gateway::api::{FullUpstream, FullUpstreamFields, Rule, UpstreamFields};

use super::steps::{Action, Step};
use crate::written::{DurationText, shown};

pub(super) struct ObjectDiff {
    /// Such as `upstream default/hub`.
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

    /// Returns the desired value if it differs from the current one.
    pub(super) fn field<T: PartialEq + Clone>(
        &mut self,
        name: &str,
        current: &T,
        desired: Option<&T>,
        format: impl Fn(&T) -> String,
    ) -> Option<T> {
        let desired = desired.filter(|desired| *desired != current)?;
        self.add(&format!("{name} {} -> {}", text(&format(current)), text(&format(desired))));
        Some(desired.clone())
    }

    pub(super) fn step(self, action: Action) -> Option<Step> {
        (!self.lines.is_empty()).then_some(Step { action, lines: self.lines })
    }

    /// Returns the desired rules if they differ. Lists those that are added, removed, changed and moved.
    fn rules(&mut self, current: &[Rule], desired: Option<&Vec<Rule>>) -> Option<Vec<Rule>> {
        let desired = desired.filter(|desired| *desired != current)?;
        let mut left: Vec<(usize, &Rule)> = current.iter().enumerate().collect();
        let mut last = None;
        for (index, rule) in desired.iter().enumerate() {
            let pattern = shown(&rule.to_string());
            let same = left.iter().position(|(_, other)| *other == rule);
            let Some(found) = same.or_else(|| left.iter().position(|(_, other)| other.to_string() == rule.to_string()))
            else {
                self.add(&format!("rule + {pattern}"));
                continue;
            };
            let (before, previous) = left.remove(found);
            for (name, current, desired) in
                [("instead", &previous.instead, &rule.instead), ("reason", &previous.reason, &rule.reason)]
            {
                if current != desired {
                    let [current, desired] = [current, desired].map(|note| text(note.as_deref().unwrap_or_default()));
                    self.add(&format!("rule {pattern}: {name} {current} -> {desired}"));
                }
            }
            if last.is_some_and(|last| before < last) {
                self.add(&format!("rule {pattern} is number {}", index + 1));
            }
            last = last.max(Some(before));
        }
        for (_, rule) in left {
            self.add(&format!("rule - {}", shown(&rule.to_string())));
        }
        Some(desired.clone())
    }
}

/// Formats a value for a line. An empty one is shown as `nothing`.
fn text(value: &str) -> String {
    if value.is_empty() { "nothing".to_owned() } else { shown(value) }
}

/// The settings of an upstream that differ, except for its address and credentials.
pub(super) fn settings(
    desired: &FullUpstreamFields,
    current: &FullUpstream,
    difference: &mut ObjectDiff,
) -> FullUpstreamFields {
    let signed = |seconds: u64| i64::try_from(seconds).unwrap_or(i64::MAX);
    let span = |seconds: &i64| DurationText(Duration::from_secs(seconds.unsigned_abs())).to_string();
    let description = current.common.description.clone().unwrap_or_default();
    let token_host = current.token_host.clone().unwrap_or_default();
    FullUpstreamFields {
        common: UpstreamFields {
            description: difference.field(
                "description",
                &description,
                desired.common.description.as_ref(),
                String::clone,
            ),
            ..UpstreamFields::default()
        },
        validity_seconds: difference.field(
            "cache_validity",
            &signed(current.validity_seconds),
            desired.validity_seconds.as_ref(),
            span,
        ),
        stale_if_error_seconds: difference.field(
            "stale_if_error",
            &signed(current.stale_if_error_seconds),
            desired.stale_if_error_seconds.as_ref(),
            span,
        ),
        on_error: difference.field("on_error", &current.on_error, desired.on_error.as_ref(), ToString::to_string),
        on_not_found: difference.field(
            "on_not_found",
            &current.on_not_found,
            desired.on_not_found.as_ref(),
            ToString::to_string,
        ),
        owns: difference.field("owns", &current.owns, desired.owns.as_ref(), |owns| owns.join(", ")),
        ca: difference.field("ca", &current.ca.clone().unwrap_or_default(), desired.ca.as_ref(), |pem| {
            match pem.matches("-----BEGIN").count() {
                0 => String::new(),
                1 => "one certificate".to_owned(),
                number => format!("{number} certificates"),
            }
        }),
        stands_for: difference.field(
            "stands_for",
            &current.stands_for.clone().unwrap_or_default(),
            desired.stands_for.as_ref(),
            String::clone,
        ),
        token_host: difference.field("token_host", &token_host, desired.token_host.as_ref(), String::clone),
        hardened: difference.field("hardened", &current.hardened, desired.hardened.as_ref(), ToString::to_string),
        counterparts: difference
            .field("counterparts", &current.counterparts, desired.counterparts.as_ref(), |all| all.join(", ")),
        rules: difference.rules(&current.rules, desired.rules.as_ref()),
    }
}
