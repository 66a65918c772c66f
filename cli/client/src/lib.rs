//! The management commands, which use the API of a running server.
//!
//! A command runs in two phases. [`plan`] reads and validates everything local: flags, files, variables and standard input. [`run`]
//! then calls the server. Results go to standard output, progress to standard error.

mod commands;
mod error;
mod find;
mod names;
mod output;
mod password;
mod runtimes;
mod shared_upstreams;
mod upstream_failure;

use std::cell::Cell;
use std::ffi::OsString;

pub use commands::login::credential_helper;
use commands::{
    adoption, apply, audit, cache, client_config, doctor, export, group, image, key, login, registry, rule, status,
    tag, token, upstream, usage, why,
};
pub use error::{ClientError, PlanError};
use output::CommandOutput;
use roadstead_cli_common::api::Api;
use roadstead_cli_common::arguments::Format;
use roadstead_cli_common::connection::{Connection, ServerAccess, server_url};
use roadstead_cli_common::exit::print;
use roadstead_cli_common::saved_logins::Login;
pub use runtimes::containerd::hosts_toml;

/// The end of the help text of every command.
pub(crate) const AFTER_HELP: &str = "\
Environment:
  ROADSTEAD_URL    as --url
  ROADSTEAD_TOKEN  the token; default for a server on this machine: the content of
                   ./roadstead-data/admin-token
  ROADSTEAD_CA     as --ca

Exit codes: 0 success; 1 failure; 64 the command line, a file or the environment is invalid.";

/// The commands, as typed.
#[derive(Debug, clap::Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one")]
pub enum Command {
    /// Show the pulls of the last day, the registries, and the upstreams that fail
    #[command(after_help = AFTER_HELP)]
    Status(Flat<NoFlags>),
    /// Print a link that signs in to the web interface
    #[command(after_help = AFTER_HELP)]
    Ui(Flat<NoFlags>),
    /// List, explain, download and delete cached images
    #[command(after_help = AFTER_HELP)]
    Image(Of<image::Command>),
    /// The same as `image list`
    #[command(hide = true, after_help = AFTER_HELP)]
    Images(Flat<image::ListFlags>),
    /// Show who pulled and changed what
    #[command(long_about = audit::LONG_ABOUT, after_help = AFTER_HELP)]
    Audit(Flat<audit::Flags>),
    /// List, create and delete groups, which keep teams apart
    #[command(long_about = group::LONG_ABOUT, after_help = AFTER_HELP)]
    Group(Of<group::Command>),
    /// Create, show, change and delete virtual registries
    #[command(after_help = AFTER_HELP)]
    Registry(Of<registry::Command>),
    /// Create, show, change, test, order and delete upstreams
    #[command(after_help = AFTER_HELP)]
    Upstream(Of<upstream::Command>),
    /// Add, list, remove and try rules, which warn of images, or replace, refuse or hold them
    #[command(long_about = rule::LONG_ABOUT, after_help = AFTER_HELP)]
    Rule(Of<rule::Command>),
    /// Show the history of a tag, roll it back, or release a digest from its cooldown
    #[command(after_help = AFTER_HELP)]
    Tag(Of<tag::Command>),
    /// Show how many pulls use hardened images, and which teams and images are left
    #[command(long_about = adoption::LONG_ABOUT, after_help = AFTER_HELP)]
    Adoption(Flat<adoption::Flags>),
    /// Create, list and revoke tokens, and replace the admin token
    #[command(after_help = AFTER_HELP)]
    Token(Of<token::Command>),
    /// Manage the keys that encrypt secrets, and those that sign tokens
    #[command(after_help = AFTER_HELP)]
    Key(Of<key::Command>),
    /// Show the entries of the cache and their space, verify them, and collect garbage
    #[command(after_help = AFTER_HELP)]
    Cache(Of<cache::Command>),
    /// Find out why a pull failed or was slow, from what the client printed
    #[command(long_about = why::LONG_ABOUT, after_help = AFTER_HELP)]
    Why(Flat<why::Flags>),
    /// Show what the cache has saved, its use over time, who used a pull limit, and faults of upstreams
    #[command(after_help = AFTER_HELP)]
    Usage(Of<usage::Command>),
    /// Apply registries and upstreams from a file
    #[command(long_about = apply::LONG_ABOUT, after_help = AFTER_HELP)]
    Apply(Flat<apply::Flags>),
    /// Print registries and upstreams as a file for `apply`, or everything as Terraform code
    #[command(after_help = AFTER_HELP)]
    Export(Flat<export::Flags>),
    /// Print the configuration of a client, such as docker or containerd, for pulls through the server
    #[command(long_about = client_config::LONG_ABOUT, after_help = AFTER_HELP)]
    ClientConfig(Flat<client_config::Flags>),
    /// Sign in to the server, so that docker, podman, buildah and skopeo can pull from it
    #[command(long_about = login::LONG_ABOUT, after_help = AFTER_HELP)]
    Login(Flat<NoFlags>),
    /// Remove the login of the server
    #[command(after_help = AFTER_HELP)]
    Logout(Flat<NoFlags>),
    /// Check a server, and whether this machine's docker, containerd and podman pull through it
    #[command(long_about = doctor::LONG_ABOUT, after_help = AFTER_HELP)]
    Doctor(Flat<doctor::Flags>),
}

