//! Renders results as a table, as JSON and as CSV.

use std::fmt::Display;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use roadstead_api::Time;
use roadstead_api::schema::{JsonSchema, schema_of};
use roadstead_cli_common::api::Received;
use roadstead_cli_common::arguments::Format;
use roadstead_cli_common::text_forms::{UNKNOWN, aligned, aligned_rows, csv, fitted, shown, terminal};
use roadstead_proto::clock::{Clock as _, SystemClock};
pub(super) use roadstead_proto::text::size;
use roadstead_proto::time::Timestamp;
use serde_json::{Map, Value};

pub(super) const INCOMPLETE: &str = "The usage data was truncated at a limit, so these numbers are too low.\n";

/// The result of a command, in all formats. `--output` selects which one is printed.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    text: String,
    /// `None` for an early part of the text, whose data is in the JSON of a later output.
    json: Option<Value>,
    /// `None` if the CSV has the rows of `json`.
    rows: Option<Value>,
    /// The columns that the CSV has even without rows.
    fields: Vec<String>,
    /// A CSV that is not made from rows.
    csv: Option<String>,
    /// What CSV has no place for, such as a warning that rows are left out.
    remarks: String,
    is_verbatim: bool,
}

/// A table column: its heading, and a function that renders the cell for an item.
pub(super) type Column<T> = (&'static str, fn(&T) -> String);

impl CommandOutput {
    pub(super) fn new(text: impl Into<String>, json: Value) -> Self {
        Self { json: Some(json), ..Self::early_text(text.into()) }
    }

    /// The first part of a text whose rest takes long. It prints nothing as JSON, which must be a single document.
    pub(super) fn early_text(text: String) -> Self {
        Self { text, json: None, rows: None, fields: Vec::new(), csv: None, remarks: String::new(), is_verbatim: false }
    }

    /// The output for a list: a table with one row per item. If the list is empty, the message in `none` is printed
    /// instead.
    pub(super) fn list<T: JsonSchema>(
        columns: &[(&str, impl Fn(&T) -> String)],
        items: Received<Vec<T>>,
        none: &str,
    ) -> Self {
        let text = if items.is_empty() { format!("{none}\n") } else { rows(columns, &items) };
        Self::new(text, items.into_json()).with_fields_of::<T>()
    }

    /// The output for a single object: one line per column, with the heading followed by the value.
    pub(super) fn one<T>(columns: &[(&str, impl Fn(&T) -> String)], item: Received<T>) -> Self {
        Self::new(properties(columns, &item), item.into_json())
    }

    /// Appends `more` to the text output. The JSON and the CSV are unchanged.
    pub(super) fn and(mut self, more: &str) -> Self {
        self.text.push_str(more);
        self.remarks.push_str(more);
        self
    }

    /// Sets the rows of the CSV, for a command whose JSON has more than its main table.
    pub(super) fn with_rows(self, rows: Value) -> Self {
        Self { rows: Some(rows), ..self }
    }

    /// Like [`Self::with_rows`], for the rows in one field of the JSON.
    pub(super) fn with_rows_at(self, pointer: &str) -> Self {
        let rows = self.json.as_ref().and_then(|json| json.pointer(pointer)).cloned();
        Self { rows, ..self }
    }

    /// Adds columns that the CSV has whatever its rows are, so that an empty list has a header too.
    pub(super) fn with_fields(mut self, fields: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.fields.extend(fields.into_iter().map(Into::into));
        self
    }

    /// Like [`Self::with_fields`], for rows of a type of the API.
    pub(super) fn with_fields_of<T: JsonSchema>(self) -> Self {
        self.with_fields(schema_of::<T>()["properties"].as_object().into_iter().flat_map(Map::keys))
    }

    /// Sets a CSV that has its own columns.
    pub(super) fn with_csv(self, csv: String) -> Self {
        Self { csv: Some(csv), ..self }
    }

    /// Warns the reader of the CSV if rows are missing. The text and the JSON must say that themselves.
    pub(super) fn complete_if(mut self, is_complete: bool) -> Self {
        if !is_complete {
            self.remarks.push_str("These rows are incomplete. To see why, run the command without `--output csv`.\n");
        }
        self
    }

    /// What goes to standard error.
    pub(super) fn remarks(&self, format: Format) -> &str {
        if format == Format::Csv { self.remarks.trim_start() } else { "" }
    }

    /// Marks the text as the content of a file, which is not wrapped even on a terminal.
    pub(super) fn verbatim(self) -> Self {
        Self { is_verbatim: true, ..self }
    }

    pub(super) fn shown(&self, format: Format) -> String {
        match format {
            Format::Table if self.is_verbatim => self.text.clone(),
            Format::Table => fitted(&self.text, terminal::widths().stdout),
            Format::Json => self.json.as_ref().map(|json| format!("{json:#}\n")).unwrap_or_default(),
            Format::Csv if let Some(csv) = &self.csv => csv.clone(),
            Format::Csv => {
                let rows = self.rows.as_ref().or(self.json.as_ref());
                rows.map(|rows| csv(rows, &self.fields)).unwrap_or_default()
            }
        }
    }
}

/// Renders items as a table.
pub(super) fn rows<T>(columns: &[(&str, impl Fn(&T) -> String)], items: &[T]) -> String {
    let head: Vec<&str> = columns.iter().map(|(head, _)| *head).collect();
    aligned(&head, items.iter().map(|item| columns.iter().map(|(_, cell)| cell(item)).collect()))
}

/// Renders items as a table, with each item's reason below its row. A column would be too narrow for a sentence.
pub(super) fn rows_with_reasons<T>(columns: &[Column<T>], items: &[T], reason: fn(&T) -> Option<String>) -> String {
    let head: Vec<&str> = columns.iter().map(|(head, _)| *head).collect();
    let cells = items.iter().map(|item| columns.iter().map(|(_, cell)| cell(item)).collect());
    let reasons = std::iter::once(None).chain(items.iter().map(reason));

    let mut text = String::new();
    for (row, reason) in aligned_rows(&head, cells).iter().zip(reasons) {
        text.push_str(row);
        if let Some(reason) = reason {
            text += &format!("  Reason: {}\n", shown(&reason));
        }
    }
    text
}

/// Renders a blank line and a table of at most `limit` rows. If rows are left out, adds a hint about `--limit`. Returns
/// an empty string if there are no rows.
pub(super) fn table(head: &[&str], lines: impl ExactSizeIterator<Item = Vec<String>>, limit: usize) -> String {
    let count = lines.len();
    match count {
        0 => String::new(),
        _ if count <= limit => format!("\n{}", aligned(head, lines)),
        _ => format!("\n{}Use `--limit {count}` to list all.\n", aligned(head, lines.take(limit))),
    }
}

/// Renders one line per property of an object.
pub(super) fn properties<T>(columns: &[(&str, impl Fn(&T) -> String)], item: &T) -> String {
    let width = columns.iter().map(|(head, _)| head.len()).max().unwrap_or(0);
    columns.iter().map(|(head, cell)| format!("{head:<width$}  {}\n", cell(item))).collect()
}

/// A progress bar for a long operation. It is drawn on standard error, and only if that is a terminal.
pub(super) struct ProgressLine(ProgressBar);

impl ProgressLine {
    pub(super) fn new() -> Self {
        Self(ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr()))
    }

    /// Shows a bar of the bytes that are done, followed by `text`. If `total` is 0, shows a spinner instead of the bar.
    pub(super) fn show(&self, done: u64, total: u64, text: String) {
        let template =
            if total > 0 { "{bar:30} {decimal_bytes}/{decimal_total_bytes}  {msg}" } else { "{spinner} {msg}" };
        self.0.set_style(ProgressStyle::with_template(template).expect("the template is valid"));
        self.0.set_length(total);
        self.0.set_position(done);
        self.0.set_message(text);
    }

    pub(super) fn end(self) {
        self.0.finish_and_clear();
    }
}

