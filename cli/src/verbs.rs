//! The verbs that all nouns share, their synonyms, and `--yes`.
//!
//! Commands declare only their own verb. Deriving the rest from the command tree keeps the nouns consistent.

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

fn extend(command: Command) -> Command {
    let synonyms = SYNONYMS.iter().filter(|(verb, _)| *verb == command.get_name());
    let synonyms: Vec<&'static str> = synonyms.flat_map(|(_, synonyms)| synonyms.iter().copied()).collect();
    let command = command.aliases(synonyms).mut_subcommands(extend);

    if command.is_subcommand_required_set() || command.get_arguments().any(|argument| argument.get_id() == "yes") {
        return command;
    }
    command.arg(Arg::new("yes").long("yes").short('y').action(ArgAction::SetTrue).hide(true))
}
