//! The management commands, which use the API of a running server.
//!
//! A command reads and validates its local input before it calls the server: flags, files, variables and standard
//! input. Results go to standard output, progress to standard error.

mod audit_search;
mod commands;
mod confirmation;
mod consent;
mod coverage;
mod error;
mod find;
mod machines;
mod names;
mod output;
mod password;
mod runtimes;
mod shared_upstreams;
mod upstream_failure;
mod upstream_password;
mod url_flag;

use std::cell::Cell;
use std::ffi::OsString;

pub use commands::login::credential_helper;
use commands::{
    apply, audit, backup, cache, check, client_config, doctor, export, group, image, key, login, registry, rule,
    sign_in, status, team, token, upstream, usage, webhook, whoami, why,
};
pub use error::{AlreadyReported, exit_code};
use output::CommandOutput;
use roadstead_cli_common::api::Api;
use roadstead_cli_common::connection::{CA_VARIABLE, Connection, ServerAccess};
use roadstead_cli_common::exit::print;
use roadstead_cli_common::implied_server;
use runtimes::Machine;
pub use runtimes::hosts_toml;

/// The end of the long help text of every command.
const AFTER_LONG_HELP: &str = "\
Environment:
  ROADSTEAD_URL    same as --url
  ROADSTEAD_TOKEN  the token; for a server on this machine, it defaults to the contents of
                   ./roadstead-data/admin-token
  ROADSTEAD_CA     same as --ca

Exit codes: 0 success; 1 failure; 64 invalid command line, file or environment.";

/// The management commands, as parsed from the command line.
#[derive(Debug, clap::Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one")]
pub enum Command {
    /// Show what needs attention, recent pulls and the registries
    #[command(long_about = status::LONG_ABOUT)]
    Status(WithFlags<NoFlags>),
    /// Print a sign-in link for the web interface
    Ui(WithFlags<NoFlags>),
    /// Inspect images, see who pulled them, and recall, roll back or release them
    Image(WithSubcommand<image::Command>),
    /// Show the audit log of pulls and changes
    #[command(long_about = audit::LONG_ABOUT)]
    Audit(WithFlags<audit::Flags>),
    /// Manage groups, which isolate tenants from each other
    #[command(long_about = group::LONG_ABOUT)]
    Group(WithSubcommand<group::Command>),
    /// Manage teams, the sets of projects and tokens that reports and rules use
    #[command(long_about = team::LONG_ABOUT)]
    Team(WithSubcommand<team::Command>),
    /// Manage virtual registries
    Registry(WithSubcommand<registry::Command>),
    /// Manage upstreams, the registries that images come from
    Upstream(WithSubcommand<upstream::Command>),
    /// Manage rules that warn about, replace, deny or hold images
    Rule(WithSubcommand<rule::Command>),
    /// Run checks such as cosign or a scanner, and list their results
    Check(WithSubcommand<check::Command>),
    /// Manage webhooks, which receive notices about images in use
    Webhook(WithSubcommand<webhook::Command>),
    /// Create, show, rotate and revoke tokens
    Token(WithSubcommand<token::Command>),
    /// Let CI jobs, pods and people sign in with their own identity
    SignIn(WithSubcommand<sign_in::Command>),
    /// Create and list backups of the metadata
    #[command(long_about = backup::LONG_ABOUT)]
    Backup(WithFlags<backup::Flags>),
    /// Manage encryption keys and token signing keys
    Key(WithSubcommand<key::Command>),
    /// Inspect and verify the cache, and schedule warm-ups and cleanups
    Cache(WithSubcommand<cache::Command>),
    /// Find out why a pull failed or was slow
    #[command(long_about = why::LONG_ABOUT)]
    Why(WithFlags<why::Flags>),
    /// Report on savings, pull limits and the adoption of hardened images
    Usage(WithSubcommand<usage::Command>),
    /// Apply a configuration file
    #[command(long_about = apply::LONG_ABOUT)]
    Apply(WithFlags<apply::Flags>),
    /// Print the configuration as a file for `apply`, or as Terraform code
    Export(WithFlags<export::Flags>),
    /// Configure Docker, containerd, podman or another client to pull through the server
    #[command(long_about = client_config::LONG_ABOUT)]
    ClientConfig(WithFlags<client_config::Flags>),
    /// Sign in to the server, so that docker, podman, buildah and skopeo can pull from it
    #[command(long_about = login::LONG_ABOUT)]
    Login(WithFlags<NoFlags>),
    /// Remove the saved login for the server
    Logout(WithFlags<NoFlags>),
    /// Show who you are signed in as, and your role
    Whoami(WithFlags<NoFlags>),
    /// Check a server, and whether this machine's docker, containerd and podman pull through it
    #[command(long_about = doctor::LONG_ABOUT)]
    Doctor(WithFlags<doctor::Flags>),
}

