//! `roadstead why`: shows the cause of a failed or slow pull, and the timeline that the server recorded for it.

use std::fmt::Write as _;
use std::io::IsTerminal as _;
use std::path::Path;

use anyhow::ensure;
use roadstead_api::{Cause, CauseCount, FailureGroup, Story, Why, WhyQuery, v1};
use roadstead_cli_common::api::{Api, ApiError};
use roadstead_cli_common::arguments::named;
use roadstead_cli_common::exit::progress;
use roadstead_cli_common::text_forms::{UNKNOWN, terminal, with_short_digests, wrapped};
use roadstead_proto::records::story::search_terms::SearchTerms;
use roadstead_proto::text::shell_word;
use roadstead_proto::text_file;
use serde_json::{Value, json};

use super::client_config::installed::{OUTAGE_REMEDY, is_enforced};
use crate::error::{InputError, Result};
use crate::output::{Column, CommandOutput, age, cell, rows, short_image, time};
use crate::runtimes::Machine;

pub(crate) const LONG_ABOUT: &str = "\
Find out why a pull failed or was slow.

Pass the client's output, a request ID or an image to see what happened to the request, whichever gateway handled
it. If you pass a job or build log, the last failed pull in it is explained. Only request IDs, images, digests and
status codes are sent to the server. Without an argument, this lists the failures of the last 7 days by
image and cause.

Examples:
  docker pull roadstead.example/all/library/alpine:3.20 2>&1 | roadstead why -
  roadstead why 40e5b180600ad678
  roadstead why alpine:3.20";

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The client's output, a request ID, or an image name; - reads standard input
    text: Vec<String>,
    /// Only list failures with this cause, such as rate_limit
    #[arg(long, value_parser = named(Cause::ALL, Cause::name))]
    cause: Option<Cause>,
    /// Maximum number of rows to list
    #[arg(long, value_name = "NUMBER", default_value_t = 20, value_parser = clap::value_parser!(u8).range(1..=100))]
    limit: u8,
}

fn search_terms(text: &[String]) -> Result<SearchTerms, InputError> {
    let has_text = !text.is_empty();
    let mut text = text.join(" ");
    if text == "-" {
        let input = std::io::stdin();
        if input.is_terminal() {
            progress(format_args!("Paste the client's output, then press Ctrl-D."));
        }
        text = text_file::LOG.read(input).map_err(InputError::Stdin)?;
    }

    let terms = SearchTerms::of(&text);
    if terms.is_empty() && text.contains('\0') {
        let reason = "the input is binary, or UTF-16 without a byte order mark; unpack the log, or save it as UTF-8";
        return Err(InputError::Invalid(reason.to_owned()));
    }
    if has_text && terms.is_empty() {
        return Err(InputError::Invalid(
            "the text contains no request ID, image or known client error; pass the image instead, such as \
             alpine:3.20"
                .to_owned(),
        ));
    }
    Ok(terms)
}

/// The file is not read unasked, because an image can have the name of a program in the current directory.
fn refuse_file_name(text: &[String]) -> Result<()> {
    let [name] = text else { return Ok(()) };
    ensure!(
        !Path::new(name).is_file(),
        "no failed pull matches this text; to explain the log in the file, run `roadstead why - < {}`",
        shell_word(name)
    );
    Ok(())
}

pub async fn run(api: &Api, flags: Flags, machine: &Machine, say: impl Fn(CommandOutput)) -> Result<()> {
    let terms = search_terms(&flags.text);
    if terms.is_err() {
        refuse_file_name(&flags.text)?;
    }
    let terms = terms?;

    let query = WhyQuery { text: Some(terms.to_string()), cause: flags.cause, limit: Some(flags.limit.into()) };
    let why = api.call("find the cause", v1::WHY.fields(&query)).await;
    if why.as_ref().is_err_and(is_outage) && is_enforced(machine, api.address()) {
        progress(format_args!("{OUTAGE_REMEDY}\n"));
    }
    let why = why?;

    let is_list = terms.is_empty();
    let is_found = is_list || why.cause.is_some();
    if !is_found {
        refuse_file_name(&flags.text)?;
    }

    let mut text = if is_list { list(&why, flags.cause) } else { explanation(&why, &terms) };
    if !why.is_complete {
        text.push_str("\nThe metadata nodes have no quorum, so recent requests at other gateways are missing.\n");
    }
    let (rows, is_complete) = (csv_rows(&why), why.is_complete && !why.has_more_groups);
    let fields = ["image", "at", "request_id", "cause", "summary", "pulls"];
    say(CommandOutput::new(text, why.into_json()).with_rows(rows).with_fields(fields).complete_if(is_complete));

    ensure!(is_found, "no cause was found; run `roadstead image explain IMAGE` to see what a pull would do now");
    Ok(())
}

/// A row for each group of a list, or else for each matching request.
fn csv_rows(why: &Why) -> Value {
    let row = |story: &Story| {
        let Story { at, request_id, cause, summary, .. } = story;
        json!({ "image": image(story), "at": at, "request_id": request_id, "cause": cause, "summary": summary })
    };
    if why.groups.is_empty() {
        return why.stories.iter().map(row).collect();
    }

    let of_group = |group: &FailureGroup| {
        let mut row = row(&group.latest);
        row["image"] = json!(group.image);
        row["pulls"] = json!(group.pulls);
        row
    };
    why.groups.iter().map(of_group).collect()
}

/// A server whose certificate was rejected is not down.
fn is_outage(error: &ApiError) -> bool {
    error.is_temporary() && !matches!(error, ApiError::Certificate { .. })
}

