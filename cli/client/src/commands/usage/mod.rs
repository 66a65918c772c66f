//! `roadstead usage`.

mod tables;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use roadstead_api::{
    DEFAULT_PRICE_PER_GB, FullRegistry, FullUpstream, GroupName, Request, SavingsQuery, Time, TrafficFilter,
    TrafficGrouping, TrafficQuery, TrafficStep, v1,
};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::arguments::named;
use roadstead_cli_common::text_forms::DurationText;
use serde::de::DeserializeOwned;

use crate::error::ClientError;
use crate::find;
use crate::names::Names;
use crate::output::CommandOutput;

const DAY: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Show the bytes, money and waiting time that the cache has saved in the last 30 days
    Savings {
        /// What the savings are listed by
        #[arg(long, value_name = "OBJECT", default_value = "upstream", value_parser = named(TrafficGrouping::ALL, TrafficGrouping::name))]
        by: TrafficGrouping,
        /// What downloading 1 GB from an upstream costs, in dollars
        #[arg(long, value_name = "PRICE", default_value_t = DEFAULT_PRICE_PER_GB)]
        price_per_gb: f64,
        #[command(flatten)]
        filter: FilterFlags,
    },
    /// Show pulls, bytes and upstream requests for each of the last 30 days, or for the hours of the last day
    OverTime {
        /// The length of a period; hours and half hours are kept for 40 days
        #[arg(long, value_name = "PERIOD", default_value = "day", value_parser = named(TrafficStep::ALL, TrafficStep::name))]
        step: TrafficStep,
        /// Divide each period by this
        #[arg(long, value_name = "OBJECT", value_parser = named(TrafficGrouping::ALL, TrafficGrouping::name))]
        by: Option<TrafficGrouping>,
        #[command(flatten)]
        filter: FilterFlags,
    },
    /// Show who caused manifest downloads in the last 6 hours, which count against the pull limit of an upstream
    PullLimit(FilterFlags),
    /// Show the half hours of the last day in which an upstream failed
    Faults(FilterFlags),
    /// Show how many pulls each rule has refused in the last 30 days
    Rules(FilterFlags),
}

#[derive(Debug, clap::Args)]
pub struct FilterFlags {
    /// The start: a date such as 2026-11-01, a time in UTC, or a duration before now such as 7d
    #[arg(long, value_name = "TIME", value_parser = time)]
    from: Option<String>,
    /// The end, in the same forms; a date is included [default: now]
    #[arg(long, value_name = "TIME", value_parser = time)]
    to: Option<String>,
    /// Only this group, by number or path
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
    /// Only this registry, by number or name
    #[arg(long, value_name = "REGISTRY")]
    registry: Option<String>,
    /// Only this upstream, by number or name
    #[arg(long, value_name = "UPSTREAM")]
    upstream: Option<String>,
}

impl FilterFlags {
    /// Without `--from`, selects the day before the end.
    fn of_one_day(self) -> Self {
        let end = match self.to.as_deref() {
            // A date is the day itself.
            Some(date) if !date.contains(':') => return Self { from: self.from.clone().or(self.to.clone()), ..self },
            Some(time) => Time::parse(time).map_or(UNIX_EPOCH, |at| UNIX_EPOCH + Duration::from_millis(at.0)),
            None => SystemTime::now(),
        };
        Self { from: self.from.or_else(|| Some(before(end, DAY))), ..self }
    }

    pub(super) async fn resolve(self, api: &Api) -> Result<TrafficFilter, ClientError> {
        let group_id = self.group.as_deref().map(GroupName::from);
        let mut filter = TrafficFilter { from: self.from, to: self.to, group_id, ..TrafficFilter::default() };
        if let Some(registry) = &self.registry {
            filter.registry_id = Some(find::number::<FullRegistry>(api, registry).await?);
        }
        if let Some(upstream) = &self.upstream {
            filter.upstream_id = Some(find::number::<FullUpstream>(api, upstream).await?);
        }
        Ok(filter)
    }
}

/// A time in the form that the API takes.
fn time(text: &str) -> Result<String, &'static str> {
    match text.parse() {
        Ok(DurationText(ago)) => Ok(before(SystemTime::now(), ago)),
        Err(_) if Time::parse(text).is_some() => Ok(text.to_owned()),
        Err(_) => Err("write a date such as 2026-11-01, a time such as 2026-11-01T08:00:00Z, or a duration such as 7d"),
    }
}

fn before(end: SystemTime, duration: Duration) -> String {
    let start = end.checked_sub(duration).unwrap_or(UNIX_EPOCH).max(UNIX_EPOCH);
    humantime::format_rfc3339_seconds(start).to_string()
}

pub async fn run(api: &Api, command: Command) -> Result<CommandOutput, ClientError> {
    match command {
        Command::Savings { by, price_per_gb, filter } => {
            let filter = filter.resolve(api).await?;
            let query = SavingsQuery { filter, group_by: Some(by), price_per_gb: Some(price_per_gb) };
            ask(api, v1::SHOW_SAVINGS.fields(&query), |savings, names| tables::savings(savings, by, names)).await
        }
        Command::OverTime { step, by, filter } => {
            let filter =
                if matches!(step, TrafficStep::HalfHour | TrafficStep::Hour) { filter.of_one_day() } else { filter };
            let filter = filter.resolve(api).await?;
            let query = TrafficQuery { filter, step: Some(step), group_by: by, only_faults: None };
            ask(api, v1::SHOW_TRAFFIC.fields(&query), |traffic, names| tables::over_time(traffic, by, names)).await
        }
        Command::PullLimit(filter) => {
            ask(api, v1::SHOW_PULL_LIMIT_USE.fields(&filter.resolve(api).await?), tables::pull_limit).await
        }
        Command::Faults(filter) => {
            let query = TrafficQuery {
                filter: filter.of_one_day().resolve(api).await?,
                step: Some(TrafficStep::HalfHour),
                group_by: Some(TrafficGrouping::Upstream),
                only_faults: Some(true),
            };
            ask(api, v1::SHOW_TRAFFIC.fields(&query), tables::faults).await
        }
        Command::Rules(filter) => {
            ask(api, v1::SHOW_REFUSALS.fields(&filter.resolve(api).await?), tables::refusals).await
        }
    }
}

async fn ask<T: DeserializeOwned>(
    api: &Api,
    request: Request<T>,
    text: impl Fn(&T, &Names) -> String,
) -> Result<CommandOutput, ClientError> {
    let answer = api.call("show the usage", request).await?;
    let names = Names::of_groups(api).await?.with_registries(api).await?.with_upstreams(api).await?;
    Ok(CommandOutput::new(text(&answer, &names), answer.into_json()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_day_ends_with_the_end_of_the_filter() {
        for (from, to, start) in [
            (None, "2026-11-02", "2026-11-02"),
            (None, "2026-11-02T08:00:00Z", "2026-11-01T08:00:00Z"),
            (Some("2026-10-01"), "2026-11-02", "2026-10-01"),
        ] {
            let from = from.map(str::to_owned);
            let filter = FilterFlags { from, to: Some(to.to_owned()), group: None, registry: None, upstream: None };
            assert_eq!(filter.of_one_day().from.as_deref(), Some(start));
        }
    }

    #[test]
    fn a_time_is_a_date_a_time_or_a_duration() {
        assert_eq!(time("2026-11-01").as_deref(), Ok("2026-11-01"));
        assert_eq!(time("9000y").as_deref(), Ok("1970-01-01T00:00:00Z"));
        assert!(time("yesterday").is_err());
    }
}
