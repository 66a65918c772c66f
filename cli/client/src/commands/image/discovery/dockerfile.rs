//! Finds the images that a Dockerfile needs for its build. Build arguments (`ARG`) are replaced by their default
//! values.

use super::mention::{Mention, Variables, assignment, expand};

/// Suffixes of the arguments that the builder predefines, such as `BUILDPLATFORM` and `TARGETARCH`.
const PLATFORM_ARGUMENTS: [&str; 4] = ["PLATFORM", "OS", "ARCH", "VARIANT"];

pub(super) fn mentions(text: &str) -> Vec<Mention> {
    let directives = text.lines().map_while(|line| assignment(line.strip_prefix('#')?));
    let escape = directives.clone().find(|(name, _)| name == "escape").map_or("\\".to_owned(), |(_, escape)| escape);
    let mut images: Vec<_> = directives.filter(|(name, _)| name == "syntax").map(|(_, frontend)| frontend).collect();

    let lines: Vec<_> = text
        .lines()
        .map(str::trim_end)
        .filter(|line| !line.trim_start().starts_with('#') && !line.is_empty())
        .collect();
    let joined = lines.join("\n").replace(&format!("{escape}\n"), "");

    let mut lines = joined.lines();
    let mut arguments = Variables::new();
    let mut stages = Vec::new();
    while let Some(line) = lines.next() {
        let mut words = line.split_whitespace();
        let instruction = words.next().unwrap_or_default().to_uppercase();
        let words: Vec<_> = words.collect();
        let (options, operands) = words.split_at(words.iter().take_while(|word| word.starts_with("--")).count());

        let source = match (instruction.as_str(), operands) {
            ("FROM", [image, ..]) => Some(*image),
            // Only `ARG` instructions before the first `FROM` can be used in `FROM` lines.
            ("ARG", _) if stages.is_empty() => {
                arguments.extend(operands.iter().filter_map(|word| assignment(word)));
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
        images.extend(sources.map(|source| expand(source.trim_matches('"'), &arguments)).filter(is_pulled));
        if source.is_some() {
            stages.push(operands.get(2).unwrap_or(&"").to_lowercase());
        }

        // Skips the bodies of here-documents, whose lines are not instructions.
        for end in delimiters(line) {
            let mut after = lines.clone();
            if after.any(|line| line.trim() == end) {
                lines = after;
            }
        }
    }

    images.into_iter().map(mention).collect()
}

/// The delimiters of the here-documents that an instruction opens.
fn delimiters(line: &str) -> impl Iterator<Item = &str> {
    let open_quote = |open: Option<char>, char: char| match open {
        None if matches!(char, '"' | '\'') => Some(char),
        Some(quote) if char == quote => None,
        _ => open,
    };
    line.match_indices("<<")
        .filter(move |(at, _)| line[..*at].chars().fold(None, open_quote).is_none())
        .map(|(at, _)| line[at + 2..].trim_start_matches(['-', '"', '\'']))
        .filter_map(|rest| rest.split(|char: char| char.is_whitespace() || "<>|&;()\"'".contains(char)).next())
        .filter(|end| end.starts_with(char::is_alphabetic))
}

fn mention(image: String) -> Mention {
    let mut names = image.split(|char: char| !char.is_ascii_alphanumeric() && char != '_');
    let is_of_platform = |name: &str| {
        name.strip_prefix("BUILD")
            .or(name.strip_prefix("TARGET"))
            .is_some_and(|rest| PLATFORM_ARGUMENTS.contains(&rest))
    };
    if image.contains('$') && names.any(is_of_platform) {
        Mention::Skipped(image, "it depends on the build platform")
    } else {
        Mention::Image(image)
    }
}
