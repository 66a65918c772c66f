//! `roadstead upstream rules`: the rules that allow or deny an upstream's images, written as text such as
//! `deny internal/**`.

use roadstead_api::Rule;
use roadstead_cli_common::api::Received;
use roadstead_cli_common::text_forms::shown;
use roadstead_proto::configuration::rule as domain;

use crate::error::InputError;
use crate::output::{Column, CommandOutput, cell, optional, rows};

pub(crate) const LONG_ABOUT: &str = "\
Show or replace the rules that allow or deny images of an upstream.

A rule is `allow IMAGE[:TAG]` or `deny IMAGE[:TAG]`. In both patterns, * matches any characters except for slashes, and ** matches
any characters. The most specific rule that matches decides. If there is an `allow` rule, images that no rule matches are denied.

`roadstead rule` has the rules of a registry, which can also name teams and dates, and replace images.";

/// Parses a rule such as `deny internal/**`.
pub(crate) fn parse(text: &str) -> Result<Rule, InputError> {
    let rule: domain::Rule = text.parse().map_err(|error| InputError::Rule(shown(text), error))?;
    Ok(Rule::from(&rule))
}

pub(crate) fn output(rules: Received<Vec<Rule>>) -> CommandOutput {
    CommandOutput::list(&COLUMNS, rules, "No rules: all images may be pulled.")
}

pub(crate) fn table(rules: &[Rule]) -> String {
    rows(&COLUMNS, rules)
}

const COLUMNS: [Column<Rule>; 5] = [
    ("EFFECT", |rule| cell(rule.effect)),
    ("IMAGE", |rule| cell(&rule.image)),
    ("TAG", |rule| optional(rule.tag.as_ref())),
    ("INSTEAD", |rule| optional(rule.instead.as_ref())),
    ("REASON", |rule| optional(rule.reason.as_ref())),
];

#[cfg(test)]
mod tests {
    use super::*;

    /// These places list the fields of a rule by hand.
    #[test]
    fn every_field_of_a_rule_is_in_the_table_and_the_chart() {
        let chart = include_str!("../../../../../deploy/helm/values.schema.json");
        let chart = chart.split_once(r#""rules": {"#).unwrap().1.split_once("\n          }").unwrap().0;
        let rule = serde_json::to_value(parse("deny a").unwrap()).unwrap();
        for field in rule.as_object().unwrap().keys() {
            assert!(
                COLUMNS.iter().any(|(title, _)| title.replace(' ', "_").eq_ignore_ascii_case(field)),
                "the table lacks {field}"
            );
            assert!(chart.contains(&format!("\"{field}\":")), "the chart lacks {field}");
        }
    }
}
