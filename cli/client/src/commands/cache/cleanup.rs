//! `roadstead cache cleanup`: shows or changes a group's cleanup policy.

use roadstead_api::{CleanupPolicySpec, GroupName, v4};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::text_forms::DurationText;
use roadstead_proto::text::counted;
use roadstead_proto::time::DAY;

use crate::error::Result;
use crate::find;
use crate::output::{CommandOutput, size, time};

const OFF: &str = "Images are kept until the storage is full. `--unused-for 30d` sets an age limit.\n";

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Regularly delete the images that were not pulled for this long, such as 30d
    #[arg(long, value_name = "DURATION")]
    unused_for: Option<DurationText>,
    /// The time between runs: 1d, 7d, 14d, 30d or 90d [default: 7d]
    #[arg(long, value_name = "DURATION", requires = "unused_for")]
    every: Option<DurationText>,
    /// End the cleanups
    #[arg(long, conflicts_with = "unused_for")]
    stop: bool,
    /// The group, by number or path [default: that of the default registry]
    #[arg(long)]
    group: Option<GroupName>,
}

pub(super) async fn run(api: &Api, Flags { unused_for, every, stop, group }: Flags) -> Result {
    let group = find::group(api, group).await?;
    let stored = match api.call("show the cleanup policy", v4::SHOW_CLEANUP_POLICY.id(group.clone())).await {
        Err(error) if error.is_not_found() => None,
        stored => Some(stored?),
    };

    let days = |span: DurationText| i64::try_from(span.0.as_secs().div_ceil(DAY.as_secs())).unwrap_or(i64::MAX);
    let fields = CleanupPolicySpec {
        enabled: Some(!stop),
        keep_n_days_after_download: unused_for.map(days),
        cadence: every.map(days),
        ..CleanupPolicySpec::default()
    };
    let action = "change the cleanup policy";
    let policy = match stored {
        None if unused_for.is_none() => return Ok(CommandOutput::new(OFF, serde_json::Value::Null)),
        Some(stored) if unused_for.is_none() && !stop => stored,
        None => api.call(action, v4::CREATE_CLEANUP_POLICY.id(group).fields(&fields)).await?,
        Some(_) => api.call(action, v4::UPDATE_CLEANUP_POLICY.id(group).fields(&fields)).await?,
    };

    let mut text = match &policy.next_run_at {
        Some(next) => {
            let kept = counted(u64::from(policy.keep_n_days_after_download), "day");
            let interval = counted(u64::from(policy.cadence), "day");
            format!(
                "Images that were not pulled for {kept} are deleted at intervals of {interval}, next at {}.\n",
                time(next)
            )
        }
        None => OFF.to_owned(),
    };
    if let Some(at) = &policy.last_run_at {
        text.push_str(&format!("The last run, at {}, deleted {}.\n", time(at), size(policy.last_run_deleted_size)));
    }
    Ok(CommandOutput::new(text, policy.into_json()))
}
