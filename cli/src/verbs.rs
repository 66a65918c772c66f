//! The verbs that all nouns share, their synonyms, other spellings of whole commands, and `--yes`.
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

/// Spellings that cannot be declared as aliases, each with the documented command. No help text mentions them.
const TRANSLATIONS: &[(&str, &str)] = &[
    // As in `gh`.
    ("auth status", "whoami"),
    ("auth login", "login"),
    ("auth logout", "logout"),
    // Former names, which scripts may still use.
    ("tag history|show|view|list", "image history"),
    ("tag pin", "image pin"),
    ("tag unpin", "image unpin"),
    ("tag release", "image release"),
    ("tag accept", "image accept"),
    ("verdict list|ls", "image recall --list --with-releases"),
    ("verdict delete|undo|remove|rm", "image recall --undo --with-releases"),
    ("warm-up", "cache warm-up"),
    ("cleanup-policy", "cache cleanup-policy"),
    ("adoption", "usage adoption"),
    ("tls", "cluster tls"),
];

/// The commands that run a server, and never ask anything.
const SERVERS: [&str; 3] = ["serve", "gateway", "node"];

/// Adds the synonyms of each verb, and makes every command accept `--yes`. A script can then pass that flag without
/// knowing which commands may ask for a confirmation.
pub(crate) fn with_synonyms(program: Command) -> Command {
    program.mut_subcommands(|command| if SERVERS.contains(&command.get_name()) { command } else { extend(command) })
}

/// Replaces a spelling from [`TRANSLATIONS`] with the documented command.
pub(crate) fn translate_command(arguments: &mut Vec<OsString>) {
    let Some(noun) = arguments.get(1).and_then(|word| word.to_str()) else { return };
    let verb_position = verb_position(arguments);
    let verb = arguments.get(verb_position).and_then(|word| word.to_str()).unwrap_or_default();

    let translation = TRANSLATIONS.iter().find(|(spelling, _)| match spelling.split_once(' ') {
        Some((known_noun, known_verbs)) => known_noun == noun && known_verbs.split('|').any(|known| known == verb),
        None => *spelling == noun,
    });
    let Some((spelling, command)) = translation else { return };

    if spelling.contains(' ') {
        arguments.remove(verb_position);
    }
    arguments.splice(1..2, command.split(' ').map(OsString::from));
}

/// The documented commands that replace `noun`.
pub(crate) fn replacements(noun: &str) -> Vec<&'static str> {
    let translations = TRANSLATIONS.iter().filter(|(spelling, _)| spelling.split(' ').next() == Some(noun));
    translations.map(|(_, command)| *command).collect()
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
