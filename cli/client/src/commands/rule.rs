//! `roadstead rule`: lists, adds, removes and tries out a virtual registry's rules. A rule can warn about an image,
//! replace it, refuse it or delay it.

use std::fmt::Write as _;

use roadstead_api::{Effect, MIRRORS_GO_PAST, Rule, RuleChange, RuleTrial, RuleTrialQuery, v1};
use roadstead_cli_common::api::{Api, Received};
use roadstead_proto::configuration::rule as domain;
use roadstead_proto::text::{count, counted};

use crate::error::ClientError;
use crate::find::{self, Named as _};
use crate::output::{CommandOutput, INCOMPLETE, cell, image, optional, table, time};
use crate::shared_upstreams::own_upstream;
use roadstead_cli_common::text_forms::aligned;

pub(crate) const LONG_ABOUT: &str = "\
Add, list, remove and try the rules of a registry.

  warn IMAGE[:TAG]                        serve it with a warning
  replace IMAGE[:TAG] with IMAGE[:TAG]    answer its tags with another image
  deny IMAGE[:TAG]                        refuse it
  allow IMAGE[:TAG]                       make an exception to these three
  cooldown IMAGE[:TAG] DELAY [strict]     hold new digests of its tags, such as for 3d
  pin IMAGE:TAG to DIGEST                 see `roadstead tag pin`
  release IMAGE@DIGEST                    see `roadstead tag release`

Each may be followed by `from DATE`, `until DATE` and `for TEAM, …`. Before its date, a rule only warns.

An image is a repository without a host; the official images of Docker Hub are below library/. In patterns, * matches any characters
except for slashes, and ** matches any characters. The most specific rule that matches decides.

  roadstead rule add 'replace library/python:3.13 with python:3.13 from 2027-01-15 for shop'
  roadstead rule add 'cooldown ** 3d'

`roadstead upstream rules` sets the rules of an upstream, which decide whether that upstream is asked.";

/// To preview the effect of a new rule, it is tried on the pulls of this many past days.
const TRIAL_DAYS: u32 = 28;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the rules
    List(InRegistry),
    /// Add a rule, and show which past pulls it would have applied to
    Add {
        /// The rule, such as 'replace bitnami/** with bitnamilegacy/**'
        rule: domain::Rule,
        /// Why the rule exists; clients read it
        #[arg(long, value_name = "TEXT")]
        reason: Option<domain::Note>,
        /// The image that a warning or a refusal recommends
        #[arg(long, value_name = "IMAGE")]
        instead: Option<domain::Note>,
        #[command(flatten)]
        registry: InRegistry,
    },
    /// Remove a rule
    #[command(alias = "delete")]
    Remove {
        /// Its text, or its number in the list
        rule: String,
        #[command(flatten)]
        registry: InRegistry,
    },
    /// Show which past pulls an additional rule would have applied to; changes nothing
    #[command(allow_missing_positional = true)]
    Try {
        /// An upstream, by number or name, to try the rule there and not at a registry
        #[arg(conflicts_with = "registry")]
        upstream: Option<String>,
        /// The rule, such as 'deny library/python for shop'
        rule: domain::Rule,
        /// How many days to cover, up to today
        #[arg(long, value_name = "NUMBER", default_value_t = TRIAL_DAYS, value_parser = clap::value_parser!(u32).range(1..))]
        days: u32,
        /// Most lines to list
        #[arg(long, value_name = "NUMBER", default_value_t = 20)]
        limit: usize,
        #[command(flatten)]
        registry: InRegistry,
    },
}

#[derive(Debug, clap::Args)]
pub struct InRegistry {
    /// The registry, by number or name [default: number 1, or the only one that the token sees]
    #[arg(long, value_name = "REGISTRY")]
    registry: Option<String>,
}

pub async fn run(api: &Api, command: Command) -> Result<CommandOutput, ClientError> {
    let selected = async |InRegistry { registry }| find::registry(api, registry.as_deref()).await;
    let try_at = async |registry: u64, rule: &domain::Rule, days: u32| {
        let query = RuleTrialQuery { rule: rule.to_string(), days: Some(days.into()) };
        api.call("try the rule", v1::TRY_REGISTRY_RULE.id(registry).fields(&query)).await
    };
    Ok(match command {
        Command::List(registry) => {
            let registry = selected(registry).await?;
            CommandOutput::new(list(&registry.rules), registry.into_json()["rules"].take())
        }
        Command::Add { rule, reason, instead, registry } => {
            let registry = selected(registry).await?;
            let id = registry.id();
            let rule = domain::Rule { reason, instead: rule.instead.or(instead), ..rule };
            let former =
                Rule::displaced(&registry.rules, &rule).map(|former| format!(" in place of `{}`", cell(former)));
            let rules = change(api, id, RuleChange { add: vec![Rule::from(&rule)], remove: Vec::new() }).await?;
            let trial =
                try_at(id, &rule, TRIAL_DAYS).await.map(|trial| summary(&trial, &rule, true)).unwrap_or_default();
            let added =
                format!("The rule was added to registry `{}`{}.", cell(registry.name()), former.unwrap_or_default());
            let warning = unserved_host(&rule, &registry.mirrors).map(|host| {
                format!(
                    "Warning: the registry has no upstream for {}, so the replacement cannot be pulled.\n",
                    cell(host)
                )
            });
            let text = format!("{}\n{added}\n{trial}{}", list(&rules), warning.unwrap_or_default());
            CommandOutput::new(text, rules.into_json())
        }
        Command::Remove { rule, registry } => {
            let registry = selected(registry).await?;
            let text = match rule.parse::<usize>() {
                Ok(number) => {
                    registry.rules.get(number.wrapping_sub(1)).ok_or(ClientError::NoRule(number))?.to_string()
                }
                Err(_) => rule,
            };
            let removed = format!("Removed: {}\n", cell(&text));
            let rules = change(api, registry.id(), RuleChange { add: Vec::new(), remove: vec![text] }).await?;
            CommandOutput::new(removed, rules.into_json())
        }
        Command::Try { upstream: None, rule, days, limit, registry } => {
            let trial = try_at(selected(registry).await?.id(), &rule, days).await?;
            let text = summary(&trial, &rule, true) + &accounts(&trial, limit);
            CommandOutput::new(text + "\nNothing was changed. `roadstead rule add` adds the rule.\n", trial.into_json())
        }
        Command::Try { upstream: Some(upstream), rule, days, limit, .. } => {
            let upstream = own_upstream(api, &upstream).await?;
            let query = RuleTrialQuery { rule: rule.to_string(), days: Some(days.into()) };
            let request = v1::TRY_RULE.id(upstream.id).fields(&query);
            let trial = api.call(format!("try the rule at upstream {upstream}"), request).await?;
            // The summary describes the past pulls that the rule would have denied, so it is always worded for a `deny`
            // rule. An `allow` rule denies pulls too: once an upstream has one, it denies every image that matches no
            // rule.
            let rule = domain::Rule { effect: domain::Effect::Deny, ..rule };
            let text = summary(&trial, &rule, false) + &accounts(&trial, limit);
            CommandOutput::new(
                text + "\nNothing was changed. `roadstead upstream rules` sets the rules.\n",
                trial.into_json(),
            )
        }
    })
}

