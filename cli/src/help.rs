//! Generates the list of commands in `roadstead --help`. clap cannot group subcommands under headings, so it is done
//! here.

use std::fmt::Write as _;

use clap::Command;

/// Every visible command, with the everyday ones first.
pub(crate) const GROUPS: [(&str, &[&str]); 6] = [
    ("Everyday commands", &["serve", "status", "ui", "image", "why", "doctor"]),
    ("Set up clients", &["login", "logout", "whoami", "client-config"]),
    (
        "Configure",
        &[
            "registry", "upstream", "rule", "check", "tag", "verdict", "group", "team", "webhook", "token", "sign-in",
            "apply", "export",
        ],
    ),
    ("Reports", &["usage", "adoption", "audit"]),
    ("Operate", &["backup", "cache", "warm-up", "cleanup-policy", "key", "gateway", "node", "cluster", "tls"]),
    ("Integrate", &["terraform-provider", "kubernetes", "healthcheck", "completion"]),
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