/// Formats a value for a cell, without control characters, which could move the terminal's cursor.
pub(super) fn cell(value: impl Display) -> String {
    shown(&value.to_string())
}

pub(super) fn optional(value: Option<&impl Display>) -> String {
    value.map_or_else(|| UNKNOWN.to_owned(), cell)
}

pub(super) fn joined(items: impl IntoIterator<Item = impl Display>) -> String {
    let items: Vec<String> = items.into_iter().map(cell).collect();
    if items.is_empty() { UNKNOWN.to_owned() } else { items.join(", ") }
}

pub(super) fn yes_or_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

pub(super) fn image(repository: &str, tag: Option<&str>) -> String {
    match tag {
        Some(tag) => cell(format!("{repository}:{tag}")),
        None => cell(format!("{repository} (by digest)")),
    }
}

/// Formats an image for a table: `repository:tag`, or `repository@sha256:` with the first twelve digits of the digest.
pub(super) fn short_image(repository: &str, reference: &str) -> String {
    cell(if reference.contains(':') {
        format!("{repository}@{}", reference.get(.."sha256:".len() + 12).unwrap_or(reference))
    } else {
        format!("{repository}:{reference}")
    })
}

/// Formats a time for a table, relative to now: `5m ago` or `in 3d`.
pub(super) fn age(at: &Time) -> String {
    let text = at.as_str();
    let Some(at) = Time::parse(text) else { return seconds(text) };

    // Without the fraction of a second, an event that has just happened on a server with a slightly faster clock is
    // less likely to be shown in the future.
    let at = Timestamp(at.0 - at.0 % 1000);
    let now = SystemClock.now();
    let distance = rough_duration(now.distance(at).as_secs());
    if at <= now { format!("{distance} ago") } else { format!("in {distance}") }
}