pub(super) async fn change(api: &Api, registry: u64, change: RuleChange) -> Result<Received<Vec<Rule>>, ClientError> {
    Ok(api.call("change the rules", v1::CHANGE_REGISTRY_RULES.id(registry).fields(&change)).await?)
}

/// Checks the target of a `replace` rule, which serves one image instead of another. If the target image begins with a
/// host that is not in `hosts`, the hosts that the registry's upstreams serve, returns that host.
fn unserved_host<'a>(rule: &'a domain::Rule, hosts: &[String]) -> Option<&'a str> {
    let (host, _) =
        rule.instead.as_ref().filter(|_| rule.effect == domain::Effect::Replace)?.as_str().split_once('/')?;
    (host.contains('.') && !hosts.iter().any(|served| served == host)).then_some(host)
}

fn list(rules: &[Rule]) -> String {
    if rules.is_empty() {
        return "The registry has no rules. `roadstead rule --help` shows how to add one.\n".to_owned();
    }
    let line = |(index, rule): (usize, &Rule)| {
        let instead =
            rule.instead.as_ref().filter(|_| rule.effect != Effect::Replace).map(|image| format!("use {image}"));
        let message =
            rule.reason.clone().into_iter().chain(instead).reduce(|reason, instead| format!("{reason}; {instead}"));
        vec![cell(index + 1), cell(rule), optional(message.as_ref())]
    };
    aligned(&["NUMBER", "RULE", "MESSAGE"], rules.iter().enumerate().map(line))
}

fn summary(trial: &RuleTrial, rule: &domain::Rule, is_of_registry: bool) -> String {
    let mut text = format!("{}.\n", trial.summary(rule.effect.into(), counted));
    let name = rule.image.as_str();
    if is_of_registry && trial.principals == 0 && !name.contains(['/', '*']) {
        let _ = writeln!(
            text,
            "At a registry, `{name}` does not match `library/{name}`, the official image of Docker Hub.\n\
             The rule does apply to clients that pull that image as `{name}`. A trial with `library/{name}` includes them."
        );
    }
    if rule.effect == domain::Effect::Deny {
        let _ = writeln!(text, "{}", MIRRORS_GO_PAST.replace(". ", ".\n"));
    }
    if trial.has_other_groups {
        text.push_str(
            "Other groups use this upstream too. The rule would apply to them, and only an admin sees their pulls.\n",
        );
    }
    if !trial.is_complete {
        text.push_str(INCOMPLETE);
    }
    text
}

fn accounts(trial: &RuleTrial, limit: usize) -> String {
    let lines = trial.refused.iter().map(|one| {
        let name = image(&one.image, one.tag.as_deref());
        vec![cell(&one.by.principal), name, count(one.by.pulls), time(&one.by.last_pulled_at)]
    });
    table(&["ACCOUNT", "IMAGE", "PULLS", "LAST"], lines, limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_needs_an_upstream_for_its_host() {
        for (replacement, expected) in [("dhi.io/a", Some("dhi.io")), ("quay.io/a", None), ("team/a", None)] {
            let rule = format!("replace a with {replacement}").parse().unwrap();
            assert_eq!(unserved_host(&rule, &["quay.io".to_owned()]), expected);
        }
    }

    #[test]
    fn the_first_line_of_a_trial_is_the_answer() {
        let harmless = RuleTrial { days: 7, upstream_pulls: 100_000, is_complete: true, ..RuleTrial::default() };
        let harmful = RuleTrial { pulls: 91_240, principals: 212, teams: 1, ..harmless.clone() };
        for (trial, rule, expected) in [
            (
                &harmless,
                "warn a",
                "It would have warned in no pull in the last 7 days, of 100,000 pulls in all.\nAt a registry, `a`",
            ),
            (
                &harmful,
                "deny a",
                "It would have refused 91,240 pulls of 212 accounts in 1 team in the last 7 days.\nA client that",
            ),
        ] {
            let text = summary(trial, &rule.parse().unwrap(), true);
            assert!(text.starts_with(expected), "{text}");
        }
    }
}
