//! Renders text tables, and removes control characters from untrusted text.

use std::fmt::Write as _;
use std::time::SystemTime;

use super::terminal;
use super::wrap::{LINE_WIDTH, columns, fitted, with_short_digests, wrapped};

/// Placeholder for an unknown value.
pub const UNKNOWN: &str = "-";

/// The widths to which columns may shrink when a table is too wide. The first attempt stops at 19 characters. If the
/// table is still too wide, the second stops at 10, which fits a date or a size in bytes. Timestamps are never wrapped.
const LEAST_WIDTHS: [usize; 2] = [19, 10];
const GAP: &str = "  ";
/// The number of rows from which a value that they all share is stated only once.
const REPEATED_ROWS_MIN: usize = 3;

/// Aligns columns to their widest cell. If the table is too wide, its widest cells continue on further lines. They are
/// wrapped only at spaces, so that names can be copied and searched for.
///
/// A pipe gets all values in full, even if the table stays wider than [`LINE_WIDTH`]. A terminal gets a table that fits.
pub fn aligned(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    aligned_rows(head, rows).concat()
}

/// Like [`aligned`], but returns the text of the heading and of each row separately.
pub fn aligned_rows(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> Vec<String> {
    let head = head.iter().map(|cell| (*cell).to_owned()).collect();
    let rows: Vec<Vec<String>> = std::iter::once(head).chain(rows).collect();
    if let Some(width) = terminal::widths().stdout {
        return for_terminal(rows, width, SystemTime::now());
    }

    let widths = column_widths(&rows, LINE_WIDTH, &LEAST_WIDTHS);
    rows.iter().map(|row| row_text(row, &widths)).collect()
}

/// Renders `rows`, of which the first is the heading, with short digests and relative times. Columns that never vary
/// are stated once, above the table. The last columns move below their row if there is still no room for them.
fn for_terminal(mut rows: Vec<Vec<String>>, width: usize, now: SystemTime) -> Vec<String> {
    let count = rows[0].len();
    for row in &mut rows {
        row.resize(count, String::new());
    }
    for heading in &mut rows[0] {
        *heading = heading.replace(" (UTC)", "");
    }
    for cell in rows.iter_mut().flatten() {
        *cell = short_cell(cell, now);
    }
    for column in (0..count).rev() {
        if rows.len() > 1 && rows[0].len() > 1 && rows[1..].iter().all(|row| is_blank(&row[column])) {
            remove_column(&mut rows, column);
        }
    }

    let shared = remove_constant_columns(&mut rows, width);
    let widths = fitting_widths(&rows, width);
    let head = &rows[0];
    let mut texts = vec![fitted(&shared, Some(width)) + &row_text(head, &widths)];
    for row in &rows[1..] {
        let moved = head.iter().zip(row).skip(widths.len());
        texts.push(row_text(row, &widths) + &labelled_cells(moved, width));
    }
    texts
}

/// Removes the columns that have one value, except the first, and returns a paragraph with those values. A short table
/// loses only as many as it must to fit into `width`, beginning with the widest.
fn remove_constant_columns(rows: &mut [Vec<String>], width: usize) -> String {
    let mut shared = String::new();
    while rows.len() > REPEATED_ROWS_MIN || fitting_widths(rows, width).len() < rows[0].len() {
        let Some((first, others)) = rows[1..].split_first() else { break };
        let constant = (1..first.len()).filter(|column| others.iter().all(|row| row[*column] == first[*column]));
        let Some(column) = constant.max_by_key(|column| columns(&first[*column])) else { break };

        let _ = writeln!(shared, "{}: {}", rows[0][column], first[column]);
        remove_column(rows, column);
    }
    if shared.is_empty() { shared } else { shared + "\n" }
}

fn remove_column(rows: &mut [Vec<String>], column: usize) {
    for row in rows {
        row.remove(column);
    }
}

fn is_blank(cell: &str) -> bool {
    cell.is_empty() || cell == UNKNOWN
}

fn short_cell(cell: &str, now: SystemTime) -> String {
    let Ok(time) = humantime::parse_rfc3339_weak(cell) else { return with_short_digests(cell) };
    match now.duration_since(time) {
        Ok(age) => format!("{} ago", rough_duration(age.as_secs())),
        Err(future) => format!("in {}", rough_duration(future.duration().as_secs())),
    }
}

/// Formats a duration in one unit, as `kubectl` does: `45s`, `12m`, `3h`, `89d`.
fn rough_duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7200 => format!("{}m", seconds / 60),
        7200..172_800 => format!("{}h", seconds / 3600),
        _ => format!("{}d", (seconds + 43_200) / 86_400),
    }
}

/// The widths of as many leading columns as fit into `width`, and of at least one.
fn fitting_widths(rows: &[Vec<String>], width: usize) -> Vec<usize> {
    let mut rows = rows.to_vec();
    loop {
        let widths = column_widths(&rows, width, &LEAST_WIDTHS[..1]);
        if widths.len() <= 1 || total_width(&widths) <= width {
            return widths;
        }
        for row in &mut rows {
            row.pop();
        }
    }
}

