//! The images that the build of a Dockerfile pulls, with the default values of its arguments.

use super::mention::{Mention, Variables, assignment, expand};

pub(super) fn mentions(text: &str) -> Vec<Mention> {
    let directives = text.lines().map_while(|line| assignment(line.strip_prefix('#')?));
    let mut images: Vec<_> = directives.filter(|(name, _)| name == "syntax").map(|(_, frontend)| frontend).collect();
    let lines: Vec<_> = text
        .lines()
        .map(str::trim_end)
        .filter(|line| !line.trim_start().starts_with('#') && !line.is_empty())
        .collect();
    let joined = lines.join("\n").replace("\\\n", "");
    let mut lines = joined.lines();
    let (mut arguments, mut stages) = (Variables::new(), Vec::new());
    while let Some(line) = lines.next() {
        let mut words = line.split_whitespace();
        let instruction = words.next().unwrap_or_default().to_uppercase();
        let words: Vec<_> = words.collect();
        let (options, operands) = words.split_at(words.iter().take_while(|word| word.starts_with("--")).count());
        let source = match (instruction.as_str(), operands) {
            ("FROM", [image, ..]) => Some(*image),
            // Only those before the first stage apply to `FROM`.
            ("ARG", _) if stages.is_empty() => {
                arguments.extend(operands.iter().filter_map(|word| assignment(word)));
                None
            }
            _ => None,
        };
        // `COPY --from=IMAGE` and `RUN --mount=type=bind,from=IMAGE`.
        let parts = options.iter().flat_map(|option| option.trim_start_matches("--mount=").split(','));
        let sources =
            source.into_iter().chain(parts.filter_map(|part| part.trim_start_matches('-').strip_prefix("from=")));
        let is_pulled =
            |name: &String| name != "scratch" && name.parse::<u32>().is_err() && !stages.contains(&name.to_lowercase());
        images.extend(sources.map(|source| expand(source.trim_matches('"'), &arguments)).filter(is_pulled));
        if source.is_some() {
            stages.push(operands.get(2).unwrap_or(&"").to_lowercase());
        }
        // The lines of a here-document are no instructions.
        let ends = operands.iter().filter_map(|word| Some(word.split_once("<<")?.1.trim_matches(['-', '"', '\''])));
        for end in ends.filter(|end| end.starts_with(char::is_alphabetic)) {
            lines.find(|line| line.trim() == end);
        }
    }
    images.into_iter().map(Mention::Image).collect()
}