// A command with subcommands. Not a doc comment: clap would print it.
#[derive(Debug, clap::Args)]
#[command(after_long_help = AFTER_LONG_HELP)]
pub struct WithSubcommand<C: clap::Subcommand> {
    #[command(flatten)]
    access: ServerAccess,
    #[command(subcommand)]
    command: C,
}

// A command without subcommands.
#[derive(Debug, clap::Args)]
#[command(after_long_help = AFTER_LONG_HELP)]
pub struct WithFlags<F: clap::Args> {
    // These come first, because clap keeps the heading of `access` for all later options.
    #[command(flatten)]
    flags: F,
    #[command(flatten)]
    access: ServerAccess,
}

#[derive(Debug, clap::Args)]
pub struct NoFlags {}

impl Command {
    fn access(&self) -> &ServerAccess {
        match self {
            Self::Status(WithFlags { access, .. })
            | Self::Ui(WithFlags { access, .. })
            | Self::Image(WithSubcommand { access, .. })
            | Self::Audit(WithFlags { access, .. })
            | Self::Group(WithSubcommand { access, .. })
            | Self::Team(WithSubcommand { access, .. })
            | Self::Registry(WithSubcommand { access, .. })
            | Self::Upstream(WithSubcommand { access, .. })
            | Self::Rule(WithSubcommand { access, .. })
            | Self::Check(WithSubcommand { access, .. })
            | Self::Webhook(WithSubcommand { access, .. })
            | Self::Token(WithSubcommand { access, .. })
            | Self::SignIn(WithSubcommand { access, .. })
            | Self::Backup(WithFlags { access, .. })
            | Self::Key(WithSubcommand { access, .. })
            | Self::Cache(WithSubcommand { access, .. })
            | Self::Why(WithFlags { access, .. })
            | Self::Usage(WithSubcommand { access, .. })
            | Self::Apply(WithFlags { access, .. })
            | Self::Export(WithFlags { access, .. })
            | Self::ClientConfig(WithFlags { access, .. })
            | Self::Login(WithFlags { access, .. })
            | Self::Logout(WithFlags { access, .. })
            | Self::Whoami(WithFlags { access, .. })
            | Self::Doctor(WithFlags { access, .. }) => access,
        }
    }
}

