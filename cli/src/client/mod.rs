//! The management commands: registries, upstreams, tokens and caches of a running server, over its API.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `connection.rs` | which server and token a command uses: flags, `ROADSTEAD_URL`, `ROADSTEAD_TOKEN`, defaults |
//! | `api/` | sends requests: timeouts, pages, and the error text for each status |
//! | `output.rs` | results as a table and as JSON; sizes and times in cells |
//! | `password.rs` | reads an upstream's password from standard input, a file or a variable |
//! | `arguments.rs` | `--output` formats; arguments that are names or durations |
//! | `find.rs` | finds a registry or an upstream by number or name; which registry counts if none is named |
//! | `not_found.rs` | which objects the error for a 404 names |
//! | `group.rs` | `group`: list, create, delete |
//! | `names.rs` | the names that are printed for the IDs of groups, registries and upstreams |
//! | `sharing.rs` | what commands say about upstreams of other groups |
//! | `failure.rs` | the sentence about an upstream that fails, which is the same in all commands |
//! | `registry.rs` | `registry`: list, create, show, update, delete, purge |
//! | `upstream/` | `upstream`: list, add, update, delete, test, and its place in the lookup order |
//! | `rules.rs` | the text form of a rule, such as `deny internal/**`, and files with rules |
//! | `adoption.rs` | `adoption`, `rule try`: the sentences and tables about past pulls |
//! | `token.rs` | `token`: list, create (role `reader` by default), revoke; rotate the admin token |
//! | `image_list.rs` | the images in arguments, lists, compose files and Kubernetes manifests; what is skipped |
//! | `key.rs` | `key`: secret keys and signing keys |
//! | `cache.rs` | `cache`: its arguments, du, explain |
//! | `cache_entries.rs` | `cache list` (100 entries by default), and which entries `cache delete` deletes for a name |
//! | `warm.rs` | `cache warm`: images in lists, compose files and Kubernetes manifests |
//! | `maintenance.rs` | `cache gc`, `cache scrub`, `cache unused` |
//! | `explain.rs` | the text of `cache explain`; pure |
//! | `why.rs` | `why`: the cause of a failed or slow pull; how steps are printed, also for `cache explain` |
//! | `usage.rs` | `usage`: its arguments, and the request for each question |
//! | `usage_text.rs` | the sentence and the table of each answer of `usage`; pure |
//! | `apply.rs` | `apply`: `--dry-run`, `--prune`, and when `--yes` is required |
//! | `export.rs` | `export`: prints the file for `apply`, or Terraform code |
//! | `declared/` | compares that file with the server, and makes the changes |
//! | `terraform/` | the Terraform provider, and the code that `export --format terraform` prints |
//! | `login.rs` | `login`, `logout`: the token of the user, and docker's configuration |
//! | `logins.rs` | the files with the tokens of logins |
//! | `credential_helper.rs` | `docker-credential-roadstead`: the passwords for docker, podman, buildah and skopeo |
//! | `client_config.rs` | `client-config`: the configuration of clients on other machines |
//! | `doctor.rs` | `doctor`: the checks of the server, the token, the registry and the clients |
//! | `doctor/pull.rs` | `doctor --pull`: pulls an image, and proves that it came through the server |
//! | `runtimes/` | whether docker, podman and containerd use the server, and the configuration for it |
//!
//! Every command does one thing and exits. Results go to standard output, progress to standard error. What the server
//! answers is decided in `manage` of the gateway.

mod adoption;
mod api;
mod apply;
mod arguments;
mod cache;
mod cache_entries;
mod client_config;
mod connection;
pub(crate) mod credential_helper;
mod declared;
mod doctor;
mod explain;
mod export;
mod failure;
mod find;
mod group;
mod image_list;
mod key;
mod login;
mod logins;
mod maintenance;
mod names;
mod not_found;
mod output;
mod password;
mod registry;
mod rules;
mod runtimes;
mod sharing;
pub(crate) mod terraform;
mod token;
mod upstream;
mod usage;
mod usage_text;
mod warm;
mod why;

use std::cell::Cell;
use std::ffi::OsString;
use std::io::Write as _;
use std::path::PathBuf;

use roadstead_gateway::seal::SealError;
use roadstead_proto::domain::text::shell_word;