fn image(story: &Story) -> String {
    let Some(repository) = story.name.as_ref().or(story.repository.as_ref()) else { return UNKNOWN.to_owned() };
    match &story.reference {
        Some(reference) => short_image(repository, reference),
        None => cell(repository),
    }
}

const GROUP_COLUMNS: [Column<FailureGroup>; 5] = [
    ("IMAGE", |group| group.image.as_deref().map_or(UNKNOWN.to_owned(), |image| cell(with_short_digests(image)))),
    ("CAUSE", |group| cell(group.latest.cause)),
    ("PULLS", |group| if group.pulls == 0 { UNKNOWN.to_owned() } else { cell(group.pulls) }),
    ("LAST", |group| age(&group.latest.at)),
    ("REQUEST", |group| cell(&group.latest.request_id)),
];

const REQUEST_COLUMNS: [Column<Story>; 3] = [
    ("TIME (UTC)", |story| time(&story.at)),
    ("REQUEST", |story| cell(&story.request_id)),
    ("CAUSE", |story| cell(story.cause)),
];

fn list(why: &Why, cause: Option<Cause>) -> String {
    if why.groups.is_empty() {
        let requests = match cause {
            Some(cause) => format!("requests with the cause `{cause}`"),
            None => "failed or slow requests".to_owned(),
        };
        return format!("No {requests} in the last 7 days are visible to this token.\n");
    }

    let counts: Vec<_> = why.last_hour.iter().map(|count| format!("{} ({})", count.requests, count.cause)).collect();
    let counts = if counts.is_empty() { "none".to_owned() } else { counts.join(", ") };
    let mut text = format!("Failed pulls in the last hour: {counts}.\n\nIn the last 7 days:\n");
    text += &rows(&GROUP_COLUMNS, &why.groups);

    text.push('\n');
    if why.groups.iter().any(|group| group.pulls == 0) {
        text.push_str("Rows without a count are not failed pulls, such as slow requests.\n");
    }
    if why.has_more_groups {
        text.push_str("Some rows are left out. Raise `--limit`, or filter with `--cause`.\n");
    }
    text + "Run `roadstead why REQUEST` to see what happened.\n"
}

/// Explains the newest request that matches the search terms.
fn explanation(why: &Why, terms: &SearchTerms) -> String {
    let Some((story, others)) = why.stories.split_first() else {
        return paragraph(0, &why.summary) + &paragraph(0, &why.advice);
    };

    let has_known_error = !terms.has_no_error();
    let mut text = String::new();
    let outcome = if !story.failed {
        "The client got what it requested. "
    } else if !has_known_error {
        "The log contains no known pull error, but a pull of its image failed. "
    } else if story.cause == Cause::Rule {
        // The summary is in the present tense, but the rule may have been deleted since.
        let _ = writeln!(text, "At {} UTC, a pull was refused for this reason:", time(&story.at));
        ""
    } else {
        "The pull failed. "
    };

    text += &paragraph(0, &format!("{outcome}{}", why.summary));
    text += &paragraph(0, &why.advice);
    if has_known_error && !why.is_certain {
        text.push_str("This is the most recent request that matches the text. It may belong to a different pull.\n");
    }

    text.push('\n');
    text += &request_details(story);

    let same_cause = why.last_hour.iter().find(|count| count.cause == story.cause && count.requests > 1);
    if let Some(count) = same_cause {
        let since = time(&count.first_at);
        let CauseCount { requests, cause, .. } = count;
        let _ =
            writeln!(text, "\nAcross all images, {requests} pulls have failed with the cause `{cause}` since {since}.");
    }

    // Several failed requests may match the user's query. The newest was printed above. An earlier one is listed only
    // if it had a different cause, because requests with the same cause are usually retries of the same pull.
    let others: Vec<Story> = others.iter().filter(|other| other.cause != story.cause).cloned().collect();
    if !others.is_empty() {
        let _ = write!(text, "\nEarlier matching requests had other causes:\n{}", rows(&REQUEST_COLUMNS, &others));
    }
    text
}

/// Describes who sent the request and when, followed by its timeline and its trace ID.
fn request_details(story: &Story) -> String {
    let request = format!("Request {} for the {} of {}", story.request_id, story.operation, image(story));

    let mut arrival = "came".to_owned();
    if let Some(who) = &story.who {
        let _ = write!(arrival, " from {}", cell(who));
    }
    if let Some(address) = &story.client {
        let _ = write!(arrival, " ({})", cell(address));
    }
    let _ = write!(arrival, " to gateway {} at {} UTC:", story.gateway, time(&story.at));

    let mut text = paragraph(0, &request);
    text += &paragraph(0, &arrival);
    text.push('\n');
    text += &outline(story);
    if let Some(trace) = &story.trace_id {
        let _ = writeln!(text, "Its trace ID is {}.", cell(trace));
    }
    text
}

fn paragraph(indent: usize, text: &str) -> String {
    let width = terminal::text_width().saturating_sub(indent);
    wrapped(&cell(text), width).iter().map(|line| format!("{:indent$}{line}\n", "")).collect()
}

/// Renders the recorded timeline of a failed or slow request. Each phase of the request gets one line, with its details
/// below it. A failed phase is marked with `!`.
pub(crate) fn outline(story: &Story) -> String {
    let mut text = String::new();
    for stage in &story.outline {
        let marker = if stage.cause.is_some() { '!' } else { ' ' };
        let start = format!("{:>6} ms {marker} ", stage.after_ms);
        let _ = writeln!(text, "{start}{}", cell(&stage.fact));
        if !stage.reasons.is_empty() {
            text += &paragraph(start.len() + 2, &stage.reasons.join(" "));
        }
    }
    text
}
