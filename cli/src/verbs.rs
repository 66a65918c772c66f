//! The verbs that all nouns share, their synonyms, and `--yes`.
//!
//! Commands declare only their own verb. Deriving the rest from the command tree keeps the nouns consistent.

use std::ffi::OsString;

use clap::{Arg, ArgAction, Command};

/// Each verb with the words that are accepted in its place.
const SYNONYMS: [(&str, &[&str]); 7] = [
    ("list", &["ls"]),
    ("show", &["view", "get", "describe"]),
    ("create", &["add"]),
    ("update", &["edit", "set"]),
    ("delete", &["remove", "rm"]),
    // Tokens are revoked, and the members of a cluster are removed.
    ("revoke", &["delete", "remove", "rm"]),
    ("remove", &["delete", "rm"]),
];

/// The commands that run a server, and never ask anything.
const SERVERS: [&str; 3] = ["serve", "gateway", "node"];

/// Adds the synonyms of each verb, and makes every command accept `--yes`. A script can then pass that flag without
/// knowing which commands may ask for a confirmation.
pub(crate) fn with_synonyms(program: Command) -> Command {
    program.mut_subcommands(|command| if SERVERS.contains(&command.get_name()) { command } else { extend(command) })
}

/// Translates the spellings of `gh` that cannot be declared as aliases: `auth status|login|logout` and `--json`.
pub(crate) fn translate_gh_spellings(program: &Command, arguments: &mut Vec<OsString>) {
    let word = |index: usize| arguments.get(index).and_then(|word| word.to_str());
    let command = match (word(1), word(2)) {
        (Some("auth"), Some("status")) => Some("whoami"),
        (Some("auth"), Some("login")) => Some("login"),
        (Some("auth"), Some("logout")) => Some("logout"),
        _ => None,
    };
    if let Some(command) = command {
        arguments.remove(1);
        arguments[1] = command.into();
    }

    let noun = arguments.get(1).and_then(|name| program.find_subcommand(name));
    if !noun.is_some_and(|noun| noun.get_arguments().any(|argument| argument.get_long() == Some("output"))) {
        return;
    }
    // The words after `--` belong to another program.
    let end = arguments.iter().position(|word| word == "--").unwrap_or(arguments.len());
    if let Some(index) = arguments[..end].iter().position(|word| word == "--json") {
        arguments[index] = "--output=json".into();
    }
}

fn extend(command: Command) -> Command {
    let synonyms = SYNONYMS.iter().filter(|(verb, _)| *verb == command.get_name());
    let synonyms: Vec<&'static str> = synonyms.flat_map(|(_, synonyms)| synonyms.iter().copied()).collect();
    let command = command.aliases(synonyms).mut_subcommands(extend);

    if command.is_subcommand_required_set() || command.get_arguments().any(|argument| argument.get_id() == "yes") {
        return command;
    }
    command.arg(Arg::new("yes").long("yes").short('y').action(ArgAction::SetTrue).hide(true))
}
