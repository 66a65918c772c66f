//! `roadstead rule`: lists, adds, edits, removes and tries out the rules of a group. A rule can warn about an image,
//! replace it, refuse it or delay it.

use std::collections::BTreeSet;

use anyhow::{Context as _, anyhow, bail};
use roadstead_api::{FullRegistry, GroupName, InheritedRule, Request, Rule, RuleChange, RuleTrial, RuleTrialQuery, v1};
use roadstead_cli_common::api::{Api, Received};
use roadstead_proto::configuration::rule as domain;
use roadstead_proto::text::Note;
use roadstead_proto::text::{count, shell_word};
use serde_json::json;

use super::rule_list::{NEEDS_ADMIN, Standing, list};
use super::usage::days_since;
use crate::consent::Acceptance;
use crate::error::{InputError, Result};
use crate::find::{self, Named as _};
use crate::names;
use crate::output::{Column, CommandOutput, INCOMPLETE, age, cell, image, joined, optional, properties, table};
use crate::shared_upstreams::own_upstream;

const ADD_ABOUT: &str = "\
Create a rule, and show which past pulls it would have applied to

  warn python:3.9                                  serve it with a warning
  replace python:3.13 with dhi.io/python:3.13      serve another image for the tag
  replace bitnami/** with bitnamilegacy/**         keep the rest of the name, and the tag
  deny quay.io/**                                  refuse it
  allow quay.io/prometheus/*                       make an exception to warn, replace and deny
  cooldown ** 3d                                   hold new digests of tags; `3d strict` holds new tags too
  require ghcr.io/acme/** passes signed            serve only digests that passed; see `roadstead check run`
  exempt ghcr.io/acme/docs from checks             make an exception to broader `require` rules
  pin python:3.13 to sha256:…                      see `roadstead image pin`

By default, a rule applies to all registries in the group. Narrow it with `in REGISTRY`, `from DATE`, `until DATE`
and `for TEAM, …`:

  roadstead rule create 'deny node:16 in ci from 2027-01-15 for shop'

A rule of the group `default` also binds all other groups, unless it has `in REGISTRY`. Only an admin can change such
a rule while other groups exist. To make an exception for one of them, add an `allow` rule `for group:NAME`.

Until its `from` date, a rule only warns. Unambiguous short names are expanded, so python becomes
docker.io/library/python. In patterns, * matches within a path segment, and ** matches anything. If several rules
match, the most specific one wins.

A mirror client that is not in `enforce` mode may fall back to the origin when a rule refuses its pull.";

/// To preview the effect of a new rule, it is tried on the pulls of this many past days.
const TRIAL_DAYS: u32 = 28;
/// The most rules that an error message offers to choose from.
const CHOICES_SHOWN: usize = 10;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the rules and pins, followed by the inherited ones, which the JSON output leaves out
    List {
        /// List only the rules whose text or reason contains this
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        #[command(flatten)]
        scope: Scope,
    },
    /// Show a rule
    Show {
        /// The rule's text as shown by `rule list`, such as 'deny quay.io/**'
        rule: String,
        #[command(flatten)]
        scope: Scope,
    },
    /// Create a rule, and show which past pulls it would have applied to
    #[command(long_about = ADD_ABOUT)]
    Create {
        /// The rule, such as 'replace bitnami/** with bitnamilegacy/**'
        rule: domain::Rule,
        #[command(flatten)]
        fields: Fields,
    },
    /// Change a rule, or turn a warning into a replacement
    Update {
        /// The rule's text as shown by `rule list`, such as 'deny quay.io/**'
        rule: String,
        /// The rule's new text [default: unchanged]
        new: Option<domain::Rule>,
        /// Serve the image that the rule recommends
        #[arg(long, conflicts_with = "new")]
        replace: bool,
        #[command(flatten)]
        fields: Fields,
    },
    /// Delete a rule
    Delete {
        /// The rule's text as shown by `rule list`, such as 'deny quay.io/**'
        rule: String,
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        acceptance: Acceptance,
    },
    /// Preview which past pulls a new rule would have applied to, without changing anything
    Try {
        /// The rule, such as 'deny python for shop'
        rule: domain::Rule,
        #[command(flatten)]
        trial: TrialFlags,
        #[command(flatten)]
        scope: Scope,
    },
}

#[derive(Debug, Clone, Copy, clap::Args)]
pub struct TrialFlags {
    /// The first day to include: a date such as 2026-11-01, or a duration before now
    #[arg(long = "from", value_name = "TIME", default_value = "28d", value_parser = days_since)]
    days: u32,
    /// Maximum number of rows to list
    #[arg(long, value_name = "NUMBER", default_value_t = 20)]
    limit: usize,
}

#[derive(Debug, clap::Args)]
pub struct Fields {
    /// The reason for the rule, which is shown to clients
    #[arg(long, value_name = "TEXT")]
    reason: Option<Note>,
    /// The image to recommend in a warning or refusal
    #[arg(long, value_name = "IMAGE")]
    instead: Option<Note>,
    #[command(flatten)]
    acceptance: Acceptance,
    #[command(flatten)]
    scope: Scope,
}

#[derive(Debug, clap::Args)]
pub struct Scope {
    /// The group, by ID or path [default: the default registry's group]
    #[arg(long, conflicts_with = "registry")]
    group: Option<GroupName>,
    /// Limit to this registry, by ID or name; equivalent to `in REGISTRY`
    #[arg(long)]
    registry: Option<String>,
}

const PROPERTIES: [Column<Rule>; 7] = [
    ("RULE", |rule| cell(rule.to_string())),
    ("REASON", |rule| optional(rule.reason.as_ref())),
    ("INSTEAD", |rule| optional(rule.instead.as_ref())),
    ("TEAMS", |rule| rule.teams.as_ref().map_or_else(|| "all".to_owned(), joined)),
    ("REGISTRY", |rule| cell(rule.registry.as_deref().unwrap_or("(any)"))),
    ("FROM", |rule| optional(rule.from.as_ref())),
    ("UNTIL", |rule| optional(rule.until.as_ref())),
];

/// The group that a command acts on, with its rules.
struct Group<'a> {
    api: &'a Api,
    name: GroupName,
    /// Whether commands act on this group without `--group` or `--registry`.
    is_default: bool,
    /// The registry that `--registry` narrows a rule to.
    registry: Option<String>,
    standing: Standing,
    rules: Received<Vec<Rule>>,
    /// The rules of `default` that the group may see.
    inherited: Vec<InheritedRule>,
}

impl<'a> Group<'a> {
    async fn load(api: &'a Api, scope: Scope) -> Result<Self> {
        let caller = api.call("identify the caller", v1::WHOAMI).await?;
        let is_default = (scope.group.is_none() && scope.registry.is_none()) || caller.is_only_group;
        let (name, registry) = match scope.group {
            Some(group) => (group, None),
            None => {
                let registry = find::registry(api, scope.registry.as_deref()).await?;
                (GroupName::Id(registry.group()), scope.registry.map(|_| registry.name().to_owned()))
            }
        };
        let rules = api.call("list the rules", v1::LIST_GROUP_RULES.id(name.clone())).await?;

        let standing = Standing::of(&name, &caller);
        let mut inherited = Vec::new();
        if standing == Standing::Inheriting {
            inherited = api.call("list the rules", v1::LIST_INHERITED_RULES.id(name.clone())).await?.into_value();
        }
        Ok(Self { api, name, is_default, registry, standing, rules, inherited })
    }

    /// Lists the rules that hold in the selected registry, or in any, and that contain `search`.
    fn list(self, search: Option<&str>) -> CommandOutput {
        let is_listed = |rule: &&Rule| {
            (self.registry.is_none() || rule.registry.is_none() || rule.registry == self.registry)
                && search.is_none_or(|text| rule.mentions(text))
        };
        let own = Vec::from_iter(self.rules.iter().filter(is_listed));
        let inherited = Vec::from_iter(self.inherited.iter().map(|inherited| &inherited.rule).filter(is_listed));
        let text = list(self.standing, &own, &inherited, &self.inherited);
        let rows = json!([&own[..], &inherited[..]].concat());

        let output = match search {
            Some(_) if own.is_empty() && inherited.is_empty() => {
                CommandOutput::new("No rules match.\n".to_owned(), json!([]))
            }
            Some(_) => CommandOutput::new(text, json!(own)),
            None => CommandOutput::new(text, self.rules.into_json()),
        };
        output.with_rows(rows).with_fields_of::<Rule>().with_fields(["group"])
    }

    /// Tries a rule, and returns it with full names.
    async fn try_rule(&self, rule: domain::Rule, days: u32) -> Result<(domain::Rule, Received<RuleTrial>)> {
        if let Some(own) = &rule.registry
            && let Some(flag) = &self.registry
            && own != flag
        {
            bail!(InputError::Invalid(format!(
                "the rule has `in {}`, but --registry is `{}`; remove one of them",
                cell(own),
                cell(flag)
            )));
        }

        let rule = domain::Rule { registry: rule.registry.or(self.registry.clone()), ..rule };
        let query = RuleTrialQuery { rule: rule.to_string(), days: Some(days.into()) };
        let trial = self.api.call("check the rule", v1::TRY_GROUP_RULE.id(self.name.clone()).fields(&query)).await?;
        Ok((trial.completed(rule), trial))
    }

    /// Finds one of the group's own rules by its text, which may have short names.
    async fn find_own(&self, text: &str) -> Result<domain::Rule> {
        let rule = self.find(text).await?;
        if let Some(owner) = &rule.group {
            bail!(
                "the rule `{}` belongs to group `{owner}`, whose rules bind all groups; only an admin can change it \
                 there, or add an exception `for group:NAME`",
                cell(&rule)
            );
        }
        Ok(rule.to_domain()?)
    }

    /// Finds an own or inherited rule by its text, which may have short names.
    async fn find(&self, text: &str) -> Result<Rule> {
        // This needs no trial, which can fail for a rule that could not be created today.
        if let Some(rule) = self.stored(text) {
            return Ok(rule);
        }

        let Ok(rule) = text.parse() else {
            let problem = format!("`{}` is not a rule; select a rule by its whole text, in quotes", cell(text));
            bail!(InputError::Invalid(format!("{problem}. {}", self.choices())));
        };
        let (completed, _) = self.try_rule(rule, 1).await?;
        self.stored(&completed.to_string())
            .ok_or_else(|| anyhow!("there is no rule `{}`. {}", cell(&completed), self.choices()))
    }

    /// The rule with exactly this text. With `--registry`, a rule for all registries does not count.
    fn stored(&self, text: &str) -> Option<Rule> {
        let own = self.rules.iter().filter(|rule| self.registry.is_none() || rule.registry == self.registry);
        let inherited = self.inherited.iter().map(|inherited| &inherited.rule);
        own.chain(inherited).find(|rule| rule.to_string() == text).cloned()
    }

    /// Says what can be typed to select a rule.
    fn choices(&self) -> String {
        let introduction = match self.rules.len() {
            0 => return "No rules exist".to_owned(),
            1..=CHOICES_SHOWN => "The rules are",
            _ => "`roadstead rule list` shows all rules, such as",
        };
        let quoted: Vec<String> = self.rules.iter().take(CHOICES_SHOWN).map(|rule| shell_word(cell(rule))).collect();
        format!("{introduction}:\n\n  {}", quoted.join("\n  "))
    }

    /// Adds a rule, in place of `edited` if that is given.
    async fn add(&self, rule: domain::Rule, edited: Option<&domain::Rule>, acceptance: &Acceptance) -> Result {
        let (rule, trial) = self.try_rule(rule, TRIAL_DAYS).await?;
        let has_several_registries = names::all::<FullRegistry>(self.api).await?.len() > 1;

        let remove = Vec::from_iter(edited.map(ToString::to_string));
        let displaced = Rule::displaced(&self.rules, &rule).and_then(|displaced| displaced.to_domain().ok());
        let mut replaced: Vec<domain::Rule> = edited.cloned().into_iter().chain(displaced).collect();
        replaced.dedup();
        let undo = self.undo_advice(&rule, &replaced);

        let former: BTreeSet<_> = replaced.iter().map(cell).collect();
        let former = Vec::from_iter(former).join("` and `");
        let former = if former.is_empty() { former } else { format!(" in place of `{former}`") };

        let add = vec![Rule::from(&rule)];
        let request = change(self.name.clone(), &RuleChange { add, remove, ..RuleChange::default() });
        let doubts = trial.doubts.clone();
        let rules = acceptance.ask_and_call(self.api, doubts, "change the rules", request).await?;

        let scope = match (self.standing, rule.is_inheritable()) {
            (Standing::Company { .. }, true) if rule.teams.is_empty() => " It applies to the registries of all groups.",
            (Standing::Company { .. }, true) => " It is a company rule, which only admins can change.",
            (Standing::Company { .. }, false) => " It is local, and does not bind other groups.",
            (Standing::Inheriting, true) if has_several_registries => " It applies to all registries in the group.",
            (Standing::OnlyGroup, true) if has_several_registries => " It applies to all registries.",
            _ => "",
        };
        let text = format!("Added the rule `{}`{former}.{scope}\n{undo}{}", cell(&rule), summary(&trial, &rule));
        Ok(CommandOutput::new(text, rules.into_json()))
    }

    /// The line that says how to get the `replaced` rules back instead of `added`. Empty if nothing changes.
    fn undo_advice(&self, added: &domain::Rule, replaced: &[domain::Rule]) -> String {
        if !replaced.is_empty() && replaced.iter().all(|rule| rule == added) {
            return String::new();
        }

        // Creating a rule displaces the one with the same subject. Otherwise the added rule is deleted last, so that
        // one of the two always applies.
        let mut commands: Vec<_> = replaced.iter().map(|rule| self.create_command(rule)).collect();
        if !replaced.iter().any(|rule| rule.has_subject_of(added)) {
            commands.push(self.command("delete", added));
        }
        format!("To undo this, run: {}\n", commands.join(" && "))
    }

    /// The command that creates `rule` with its messages.
    fn create_command(&self, rule: &domain::Rule) -> String {
        // The text of a replacement already names the other image.
        let instead = rule.instead.as_ref().filter(|_| rule.effect != domain::Effect::Replace);
        let words = [
            Some(self.command("create", rule)),
            rule.reason.as_ref().map(|reason| format!("--reason {}", shell_word(reason))),
            instead.map(|image| format!("--instead {}", shell_word(image))),
        ];
        words.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }

    fn command(&self, verb: &str, rule: &domain::Rule) -> String {
        let group = if self.is_default { String::new() } else { format!(" --group {}", shell_word(&self.name)) };
        format!("roadstead rule {verb} {}{group}", shell_word(rule))
    }
}

pub async fn run(api: &Api, command: Command) -> Result {
    Ok(match command {
        Command::List { search, scope } => Group::load(api, scope).await?.list(search.as_deref()),
        Command::Show { rule, scope } => {
            let rule = Group::load(api, scope).await?.find(&rule).await?;
            let owner =
                rule.group.as_ref().map(|owner| format!("\nThe rule is inherited from group `{}`.\n", cell(owner)));
            CommandOutput::new(properties(&PROPERTIES, &rule) + &owner.unwrap_or_default(), json!(rule))
        }
        Command::Create { rule, fields: Fields { reason, instead, acceptance, scope } } => {
            let rule = domain::Rule { reason, instead: rule.instead.or(instead), ..rule };
            Group::load(api, scope).await?.add(rule, None, &acceptance).await?
        }
        Command::Update { rule, new, replace, fields: Fields { reason, instead, acceptance, scope } } => {
            let group = Group::load(api, scope).await?;
            let old = group.find_own(&rule).await?;
            let mut rule = new.clone().unwrap_or_else(|| old.clone());
            rule.instead = new.and_then(|new| new.instead).or(instead);
            rule.reason = reason;

            // The messages stay only with the same image.
            if old.image.as_str().ends_with(rule.image.as_str()) {
                rule.reason = rule.reason.or(old.reason.clone());
                rule.instead = rule.instead.or(old.instead.clone());
            }
            if replace {
                rule.instead
                    .as_ref()
                    .context("the rule does not recommend an image; specify the replacement with --instead")?;
                rule.effect = domain::Effect::Replace;
            }
            group.add(rule, Some(&old), &acceptance).await?
        }
        Command::Delete { rule, scope, acceptance } => {
            let group = Group::load(api, scope).await?;
            let found = group.find_own(&rule).await?;
            let restore = group.create_command(&found);
            let removed = format!("Removed: {}\nTo restore it, run: {restore}\n", cell(&found));

            let request = change(group.name, &RuleChange { remove: vec![found.to_string()], ..RuleChange::default() });
            let rules = acceptance.call(api, "change the rules", request).await?;
            CommandOutput::new(removed, rules.into_json())
        }
        Command::Try { rule, trial: TrialFlags { days, limit }, scope } => {
            let group = Group::load(api, scope).await?;
            let (rule, trial) = group.try_rule(rule, days).await?;
            let doubts: String = trial.warnings().iter().map(|doubt| format!("Warning: {}\n", cell(doubt))).collect();
            let text = format!("{}{doubts}{}", summary(&trial, &rule), accounts(&trial, limit));
            let next = if group.standing == (Standing::Company { is_admin: false }) && rule.is_inheritable() {
                NEEDS_ADMIN.to_owned()
            } else {
                format!("Use `roadstead rule create` to add the rule: {}", cell(&rule))
            };
            CommandOutput::new(format!("{text}\nNothing was changed. {next}\n"), trial.into_json())
        }
    })
}

/// Shows which past pulls an additional filter of an upstream would have refused.
pub(super) async fn try_filter(api: &Api, upstream: &str, filter: domain::Rule, flags: TrialFlags) -> Result {
    let upstream = own_upstream(api, upstream).await?;
    let query = RuleTrialQuery { rule: filter.to_string(), days: Some(flags.days.into()) };
    let request = v1::TRY_FILTER.id(upstream.id).fields(&query);
    let trial = api.call(format!("try the filter at upstream {upstream}"), request).await?;

    // The summary is always worded for `deny`, because an `allow` filter refuses pulls too: once an upstream has one,
    // it denies every image that matches no filter.
    let denial = domain::Rule { effect: domain::Effect::Deny, ..filter };
    let text = summary(&trial, &denial) + &accounts(&trial, flags.limit);
    let end = "\nNothing was changed. Use `roadstead upstream filter create` to add the filter.\n";
    Ok(CommandOutput::new(text + end, trial.into_json()))
}

pub(super) fn change(group: GroupName, change: &RuleChange) -> Request<Vec<Rule>> {
    v1::CHANGE_GROUP_RULES.id(group).fields(change)
}

fn summary(trial: &RuleTrial, rule: &domain::Rule) -> String {
    let mut text = format!("{}.\n", trial.summary(rule.effect.into()));
    for note in &trial.notes {
        text += &format!("{}\n", cell(note));
    }
    if trial.has_other_groups {
        text.push_str(
            "Other groups use this upstream too. The filter would also apply to them, but only an admin can see \
             their pulls.\n",
        );
    }
    if !trial.is_complete {
        text.push_str(INCOMPLETE);
    }
    text
}

fn accounts(trial: &RuleTrial, limit: usize) -> String {
    let lines = trial.refused.iter().map(|refused| {
        let name = image(&refused.image, refused.tag.as_deref());
        vec![cell(&refused.by.who), name, count(refused.by.pulls), age(&refused.by.last_pulled_at)]
    });
    table(&["WHO", "IMAGE", "PULLS", "LAST"], lines, limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_of_a_trial_is_the_answer() {
        let harmless = RuleTrial { days: 7, upstream_pulls: 100_000, is_complete: true, ..RuleTrial::default() };
        let unused = RuleTrial { upstream_pulls: 0, ..harmless.clone() };
        let harmful = RuleTrial { pulls: 91_240, pullers: 212, teams: 1, ..harmless.clone() };
        for (trial, rule, expected) in [
            (
                &harmless,
                "warn a",
                "It would have added a warning to no pulls in the last 7 days, out of 100,000 pulls in total.\n",
            ),
            (&unused, "deny a", "It would have refused no pulls in the last 7 days.\n"),
            (&harmful, "deny a", "It would have refused 91,240 pulls by 1 team in the last 7 days.\n"),
        ] {
            let text = summary(trial, &rule.parse().unwrap());
            assert!(text.starts_with(expected), "{text}");
        }
    }
}
