//! Finds the images that a Dockerfile needs for its build. Build arguments (`ARG`) are replaced by their default
//! values.

use std::collections::{HashMap, HashSet};

use super::mention::{Mention, Variables, assignment, expand};

/// Suffixes of the arguments that the builder predefines, such as `BUILDPLATFORM` and `TARGETARCH`.
const PLATFORM_ARGUMENTS: [&str; 4] = ["PLATFORM", "OS", "ARCH", "VARIANT"];

pub(super) fn mentions(text: &str) -> Vec<Mention> {
    let directives = text.lines().map_while(|line| assignment(line.strip_prefix('#')?));
    let escape = directives.clone().find(|(name, _)| name == "escape").map_or("\\".to_owned(), |(_, escape)| escape);
    let frontends = directives.filter(|(name, _)| name == "syntax");
    let mut found: Vec<_> = frontends.map(|(_, frontend)| mention(frontend, "")).collect();

    let lines: Vec<_> = text
        .lines()
        .map(str::trim_end)
        .filter(|line| !line.trim_start().starts_with('#') && !line.is_empty())
        .collect();
    let joined = lines.join("\n").replace(&format!("{escape}\n"), "");

    let last_lines: HashMap<&str, usize> = joined.lines().map(str::trim).zip(0..).collect();
    let mut lines = joined.lines().enumerate();
    let mut arguments = Variables::new();
    let mut stages = HashSet::new();
    while let Some((mut number, line)) = lines.next() {
        let mut words = line.split_whitespace();
        let instruction = words.next().unwrap_or_default().to_uppercase();
        let words: Vec<_> = words.collect();
        let (options, operands) = words.split_at(words.iter().take_while(|word| word.starts_with("--")).count());

        let source = match (instruction.as_str(), operands) {
            ("FROM", [image, ..]) => Some(*image),
            // Only `ARG` instructions before the first `FROM` can be used in `FROM` lines.
            ("ARG", _) if stages.is_empty() => {
                for (name, value) in operands.iter().filter_map(|word| assignment(word)) {
                    let value = expand(&value, &arguments);
                    arguments.insert(name, value);
                }
                None
            }
            _ => None,
        };

        // Options can name images too: `COPY --from=IMAGE` and `RUN --mount=type=bind,from=IMAGE`.
        let parts = options.iter().flat_map(|option| option.trim_start_matches("--mount=").split(','));
        let sources =
            source.into_iter().chain(parts.filter_map(|part| part.trim_start_matches('-').strip_prefix("from=")));
        let is_pulled =
            |name: &String| name != "scratch" && name.parse::<u32>().is_err() && !stages.contains(&name.to_lowercase());
        let platform = options.iter().find_map(|option| option.strip_prefix("--platform=")).unwrap_or_default();
        let platform = expand(platform.trim_matches('"'), &arguments);
        let images = sources.map(|source| expand(source.trim_matches('"'), &arguments)).filter(is_pulled);
        found.extend(images.map(|image| mention(image, &platform)));
        if source.is_some() {
            stages.insert(operands.get(2).unwrap_or(&"").to_lowercase());
        }

        // Skips the bodies of here-documents, whose lines are not instructions.
        for end in delimiters(line) {
            let is_closed = last_lines.get(end).is_some_and(|last| *last > number);
            if is_closed && let Some((closing, _)) = lines.find(|(_, line)| line.trim() == end) {
                number = closing;
            }
        }
    }

    found
}

/// The delimiters of the here-documents that an instruction opens.
fn delimiters(line: &str) -> impl Iterator<Item = &str> {
    let open_quote = |open: Option<char>, char: char| match open {
        None if matches!(char, '"' | '\'') => Some(char),
        Some(quote) if char == quote => None,
        _ => open,
    };
    let mut quote = None;
    let mut scanned = 0;
    let is_outside_quotes = move |(at, _): &(usize, &str)| {
        quote = line[scanned..*at].chars().fold(quote, open_quote);
        scanned = *at;
        quote.is_none()
    };

    line.match_indices("<<")
        .filter(is_outside_quotes)
        .map(|(at, _)| line[at + 2..].trim_start_matches(['-', '"', '\'']))
        .filter_map(|rest| rest.split(|char: char| char.is_whitespace() || "<>|&;()\"'".contains(char)).next())
        .filter(|end| end.starts_with(char::is_alphabetic))
}

fn mention(image: String, platform: &str) -> Mention {
    if depends_on_builder(&image) {
        return Mention::Skipped(image, "it depends on the build platform");
    }

    let platform = if depends_on_builder(platform) { "" } else { platform };
    Mention::Image { name: image, platform: platform.to_owned() }
}

fn depends_on_builder(text: &str) -> bool {
    let mut names = text.split(|char: char| !char.is_ascii_alphanumeric() && char != '_');
    let is_of_platform = |name: &str| {
        name.strip_prefix("BUILD")
            .or(name.strip_prefix("TARGET"))
            .is_some_and(|rest| PLATFORM_ARGUMENTS.contains(&rest))
    };
    text.contains('$') && names.any(is_of_platform)
}
