//! `roadstead usage`: reports on savings, pull limits and the adoption of hardened images.

mod adoption;
mod tables;

use roadstead_api::{
    FullRegistry, FullUpstream, GroupName, ManifestDownloads, RecordSource, SavingsPart, SavingsQuery, Time,
    TrafficFilter, TrafficGrouping, v1,
};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::arguments::named;
use roadstead_cli_common::text_forms::DurationText;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::time::DAY;
use roadstead_proto::time_format;

use crate::error::Result;
use crate::names::Names;
use crate::output::CommandOutput;
use crate::{coverage, find};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Show the bytes and waiting time that the cache has saved in the last 30 days
    Savings {
        /// What to show the savings for
        #[arg(long, value_name = "OBJECT", default_value = "upstream", value_parser = named(TrafficGrouping::ALL, TrafficGrouping::name))]
        by: TrafficGrouping,
        /// Also show the money saved, if downloading 1 GB from an upstream costs this many dollars
        #[arg(long, value_name = "PRICE")]
        price_per_gb: Option<f64>,
        #[command(flatten)]
        filter: FilterFlags,
    },
    /// Show who has used an upstream's pull limit in the window that it reports, or else in the last hour
    PullLimit(FilterFlags),
    /// Show how many pulls use hardened images, and who has yet to switch
    #[command(long_about = adoption::LONG_ABOUT)]
    Adoption(adoption::Flags),
}

#[derive(Debug, clap::Args)]
pub struct FilterFlags {
    /// Start of the period: a date such as 2026-11-01, a time in UTC, or a duration before now such as 7d
    #[arg(long, value_name = "TIME", value_parser = time)]
    from: Option<String>,
    /// End of the period, in the same formats as --from; a date includes that whole day [default: now]
    #[arg(long, value_name = "TIME", value_parser = time)]
    to: Option<String>,
    /// Only include this group, by ID or path
    #[arg(long)]
    group: Option<GroupName>,
    /// Only include this registry, by ID or name
    #[arg(long)]
    registry: Option<String>,
    /// Only include this upstream, by ID or name
    #[arg(long)]
    upstream: Option<String>,
}

impl FilterFlags {
    pub(super) async fn resolve(self, api: &Api) -> Result<TrafficFilter> {
        let registry_id = find::number::<FullRegistry>(api, self.registry).await?;
        let upstream_id = find::number::<FullUpstream>(api, self.upstream).await?;
        Ok(TrafficFilter { from: self.from, to: self.to, group_id: self.group, registry_id, upstream_id })
    }
}

/// Parses the value of `--from` or `--to`. A duration such as `7d` is converted to the time that long ago.
pub(super) fn time(text: &str) -> Result<String, &'static str> {
    match text.parse() {
        Ok(DurationText(ago)) => Ok(time_format::rfc3339(SystemClock.now().before(ago))),
        Err(_) if Time::parse(text).is_some() => Ok(text.to_owned()),
        Err(_) => Err(
            "expected a date such as 2026-11-01, a time such as 2026-11-01T08:00:00Z, or a duration such as 30m or 7d",
        ),
    }
}

/// Parses the same forms as [`time`], and returns how many days, including today, are needed to reach back that far.
pub(super) fn days_since(text: &str) -> Result<u32, &'static str> {
    let ago = match text.parse() {
        Ok(DurationText(ago)) => ago,
        Err(_) => Time::parse(&time(text)?).map(|start| SystemClock.now().since(start)).unwrap_or_default(),
    };
    u32::try_from(ago.as_secs().div_ceil(DAY.as_secs())).ok().filter(|days| *days > 0).ok_or("it must be in the past")
}

pub async fn run(api: &Api, command: Command) -> Result {
    const ACTION: &str = "show the usage";

    match command {
        Command::Savings { by, price_per_gb, filter } => {
            let filter = filter.resolve(api).await?;
            warn_of_gaps(api, filter.from.clone(), filter.to.clone()).await;
            let query = SavingsQuery { filter, group_by: Some(by), price_per_gb };
            let savings = api.call(ACTION, v1::SHOW_SAVINGS.fields(&query)).await?;
            let text = tables::savings(&savings, by, &Names::load(api).await?);
            let is_complete = savings.span.is_complete;
            Ok(CommandOutput::new(text, savings.into_json())
                .with_rows_at("/parts")
                .with_fields_of::<SavingsPart>()
                .complete_if(is_complete))
        }
        Command::PullLimit(filter) => {
            let filter = filter.resolve(api).await?;
            let limit = api.call(ACTION, v1::SHOW_PULL_LIMIT_USE.fields(&filter)).await?;
            let text = tables::pull_limit(&limit, &Names::load(api).await?);
            let is_complete = limit.span.is_complete;
            Ok(CommandOutput::new(text, limit.into_json())
                .with_rows_at("/accounts")
                .with_fields_of::<ManifestDownloads>()
                .complete_if(is_complete))
        }
        Command::Adoption(flags) => adoption::run(api, flags).await,
    }
}

/// These reports are approximate anyway, so a gap is no error here.
async fn warn_of_gaps(api: &Api, from: Option<String>, to: Option<String>) {
    eprint!("{}", coverage::text(&coverage::read(api, RecordSource::Counts, from, to).await));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_a_date_a_time_or_a_duration() {
        assert_eq!(time("2026-11-01").as_deref(), Ok("2026-11-01"));
        assert_eq!(time("9000y").as_deref(), Ok("1970-01-01T00:00:00Z"));
        assert!(time("yesterday").is_err());
    }
}
