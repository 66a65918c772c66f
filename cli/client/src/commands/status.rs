//! `roadstead status`: shows the server's readiness, the pulls of the last day, the registries and the failing
//! upstreams.

use roadstead_api::{FullRegistry, FullUpstream, TrafficFilter, TrafficPeriod, TrafficQuery, TrafficStep, v1};
use roadstead_cli_common::api::Api;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::text::{count, counted, percent};
use roadstead_proto::time::DAY;
use serde_json::json;

use super::{registry, upstream};
use crate::error::Result;
use crate::names::{self, Names};
use crate::output::{CommandOutput, cell, rows, size};

pub async fn run(api: &Api) -> Result {
    let action = "show the status";
    let caller = api.call(action, v1::WHOAMI).await?;
    let readiness = api.readiness(action).await?;
    let names = Names::of_groups(api).await?;
    let registries = names::all::<FullRegistry>(api).await?;
    let mut failing = names::all::<FullUpstream>(api).await?.into_value();
    failing.retain(|upstream| upstream.failure.is_some());
    let query = TrafficQuery::new(TrafficFilter::since(SystemClock.now().before(DAY).into()), TrafficStep::Total);
    let traffic = api.call(action, v1::SHOW_TRAFFIC.fields(&query)).await?.into_value().periods.pop();

    let state: Vec<String> = readiness.text.lines().map(cell).collect();
    let mut text = format!(
        "Server    {}: {}\nToken     {}, with the role {} in group {}\n24 hours  {}\n",
        api.url(),
        state.join("; "),
        cell(&caller.name),
        caller.role,
        names.group(caller.group_id),
        traffic.as_ref().map_or_else(|| "no pulls".to_owned(), pulls),
    );
    if !registries.is_empty() {
        text += &format!("\n{}", rows(&names.columns(registry::LIST_COLUMNS), &registries));
    }
    text += &upstream::failures(api, &failing).await?;

    let json = json!({
        "url": api.url(),
        "readiness": state,
        "caller": caller.into_json(),
        "last_day": traffic,
        "registries": registries.into_json(),
        "failing_upstreams": failing,
    });
    Ok(CommandOutput::new(text, json))
}

fn pulls(day: &TrafficPeriod) -> String {
    let hits = if day.pulls > 0 { format!(", {} from the cache", percent(day.hits, day.pulls)) } else { String::new() };
    let mut text = format!(
        "{}{hits}; {} served, {} downloaded",
        counted(day.pulls, "pull"),
        size(day.served_bytes),
        size(day.downloaded_bytes)
    );
    if day.failed_pulls > 0 || day.refused_pulls > 0 {
        let [failed, refused] = [day.failed_pulls, day.refused_pulls].map(count);
        text += &format!("\n          {failed} failed, {refused} refused by rules: see `roadstead why`");
    }
    text
}