// A command with subcommands. Not a doc comment: clap would print it.
#[derive(Debug, clap::Args)]
pub struct Of<C: clap::Subcommand> {
    #[command(flatten)]
    access: ServerAccess,
    #[command(subcommand)]
    command: C,
}

// A command without subcommands.
#[derive(Debug, clap::Args)]
pub struct Flat<F: clap::Args> {
    #[command(flatten)]
    access: ServerAccess,
    #[command(flatten)]
    flags: F,
}

#[derive(Debug, clap::Args)]
pub struct NoFlags {}

/// The task, the server and the output format.
#[derive(Debug)]
pub struct Plan {
    connection: Connection,
    format: Format,
    task: Task,
}

/// All files and variables that the task needs have been read.
#[derive(Debug)]
enum Task {
    Status,
    Ui,
    Image(image::Command),
    Audit(audit::Flags),
    Group(group::Command),
    Registry(registry::Command),
    Upstream(upstream::Task),
    Rule(rule::Command),
    Tag(tag::Command),
    Adoption(adoption::Flags),
    Token(token::Command),
    Key(key::Command),
    Cache(cache::Command),
    Why(why::Task),
    Usage(usage::Command),
    Apply(apply::Task),
    Export(export::Flags),
    ClientConfig(client_config::Flags),
    Login(Login, login::UserFiles),
    Logout(login::UserFiles),
    Doctor(doctor::Task),
}

