//! Generates the list of commands in `roadstead --help`. clap cannot group subcommands under headings, so it is done
//! here.

use std::fmt::Write as _;

use clap::Command;

/// The commands that people type, with the everyday ones first. The end of the help names those that only machines run.
pub(crate) const GROUPS: [(&str, &[&str]); 7] = [
    ("Everyday commands", &["serve", "status", "ui", "image", "why"]),
    ("Set up a machine", &["client-config", "doctor", "login", "logout", "whoami", "completion"]),
    ("Choose what is served", &["registry", "upstream", "rule", "check"]),
    ("Control access", &["token", "team", "sign-in", "group"]),
    ("Stay informed", &["usage", "audit", "webhook"]),
    ("Configure as code", &["apply", "export", "terraform-provider"]),
    ("Operate", &["cache", "backup", "key", "cluster"]),
];

pub(crate) fn grouped(program: Command) -> Command {
    let header = program.get_styles().get_header();
    let literal = program.get_styles().get_literal();
    let width = program.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);

    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "\n{header}{heading}:{header:#}");
        for name in names {
            let about = program.find_subcommand(name).and_then(Command::get_about).cloned().unwrap_or_default();
            let _ = writeln!(template, "  {literal}{name:<width$}{literal:#}  {about}");
        }
    }

    let _ = write!(template, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    program.help_template(template)
}

/// Leaves the options that only matter with several groups out of `-h`. `--help` still lists them.
pub(crate) fn without_group_options(command: Command) -> Command {
    command
        .mut_args(|argument| match argument.get_long() {
            Some("group" | "all-groups" | "open-shared-upstreams") => argument.hide_short_help(true),
            _ => argument,
        })
        .mut_subcommands(without_group_options)
}
