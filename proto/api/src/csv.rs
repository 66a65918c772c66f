//! Writes CSV (RFC 4180) that is safe to open in a spreadsheet.

use std::fmt::Display;

pub const MEDIA_TYPE: &str = "text/csv; charset=utf-8";
/// Without this at the start of a file, Excel reads it in the system's code page. Many other parsers take it for a part of
/// the first column's name, so only the web interface's downloads have it.
pub const BYTE_ORDER_MARK: &str = "\u{feff}";

/// One line of CSV, with its line break.
///
/// A cell that a spreadsheet would evaluate as a formula gets a leading apostrophe. This prevents formula injection,
/// because image names, project names and request IDs come from untrusted clients.
pub fn line(cells: &[&dyn Display]) -> String {
    let cells: Vec<String> = cells.iter().map(|cell| escaped(cell.to_string())).collect();
    cells.join(",") + "\r\n"
}

/// A name that someone has chosen freely. It gets a leading apostrophe if a spreadsheet would turn it into a number, a
/// date or a truth value, as it would `007`.
pub fn name(name: &str) -> String {
    let is_numeric = name.contains(|letter: char| letter.is_ascii_digit())
        && name.chars().all(|letter| letter.is_ascii_digit() || " .,:/-%$()eE".contains(letter));
    let is_truth_value = name.eq_ignore_ascii_case("true") || name.eq_ignore_ascii_case("false");
    if is_numeric || is_truth_value { format!("'{name}") } else { name.to_owned() }
}

/// One cell of text, escaped as in [`line()`].
pub fn escaped(mut cell: String) -> String {
    if cell.trim_start().starts_with(['=', '+', '-', '@']) {
        cell.insert(0, '\'');
    }
    // Cells with a semicolon or a tab are quoted too, because some spreadsheets also split a line at these characters.
    if cell.contains([',', ';', '\t', '"', '\r', '\n']) { format!("\"{}\"", cell.replace('"', "\"\"")) } else { cell }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_never_becomes_a_number_or_a_date() {
        for text in ["007", "1e5", "3.10", "2026-01", "TRUE"] {
            assert_eq!(name(text), format!("'{text}"));
        }
        for text in ["ci", "e", "team-1", "4runner"] {
            assert_eq!(name(text), text);
        }
    }

    #[test]
    fn a_cell_is_quoted_if_needed_and_is_never_a_formula() {
        for (cell, written) in [
            ("", ""),
            ("library/python", "library/python"),
            ("a \"b\", c", "\"a \"\"b\"\", c\""),
            ("a\n=1", "\"a\n=1\""),
            ("a;=1", "\"a;=1\""),
            ("=1", "'=1"),
            (" +1", "' +1"),
            ("-1", "'-1"),
            ("@sum(1,2)", "\"'@sum(1,2)\""),
        ] {
            assert_eq!(line(&[&cell, &7]), format!("{written},7\r\n"));
        }
    }
}