/// Renders pairs of a heading and a cell on indented lines, with as many on each line as fit.
fn labelled_cells<'a>(cells: impl Iterator<Item = (&'a String, &'a String)>, width: usize) -> String {
    let mut lines: Vec<String> = Vec::new();
    for (heading, cell) in cells.filter(|(_, cell)| !is_blank(cell)) {
        let labelled = format!("{GAP}{heading}: {cell}");
        match lines.last_mut() {
            Some(line) if columns(line) + columns(&labelled) <= width => line.push_str(&labelled),
            _ => lines.push(labelled),
        }
    }
    lines.iter().map(|line| fitted(line, Some(width)) + "\n").collect()
}

/// Renders as many cells of a row as there are `widths`.
fn row_text(row: &[String], widths: &[usize]) -> String {
    let cells: Vec<Vec<String>> = row.iter().zip(widths).map(|(cell, width)| wrapped(cell, *width)).collect();

    let mut text = String::new();
    for number in 0..cells.iter().map(Vec::len).max().unwrap_or(0) {
        let mut line = String::new();
        for (cell, width) in cells.iter().zip(widths) {
            let _ = write!(line, "{:<width$}{GAP}", cell.get(number).map_or("", String::as_str));
        }
        let _ = writeln!(text, "{}", line.trim_end());
    }
    text
}

fn total_width(widths: &[usize]) -> usize {
    widths.iter().sum::<usize>() + GAP.len() * widths.len().saturating_sub(1)
}

/// Whether a cell has the form `2027-01-15 08:00:00`.
fn is_timestamp(cell: &str) -> bool {
    cell.chars().map(|char| if char.is_ascii_digit() { '0' } else { char }).eq("0000-00-00 00:00:00".chars())
}

fn column_widths(rows: &[Vec<String>], width: usize, least_widths: &[usize]) -> Vec<usize> {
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

    for &least in least_widths {
        while total_width(&widths) > width
            && let Some(widest) = (0..count)
                .filter(|column| widths[*column] > words[*column].max(least))
                .max_by_key(|column| widths[*column])
        {
            widths[widest] -= 1;
        }
    }
    widths
}

/// Makes untrusted text safe to print: replaces control characters, which could move the terminal's cursor or reverse
/// the rest of the line. An empty text becomes `-`.
pub fn shown(text: &str) -> String {
    if text.is_empty() { UNKNOWN.to_owned() } else { text.replace(is_control, "?") }
}

fn is_control(char: char) -> bool {
    char.is_control() || matches!(char, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Renders rows whose cells are separated by `|`.
    fn on_terminal(rows: &[&str], width: usize) -> String {
        let rows = rows.iter().map(|row| row.split('|').map(str::to_owned).collect()).collect();
        let now = humantime::parse_rfc3339("2027-01-15T08:00:00Z").unwrap();
        for_terminal(rows, width, now).concat()
    }

    #[test]
    fn untrusted_text_cannot_move_the_cursor_or_reverse_a_line() {
        assert_eq!(shown("a\u{1b}[2J b\u{202e}c \u{2067}é"), "a?[2J b?c ?é");
    }

    #[test]
    fn a_terminal_gets_short_digests_and_relative_times() {
        let row = format!("sha256:{}|2027-01-15 07:55:00|2027-01-18 07:59:00", "0".repeat(64));
        let table = on_terminal(&["DIGEST|SEEN (UTC)|ENDS", &row], 80);
        assert_eq!(table, "DIGEST               SEEN    ENDS\nsha256:000000000000  5m ago  in 3d\n");
    }

    #[test]
    fn a_terminal_gets_a_shared_value_once_and_no_empty_column() {
        let table = on_terminal(&["WHO|IMAGE|PULLS|NOTES", "a|node:22|1|-", "b|node:22|1|-", "c|node:22|2|-"], 80);
        assert_eq!(table, "IMAGE: node:22\n\nWHO  PULLS\na    1\nb    1\nc    2\n");
    }

    #[test]
    fn columns_that_do_not_fit_a_terminal_move_below_their_row() {
        let table = on_terminal(&["WHO|IMAGE|TEAM|PULLS", "ci|docker.io/library/node:22|shop|7", "cd|go|-|1"], 32);
        assert_eq!(table, "WHO  IMAGE\nci   docker.io/library/node:22\n  TEAM: shop  PULLS: 7\ncd   go\n  PULLS: 1\n");
    }

    #[test]
    fn a_single_row_stays_on_one_line() {
        let rows = ["TEAM|WHO|IMAGE|PULLS", "-|ci|docker.io/library/node:22|7"];
        assert_eq!(
            on_terminal(&rows, 80),
            "WHO  IMAGE                      PULLS\nci   docker.io/library/node:22  7\n"
        );
        assert_eq!(on_terminal(&rows, 32), "IMAGE: docker.io/library/node:22\n\nWHO  PULLS\nci   7\n");
    }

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
