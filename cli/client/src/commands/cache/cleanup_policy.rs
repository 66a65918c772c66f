//! `roadstead cache cleanup-policy`: manages the age at which the unused images of a group are deleted.

use roadstead_api::{CleanupPolicy, CleanupPolicySpec, GroupName, v1};
use roadstead_cli_common::api::{Api, Received};
use roadstead_cli_common::text_forms::DurationText;
use roadstead_proto::text::counted;
use roadstead_proto::time::DAY;
use serde_json::Value;

use crate::error::Result;
use crate::find;
use crate::output::{CommandOutput, size, time};

const OFF: &str = "Images are kept until the storage is full. To set an age limit, run `roadstead cache cleanup-policy \
                   update --unused-for 30d`.\n";

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Show the cleanup policy and its last run
    #[command(alias = "list")]
    Show(Scope),
    /// Set the cleanup policy
    #[command(alias = "create")]
    Update {
        /// Delete images that have not been pulled for this long, such as 30d; at least one day
        #[arg(long, value_name = "DURATION", value_parser = days)]
        unused_for: i64,
        /// How often the cleanup runs: 1d, 7d, 14d, 30d or 90d [default: unchanged, or 7d]
        #[arg(long, value_name = "DURATION", value_parser = days)]
        every: Option<i64>,
        #[command(flatten)]
        scope: Scope,
    },
    /// Delete the cleanup policy, so that images are kept until the storage is full
    Delete(Scope),
}

#[derive(Debug, clap::Args)]
pub struct Scope {
    /// The group, by ID or path [default: the default registry's group]
    #[arg(long)]
    group: Option<GroupName>,
}

pub async fn run(api: &Api, command: Command) -> Result {
    let (Command::Show(scope) | Command::Update { scope, .. } | Command::Delete(scope)) = &command;
    let group = find::group(api, scope.group.clone()).await?;
    let stored = match api.call("show the cleanup policy", v1::SHOW_CLEANUP_POLICY.id(group.clone())).await {
        Err(error) if error.is_not_found() => None,
        stored => Some(stored?),
    };

    let policy = match command {
        Command::Show(_) => stored,
        Command::Update { unused_for, every, .. } => {
            let fields = CleanupPolicySpec {
                enabled: Some(true),
                keep_n_days_after_download: Some(unused_for),
                cadence: every,
                ..CleanupPolicySpec::default()
            };
            let endpoint = if stored.is_some() { v1::UPDATE_CLEANUP_POLICY } else { v1::CREATE_CLEANUP_POLICY };
            Some(api.call("change the cleanup policy", endpoint.id(group).fields(&fields)).await?)
        }
        Command::Delete(_) => {
            if stored.is_some() {
                api.call("delete the cleanup policy", v1::DELETE_CLEANUP_POLICY.id(group)).await?;
            }
            None
        }
    };
    Ok(policy.map_or_else(|| CommandOutput::new(OFF, Value::Null), output))
}

/// Parses a duration as the number of days that the server stores. It is rounded up, so that no image is deleted early.
fn days(text: &str) -> Result<i64, String> {
    let DurationText(duration) = text.parse()?;
    if duration < DAY {
        return Err(format!("`{text}` is less than one day; write days or months, such as 30d or 6months"));
    }
    Ok(i64::try_from(duration.as_secs().div_ceil(DAY.as_secs())).unwrap_or(i64::MAX))
}

fn output(policy: Received<CleanupPolicy>) -> CommandOutput {
    let mut text = match &policy.next_run_at {
        Some(next) => {
            let kept = counted(u64::from(policy.keep_n_days_after_download), "day");
            let interval = counted(u64::from(policy.cadence), "day");
            format!(
                "Images that have not been pulled for {kept} are deleted. The cleanup runs every {interval}, next at \
                 {}.\n",
                time(next)
            )
        }
        None => OFF.to_owned(),
    };
    if let Some(at) = &policy.last_run_at {
        text.push_str(&format!("The last run, at {}, deleted {}.\n", time(at), size(policy.last_run_deleted_size)));
    }
    CommandOutput::new(text, policy.into_json())
}
