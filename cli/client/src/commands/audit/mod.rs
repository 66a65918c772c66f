//! `roadstead audit`: lists or exports the pulls, changes and sign-ins of the audit log.

mod export;

use roadstead_api::{
    AUDIT_EVENTS_MAX, AuditEvent, AuditEventFilter, AuditEventQuery, AuditEvents, AuditQuery, EventKind, ExportFormat,
    RecordBody, RecordKind, Time, TrafficFilter, v1,
};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::arguments::{Format, named};
use roadstead_cli_common::exit::progress;
use serde_json::json;

use super::usage::FilterFlags;
use crate::audit_search::AuditSearch;
use crate::coverage;
use crate::error::{ClientError, InputError, Result};
use crate::names::has_groups;
use crate::output::{CommandOutput, cell, exact_time, short_image};

pub(crate) const LONG_ABOUT: &str = "\
Show the audit log of pulls, changes and sign-ins, newest first. By default, it covers the last 30 days.

The search continues until it has covered the period or reached --limit. Press Ctrl-C to stop it and see the events
that it has found so far. To get every event of a period, use --export or `--output csv`. If records of the searched time may be
missing, the command says which, and exits with status 1.

Auditors and maintainers see their own group's events. Global auditors and admins see those of all groups. A change
shows its old and new values, but never a password. Only failures have a result. With `--output json`, each event has
the records of its requests, which also name the upstream and say whether the cache had the image.

Examples:
  roadstead audit --kind change --upstream docker-hub
  roadstead audit --image library/python --from 24h
  roadstead audit --from 2026-12-01 --to 2026-12-31 --output csv > december.csv";

const LIMIT_DEFAULT: u32 = 20;

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Show only pulls, changes or sign-ins
    #[arg(long, value_parser = named(RecordKind::ALL, RecordKind::name))]
    kind: Option<RecordKind>,
    /// Show only failed pulls, or the failures of another `--kind`
    #[arg(long)]
    failed: bool,
    /// Show only pulls of this image; accepts a whole host, part of the name after the host, a pattern with *, or at least 12 digits of a digest
    #[arg(long)]
    image: Option<String>,
    /// Show only this token, job or person (part of the name is enough), or a team as team:NAME
    #[arg(long, value_name = "NAME")]
    who: Option<String>,
    /// Show only pulls and refused sign-ins from this IP address
    #[arg(long, value_name = "ADDRESS")]
    client: Option<std::net::IpAddr>,
    #[command(flatten)]
    filter: FilterFlags,
    /// Maximum number of events to list [default: 20]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Continue an earlier search that had the same filters, with the value that it printed
    #[arg(long)]
    cursor: Option<String>,
    /// Write all matching events to standard output, however many there are
    #[arg(long, value_name = "FORMAT", conflicts_with_all = ["limit", "cursor"])]
    #[arg(value_parser = named(ExportFormat::ALL, ExportFormat::name))]
    export: Option<ExportFormat>,
}

