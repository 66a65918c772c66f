//! The errors of the management commands. `ClientError` covers all of them, and wraps `InputError` for invalid flags
//! and files.

use std::path::PathBuf;

use roadstead_cli_common::api::ApiError;
use roadstead_cli_common::connection::ServerAccessError;
use roadstead_cli_common::exit::{FAILURE, OutputError, USAGE};
use roadstead_proto::configuration::rule::RuleTextError;
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::text::shell_word;

use crate::output::CommandOutput;
use crate::password;

/// The result of a command, or of one of its steps.
pub(crate) type Result<T = CommandOutput, E = ClientError> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub enum InputError {
    #[error(transparent)]
    Password(#[from] password::PasswordError),
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    /// The file of `apply` is invalid.
    #[error("{}: {reason}", path.display())]
    Declaration { path: PathBuf, reason: String },
    /// An `update` command was run without any flag that changes a setting.
    #[error("no change is given; see `roadstead {0} --help`")]
    NoChange(&'static str),
    #[error("the rule has `in {0}`, but --registry is `{1}`; leave out one of them")]
    TwoRegistries(String, String),
    #[error(
        "--url is the address of Roadstead, and differs from ROADSTEAD_URL; give the URL of an upstream {0}, or change ROADSTEAD_URL"
    )]
    UrlOfUpstream(&'static str),
    /// Only one of the upstream's user name and password was given.
    #[error("only {0} is given; set both a user name and a password")]
    IncompleteCredentials(&'static str),
    #[error(
        "`{0}` needs a URL after it, such as {1}; `roadstead upstream add --help` lists the registries that need none"
    )]
    NoUpstreamUrl(String, &'static str),
    #[error("cannot read the certificate authorities from {}", path.display())]
    Authorities { path: PathBuf, source: std::io::Error },
    #[error("cannot read standard input")]
    Stdin(#[source] std::io::Error),
    #[error("`{0}` {1}")]
    Rule(String, RuleTextError),
    #[error(
        "the text has no request ID, no image and no known message of a client; give the image instead, such as alpine:3.20"
    )]
    NoSearchTerms,
    #[error("cannot use the counterparts in {}: {reason}", path.display())]
    Counterparts { path: PathBuf, reason: String },
}

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error(transparent)]
    Input(#[from] InputError),
    #[error(transparent)]
    Access(#[from] ServerAccessError),
    #[error(transparent)]
    Unprinted(#[from] OutputError),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Find(#[from] FindError),
    /// Wraps the error type of a single command. Each such type is defined in its command's module.
    #[error(transparent)]
    Command(Box<dyn std::error::Error + Send + Sync>),
    #[error(transparent)]
    Terraform(#[from] roadstead_terraform::Failure),
    /// `apply --prune` would delete this number of objects, and `--yes` is not set.
    #[error("{0} objects would be deleted, and nothing was changed; check the lines with -, and confirm with --yes")]
    Unconfirmed(usize),
    #[error(
        "the connection test failed: {0}; `roadstead upstream update` corrects the address, the credentials or the authority"
    )]
    ConnectionTest(String),
    #[error("the connection test failed: {0}")]
    LayersBlocked(String),
    #[error(
        "the upstream was not added, because its connection test failed: {0}; correct that, or add it anyway with --no-test"
    )]
    NotAdded(String),
    #[error("cannot open {} for the new token; the admin token is unchanged", path.display())]
    TokenFile { path: PathBuf, source: std::io::Error },
    #[error("cannot generate a key, because the system has no randomness: {0}")]
    Key(getrandom::Error),
    #[error("{failed} of {number} images could not be downloaded")]
    NotWarm { failed: usize, number: usize },
    #[error(
        "{0} damaged objects could not be fetched again: their upstream does not answer, or has no requests to spare; the next pull \
         fetches them"
    )]
    NotRepaired(u64),
    /// A long operation, such as a garbage collection, ended early. The fields are the name of the operation and the
    /// reason.
    #[error("{0} has ended early: {1}; run the command again")]
    Interrupted(&'static str, String),
    #[error("upstream {0} has no user name, which the password needs; set it with --username")]
    NoUsername(String),
    #[error("{0} is no image: write it as for docker pull, such as library/alpine:3.20")]
    NoImage(String),
    #[error("{}", roadstead_api::unknown_host(.0, *.1))]
    UnknownHost(Namespace, u64),
    #[error(
        "the group has this upstream as `{0}`, with other settings ({1}); change them with `roadstead upstream update`, or use it as \
         it is with `roadstead upstream link {word}`", word = shell_word(.0)
    )]
    DuplicateUpstream(String, String),
    #[error(
        "nothing was added, because {0}. Confirm that with --yes, or limit the upstream first (--host-only, --owns)"
    )]
    ChangesPulls(String),
    #[error("the rule was not added. {0} Correct the rule, or confirm it with --yes")]
    DoubtfulRule(String),
    #[error("{0} answers only with an account; add --username and --password-file")]
    NeedsAccount(&'static str),
    #[error("the group has no rule `{0}`; see `roadstead rule list`")]
    NoRule(String),
    #[error("the rule recommends no image; name the replacement with --instead")]
    NoReplacement,
    #[error("not cached: {0}; `roadstead image list` shows what is")]
    NotCached(String),
    #[error("not cached at the upstreams of the token's group: {0}")]
    NotCachedInGroup(String),
    #[error("no cause was found; `roadstead image explain IMAGE` shows what a pull would do now")]
    NoCause,
    /// Number of failed `doctor` checks.
    #[error("failed checks: {0}")]
    FailedChecks(usize),
}

impl ClientError {
    /// [`USAGE`] if the command line, a file or the environment is invalid, and otherwise [`FAILURE`].
    pub fn exit_code(&self) -> u8 {
        if matches!(self, Self::Input(_) | Self::Access(_)) { USAGE } else { FAILURE }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum FindError {
    #[error("there is no {kind} `{name}`{advice}")]
    Absent { kind: &'static str, name: String, advice: String },
    #[error("several objects are named {kind} `{name}`: use one of {names}")]
    Several { kind: &'static str, name: String, names: String },
    #[error("upstream `{name}` belongs to group `{group}`, and only that group or an admin can do this")]
    Shared { name: String, group: String },
    /// No virtual registry exists, or none that the caller's API token can see.
    #[error("there is no registry yet; create one with `roadstead registry create NAME`")]
    NoRegistry,
    /// `--registry` is not set, and the caller can see several registries, so none can be chosen by default.
    #[error("there are several registries: {0}; select one with --registry")]
    Ambiguous(String),
}