use crate::exit::{OutputError, print};
use crate::startup::process::ProcessError;
use api::{Api, ApiError};
use arguments::Format;
use connection::{Connection, ServerAccess, ServerAccessError, server_url};
use logins::Login;
use output::CommandOutput;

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
pub(crate) enum Command {
    /// List, create and delete groups, which keep teams apart
    #[command(long_about = group::LONG_ABOUT, after_help = AFTER_HELP)]
    Group(Of<group::Command>),
    /// Create, show, change and delete virtual registries
    #[command(after_help = AFTER_HELP)]
    Registry(Of<registry::Command>),
    /// Create, show, change, test, order and delete upstreams
    #[command(after_help = AFTER_HELP)]
    Upstream(Of<upstream::Command>),
    /// Try a rule on past pulls
    #[command(after_help = AFTER_HELP)]
    Rule(Of<adoption::RuleCommand>),
    /// Show how many pulls use hardened images, and which teams and images are left
    #[command(long_about = adoption::LONG_ABOUT, after_help = AFTER_HELP)]
    Adoption(Flat<adoption::Flags>),
    /// Create, list and revoke tokens, and replace the admin token
    #[command(after_help = AFTER_HELP)]
    Token(Of<token::Command>),
    /// Manage the keys that encrypt secrets, and those that sign tokens
    #[command(after_help = AFTER_HELP)]
    Key(Of<key::Command>),
    /// List and delete cache entries, show the space they take, and explain where an image would come from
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
pub(crate) struct Of<C: clap::Subcommand> {
    #[command(flatten)]
    access: ServerAccess,
    #[command(subcommand)]
    command: C,
}

// A command without subcommands.
#[derive(Debug, clap::Args)]
pub(crate) struct Flat<F: clap::Args> {
    #[command(flatten)]
    access: ServerAccess,
    #[command(flatten)]
    flags: F,
}

#[derive(Debug, clap::Args)]
pub(crate) struct NoFlags {}

/// The task, the server and the output format.
#[derive(Debug)]
pub(crate) struct Plan {
    connection: Connection,
    format: Format,
    task: Task,
}

/// All files and variables that the task needs have been read.
#[derive(Debug)]
enum Task {
    Group(group::Command),
    Registry(registry::Command),
    Upstream(upstream::Task),
    Rule(adoption::RuleCommand),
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

#[derive(Debug, thiserror::Error)]
pub(crate) enum PlanError {
    #[error(transparent)]
    Connection(#[from] ServerAccessError),
    #[error(transparent)]
    Password(#[from] password::PasswordError),
    #[error(transparent)]
    Rule(#[from] rules::RuleError),
    #[error(transparent)]
    Declared(#[from] declared::file::DeclarationError),
    /// No setting to change was given.
    #[error("no change is given; see `roadstead {0} --help`")]
    NoChange(&'static str),
    /// User name or password is missing.
    #[error("only {0} is given; set both a user name and a password")]
    IncompleteCredentials(&'static str),
    #[error("cannot read the certificate authorities from {}", path.display())]
    Authorities { path: PathBuf, source: std::io::Error },
    #[error("cannot read standard input")]
    Input(#[source] std::io::Error),
    #[error(
        "the text has no request ID, no image and no known message of a client; give the image instead, such as alpine:3.20"
    )]
    NoClues,
    #[error("cannot use the counterparts in {}: {reason}", path.display())]
    Counterparts { path: PathBuf, reason: String },
    /// The value of an argument is not supported.
    #[error("{0}")]
    Combination(&'static str),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error(transparent)]
    Unprinted(#[from] OutputError),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Find(#[from] find::FindError),
    #[error(transparent)]
    Declared(#[from] declared::plan::PlanError),
    #[error(transparent)]
    Terraform(#[from] terraform::Failure),
    /// Deletions need to be confirmed.
    #[error("{0} objects would be deleted, and nothing was changed; check the lines with -, and confirm with --yes")]
    Unconfirmed(usize),
    /// The connection test failed.
    #[error(
        "the connection test failed: {0}; `roadstead upstream update` corrects the address, the credentials or the authority"
    )]
    ConnectionTest(String),
    #[error("cannot open {} for the new token; the admin token is unchanged", path.display())]
    TokenFile { path: PathBuf, source: std::io::Error },
    #[error("cannot generate a key")]
    Key(#[source] SealError),
    #[error("{failed} of {number} images could not be downloaded")]
    NotWarm { failed: usize, number: usize },
    #[error(
        "{0} damaged objects could not be fetched again: their upstream does not answer, or has no requests to spare; the next pull \
         fetches them"
    )]
    NotRepaired(u64),
    /// Long work, and why it ended early.
    #[error("{0} has ended early: {1}; run the command again")]
    Interrupted(&'static str, String),
    #[error("upstream {0} has no user name, which the password needs; set it with --username")]
    NoUsername(String),
    #[error("{0} is no image: write it as for docker pull, such as library/alpine:3.20")]
    NoImage(String),
    #[error("no upstream of the registry stands for {0}; add one, or mark a mirror of it with `--stands-for {word}`", word = shell_word(.0))]
    UnknownHost(String),
    #[error("not cached: {0}; `roadstead cache list` shows what is")]
    NotCached(String),
    #[error("not cached at the upstreams of the token's group: {0}")]
    NotCachedInGroup(String),
    #[error(transparent)]
    Login(#[from] login::LoginError),
    #[error("no cause was found; `roadstead cache explain IMAGE` shows what a pull would do now")]
    NoCause,
    /// Number of failed `doctor` checks.
    #[error("failed checks: {0}")]
    FailedChecks(usize),
}

/// Validates the command. Reads files, variables and standard input.
pub(crate) fn plan(command: Command, variable: impl Fn(&str) -> Option<OsString>) -> Result<Plan, PlanError> {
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
        Command::Group(command) => (command.access, Task::Group(command.command)),
        Command::Registry(command) => (command.access, Task::Registry(registry::checked(command.command)?)),
        Command::Upstream(command) => (command.access, Task::Upstream(upstream::plan(command.command, &variable)?)),
        Command::Rule(command) => (command.access, Task::Rule(command.command)),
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
pub(crate) fn run(plan: Plan) -> Result<(), ClientError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(ProcessError::from)?;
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
            Task::Group(command) => say(group::run(&api, command).await?),
            Task::Registry(command) => say(registry::run(&api, command).await?),
            Task::Upstream(task) => upstream::run(&api, task, say).await?,
            Task::Rule(command) => say(adoption::try_rule(&api, command).await?),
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

/// Prints progress to standard error.
fn progress(text: std::fmt::Arguments<'_>) {
    let _ = writeln!(std::io::stderr(), "{text}");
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