/// Like [`age`], but returns `otherwise` if `at` is `None`.
pub(super) fn age_or(at: Option<&Time>, otherwise: &str) -> String {
    at.map_or_else(|| otherwise.to_owned(), age)
}

/// Formats a duration in one unit, as `kubectl` does: `45s`, `12m`, `3h`, `89d`.
pub(super) fn rough_duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7200 => format!("{}m", seconds / 60),
        7200..172_800 => format!("{}h", seconds / 3600),
        _ => format!("{}d", (seconds + 43_200) / 86_400),
    }
}

/// Formats a time in UTC, without fractions of a second: `2027-01-15 08:00:00`.
pub(super) fn time(at: &Time) -> String {
    seconds(at.as_str())
}

/// Formats a time that may serve as evidence, in a form that `--from` and `--to` accept: `2027-01-15T08:00:00Z`.
pub(super) fn exact_time(at: &Time) -> String {
    time(at).replace(' ', "T") + "Z"
}

/// Like [`time`], but returns `otherwise` if `at` is `None`.
pub(super) fn time_or(at: Option<&Time>, otherwise: &str) -> String {
    at.map_or_else(|| otherwise.to_owned(), time)
}

/// Shortens an ISO 8601 time to the form `2027-01-15 08:00:00`, without the fraction of a second and the time zone.
pub(super) fn seconds(text: &str) -> String {
    shown(&text.get(..19).unwrap_or(text).replace('T', " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: [Column<(u64, Option<&str>)>; 2] =
        [("ID", |item| cell(item.0)), ("NAME", |item| optional(item.1.as_ref()))];

    #[test]
    fn items_are_rows() {
        assert_eq!(rows(&COLUMNS, &[(1, Some("docker-hub")), (12, None)]), "ID  NAME\n1   docker-hub\n12  -\n");
    }

    #[test]
    fn a_reason_has_a_line_of_its_own() {
        let text = rows_with_reasons(&COLUMNS[..1], &[(1, Some("a b c")), (2, None)], |item| item.1.map(str::to_owned));
        assert_eq!(text, "ID\n1\n  Reason: a b c\n2\n");
    }

    #[test]
    fn properties_are_lines() {
        assert_eq!(properties(&COLUMNS, &(1, Some("ci"))), "ID    1\nNAME  ci\n");
    }

    #[test]
    fn control_characters_are_replaced() {
        assert_eq!(cell("\u{1b}[2Jci\n"), "?[2Jci?");
        assert_eq!(seconds("2030-01-02T03:04:05.678Z"), "2030-01-02 03:04:05");
        assert_eq!(seconds("\u{1b}"), "?");
    }
}