pub async fn run(api: &Api, flags: Flags, format: Format, say: impl Fn(CommandOutput)) -> Result<()> {
    let Flags { kind, failed, image, who, client, filter, limit, cursor, export } = flags;
    let TrafficFilter { from, to, group_id, registry_id, upstream_id } = filter.resolve(api).await?;
    let may_be_part_of_host = image.as_ref().is_some_and(|text| !text.contains(['/', ':', '@']));
    // The `error` filter is a substring match, so an empty string selects all records that have an error.
    let error = failed.then(String::new);
    let common = AuditQuery { from, to, kind, registry_id, upstream_id, image, who, group_id, error };
    let filter = AuditEventFilter { common, client: client.map(|address| address.to_string()) };
    if let Some(format) = export.or((format == Format::Csv).then_some(ExportFormat::Csv)) {
        if limit.is_some() || cursor.is_some() {
            let reason =
                "CSV has every matching event, so remove --limit and --cursor, and narrow it with --from and --to";
            return Err(InputError::Invalid(reason.to_owned()).into());
        }
        return export::run(api, filter, format).await;
    }

    let has_groups = has_groups(api).await?;
    let mut found = AuditEvents { next_cursor: cursor, ..AuditEvents::default() };
    let mut search = AuditSearch::new();
    let outcome = read(api, filter, limit.unwrap_or(LIMIT_DEFAULT) as usize, &mut search, &mut found).await;
    search.end();
    if outcome.is_err() && found.searched_back_to.is_none() {
        return outcome;
    }

    let has_gaps = !found.coverage.gaps.is_empty() || found.events.iter().any(is_loss);
    say(match format {
        Format::Json | Format::Csv => CommandOutput::new("", json!(found.events)),
        Format::Table => CommandOutput::early_text(text(&mut found.events, has_groups)),
    });
    if may_be_part_of_host && found.events.is_empty() {
        eprintln!("--image finds a host only by its whole name, such as quay.io.");
    }
    eprint!("{}", coverage::text(&found.coverage));
    if let Some(cursor) = found.next_cursor {
        progress(format_args!("These are the newest events. To see older ones, add `--cursor {}`.", cell(cursor)));
    }
    outcome.and(if has_gaps { Err(ClientError::Gaps.into()) } else { Ok(()) })
}

/// Whether an event says that records were lost. A gap that names an object only says on which day the log begins.
fn is_loss(event: &AuditEvent) -> bool {
    event.kind == EventKind::Gap
        && matches!(&event.first().body, RecordBody::Change(change) if change.object.name.is_none())
}

/// Adds pages to `found` until it has `limit` events, or the period is covered.
async fn read(
    api: &Api,
    filter: AuditEventFilter,
    limit: usize,
    search: &mut AuditSearch,
    found: &mut AuditEvents,
) -> Result<()> {
    while found.events.len() < limit {
        let size = (limit - found.events.len()).min(AUDIT_EVENTS_MAX);
        let query = AuditEventQuery { filter: filter.clone(), cursor: found.next_cursor.clone(), limit: Some(size) };
        let request = api.read("read the audit log", v1::LIST_AUDIT_EVENTS.fields(&query));
        let page = search.request(found.searched_back_to.as_ref().map(Time::as_str), request).await?;

        // Each page has the gaps of its own part of the period, and the first one reaches the least far.
        if found.searched_back_to.is_none() {
            found.coverage = page.coverage;
        } else {
            let mut gaps = page.coverage.gaps;
            gaps.retain(|gap| !found.coverage.gaps.contains(gap));
            found.coverage.gaps.extend(gaps);
        }

        found.events.extend(page.events);
        found.searched_back_to = page.searched_back_to;
        found.next_cursor = page.next_cursor;
        if found.next_cursor.is_none() {
            break;
        }
    }
    Ok(())
}

/// A line for each event, with its details below. It is not a table, so that a terminal wraps long lines.
fn text(events: &mut [AuditEvent], has_groups: bool) -> String {
    if events.is_empty() {
        return "No matching records.\n".to_owned();
    }

    let mut text = String::new();
    for event in events {
        if !has_groups {
            event.omit_default_group();
        }
        let client = event.client.as_ref().map(|address| format!(" ({})", cell(address))).unwrap_or_default();
        text += &format!("{}  {}{client} {}\n", exact_time(&event.at), cell(event.who()), what(event));
    }
    text
}

fn what(event: &AuditEvent) -> String {
    let mut lines = vec![cell(event.what())];
    if let Some(pull) = event.pulls().next() {
        let by_digest = format!("{}@{}", pull.shown_name(), pull.reference);
        lines[0] = lines[0].replace(&by_digest, &short_image(pull.shown_name(), &pull.reference));
    }

    lines.extend(event.details().into_iter().map(|detail| format!("  {}", cell(detail))));
    if event.has_failed() || event.pulls().any(|pull| pull.is_direct()) {
        lines.push(format!("  Result: {}", cell(event.result())));
    }
    if event.is_unverified() {
        lines.push("  The file that holds this record may have been modified.".to_owned());
    }
    lines.join("\n")
}
