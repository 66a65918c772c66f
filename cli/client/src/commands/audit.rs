//! `roadstead audit`: lists pulls and configuration changes from the audit log.

use std::time::Duration;

use roadstead_api::client::PER_PAGE_MAX;
use roadstead_api::spec::TTL_FIELD;
use roadstead_api::{AuditQuery, AuditRow, FieldChange, Record, RecordKind, Time, TrafficFilter, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::arguments::named;
use roadstead_cli_common::exit::progress;
use roadstead_cli_common::text_forms::wrapped;
use roadstead_proto::limits::AUDIT_RECORDS_MAX;
use serde_json::json;

use super::usage::FilterFlags;
use crate::error::Result;
use crate::names::has_groups;
use crate::output::{Column, CommandOutput, cell, rows, seconds, short_image};

pub(crate) const LONG_ABOUT: &str = "\
Show the audit log of pulls and changes, newest first. By default, it covers the last 30 days.

Maintainers see their own group's records, and admins see all records. A change shows its old and new values, but
never a password. With `--output json`, a pull has one record for each manifest that the client requested.

Examples:
  roadstead audit --kind change --upstream docker-hub
  roadstead audit --image library/python --from 24h";

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Show only pulls, or only changes
    #[arg(long, value_parser = named(RecordKind::ALL, RecordKind::name))]
    kind: Option<RecordKind>,
    /// Show only failed pulls, or only failed changes with `--kind change`
    #[arg(long)]
    failed: bool,
    /// Show only pulls of this image; accepts part of a name, or a pattern with *
    #[arg(long)]
    image: Option<String>,
    /// Show only this token, job or person (part of the name is enough), or a team as team:NAME
    #[arg(long, value_name = "NAME", alias = "principal")]
    who: Option<String>,
    #[command(flatten)]
    filter: FilterFlags,
    /// Maximum number of records to list
    #[arg(long, value_name = "NUMBER", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
    limit: u16,
}

/// Longer details, such as warnings, continue on further lines, so that they do not squeeze the other columns.
const DETAIL_WIDTH: usize = 46;

const COLUMNS: [Column<AuditRow>; 4] = [
    ("TIME (UTC)", |row| seconds(&row.first().at)),
    ("WHO", |row| cell(row.who())),
    ("WHAT", what),
    ("RESULT", |row| cell(row.result())),
];

fn what(row: &AuditRow) -> String {
    let mut lines = vec![cell(row.what())];
    if let Some(pull) = row.pulls().next() {
        let by_digest = format!("{}@{}", pull.shown_name(), pull.reference);
        lines[0] = lines[0].replace(&by_digest, &short_image(pull.shown_name(), &pull.reference));
    }

    let details = row.details_with(with_ttl_named).into_iter().flat_map(|detail| wrapped(&cell(detail), DETAIL_WIDTH));
    lines.extend(details.map(|line| format!("  {line}")));
    if row.is_unverified() {
        lines.push("  The file that holds this record may have been modified.".to_owned());
    }
    lines.join("\n")
}

/// Audit records have the API's name for the TTL.
fn with_ttl_named(change: &FieldChange) -> FieldChange {
    let mut change = change.clone();
    if change.field == TTL_FIELD {
        change.field = "ttl_seconds".into();
    }
    change
}

pub async fn run(api: &Api, flags: Flags) -> Result {
    let Flags { kind, failed, image, who: principal, filter, limit } = flags;
    let TrafficFilter { from, to, group_id, registry_id, upstream_id } = filter.resolve(api).await?;
    // The `error` filter is a substring match, so an empty string selects all records that have an error.
    let error = failed.then(String::new);
    let query = AuditQuery { from, to, kind, registry_id, upstream_id, image, principal, group_id, error };

    let (mut found, unread_before) = read_newest_rows(api, query, limit.into()).await?;
    if let Some(time) = unread_before {
        progress(format_args!("These are the newest records. Use `--to {}` to see older ones.", cell(time)));
    }

    let records: Vec<&Record> = found.iter().flat_map(|row| row.records().iter().rev()).collect();
    let json = json!(records);

    if !has_groups(api).await? {
        for row in &mut found {
            row.omit_default_group();
        }
    }
    let text = if found.is_empty() { "No matching records.\n".to_owned() } else { rows(&COLUMNS, &found) };
    Ok(CommandOutput::new(text, json))
}

/// Reads the newest `limit` rows of the audit log. If older records may exist, also returns the time to pass as `--to`
/// in order to read them.
async fn read_newest_rows(api: &Api, mut query: AuditQuery, limit: usize) -> Result<(Vec<AuditRow>, Option<String>)> {
    // Returns the `to` time with which a query includes `record`. `to` is exclusive, so this is the record's time plus
    // 1 ms.
    let including = |record: &Record| Some(Time::from(record.time()?.after(Duration::from_millis(1))).to_string());

    let mut records = Vec::new();
    for number in 1..=AUDIT_RECORDS_MAX / PER_PAGE_MAX {
        let mut page = api.page(number, "read the audit log", v1::LIST_AUDIT_RECORDS.fields(&query)).await?;
        records.append(&mut page.entries);

        let mut found = AuditRow::all(&records);
        if let Some(next) = found.get(limit) {
            let time = next.records().last().and_then(including);
            found.truncate(limit);
            return Ok((found, time));
        }
        if page.next().is_none() {
            return Ok((found, page.looked_back_to().map(str::to_owned)));
        }

        // Later pages are requested with a fixed end time, so that records that arrive meanwhile do not shift the
        // pages.
        query.to = query.to.or_else(|| including(records.first()?));
    }
    Ok((AuditRow::all(&records), records.last().and_then(including)))
}
