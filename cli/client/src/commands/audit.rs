//! `roadstead audit`: lists pulls and configuration changes from the audit log.

use std::time::Duration;

use roadstead_api::{AuditQuery, AuditRow, Record, RecordKind, Time, TrafficFilter, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::arguments::named;
use roadstead_cli_common::exit::progress;
use roadstead_proto::time::Timestamp;
use serde_json::json;

use super::usage::FilterFlags;
use crate::audit_search::AuditSearch;
use crate::error::Result;
use crate::names::has_groups;
use crate::output::{Column, CommandOutput, age_of_text, cell, rows, short_image};

pub(crate) const LONG_ABOUT: &str = "\
Show the audit log of pulls, changes and sign-ins, newest first. By default, it covers the last 30 days.

The search continues until it has covered the period or reached --limit. Press Ctrl-C to stop it and see the records
that it has found so far.

Maintainers see their own group's records, and admins see all records. A change shows its old and new values, but
never a password. Only failures have a result. With `--output json`, a pull has one record for each manifest that the
client requested, which also names the upstream and says whether the cache had it.

Examples:
  roadstead audit --kind change --upstream docker-hub
  roadstead audit --image library/python --from 24h";

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Show only pulls, changes or sign-ins
    #[arg(long, value_parser = named(RecordKind::ALL, RecordKind::name))]
    kind: Option<RecordKind>,
    /// Show only failed pulls, or the failures of another `--kind`
    #[arg(long)]
    failed: bool,
    /// Show only pulls of this image; accepts part of a name, or a pattern with *
    #[arg(long)]
    image: Option<String>,
    /// Show only this token, job or person (part of the name is enough), or a team as team:NAME
    #[arg(long, value_name = "NAME")]
    who: Option<String>,
    #[command(flatten)]
    filter: FilterFlags,
    /// Maximum number of records to list
    #[arg(long, value_name = "NUMBER", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
    limit: u16,
}

const COLUMNS: [Column<AuditRow>; 2] =
    [("WHEN", |row| age_of_text(&row.first().at)), ("WHAT", |row| format!("{} {}", cell(row.who()), what(row)))];

fn what(row: &AuditRow) -> String {
    let mut lines = vec![cell(row.what())];
    if let Some(pull) = row.pulls().next() {
        let by_digest = format!("{}@{}", pull.shown_name(), pull.reference);
        lines[0] = lines[0].replace(&by_digest, &short_image(pull.shown_name(), &pull.reference));
    }

    lines.extend(row.details().into_iter().map(|detail| format!("  {}", cell(detail))));
    if row.has_failed() {
        lines.push(format!("  Result: {}", cell(row.result())));
    }
    if row.is_unverified() {
        lines.push("  The file that holds this record may have been modified.".to_owned());
    }
    lines.join("\n")
}

pub async fn run(api: &Api, flags: Flags, say: impl Fn(CommandOutput)) -> Result<()> {
    let Flags { kind, failed, image, who, filter, limit } = flags;
    let TrafficFilter { from, to, group_id, registry_id, upstream_id } = filter.resolve(api).await?;
    // The `error` filter is a substring match, so an empty string selects all records that have an error.
    let error = failed.then(String::new);
    let query = AuditQuery { from, to, kind, registry_id, upstream_id, image, who, group_id, error };
    let has_groups = has_groups(api).await?;

    let mut results = Results::default();
    let mut search = AuditSearch::new();
    let outcome = read(api, query, limit.into(), &mut search, &mut results).await;
    search.end();
    if outcome.is_err() && results.records.is_empty() && results.reached.is_none() {
        return outcome;
    }

    let mut found = AuditRow::all(&results.records);
    let next_row = found.get(usize::from(limit));
    let unread_before = next_row.and_then(|row| including(row.records().last()?)).or(results.reached);
    found.truncate(limit.into());

    let records: Vec<&Record> = found.iter().flat_map(|row| row.records().iter().rev()).collect();
    let json = json!(records);

    if !has_groups {
        for row in &mut found {
            row.omit_default_group();
        }
    }
    let text = if found.is_empty() { "No matching records.\n".to_owned() } else { rows(&COLUMNS, &found) };
    say(CommandOutput::new(text, json));

    if let Some(time) = unread_before.map(Time::from) {
        progress(format_args!("These are the newest records. Use `--to {time}` to see older ones."));
    }
    outcome
}

/// The `to` with which a query includes `record`. `to` is exclusive, so this is the record's time plus 1 ms.
fn including(record: &Record) -> Option<Timestamp> {
    Some(record.time()?.after(Duration::from_millis(1)))
}

/// What a search has found so far.
#[derive(Debug, Default)]
struct Results {
    /// Newest first.
    records: Vec<Record>,
    /// `records` has all matches from this time on. `None` before the first response, and once the period is covered.
    reached: Option<Timestamp>,
}

/// Reads records until they make more than `limit` rows, or the period is covered.
async fn read(
    api: &Api,
    mut query: AuditQuery,
    limit: usize,
    search: &mut AuditSearch,
    results: &mut Results,
) -> Result<()> {
    let mut number = 1;
    let mut records_needed = limit + 1;
    loop {
        let request = api.page(number, "read the audit log", v1::LIST_AUDIT_RECORDS.fields(&query));
        let mut page = search.request(query.to.as_deref(), request).await?;
        query.from = query.from.or_else(|| page.period_start().map(str::to_owned));

        // A page may end among the records of one millisecond. The next query reads all of these again.
        if let Some(end) = results.reached.filter(|_| number == 1) {
            let complete = results.records.partition_point(|record| record.time() >= Some(end));
            results.records.truncate(complete);
        }
        let previous = results.reached;
        results.reached = match page.next() {
            Some(_) => page.entries.last().and_then(including),
            None => page.looked_back_to().and_then(Time::parse),
        };
        results.records.append(&mut page.entries);
        let Some(reached) = results.reached else { return Ok(()) };

        // Grouping is slow for many records, so it is skipped while there cannot be enough rows.
        if results.records.len() >= records_needed {
            let rows = AuditRow::all(&results.records).len();
            if rows > limit {
                return Ok(());
            }
            records_needed = results.records.len() + (limit + 1 - rows);
        }

        // Continuing by time spares the server a search through the earlier pages. Only a millisecond with more
        // records than fit on a page needs page numbers.
        number = if previous == Some(reached) { number + 1 } else { 1 };
        query.to = Some(Time::from(reached).to_string());
    }
}
