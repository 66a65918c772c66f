//! Text in columns, and foreign text without control characters.

use std::fmt::Write as _;

/// Placeholder for an unknown value.
pub const UNKNOWN: &str = "-";

/// Aligns columns to their widest cell.
pub fn aligned(head: &[&str], lines: impl Iterator<Item = Vec<String>>) -> String {
    let head = head.iter().map(|cell| (*cell).to_owned()).collect();
    let lines: Vec<Vec<String>> = std::iter::once(head).chain(lines).collect();
    let columns = lines.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| lines.iter().filter_map(|line| line.get(column)).map(|cell| cell.chars().count()).max();
    let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
    let mut text = String::new();
    for line in &lines {
        let mut row = String::new();
        for (cell, width) in line.iter().zip(&widths) {
            let _ = write!(row, "{cell:<width$}  ");
        }
        text.push_str(row.trim_end());
        text.push('\n');
    }
    text
}

/// Replaces the control characters of foreign text, which could move the terminal's cursor.
pub fn shown(text: &str) -> String {
    if text.is_empty() { UNKNOWN.to_owned() } else { text.replace(char::is_control, "?") }
}
