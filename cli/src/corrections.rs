//! Answers a wrong guess at a command with the command that the user probably meant.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use roadstead_proto::text::shell_word;

use crate::verbs;

const RULE_SYNTAX: &str = "\
A rule is a single quoted argument: 'ACTION IMAGE [in REGISTRY] [from DATE] [until DATE] [for TEAM]'. For example:

  roadstead rule create 'deny quay.io/**'
  roadstead rule create 'replace bitnami/** with bitnamilegacy/**'
  roadstead rule create 'cooldown ** 3d for shop'

Run `roadstead rule create --help` to see all actions.";

/// Replaces clap's error if there is better advice. clap suggests whatever is spelt similarly, even if it does
/// something else.
pub(crate) fn corrected(error: clap::Error, program: &Command, arguments: &[OsString]) -> clap::Error {
    let words: Vec<String> = arguments.iter().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    match advice(&error, program, &words) {
        Some(advice) => clap::Error::raw(error.kind(), format!("{advice}\n")),
        None => error,
    }
}

fn advice(error: &clap::Error, program: &Command, words: &[String]) -> Option<String> {
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    let unknown_verb = context(ContextKind::InvalidSubcommand).filter(|_| error.kind() == ErrorKind::InvalidSubcommand);
    let guess = Guess::new(program, words, unknown_verb);
    if let Some(verb) = unknown_verb {
        return guess.unknown_subcommand(verb);
    }

    let argument = context(ContextKind::InvalidArg).unwrap_or_default();
    let is_unknown = error.kind() == ErrorKind::UnknownArgument;
    let is_about_rule = is_unknown
        || error.kind() == ErrorKind::MissingRequiredArgument
        || (error.kind() == ErrorKind::ValueValidation && ["<RULE>", "[NEW]"].contains(&argument));

    let advice = match (guess.path.as_str(), argument) {
        ("upstream delete", "--registry") if is_unknown => format!(
            "To remove the upstream from one registry, run:\n\n  roadstead upstream unlink {} --registry {}",
            word_or(guess.operands().next(), "UPSTREAM"),
            word_or(guess.value_of("--registry"), "REGISTRY")
        ),
        ("team update", "--add" | "--add-member") if is_unknown => guess.change_member("add-member", argument),
        ("team update", "--remove" | "--remove-member") if is_unknown => guess.change_member("remove-member", argument),
        ("image list", "--held") if is_unknown => {
            "To list the withheld images, run:\n\n  roadstead image withheld".to_owned()
        }
        ("rule create" | "rule try" | "rule update", _) if is_about_rule => RULE_SYNTAX.to_owned(),
        _ => return None,
    };

    // The first paragraph says what is wrong. The others are clap's tip and the usage.
    let message = error.to_string();
    let problem = message.trim_start_matches("error: ").split("\n\n").next()?;
    Some(format!("{problem}\n\n{advice}"))
}

/// A command line that clap has rejected.
struct Guess<'a> {
    /// The innermost command that was recognised.
    command: &'a Command,
    /// Its documented spelling, such as `upstream delete`.
    path: String,
    /// The words after the verb, whether or not the verb was recognised.
    rest: &'a [String],
}

impl<'a> Guess<'a> {
    fn new(program: &'a Command, words: &'a [String], unknown_verb: Option<&str>) -> Self {
        let mut command = program;
        let mut path = Vec::new();
        let mut rest = words;
        for (index, word) in words.iter().enumerate() {
            if let Some(subcommand) = command.find_subcommand(word) {
                command = subcommand;
                path.push(subcommand.get_name());
                rest = &words[index + 1..];
            } else if unknown_verb == Some(word.as_str()) {
                rest = &words[index + 1..];
                break;
            }
        }
        Self { command, path: path.join(" "), rest }
    }

    /// The words between the verb and the first option.
    fn operands(&self) -> impl Iterator<Item = &str> {
        self.rest.iter().map(String::as_str).take_while(|word| !word.starts_with('-'))
    }

    fn value_of(&self, option: &str) -> Option<&str> {
        let separate = self.rest.windows(2).find(|pair| pair[0] == option).map(|pair| pair[1].as_str());
        separate.or_else(|| self.rest.iter().find_map(|word| word.strip_prefix(option)?.strip_prefix('=')))
    }

