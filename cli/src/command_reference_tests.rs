//! Generates `docs/reference/commands.md` from the definition of the command line.

use clap::{Arg, Command, CommandFactory as _};
use roadstead_testkit::documentation::{assert_generated, row};

use super::CommandLine;

const INTRODUCTION: &str = "# Commands

This page lists every `roadstead` command and its options. For longer explanations, run `roadstead help COMMAND`.

Most commands consist of a noun and a verb, as in `roadstead upstream list`. The common verbs have synonyms: `list`
(`ls`), `show` (`view`, `get`, `describe`), `create` (`add`), `update` (`edit`, `set`) and `delete` (`remove`, `rm`).
Every command that changes something accepts `--yes`, which skips its confirmation prompt. `--json` is
short for `--output json`.

Tables have the most useful columns, with short digests and relative times. For all fields and their full values, use
`--json`.

The exit code is 0 on success, 1 on failure, and 64 if the command line or the configuration is invalid.

The commands that manage a running server share these options:
";

const TABLE: &str = "\n| Argument | Meaning |\n|---|---|\n";

fn argument_row(argument: &Arg) -> String {
    let mut meaning = argument.get_help().map(ToString::to_string).unwrap_or_default();
    if argument.get_action().takes_values() {
        let values: Vec<_> = argument.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect();
        if !values.is_empty() {
            meaning += &format!(" [values: {}]", values.join(", "));
        }
        for default in argument.get_default_values() {
            meaning += &format!(" [default: {}]", default.display());
        }
    }
    if let Some(variable) = argument.get_env() {
        meaning += &format!(" [variable: `{}`]", variable.display());
    }
    row(&[&format!("`{argument}`"), &meaning])
}

fn rows(command: &Command) -> impl Iterator<Item = String> {
    command.get_arguments().filter(|argument| !argument.is_hide_set() && argument.get_id() != "help").map(argument_row)
}

/// The sections of all commands below `parent`, without the `shared` rows.
fn sections(parent: &Command, heading: &str, shared: &[String]) -> String {
    let mut commands: Vec<_> = parent.get_subcommands().collect();
    commands.retain(|command| !command.is_hide_set() && command.get_name() != "help");
    commands.sort_by_key(|command| command.get_name());
    let mut text = String::new();
    for command in commands {
        let heading = format!("#{heading} {}", command.get_name());
        text += &format!("\n{heading}\n\n{}.\n", command.get_about().unwrap());
        let own: String = rows(command).filter(|row| !shared.contains(row)).collect();
        if command.has_subcommands() {
            text += &sections(command, &heading, shared);
        } else if command.get_arguments().any(|argument| argument.get_id() == "check_config") {
            text += "\nIt accepts [the server settings](configuration.md) and these options:\n";
            let others = command.get_arguments().filter(|argument| {
                ["config", "check_config", "check_storage", "upstreams", "restore", "start_afresh"]
                    .contains(&argument.get_id().as_str())
            });
            text += &format!("{TABLE}{}", others.map(argument_row).collect::<String>());
        } else if !own.is_empty() {
            text += &format!("{TABLE}{own}");
        }
    }
    text
}

#[test]
fn the_reference_pages_are_current() {
    let mut program = CommandLine::command();
    program.build();
    // This command has no options of its own.
    let shared: Vec<_> = rows(program.find_subcommand("group").unwrap().find_subcommand("list").unwrap()).collect();
    let page = format!("{INTRODUCTION}{TABLE}{}{}", shared.concat(), sections(&program, "# roadstead", &shared));
    assert_generated("reference/commands", &page);
}
