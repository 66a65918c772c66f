//! Renders results as a table and as JSON.

use std::fmt::Display;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use roadstead_api::Time;
use roadstead_cli_common::api::Received;
use roadstead_cli_common::arguments::Format;
use roadstead_cli_common::text_forms::{UNKNOWN, aligned, shown};
pub(super) use roadstead_proto::text::size;
use serde_json::Value;

/// Result of a command in both formats.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    text: String,
    json: Value,
}

/// Heading and cell text of a column.
pub(super) type Column<T> = (&'static str, fn(&T) -> String);

impl CommandOutput {
    pub(super) fn new(text: impl Into<String>, json: Value) -> Self {
        Self { text: text.into(), json }
    }

    /// A table with one row per item, or the text `none` for an empty list.
    pub(super) fn list<T>(columns: &[(&str, impl Fn(&T) -> String)], items: Received<Vec<T>>, none: &str) -> Self {
        let text = if items.is_empty() { format!("{none}\n") } else { rows(columns, &items) };
        Self { text, json: items.into_json() }
    }

    /// One line per property of an object.
    pub(super) fn one<T>(columns: &[(&str, impl Fn(&T) -> String)], item: Received<T>) -> Self {
        Self { text: properties(columns, &item), json: item.into_json() }
    }

    /// Appends to the text, not to the JSON.
    pub(super) fn and(mut self, more: &str) -> Self {
        self.text.push_str(more);
        self
    }

    pub(super) fn shown(&self, format: Format) -> String {
        match format {
            Format::Table => self.text.clone(),
            Format::Json => format!("{:#}\n", self.json),
        }
    }
}

/// Renders items as a table.
pub(super) fn rows<T>(columns: &[(&str, impl Fn(&T) -> String)], items: &[T]) -> String {
    let head: Vec<&str> = columns.iter().map(|(head, _)| *head).collect();
    aligned(&head, items.iter().map(|item| columns.iter().map(|(_, cell)| cell(item)).collect()))
}

fn properties<T>(columns: &[(&str, impl Fn(&T) -> String)], item: &T) -> String {
    let width = columns.iter().map(|(head, _)| head.len()).max().unwrap_or(0);
    columns.iter().map(|(head, cell)| format!("{head:<width$}  {}\n", cell(item))).collect()
}

/// The progress of long work in one line of standard error, if that is a terminal.
pub(super) struct ProgressLine(ProgressBar);

impl ProgressLine {
    pub(super) fn new() -> Self {
        Self(ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr()))
    }

    /// Shows how many bytes are done. Without a total, only the text.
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

/// An image with its tag, or with the first twelve digits of its digest.
pub(super) fn short_image(repository: &str, reference: &str) -> String {
    cell(if reference.contains(':') {
        format!("{repository}@{}", reference.get(.."sha256:".len() + 12).unwrap_or(reference))
    } else {
        format!("{repository}:{reference}")
    })
}

/// Formats a time to the second.
pub(super) fn time(at: &Time) -> String {
    seconds(at.as_str())
}

/// Formats a time, or returns the other text if there is none.
pub(super) fn time_or(at: Option<&Time>, otherwise: &str) -> String {
    at.map_or_else(|| otherwise.to_owned(), time)
}

/// Removes the fraction of a second of an ISO 8601 time.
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