    fn unknown_subcommand(&self, verb: &str) -> Option<String> {
        if self.path.is_empty() {
            return unknown_noun(self.command, verb);
        }
        if !self.command.has_subcommands() {
            return None;
        }

        let tip = match (self.path.as_str(), verb) {
            ("registry", "add-upstream" | "link") => self.change_link("link"),
            ("registry", "remove-upstream" | "unlink") => self.change_link("unlink"),
            ("image", "rollback" | "roll-back") => self.change_image("roll a tag back", "pin --reason TEXT"),
            ("image", "block") => self.change_image("block an image", "recall --reason TEXT"),
            ("image", "unrecall" | "unblock") => self.change_image("undo a recall", "recall --undo"),
            ("cache", "warm") => self.change_image("download an image now", "warm"),
            _ => String::new(),
        };
        let visible = self.command.get_subcommands().filter(|command| !command.is_hide_set());
        let verbs: Vec<&str> = visible.map(Command::get_name).collect();
        Some(format!(
            "unrecognized subcommand '{verb}'\n\n{tip}The subcommands of `roadstead {path}` are: {}.\n\
             Run `roadstead {path} --help` to see what they do.",
            verbs.join(", "),
            path = self.path
        ))
    }

    fn change_link(&self, verb: &str) -> String {
        let mut operands = self.operands();
        let registry = word_or(self.value_of("--registry").or_else(|| operands.next()), "REGISTRY");
        let upstream = word_or(self.value_of("--upstream").or_else(|| operands.next()), "UPSTREAM");
        format!("To {verb} an upstream, run:\n\n  roadstead upstream {verb} {upstream} --registry {registry}\n\n")
    }

    fn change_image(&self, purpose: &str, command: &str) -> String {
        format!("To {purpose}, run:\n\n  roadstead image {command} {}\n\n", word_or(self.operands().next(), "IMAGE"))
    }

    fn change_member(&self, verb: &str, option: &str) -> String {
        let group = self.value_of("--group").map(|group| format!(" --group {}", shell_word(group)));
        format!(
            "To change one member and keep the others, run:\n\n  roadstead team {verb} {} {}{}",
            word_or(self.operands().next(), "TEAM"),
            word_or(self.value_of(option), "PATTERN"),
            group.unwrap_or_default()
        )
    }
}

/// Advice for `auth`, or for a verb whose noun is missing. For any other word, a similar spelling is a good tip.
fn unknown_noun(program: &Command, word: &str) -> Option<String> {
    let commands: Vec<String> = if word == "auth" {
        verbs::AUTH_VERBS.map(|(_, command)| command.to_owned()).into()
    } else {
        let nouns = program.get_subcommands().filter(|noun| noun.find_subcommand(word).is_some());
        nouns.map(|noun| format!("{} {word}", noun.get_name())).collect()
    };
    if commands.is_empty() {
        return None;
    }
    Some(format!(
        "unrecognized subcommand '{word}'\n\nDid you mean:\n\n  roadstead {}",
        commands.join("\n  roadstead ")
    ))
}

fn word_or(word: Option<&str>, placeholder: &str) -> String {
    word.map_or_else(|| placeholder.to_owned(), shell_word)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(line: &str) -> String {
        crate::command::parse(format!("roadstead {line}").split(' ').map(OsString::from)).unwrap_err().to_string()
    }

    #[test]
    fn an_unknown_subcommand_lists_the_valid_ones() {
        let message = error("team add-user shop");
        assert!(message.contains("are: list, show, create, update, add-member, remove-member, delete."), "{message}");
        assert!(!message.contains("similar"), "{message}");
    }

    #[test]
    fn a_wrong_guess_names_the_right_command() {
        for (guess, command) in [
            ("registry add-upstream ci hub", "upstream link hub --registry ci"),
            ("registry link ci --upstream=hub", "upstream link hub --registry ci"),
            ("registry remove-upstream ci hub", "upstream unlink hub --registry ci"),
            ("registry unlink", "upstream unlink UPSTREAM --registry REGISTRY"),
            ("upstream remove hub --registry ci", "upstream unlink hub --registry ci"),
            ("team edit shop --add acme/*", "team add-member shop 'acme/*'"),
            ("team update shop --remove a --group b", "team remove-member shop a --group b"),
            ("image list --held", "image withheld"),
            ("image rollback node:22", "image pin --reason TEXT node:22"),
            ("image unblock node:22", "image recall --undo node:22"),
            ("cache warm node:22", "image warm node:22"),
            ("recall node:22", "image recall"),
            ("auth --help", "login"),
            ("help tls", "cluster tls"),
        ] {
            let message = error(guess);
            assert!(message.contains(&format!("\n  roadstead {command}\n")), "{guess}: {message}");
            assert!(!message.contains("tip:") && !message.contains("Usage:"), "{guess}: {message}");
        }
    }

    #[test]
    fn a_malformed_rule_is_answered_with_the_syntax() {
        for guess in ["rule create --deny a", "rule add deny a", "rule create block", "rule try", "rule update 1 a"] {
            assert!(error(guess).contains(RULE_SYNTAX), "{guess}: {}", error(guess));
        }
    }
}
