//! `roadstead upstream rules`: the rules that allow or deny an upstream's images, written as text such as
//! `deny internal/**`.

use roadstead_api::Rule;
use roadstead_cli_common::api::Received;
use roadstead_cli_common::text_forms::shown;
use roadstead_proto::configuration::rule as domain;

use crate::error::InputError;
use crate::output::{Column, CommandOutput, cell, optional};

pub(crate) const LONG_ABOUT: &str = "\
Show or replace the rules that allow or deny images of an upstream.

A rule is `allow IMAGE[:TAG]` or `deny IMAGE[:TAG]`. In both patterns, * matches any characters except for slashes, and ** matches
any characters. The most specific rule that matches decides. If there is an `allow` rule, images that no rule matches are denied.

`roadstead rule` has the rules of a group, which can also name teams and dates, and replace images.";

/// Parses rules such as `deny internal/**`.
pub(crate) fn parse(texts: &[String]) -> Result<Vec<Rule>, InputError> {
    let parse = |text: &String| {
        text.parse::<domain::Rule>().map_err(|error| InputError::Invalid(format!("`{}` {error}", shown(text))))
    };
    texts.iter().map(|text| Ok(Rule::from(&parse(text)?))).collect()
}

pub(crate) fn output(rules: Received<Vec<Rule>>) -> CommandOutput {
    CommandOutput::list(&COLUMNS, rules, "No rules: all images may be pulled.")
}

pub(super) const COLUMNS: [Column<Rule>; 5] = [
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
        let chart = chart.split_once("\"rules\": {\n").unwrap().1.split_once("\n          }").unwrap().0;
        let rule = serde_json::to_value(&parse(&["deny a".to_owned()]).unwrap()[0]).unwrap();
        for field in rule.as_object().unwrap().keys() {
            assert!(
                COLUMNS.iter().any(|(title, _)| title.replace(' ', "_").eq_ignore_ascii_case(field)),
                "the table lacks {field}"
            );
            assert!(chart.contains(&format!("\"{field}\":")), "the chart lacks {field}");
        }
    }
}
