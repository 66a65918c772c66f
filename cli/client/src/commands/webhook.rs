//! `roadstead webhook`: creates, lists, changes, tests and deletes the receivers of a group's notices.

use std::ffi::OsString;

use anyhow::bail;
use roadstead_api::{GroupName, Time, UsageQuery, Webhook, WebhookChange, WebhookName, WebhookSpec, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::connection::ServerAccess;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::records::facts::IN_USE;
use roadstead_proto::text::{count, shell_word};
use serde_json::json;

use crate::consent::Consent;
use crate::error::{ClientError, InputError, Result};
use crate::find;
use crate::output::{Column, CommandOutput, age_or, cell, joined, optional, time_or, yes_or_no};
use crate::password;
use crate::url_flag::{self, OwnAddress};

#[derive(Debug, clap::Args)]
pub struct Target {
    /// The webhook's name
    name: String,
    /// The group, by ID or path [default: the default registry's group]
    #[arg(long)]
    group: Option<GroupName>,
}

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List webhooks and their delivery status
    List {
        /// The group, by ID or path [default: the default registry's group]
        #[arg(long)]
        group: Option<GroupName>,
    },
    /// Show a webhook and its delivery status
    Show(Target),
    /// Create a webhook; its address is a secret, so it is read from standard input
    Create {
        #[command(flatten)]
        target: Target,
        /// Only send notices about images that this team uses; can be repeated
        #[arg(long = "team", value_name = "TEAM")]
        teams: Vec<String>,
        /// Also send a notice when a tag moves
        #[arg(long)]
        moves: bool,
        /// Replace the webhook of this name, and its signing secret; its undelivered notices are kept
        #[arg(long)]
        replace: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// Change a webhook, keeping its signing secret
    Update {
        #[command(flatten)]
        target: Target,
        /// Read a new address from standard input
        #[arg(long)]
        address_stdin: bool,
        /// Only send notices about images that this team uses; can be repeated, and replaces the current teams
        #[arg(long = "team", value_name = "TEAM")]
        teams: Vec<String>,
        /// Send notices about the images of all teams
        #[arg(long, conflicts_with = "teams")]
        all_teams: bool,
        /// Whether to send a notice when a tag moves
        #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
        moves: Option<bool>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Send a test message
    Test(Target),
    /// Delete a webhook and its undelivered notices
    Delete(Target),
}

const LIST_COLUMNS: [Column<Webhook>; 5] = [
    ("NAME", |webhook| cell(&webhook.name)),
    ("HOST", |webhook| cell(&webhook.host)),
    ("TEAMS", teams),
    ("WAITING", |webhook| count(webhook.pending)),
    ("DELIVERED", |webhook| match &webhook.error {
        Some(error) => format!("failing: {}", cell(error)),
        None => age_or(webhook.delivered_at.as_ref(), "never"),
    }),
];

fn teams(webhook: &Webhook) -> String {
    if webhook.teams.is_empty() { "all".to_owned() } else { joined(&webhook.teams) }
}

const COLUMNS: [Column<Webhook>; 8] = [
    ("NAME", |webhook| cell(&webhook.name)),
    ("HOST", |webhook| cell(&webhook.host)),
    ("TEAMS", teams),
    ("REPORTS TAG MOVES", |webhook| yes_or_no(webhook.reports_moves)),
    ("WAITING", |webhook| count(webhook.pending)),
    ("DROPPED", |webhook| count(webhook.dropped)),
    ("DELIVERED", |webhook| time_or(webhook.delivered_at.as_ref(), "never")),
    ("ERROR", |webhook| optional(webhook.error.as_ref())),
];

/// Rejects `--url` if the user probably meant it as the address of the webhook.
pub fn check_url_flag(
    command: &Command,
    access: &ServerAccess,
    variable: &impl Fn(&str) -> Option<OsString>,
) -> Result<()> {
    let address = match command {
        Command::Create { .. } => OwnAddress::NewWebhook,
        Command::Update { .. } => OwnAddress::Webhook,
        _ => return Ok(()),
    };
    url_flag::reject_foreign_url(access, variable, address)
}

fn read_address() -> Result<Secret> {
    let input = password::ask("Webhook address: ").map_err(InputError::Stdin)?;
    let Some(address) = input.expose().lines().next() else {
        bail!(InputError::Invalid(
            "the webhook's address is a secret, so it is read from standard input; add `< FILE`".to_owned()
        ));
    };
    Ok(Secret::trimmed(address))
}

async fn unknown_teams(api: &Api, group: &GroupName, patterns: &[String]) -> Result<Vec<String>> {
    let named = api.call("list the teams", v1::LIST_TEAMS.id(group.clone())).await?;
    if roadstead_api::unknown_teams(patterns, &named, &[]).is_empty() {
        return Ok(Vec::new());
    }

    let since = Time::from(SystemClock.now().before(IN_USE));
    let query = UsageQuery::of_accounts(group.clone(), since.to_string());
    let usage = api.list("list the teams that have pulled", v1::LIST_USAGE.fields(&query)).await?;
    Ok(roadstead_api::unknown_teams(patterns, &named, &usage).iter().map(cell).collect())
}

pub async fn run(api: &Api, command: Command) -> Result {
    Ok(match command {
        Command::List { group } => {
            let group = find::group(api, group).await?;
            let all = api.call("list the webhooks", v1::LIST_WEBHOOKS.id(group)).await?;
            CommandOutput::list(&LIST_COLUMNS, all, "No webhooks; add one with `roadstead webhook create NAME`.")
        }
        Command::Show(Target { name, group }) => {
            let group = find::group(api, group).await?;
            let all = api.call("list the webhooks", v1::LIST_WEBHOOKS.id(group)).await?;
            let Some(index) = all.iter().position(|webhook| webhook.name == name) else {
                let advice = "; see `roadstead webhook list`".to_owned();
                bail!(ClientError::Absent { kind: "webhook", name: cell(&name), advice })
            };
            CommandOutput::one(&COLUMNS, all.take(index))
        }
        Command::Create { target: Target { name, group }, teams, moves, replace, consent } => {
            let address = Some(read_address()?);
            let text = format!(
                "The webhook was added. To send a test message, run `roadstead webhook test {}`.\n",
                shell_word(&name)
            );
            let spec = WebhookSpec {
                name: WebhookName { name },
                address,
                secret: None,
                teams,
                reports_moves: moves,
                if_absent: !replace,
            };
            let group = find::group(api, group).await?;
            let existing = api.call("list the webhooks", v1::LIST_WEBHOOKS.id(group.clone())).await?;
            if !replace && existing.iter().any(|webhook| webhook.name == spec.name.name) {
                let name = shell_word(&spec.name.name);
                bail!("the webhook {name} already exists; change it with `roadstead webhook update {name}`");
            }

            consent.ask(unknown_teams(api, &group, &spec.teams).await?)?;
            let added = api.call("add the webhook", v1::PUT_WEBHOOK.id(group).fields(&spec)).await?;
            let secret =
                format!("\nCopy the signing secret now, because it is not shown again:\n\n{}\n", cell(&added.secret));
            CommandOutput::new(text + &secret, added.into_json())
        }
        Command::Update { target: Target { name, group }, address_stdin, teams, all_teams, moves, consent } => {
            if !address_stdin && teams.is_empty() && !all_teams && moves.is_none() {
                bail!(InputError::Invalid(
                    "nothing to change; pass --address-stdin, --team, --all-teams or --moves".to_owned()
                ));
            }
            let address = if address_stdin { Some(read_address()?) } else { None };
            let group = find::group(api, group).await?;
            consent.ask(unknown_teams(api, &group, &teams).await?)?;

            let teams = (all_teams || !teams.is_empty()).then_some(teams);
            let change =
                WebhookChange { name: WebhookName { name }, address, secret: None, teams, reports_moves: moves };
            api.call("change the webhook", v1::UPDATE_WEBHOOK.id(group).fields(&change)).await?;
            CommandOutput::new("The webhook was changed.\n", json!({}))
        }
        Command::Test(Target { name, group }) => {
            let group = find::group(api, group).await?;
            let request = v1::TEST_WEBHOOK.id(group).fields(&WebhookName { name });
            api.call("test the webhook", request).await?;
            CommandOutput::new("The receiver accepted the test message.\n", json!({}))
        }
        Command::Delete(Target { name, group }) => {
            let group = find::group(api, group).await?;
            let request = v1::DELETE_WEBHOOK.id(group).fields(&WebhookName { name });
            api.call("delete the webhook", request).await?;
            CommandOutput::new("The webhook was deleted.\n", json!({}))
        }
    })
}
