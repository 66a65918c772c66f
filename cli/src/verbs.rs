//! The verbs that all nouns share, their synonyms, `gh`'s `auth` commands, and `--yes`.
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

/// The verbs of `gh auth`, each with the command that it means here. No help text mentions them.
pub(crate) const AUTH_VERBS: [(&str, &str); 3] = [("status", "whoami"), ("login", "login"), ("logout", "logout")];

/// The commands that run a server, and never ask anything.
const SERVERS: [&str; 3] = ["serve", "gateway", "node"];

/// Adds the synonyms of each verb, and makes every command accept `--yes`. A script can then pass that flag without
/// knowing which commands may ask for a confirmation.
pub(crate) fn with_synonyms(program: Command) -> Command {
    program.mut_subcommands(|command| if SERVERS.contains(&command.get_name()) { command } else { extend(command) })
}

/// Replaces `auth` and one of the [`AUTH_VERBS`] with the documented command.
pub(crate) fn translate_command(arguments: &mut Vec<OsString>) {
    if arguments.get(1).is_none_or(|noun| noun != "auth") {
        return;
    }

    let verb_position = verb_position(arguments);
    let Some(verb) = arguments.get(verb_position) else { return };
    let Some((_, command)) = AUTH_VERBS.into_iter().find(|(known, _)| verb.to_str() == Some(*known)) else { return };

    arguments.remove(verb_position);
    arguments[1] = command.into();
}

/// Skips the options between the noun and the verb, such as `--url URL`. All of them take a value, except `--json`.
fn verb_position(arguments: &[OsString]) -> usize {
    let mut position = 2;
    while let Some(word) = arguments.get(position).and_then(|word| word.to_str())
        && word.starts_with('-')
    {
        position += if word == "--json" || word.contains('=') { 1 } else { 2 };
    }
    position
}

/// Translates `--json`, as in `gh`, to `--output json`.
pub(crate) fn translate_json_flag(program: &Command, arguments: &mut [OsString]) {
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
