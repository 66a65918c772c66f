//! Keeps second names for the same thing out of the help and the user documentation.

use clap::{Command, CommandFactory as _};
use roadstead_testkit::documentation::page;

use super::CommandLine;

/// Each retired term, and what to say instead.
const RETIRED: [(&str, &str); 7] = [
    ("cache validity", "TTL"),
    ("cache_validity", "ttl"),
    ("fresh until", "TTL"),
    ("pool", "runners, or token"),
    ("principal", "who"),
    ("stuck", "held"),
    ("verdict", "recall, or release"),
];

/// The terms of other products, and a field of the stored audit records.
const ALLOWED: [&str; 3] = ["service principal", "node pool", "`principal"];

/// The pages that need the names of the code or of earlier releases.
const EXEMPT: [&str; 2] = ["developers/", "running/backup-and-upgrade"];

fn retired_terms(place: &str, text: &str) -> Vec<String> {
    let text = ALLOWED.iter().fold(text.to_lowercase(), |text, allowed| text.replace(allowed, ""));
    let text = text.replace(|letter: char| !letter.is_alphanumeric() && letter != '_', " ");
    let words = format!(" {} ", text.split_whitespace().collect::<Vec<_>>().join(" "));

    RETIRED
        .iter()
        .filter(|(term, _)| words.contains(&format!(" {term} ")) || words.contains(&format!(" {term}s ")))
        .map(|(term, instead)| format!("{place}: replace `{term}` with {instead}"))
        .collect()
}

fn retired_terms_in_help(name: &str, command: &mut Command) -> Vec<String> {
    let mut found = retired_terms(name, &command.render_long_help().to_string());
    for subcommand in command.get_subcommands_mut().filter(|subcommand| !subcommand.is_hide_set()) {
        let name = format!("{name} {}", subcommand.get_name());
        found.extend(retired_terms_in_help(&name, subcommand));
    }
    found
}

#[test]
fn the_help_and_the_documentation_use_no_retired_term() {
    let mut found = retired_terms_in_help("roadstead", &mut CommandLine::command());

    let summary = page("SUMMARY").0;
    let pages = summary.lines().filter_map(|line| line.split_once("](")?.1.strip_suffix(".md)"));
    for name in pages.chain(["../README"]) {
        if !EXEMPT.iter().any(|exempt| name.starts_with(exempt)) {
            found.extend(retired_terms(name, &page(name).0));
        }
    }

    assert!(found.is_empty(), "{}", found.join("\n"));
}
