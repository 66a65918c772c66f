//! `roadstead upstream filter`: manages the filters that decide which images an upstream is asked for. They are
//! written as text, such as `deny internal/**`.

use anyhow::ensure;
use roadstead_api::{FilterList, FullUpstream, Rule, expanded_filter, v1};
use roadstead_cli_common::api::{Api, Received};
use roadstead_cli_common::text_forms::shown;
use roadstead_proto::configuration::rule as domain;

use crate::commands::rule::{self, TrialFlags};
use crate::consent::Acceptance;
use crate::error::{InputError, Result};
use crate::find::identify;
use crate::output::{Column, CommandOutput, cell, optional};
use crate::shared_upstreams::own_upstream;

pub(super) const LONG_ABOUT: &str = "\
Manage the filters that decide which images an upstream may serve.

A filter is `allow IMAGE[:TAG]` or `deny IMAGE[:TAG]`. In both patterns, * matches any characters except slashes,
and ** matches any characters. A lone *, as in `deny *:latest`, is expanded to **. If several filters match, the most
specific one wins. If there is an `allow` filter, images that match no filter are denied.

The next upstream can still serve a denied name. To block an image at all upstreams, use `roadstead rule`.";

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List an upstream's filters
    List {
        /// The upstream, by ID or name
        upstream: String,
    },
    /// Add filters to an upstream
    Create(Selection),
    /// Delete filters from an upstream
    Delete(Selection),
    /// Preview which past pulls a new filter would have refused, without changing anything
    Try {
        /// The upstream, by ID or name
        upstream: String,
        /// The filter, such as 'deny library/python'
        filter: String,
        #[command(flatten)]
        trial: TrialFlags,
    },
}

#[derive(Debug, clap::Args)]
pub struct Selection {
    /// The upstream, by ID or name
    upstream: String,
    /// Filters, such as 'deny internal/**' or 'allow library/alpine:3.*'
    #[arg(required = true, value_name = "FILTER")]
    filters: Vec<String>,
    #[command(flatten)]
    acceptance: Acceptance,
}

pub(super) async fn run(api: &Api, command: Command) -> Result {
    match command {
        Command::List { upstream } => {
            let upstream = identify::<FullUpstream>(api, &upstream).await?;
            let action = format!("list the filters of upstream {upstream}");
            Ok(output(api.call(action, v1::LIST_FILTERS.id(upstream.id)).await?))
        }
        Command::Create(Selection { upstream, filters, acceptance }) => {
            let added = parse(&filters)?;
            edit(api, &upstream, &acceptance, |filters| {
                for filter in added {
                    if position(filters, &filter).is_none() {
                        filters.push(filter);
                    }
                }
                Ok(())
            })
            .await
        }
        Command::Delete(Selection { upstream, filters, acceptance }) => {
            let written: Vec<_> = filters.iter().map(|text| as_written(text)).collect::<Result<_, _>>()?;
            edit(api, &upstream, &acceptance, |filters| {
                // A stored filter may have a lone `*`.
                let stored_or_expanded = |filter: domain::Rule| {
                    let exact = Rule::from(&filter);
                    match expanded_filter(filter) {
                        Ok(expanded) if position(filters, &exact).is_none() => Rule::from(&expanded),
                        _ => exact,
                    }
                };
                let deleted = Vec::from_iter(written.into_iter().map(stored_or_expanded));
                for filter in &deleted {
                    ensure!(
                        position(filters, filter).is_some(),
                        "the upstream has no filter `{}`; see `roadstead upstream filter list`",
                        cell(filter)
                    );
                }
                filters.retain(|filter| position(&deleted, filter).is_none());
                Ok(())
            })
            .await
        }
        Command::Try { upstream, filter, trial } => rule::try_filter(api, &upstream, parse_one(&filter)?, trial).await,
    }
}

/// Finds a filter by its text, which omits the reason.
fn position(filters: &[Rule], wanted: &Rule) -> Option<usize> {
    let text = wanted.to_string();
    filters.iter().position(|filter| text.eq(&filter.to_string()))
}

/// Reads the filters, changes them and stores the result. Fails if someone else changes the upstream in between.
async fn edit(
    api: &Api,
    upstream: &str,
    acceptance: &Acceptance,
    change: impl FnOnce(&mut Vec<Rule>) -> Result<()>,
) -> Result {
    let upstream = own_upstream(api, upstream).await?;
    let action = format!("change the filters of upstream {upstream}");
    let stored = api.call(&action, v1::SHOW_UPSTREAM.id(upstream.id)).await?.into_value();

    let mut list = FilterList { filters: stored.filters, if_updated_at: Some(stored.common.updated_at) };
    change(&mut list.filters)?;
    Ok(output(acceptance.call(api, action, v1::REPLACE_FILTERS.id(upstream.id).fields(&list)).await?))
}

/// Parses filters such as `deny internal/**`.
pub(super) fn parse(texts: &[String]) -> Result<Vec<Rule>, InputError> {
    texts.iter().map(|text| Ok(Rule::from(&parse_one(text)?))).collect()
}

fn parse_one(text: &str) -> Result<domain::Rule, InputError> {
    expanded_filter(as_written(text)?).map_err(|error| InputError::Invalid(format!("`{}` {error}", shown(text))))
}

fn as_written(text: &str) -> Result<domain::Rule, InputError> {
    text.parse().map_err(|_| {
        InputError::Invalid(format!(
            "`{}` is not a filter; write `allow IMAGE[:TAG]` or `deny IMAGE[:TAG]`, with the image in lower case",
            shown(text)
        ))
    })
}

fn output(filters: Received<Vec<Rule>>) -> CommandOutput {
    CommandOutput::list(&COLUMNS, filters, "No filters: all images may be pulled.")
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

    /// These places list the fields of a filter by hand.
    #[test]
    fn every_field_of_a_filter_is_in_the_table_and_the_chart() {
        let chart = include_str!("../../../../../deploy/helm/values.schema.json");
        let chart = chart.split_once("\"filters\": {\n").unwrap().1.split_once("\n          }").unwrap().0;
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
