//! `roadstead status`: shows the server's readiness, what needs attention, the pulls of the last day and the
//! registries.

use roadstead_api::{
    Attention, AttentionItem, AttentionQuery, FullRegistry, FullUpstream, TrafficFilter, TrafficPeriod, TrafficQuery,
    TrafficStep, v1,
};
use roadstead_cli_common::api::{Api, Received};
use roadstead_cli_common::text_forms::{shown, terminal, wrapped};
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::text::{count, counted, percent};
use roadstead_proto::time::DAY;
use serde_json::json;

use super::registry;
use crate::error::Result;
use crate::names::{self, Names};
use crate::output::{CommandOutput, cell, rows, size};

pub(crate) const LONG_ABOUT: &str = "\
Show whether pulls succeed, what needs attention, and the registries.

The list of what needs attention is the same as on the overview page. The exit code is 0 whenever the status could be
read, even if it lists problems. Use `roadstead doctor` in a script that should fail on errors.";

const ACTION: &str = "show the status";
/// The width of the first column.
const LABEL_WIDTH: usize = 10;

/// The parts of the status that are unavailable in an outage of the metadata.
struct Details {
    names: Names,
    registries: Received<Vec<FullRegistry>>,
    failing_upstreams: Vec<FullUpstream>,
    last_day: Option<TrafficPeriod>,
}

impl Details {
    async fn read(api: &Api) -> Result<Self> {
        let names = Names::of_groups(api).await?;
        let registries = names::all::<FullRegistry>(api).await?;
        let mut failing_upstreams = names::all::<FullUpstream>(api).await?.into_value();
        failing_upstreams.retain(|upstream| upstream.failure.is_some());

        let query = TrafficQuery::new(TrafficFilter::since(SystemClock.now().before(DAY).into()), TrafficStep::Total);
        let last_day = api.call(ACTION, v1::SHOW_TRAFFIC.fields(&query)).await?.into_value().periods.pop();
        Ok(Self { names, registries, failing_upstreams, last_day })
    }
}

pub async fn run(api: &Api, say: impl Fn(CommandOutput)) -> Result<()> {
    let caller = api.call(ACTION, v1::WHOAMI).await?;
    let readiness = api.readiness(ACTION).await?;
    let attention = api.call(ACTION, v1::SHOW_ATTENTION.fields(&AttentionQuery::default())).await?;

    let state: Vec<String> = readiness.text.lines().map(cell).collect();
    let server = format!("Server    {}: {}\n", api.url(), state.join("; "));
    let token = format!("Token     {} (role {}", cell(&caller.name), caller.role);
    let group = caller.group_id;
    let recent = format!("Pulls     {}\n", shown(&attention.pulls.summary()));
    let list = attention_text(&attention);
    let mut json = json!({
        "url": api.url(),
        "readiness": state,
        "caller": caller.into_json(),
        "attention": attention.into_json(),
    });

    let Details { names, registries, failing_upstreams, last_day } = match Details::read(api).await {
        Ok(details) => details,
        Err(error) => {
            say(CommandOutput::new(format!("{server}{token})\n{recent}\n{list}"), json));
            return Err(error);
        }
    };

    let traffic = last_day.as_ref().map_or_else(|| "no pulls".to_owned(), pulls);
    let group = if names.has_groups() { format!(", group {}", names.group(group)) } else { String::new() };
    let mut text = format!("{server}{token}{group})\n{recent}24 hours  {traffic}\n\n{list}");
    if !registries.is_empty() {
        text += &format!("\n{}", rows(&names.columns(registry::LIST_COLUMNS), &registries));
    }

    json["last_day"] = json!(last_day);
    json["registries"] = registries.into_json();
    json["failing_upstreams"] = json!(failing_upstreams);
    say(CommandOutput::new(text, json).with_rows_at("/registries").with_fields_of::<FullRegistry>());
    Ok(())
}

/// The advice for an item, followed by its command. `doctor` prints the same.
pub(super) fn next_step(item: &AttentionItem) -> String {
    match &item.command {
        Some(command) => format!("{} Run `{command}`.", item.advice),
        None => item.advice.clone(),
    }
}

fn attention_text(attention: &Attention) -> String {
    let indent = " ".repeat(LABEL_WIDTH);
    // All output is wrapped for a terminal later, where a digest can be shortened to keep its command on one line.
    let is_terminal = terminal::widths().stdout.is_some();
    let width = if is_terminal { usize::MAX } else { terminal::text_width().saturating_sub(LABEL_WIDTH) };

    let mut text = format!("{}\n", shown(&attention.summary()));
    for item in &attention.items {
        // In a pipe, the summary stays on one line for `grep`. The advice is only for people, also in a pager or a log.
        text += &format!("{:<LABEL_WIDTH$}{}\n", item.severity.name(), shown(&item.summary));
        for line in wrapped(&shown(&next_step(item)), width) {
            text += &format!("{indent}{line}\n");
        }
    }
    text
}

fn pulls(day: &TrafficPeriod) -> String {
    let hits = if day.pulls > 0 { format!(", {} from the cache", percent(day.hits, day.pulls)) } else { String::new() };
    let mut text = format!(
        "{}{hits}; {} served, {} downloaded from upstreams",
        counted(day.pulls, "successful pull"),
        size(day.served_bytes),
        size(day.downloaded_bytes)
    );
    if day.failed_pulls > 0 || day.refused_pulls > 0 {
        let [failed, refused] = [day.failed_pulls + day.refused_pulls, day.refused_pulls].map(count);
        text +=
            &format!("\n          {failed} failed ({refused} refused by rules); run `roadstead why` for the causes");
    }
    text
}