/// Validates the command. Reads files, variables and standard input.
pub fn plan(command: Command, variable: impl Fn(&str) -> Option<OsString>) -> Result<Plan, PlanError> {
    let (access, task) = match command {
        // It uses no token that the user has not given now.
        Command::Login(command) => {
            let (login, files) = login::plan(&command.access, &variable)?;
            let connection = Connection::of_login(login.clone())?;
            return Ok(Plan { connection, format: command.access.output, task: Task::Login(login, files) });
        }
        // Needs no token: the file of the login may have been deleted.
        Command::Logout(command) => {
            let url = server_url(command.access.url.as_deref(), &variable)?;
            let files = login::UserFiles::of(&url, &variable)?;
            let connection = Connection::of_login(Login { url, token: None, ca: None })?;
            return Ok(Plan { connection, format: command.access.output, task: Task::Logout(files) });
        }
        Command::Status(command) => (command.access, Task::Status),
        Command::Ui(command) => (command.access, Task::Ui),
        Command::Image(command) => (command.access, Task::Image(command.command)),
        Command::Images(command) => (command.access, Task::Image(image::Command::List(command.flags))),
        Command::Audit(command) => (command.access, Task::Audit(command.flags)),
        Command::Group(command) => (command.access, Task::Group(command.command)),
        Command::Registry(command) => (command.access, Task::Registry(registry::checked(command.command)?)),
        Command::Upstream(command) => {
            upstream::check_url_flag(&command.command, &command.access, &variable)?;
            (command.access, Task::Upstream(upstream::plan(command.command, &variable)?))
        }
        Command::Rule(command) => (command.access, Task::Rule(command.command)),
        Command::Tag(command) => (command.access, Task::Tag(command.command)),
        Command::Adoption(command) => (command.access, Task::Adoption(command.flags)),
        Command::Token(command) => (command.access, Task::Token(command.command)),
        Command::Key(command) => (command.access, Task::Key(command.command)),
        Command::Cache(command) => (command.access, Task::Cache(command.command)),
        Command::Why(command) => (command.access, Task::Why(why::plan(command.flags)?)),
        Command::Usage(command) => (command.access, Task::Usage(command.command)),
        Command::Apply(command) => (command.access, Task::Apply(apply::plan(command.flags, &variable)?)),
        Command::Export(command) => (command.access, Task::Export(command.flags)),
        Command::ClientConfig(command) => (command.access, Task::ClientConfig(command.flags)),
        Command::Doctor(command) => (command.access, Task::Doctor(doctor::plan(command.flags, &variable))),
    };
    let format = access.output;
    Ok(Plan { connection: Connection::find(access, &variable)?, format, task })
}

/// Executes the task and prints the result.
pub fn run(plan: Plan) -> Result<(), ClientError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(ClientError::Threads)?;
    runtime.block_on(async {
        let api = Api::new(plan.connection)?;
        let format = plan.format;
        let unprinted = Cell::new(None);
        let say = |answer: CommandOutput| {
            if let Err(error) = print(&answer.shown(format)) {
                unprinted.set(Some(error));
            }
        };
        match plan.task {
            Task::Status => say(status::run(&api).await?),
            Task::Ui => say(login::ui::run(&api).await?),
            Task::Image(command) => image::run(&api, command, say).await?,
            Task::Audit(flags) => say(audit::run(&api, flags).await?),
            Task::Group(command) => say(group::run(&api, command).await?),
            Task::Registry(command) => say(registry::run(&api, command).await?),
            Task::Upstream(task) => upstream::run(&api, task, say).await?,
            Task::Rule(command) => say(rule::run(&api, command).await?),
            Task::Tag(command) => say(tag::run(&api, command).await?),
            Task::Adoption(flags) => say(adoption::run(&api, flags).await?),
            Task::Token(command) => say(token::run(&api, command).await?),
            Task::Key(command) => say(key::run(&api, command).await?),
            Task::Cache(command) => cache::run(&api, command, say).await?,
            Task::Why(task) => why::run(&api, task, say).await?,
            Task::Usage(command) => say(usage::run(&api, command).await?),
            Task::Apply(task) => apply::run(&api, &task, say).await?,
            Task::Export(flags) => say(export::run(&api, &flags).await?),
            Task::ClientConfig(flags) => say(client_config::run(&api, flags).await?),
            Task::Login(login, files) => say(login::run(&api, &login, &files).await?),
            Task::Logout(files) => say(login::end(&files)?),
            Task::Doctor(task) => doctor::run(&api, &task, say).await?,
        }
        unprinted.take().map_or(Ok(()), |error| Err(error.into()))
    })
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
            command.get_subcommands().for_each(|command| check(command, of_server));
        }
        let access = ServerAccess::augment_args(clap::Command::new("access"));
        let of_server: Vec<String> = access.get_arguments().map(|one| one.get_id().to_string()).collect();
        assert!(of_server.contains(&"url".to_owned()), "{of_server:?}");
        check(&Command::augment_subcommands(clap::Command::new("roadstead")), &of_server);
    }
}