/// Executes the command and prints the result.
#[tokio::main(flavor = "current_thread")]
pub async fn run(command: Command, variable: impl Fn(&str) -> Option<OsString>) -> anyhow::Result<()> {
    let access = command.access().clone();
    let remembered = access.of_last_login(&variable);
    let server = remembered.as_ref().unwrap_or(&access);
    if let Some(url) = remembered.as_ref().and_then(|access| access.url.clone()) {
        implied_server::set(url);
    }

    let api = || -> anyhow::Result<Api> { Ok(Api::new(Connection::find(server.clone(), &variable)?)?) };
    let ca_of = |access: &ServerAccess| {
        access.ca.clone().or_else(|| variable(CA_VARIABLE).filter(|path| !path.is_empty()).map(Into::into))
    };
    let authorities = ca_of(server);

    // What `client-config install` has stored, unless the flags or the environment name a server or a token.
    let installed = || {
        if !access.is_unset(&variable) {
            return Ok(None);
        }
        client_config::installed::connection(&variable, ca_of(&access).as_deref())
    };
    // A failed pull leads to `status`, `why` and `image explain`, often on a runner that has only the installed token.
    let own_or_installed_api = || -> anyhow::Result<Api> {
        let own = Connection::find(server.clone(), &variable)?;
        let installed = if own.token.is_none() && remembered.is_none() { installed()? } else { None };
        Ok(Api::new(installed.unwrap_or(own))?)
    };

    let unprinted = Cell::new(None);
    let say = |output: CommandOutput| {
        if let Err(error) = print(&output.shown(access.output)) {
            unprinted.set(Some(error));
        }
        eprint!("{}", output.remarks(access.output));
    };

    match command {
        Command::Status(_) => status::run(&own_or_installed_api()?, say).await?,
        Command::Ui(_) => say(login::ui::run(&api()?).await?),
        Command::Image(WithSubcommand { command, .. }) => {
            image::run(&own_or_installed_api()?, command, access.output, say).await?;
        }
        Command::Audit(WithFlags { flags, .. }) => audit::run(&api()?, flags, access.output, say).await?,
        Command::Group(WithSubcommand { command, .. }) => say(group::run(&api()?, command).await?),
        Command::Team(WithSubcommand { command, .. }) => say(team::run(&api()?, command).await?),
        Command::Registry(WithSubcommand { command, .. }) => say(registry::run(&api()?, command).await?),
        Command::Upstream(WithSubcommand { command, .. }) => {
            upstream::check_url_flag(&command, &access, &variable)?;
            upstream::run(&api()?, command, &variable, say).await?;
        }
        Command::Rule(WithSubcommand { command, .. }) => say(rule::run(&api()?, command).await?),
        Command::Check(WithSubcommand { command, .. }) => {
            say(check::run(&api()?, command, authorities.as_deref()).await?);
        }
        Command::Webhook(WithSubcommand { command, .. }) => {
            webhook::check_url_flag(&command, &access, &variable)?;
            say(webhook::run(&api()?, command).await?);
        }
        Command::Token(WithSubcommand { command, .. }) => token::run(&api()?, command, say).await?,
        Command::SignIn(WithSubcommand { command, .. }) => say(sign_in::run(&api()?, command).await?),
        Command::Backup(WithFlags { flags, .. }) => say(backup::run(&api()?, flags).await?),
        Command::Key(WithSubcommand { command, .. }) => say(key::run(&api()?, command).await?),
        Command::Cache(WithSubcommand { command, .. }) => cache::run(&api()?, command, say).await?,
        Command::Why(WithFlags { flags, .. }) => {
            why::run(&own_or_installed_api()?, flags, &Machine::from_environment(&variable), say).await?;
        }
        Command::Usage(WithSubcommand { command, .. }) => say(usage::run(&api()?, command).await?),
        Command::Apply(WithFlags { flags, .. }) => apply::run(&api()?, flags, &variable, say).await?,
        Command::Export(WithFlags { flags, .. }) => say(export::run(&api()?, &flags).await?),
        Command::ClientConfig(WithFlags { flags, .. }) => {
            client_config::run(api, flags, authorities.as_deref(), &variable, say).await?;
        }
        Command::Login(_) => say(login::run(&access, &variable).await?),
        Command::Logout(_) => say(login::logout(server, &variable)?),
        Command::Whoami(_) => say(whoami::run(&api()?).await?),
        Command::Doctor(WithFlags { flags, .. }) => {
            // `doctor` checks this machine, so it prefers the installed token to a saved login.
            let api = match installed()? {
                Some(connection) => Api::new(connection)?,
                None => api()?,
            };
            doctor::run(&api, flags, &Machine::from_environment(&variable), say).await?;
        }
    }

    unprinted.take().map_or(Ok(()), |error| Err(error.into()))
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Subcommand as _};

    use super::*;

    /// Every command has the options for server address and token. If a command had its own option of the same name,
    /// the token would be sent to that address.
    #[test]
    fn no_command_has_an_option_of_the_name_of_the_servers() {
        fn check(command: &clap::Command, of_server: &[String]) {
            for argument in command.get_arguments().filter(|argument| !argument.is_global_set()) {
                let id = argument.get_id().as_str();
                assert!(!of_server.iter().any(|other| other == id), "{}: {id}", command.get_name());
            }
            for command in command.get_subcommands() {
                check(command, of_server);
            }
        }
        let access = ServerAccess::augment_args(clap::Command::new("access"));
        let of_server: Vec<String> = access.get_arguments().map(|argument| argument.get_id().to_string()).collect();
        assert!(of_server.contains(&"url".to_owned()), "{of_server:?}");
        check(&Command::augment_subcommands(clap::Command::new("roadstead")), &of_server);
    }
}
