//! Generates `docs/reference/commands.md` from the definition of the command line.

use clap::{Arg, Command, CommandFactory as _};
use roadstead_proto::text::list;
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

## Common options

The commands that manage a running server share these options:
";

/// An earlier command's options are referred to, and not repeated, if a command has at least this many of them.
const REFERRED_OPTIONS_MIN: usize = 3;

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

fn arguments(command: &Command) -> Vec<&Arg> {
    command.get_arguments().filter(|argument| !argument.is_hide_set() && argument.get_id() != "help").collect()
}

fn table(arguments: &[&Arg]) -> String {
    if arguments.is_empty() {
        return String::new();
    }
    TABLE.to_owned() + &arguments.iter().copied().map(argument_row).collect::<String>()
}

/// Whether `argument` is an option that `others` has too, with the same meaning.
fn is_among(argument: &Arg, others: &[&Arg]) -> bool {
    !argument.is_positional() && others.iter().any(|other| argument_row(other) == argument_row(argument))
}

fn names(options: &[&Arg]) -> String {
    list(&options.iter().map(|option| format!("`--{}`", option.get_long().unwrap())).collect::<Vec<_>>())
}

/// Writes the sections of commands, and describes a repeated option only once.
struct Sections<'a> {
    /// The options of all commands that manage a server, which no section mentions.
    connection: Vec<&'a Arg>,
    /// The options that many commands have, which a section only names.
    common: Vec<&'a Arg>,
    /// Each command that has been written, with the arguments in its table.
    written: Vec<(String, Vec<&'a Arg>)>,
}

impl<'a> Sections<'a> {
    /// The sections of all commands below `parent`, whose full name is `parent_name`.
    fn below(&mut self, parent: &'a Command, parent_name: &str) -> String {
        let mut commands: Vec<_> = parent.get_subcommands().collect();
        commands.retain(|command| !command.is_hide_set() && command.get_name() != "help");
        commands.sort_by_key(|command| command.get_name());

        let mut text = String::new();
        for command in commands {
            let name = format!("{parent_name} {}", command.get_name());
            let level = "#".repeat(name.split(' ').count());
            text += &format!("\n{level} {name}\n\n{}.\n", command.get_about().unwrap());

            let mut own = arguments(command);
            if command.has_subcommands() {
                text += &self.below(command, &name);
            } else if own.iter().any(|argument| argument.get_id() == "check_config") {
                let others = ["config", "check_config", "check_storage", "upstreams", "restore", "start_afresh"];
                own.retain(|argument| others.contains(&argument.get_id().as_str()));
                text += "\nIt accepts [the server settings](configuration.md).\n";
                text += &self.describe(name, own);
            } else {
                text += &self.describe(name, own);
            }
        }
        text
    }

    /// A table of a command's own arguments, and a sentence that says where the others are described.
    fn describe(&mut self, name: String, mut own: Vec<&'a Arg>) -> String {
        own.retain(|argument| !is_among(argument, &self.connection));
        let common: Vec<_> = own.extract_if(.., |argument| is_among(argument, &self.common)).collect();

        let mut references = Vec::new();
        for (earlier, described) in &self.written {
            if own.iter().filter(|argument| is_among(argument, described)).count() >= REFERRED_OPTIONS_MIN {
                let same: Vec<_> = own.extract_if(.., |argument| is_among(argument, described)).collect();
                references.push(format!("{} as in [`{earlier}`](#{})", names(&same), earlier.replace(' ', "-")));
            }
        }
        if !common.is_empty() {
            references.push(format!("{} ([common](#common-options))", names(&common)));
        }

        let mut text = table(&own);
        if !references.is_empty() {
            let label = if own.is_empty() { "Options" } else { "More options" };
            text += &format!("\n{label}: {}.\n", references.join("; "));
        }
        self.written.push((name, own));
        text
    }
}

#[test]
fn the_reference_pages_are_current() {
    let mut program = CommandLine::command();
    program.build();
    let arguments_of =
        |noun: &str, verb: &str| arguments(program.find_subcommand(noun).unwrap().find_subcommand(verb).unwrap());

    // The first command has no options of its own, and the second has only those that many others have.
    let connection = arguments_of("group", "list");
    let mut common = arguments_of("team", "delete");
    common.retain(|argument| !argument.is_positional() && !is_among(argument, &connection));

    let mut page = format!("{INTRODUCTION}{}", table(&connection));
    page += &format!("\nMany commands also accept these, and name them as common options:\n{}", table(&common));
    page += &Sections { connection, common, written: Vec::new() }.below(&program, "roadstead");
    assert_generated("reference/commands", &page);
}
