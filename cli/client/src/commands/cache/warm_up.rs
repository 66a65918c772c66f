//! `roadstead cache warm-up`: manages the list of images that a registry downloads regularly.

use std::time::Duration;

use anyhow::ensure;
use roadstead_api::{Platform, ScheduledWarmUp, WarmUpFields, WarmUpRun, WarmUpSpec, v1};
use roadstead_cli_common::api::{Api, Received};
use roadstead_cli_common::exit::progress;
use roadstead_cli_common::text_forms::DurationText;
use roadstead_proto::text::counted;
use serde_json::json;

use crate::commands::image::warm::{FoundImages, Target, image_count};
use crate::error::Result;
use crate::find;
use crate::output::{CommandOutput, cell, time};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Show the scheduled images and the result of the last run
    #[command(alias = "list")]
    Show(Scope),
    /// Set the images to download on a schedule, replacing the previous list
    #[command(alias = "create")]
    Update(Schedule),
    /// Stop the scheduled downloads
    Delete(Scope),
}

#[derive(Debug, clap::Args)]
pub struct Scope {
    /// The registry, by ID or name [default: `all`, or the token's only registry]
    #[arg(long)]
    registry: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct Schedule {
    /// Images, or files and directories that refer to images, as for `roadstead image warm`
    #[arg(value_name = "IMAGE|FILE", required_unless_present = "pulled")]
    images: Vec<String>,
    /// How often to download the images, in whole hours such as 24h
    #[arg(long, value_name = "DURATION", value_parser = whole_hours)]
    every: u32,
    /// Also download the tags that clients have pulled within this period, such as 7d
    #[arg(long, value_name = "DURATION", value_parser = whole_hours)]
    pulled: Option<u32>,
    #[command(flatten)]
    target: Target,
}

pub async fn run(api: &Api, command: Command, say: impl Fn(CommandOutput)) -> Result<()> {
    match command {
        Command::Show(Scope { registry }) => {
            let id = find::registry(api, registry.as_deref()).await?.common.id;
            let stored = api.call("show the warm-up", v1::SHOW_WARM_UP.id(id)).await?;
            say(schedule_output(stored));
        }
        Command::Update(schedule) => update(api, schedule, say).await?,
        Command::Delete(Scope { registry }) => {
            let id = find::registry(api, registry.as_deref()).await?.common.id;
            api.call("delete the warm-up", v1::DELETE_WARM_UP.id(id)).await?;
            say(CommandOutput::new("Deleted the warm-up. No images are downloaded on a schedule.\n", json!({})));
        }
    }
    Ok(())
}

async fn update(api: &Api, schedule: Schedule, say: impl Fn(CommandOutput)) -> Result<()> {
    let Schedule { images, every, pulled, target } = schedule;
    let FoundImages { registry, requests, platforms, unreadable, .. } = target.find(api, &images).await?;
    let number = image_count(&requests) + unreadable.len();
    let fields = with_common_platforms(requests, platforms);
    for (name, reason) in &unreadable {
        progress(format_args!("{} is skipped: {}", cell(name), cell(reason)));
    }

    // An empty list is not sent, so that a mistyped file name does not erase the stored one.
    if !fields.images.is_empty() || images.is_empty() {
        let pulled_days = pulled.map(|hours| hours.div_ceil(24));
        let spec = WarmUpSpec { warm_up: fields, every_hours: Some(every), pulled_days };
        let request = v1::SCHEDULE_WARM_UP.id(registry.common.id).fields(&spec);
        say(schedule_output(api.call("schedule the downloads", request).await?));
    }

    ensure!(unreadable.is_empty(), "{} of {number} images could not be scheduled", unreadable.len());
    Ok(())
}

/// Joins the requests, because a schedule has one list of platforms. If they differ, those of the `flags` apply.
fn with_common_platforms(mut requests: Vec<WarmUpFields>, flags: Option<Vec<String>>) -> WarmUpFields {
    if requests.len() == 1 {
        return requests.remove(0);
    }

    let scheduled = flags.clone().unwrap_or_else(|| vec![Platform::default().to_string()]);
    for WarmUpFields { images, platforms } in &requests {
        for platform in platforms.iter().flatten().filter(|platform| !scheduled.contains(platform)) {
            for image in images {
                progress(format_args!(
                    "the platform {platform} of {} is skipped: a schedule has the same platforms for all images; list \
                     them with --platform",
                    cell(image)
                ));
            }
        }
    }
    WarmUpFields { images: requests.into_iter().flat_map(|request| request.images).collect(), platforms: flags }
}

/// Parses the interval of `--every`. The server stores whole hours, and checks the allowed range itself.
fn whole_hours(text: &str) -> Result<u32, String> {
    let span = text.parse::<DurationText>()?.0;
    let hours = u32::try_from(span.as_secs() / 3600).unwrap_or(u32::MAX);
    if span == Duration::from_hours(1) * hours {
        Ok(hours)
    } else {
        Err("expected whole hours, such as 24h".to_owned())
    }
}

fn schedule_output(warm_up: Received<ScheduledWarmUp>) -> CommandOutput {
    let ScheduledWarmUp { images, platforms, every_hours, pulled_days, last_run } = &*warm_up;
    let mut text: String = images.iter().map(|image| format!("{}\n", cell(image))).collect();
    if let Some(days) = *pulled_days {
        text.push_str(&format!("the tags that were pulled in the last {}\n", counted(u64::from(days), "day")));
    }

    if warm_up.is_empty() {
        text.push_str("No images are downloaded on a schedule.\n");
    } else {
        let platforms = platforms.iter().map(cell).collect::<Vec<_>>().join(", ");
        text.push_str(&format!("\nDownloaded every {every_hours} hours for {platforms}.\n"));
        match last_run {
            Some(run) => text.push_str(&last_run_text(run)),
            None => text.push_str("The first run has not finished yet.\n"),
        }
    }
    CommandOutput::new(text, warm_up.into_json())
}

fn last_run_text(run: &WarmUpRun) -> String {
    let ended = time(&run.ended_at);
    if run.failed == 0 {
        return format!("The last run ({ended}) stored all of them.\n");
    }

    let mut text = format!("In the last run ({ended}), {} of them failed:\n", run.failed);
    text.extend(run.failures.iter().map(|failure| format!("  {}: {}\n", cell(&failure.image), cell(&failure.error))));
    if run.failed > run.failures.len() as u64 {
        text.push_str("Only the first failures are listed.\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_has_whole_hours() {
        assert_eq!(whole_hours("7d"), Ok(168));
        for text in ["90m", "24h 1s", "soon"] {
            assert!(whole_hours(text).is_err(), "{text}");
        }
    }
}
