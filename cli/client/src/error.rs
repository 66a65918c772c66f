//! The errors of the management commands that decide the exit code, or that several places report.

use std::path::PathBuf;

use roadstead_cli_common::connection::ServerAccessError;
use roadstead_cli_common::exit::{FAILURE, USAGE};

use crate::output::CommandOutput;
use crate::password;

/// The result of a command, or of one of its steps.
pub(crate) type Result<T = CommandOutput, E = anyhow::Error> = std::result::Result<T, E>;

/// A flag or a file is invalid. The command ends with [`USAGE`].
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Password(#[from] password::PasswordError),
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    /// An `update` command was run without any flag that changes a setting.
    #[error("nothing to change; see `roadstead {0} --help`")]
    NoChange(&'static str),
    /// Only one of the upstream's user name and password was given.
    #[error("only {0} was given; set both a user name and a password")]
    IncompleteCredentials(&'static str),
    #[error("cannot read the CA certificates from {}", path.display())]
    Authorities { path: PathBuf, source: std::io::Error },
    #[error("cannot read standard input")]
    Stdin(#[source] std::io::Error),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    #[error("there is no {kind} `{name}`{advice}")]
    Absent { kind: &'static str, name: String, advice: String },
    /// Two upstreams on the server have the name that the file of `apply` or `export` uses.
    #[error(
        "{object} is ambiguous, because upstreams {first} and {second} both have this name; rename one with \
         `roadstead upstream update {second} --name NAME`"
    )]
    Ambiguous { object: String, first: u64, second: u64 },
    /// A long operation, such as a garbage collection, ended early. The fields are the name of the operation and the
    /// reason.
    #[error("{0} ended early: {1}; run the command again")]
    Interrupted(&'static str, String),
    #[error("the search was interrupted, so the result is incomplete")]
    SearchInterrupted,
    #[error(
        "the result is incomplete, because records of the period may be missing; for a complete answer about the time \
         after the last gap, use --from TIME"
    )]
    Gaps,
    #[error("{0} is not an image name; write it as you would for docker pull, such as library/alpine:3.20")]
    NoImage(String),
}

/// The command has failed, and its output ends by saying so. Only the exit code is left to set.
#[derive(Debug, thiserror::Error)]
#[error("the command failed")]
pub struct AlreadyReported;

/// [`USAGE`] if the command line, a file or the environment is invalid, and otherwise [`FAILURE`].
pub fn exit_code(error: &anyhow::Error) -> u8 {
    if error.is::<InputError>() || error.is::<ServerAccessError>() { USAGE } else { FAILURE }
}
