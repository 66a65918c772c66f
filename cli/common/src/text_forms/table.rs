//! Renders text tables, and removes control characters from untrusted text.

use std::fmt::Write as _;

use super::wrap::{LINE_WIDTH, columns, wrapped};

/// Placeholder for an unknown value.
pub const UNKNOWN: &str = "-";

/// The widths to which columns may shrink when a table is too wide. The first attempt stops at 19 characters. If the
/// table is still too wide, the second stops at 10, which fits a date or a size in bytes. Timestamps are never wrapped.
const LEAST_WIDTHS: [usize; 2] = [19, 10];
const GAP: &str = "  ";

/// Aligns columns to their widest cell. If the table is wider than [`LINE_WIDTH`], its widest cells continue on further
/// lines. They are wrapped only at spaces, so that names can be copied and searched for, even if the table stays too wide.
pub fn aligned(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    aligned_rows(head, rows).concat()
}

/// Like [`aligned`], but returns the text of the heading and of each row separately.
pub fn aligned_rows(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> Vec<String> {
    let head = head.iter().map(|cell| (*cell).to_owned()).collect();
    let rows: Vec<Vec<String>> = std::iter::once(head).chain(rows).collect();
    let widths = column_widths(&rows);

    let mut texts = Vec::new();
    for row in &rows {
        let mut text = String::new();
        let cells: Vec<Vec<String>> = row.iter().zip(&widths).map(|(cell, width)| wrapped(cell, *width)).collect();
        for number in 0..cells.iter().map(Vec::len).max().unwrap_or(0) {
            let mut line = String::new();
            for (cell, width) in cells.iter().zip(&widths) {
                let _ = write!(line, "{:<width$}{GAP}", cell.get(number).map_or("", String::as_str));
            }
            let _ = writeln!(text, "{}", line.trim_end());
        }
        texts.push(text);
    }
    texts
}

/// Whether a cell has the form `2027-01-15 08:00:00`.
fn is_timestamp(cell: &str) -> bool {
    cell.chars().map(|char| if char.is_ascii_digit() { '0' } else { char }).eq("0000-00-00 00:00:00".chars())
}

fn column_widths(rows: &[Vec<String>]) -> Vec<usize> {
    let count = rows.iter().map(Vec::len).max().unwrap_or(0);
    let longest_parts = |separators: &[char]| -> Vec<usize> {
        let cells = |column: usize| rows.iter().filter_map(move |row| row.get(column));
        let longest_part = |cell: &String| {
            if is_timestamp(cell) { columns(cell) } else { cell.split(separators).map(columns).max().unwrap_or(0) }
        };
        (0..count).map(|index| cells(index).map(longest_part).max().unwrap_or(0)).collect()
    };

    let mut widths = longest_parts(&['\n']);
    let words = longest_parts(&['\n', ' ']);

    for least in LEAST_WIDTHS {
        while widths.iter().sum::<usize>() + GAP.len() * count.saturating_sub(1) > LINE_WIDTH
            && let Some(widest) = (0..count)
                .filter(|column| widths[*column] > words[*column].max(least))
                .max_by_key(|column| widths[*column])
        {
            widths[widest] -= 1;
        }
    }
    widths
}

/// Makes untrusted text safe to print: replaces control characters, which could move the terminal's cursor. An empty
/// text becomes `-`.
pub fn shown(text: &str) -> String {
    if text.is_empty() { UNKNOWN.to_owned() } else { text.replace(char::is_control, "?") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wide_cell_continues_in_its_column() {
        let word = "a".repeat(60);
        let table = aligned(&["ID", "TEXT"], [vec!["1".to_owned(), format!("{word} {word}")]].into_iter());
        assert_eq!(table, format!("ID  TEXT\n1   {word}\n    {word}\n"));
    }

    #[test]
    fn a_timestamp_stays_on_one_line() {
        let row = vec!["2027-01-15 08:00:00".to_owned(), "0".repeat(85), "some words that can be wrapped".to_owned()];
        let table = aligned(&["TIME", "DIGEST", "TEXT"], [row].into_iter());
        assert!(table.contains("\n2027-01-15 08:00:00  0"), "{table}");
        assert!(table.lines().all(|line| line.len() <= LINE_WIDTH), "{table}");
    }

    #[test]
    fn names_and_digests_stay_whole() {
        let digest = format!("sha256:{}", "0".repeat(64));
        let [owner, name] = ["a", "b"].map(|letter| letter.repeat(30));
        let table = aligned(&["DIGEST", "IMAGE"], [vec![digest.clone(), format!("{owner}/{name}")]].into_iter());
        assert!(table.ends_with(&format!("{digest}  {owner}/{name}\n")), "{table}");
    }
}
