//! Rules of an upstream as text, such as `deny internal/**`, and in files.

use std::path::{Path, PathBuf};

use roadstead_api::Rule;
use roadstead_api::schema::without_unknown_keys;
use roadstead_cli_common::api::Received;
use roadstead_cli_common::text_forms::shown;
use roadstead_proto::configuration::rule::{self as domain, RuleTextError};
use serde::Deserialize;

use crate::error::PlanError;
use crate::output::{Column, CommandOutput, cell, optional, rows};

pub(crate) const LONG_ABOUT: &str = "\
Show or replace the rules that allow or deny images of an upstream.

A rule is `allow IMAGE[:TAG]` or `deny IMAGE[:TAG]`. In both patterns, * matches any characters except for slashes, and ** matches
any characters. The most specific rule that matches decides. If there is an `allow` rule, images that no rule matches are denied.

`roadstead rule` has the rules of a registry, which can also name teams and dates, and replace images.";

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RulesFile {
    #[serde(default, rename = "rule", deserialize_with = "without_unknown_keys")]
    rules: Vec<Rule>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum RuleError {
    #[error("`{0}` {1}")]
    Text(String, RuleTextError),
    #[error("cannot read the rules from {}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    /// The content is invalid.
    #[error("{}: {reason}", path.display())]
    File { path: PathBuf, reason: String },
}

impl From<RuleError> for PlanError {
    fn from(error: RuleError) -> Self {
        Self::Command(error.into())
    }
}

/// Parses a rule such as `deny internal/**`.
pub(crate) fn parse(text: &str) -> Result<Rule, RuleError> {
    let rule: domain::Rule = text.parse().map_err(|error| RuleError::Text(shown(text), error))?;
    Ok(Rule::from(&rule))
}

/// Reads the `[[rule]]` tables of a file.
pub(crate) fn read(path: &Path) -> Result<Vec<Rule>, RuleError> {
    let text = std::fs::read_to_string(path).map_err(|source| RuleError::Read { path: path.to_owned(), source })?;
    let invalid = |reason| RuleError::File { path: path.to_owned(), reason };
    let file: RulesFile = toml::from_str(&text).map_err(|error| invalid(shown(error.message())))?;
    checked(&file.rules).map_err(invalid)
}

/// Validates rules and returns them as the server will show them.
fn checked(rules: &[Rule]) -> Result<Vec<Rule>, String> {
    Ok(Rule::list(&Rule::parse(rules).map_err(|error| error.to_string())?))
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

    #[test]
    fn files_are_strict() {
        let read = |text: &str| toml::from_str::<RulesFile>(text).map(|file| file.rules.len());
        assert_eq!(read("[[rule]]\neffect = 'deny'\nimage = 'a'").unwrap(), 1);
        assert_eq!(read("").unwrap(), 0);
        let unknown = read("[[rule]]\neffect = 'deny'\nimage = 'a'\ncolour = 'red'").unwrap_err();
        assert_eq!(unknown.message(), "unknown field `colour`");
        let invalid = read("[[rule]]\neffect = 'ask'\nimage = 'a'").unwrap_err();
        assert!(invalid.message().contains("unknown variant `ask`"), "{invalid}");
    }
}
