//! Breaks long lines at spaces. A word is never broken, so that names and digests can be copied.

/// The maximum width of tables and help texts, in characters.
pub const LINE_WIDTH: usize = 120;

/// The length from which a line of help text counts as wrapped by hand. Such a line is joined with the next one before
/// the text is wrapped again. A shorter line keeps its line break.
const FULL_LINE: usize = 100;

/// The width of a text on a terminal, in characters. ANSI escape sequences for styles do not count.
pub(super) fn columns(text: &str) -> usize {
    let styles = text.split('\u{1b}').skip(1).filter_map(|rest| rest.chars().position(|char| char == 'm'));
    text.chars().count() - styles.map(|end| end + 2).sum::<usize>()
}

/// Wraps a text at `width` columns, and returns at least one line. A command in backticks stays on one line if it fits.
pub fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    for mut rest in text.split('\n') {
        while columns(rest) > width {
            let spaces = || rest.match_indices(' ').map(|(at, _)| at);
            let fitting = || spaces().take_while(|at| columns(&rest[..*at]) <= width);
            let outside_command = fitting().filter(|at| rest[..*at].matches('`').count().is_multiple_of(2)).last();
            let Some(end) = outside_command.or_else(|| fitting().last()).or_else(|| spaces().next()) else { break };

            lines.push(rest[..end].to_owned());
            rest = &rest[end + 1..];
        }
        lines.push(rest.to_owned());
    }
    lines
}

/// Wraps a help text to the line width. The description of an option or a command gets a hanging indent, aligned with
/// the description's first word.
pub fn wrapped_help(help: &str) -> String {
    let is_prose = |line: &str| !line.is_empty() && !line.starts_with(' ');
    let lines: Vec<&str> = help.lines().collect();

    let mut text = String::new();
    for paragraph in lines.chunk_by(|line, next| is_prose(line) && is_prose(next) && columns(line) >= FULL_LINE) {
        let line = paragraph.join(" ");
        let mut gaps = line.rmatch_indices("  ").map(|(at, _)| at + 2);
        let description_at = gaps.find(|at| columns(&line[..*at]) <= LINE_WIDTH / 2).unwrap_or(0);
        let (start, description) = line.split_at(description_at);

        let indent = columns(start);
        let line_break = format!("\n{:indent$}", "");
        let description = wrapped(description, LINE_WIDTH - indent).join(&line_break);
        text += &format!("{start}{description}\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_and_commands_stay_whole() {
        assert_eq!(wrapped("a b sha256:0123456789 run `c d e`", 9), ["a b", "sha256:0123456789", "run", "`c d e`"]);
    }

    #[test]
    fn a_description_continues_in_its_column() {
        let line = format!("  \u{1b}[1m--flag\u{1b}[0m  {}", "a".repeat(108));
        assert_eq!(wrapped_help(&format!("{line} b c")), format!("{line} b\n          c\n"));
    }
}
