//! The flags for the credentials and settings of an upstream, and the fields of the API that they become.

use std::ffi::OsString;

use roadstead_gateway::api::{ConnectionFields, FullUpstream, FullUpstreamFields, OnError, OnNotFound, UpstreamFields};
use roadstead_proto::domain::counterpart::CounterpartException;
use roadstead_proto::domain::secret::Secret;
use roadstead_proto::domain::text::abbreviated;

use crate::client::PlanError;
use crate::client::arguments::{named, seconds};
use crate::client::password::PasswordFlags;
use crate::written::{DurationText, UNKNOWN, shown};

// Not a doc comment: clap would print it instead of the description of the command that flattens this struct.
#[derive(Debug, clap::Args)]
pub(crate) struct PasswordArguments {
    /// User name for the upstream registry, with one of the --password options; '' removes the stored credentials
    #[arg(long, value_name = "NAME")]
    username: Option<String>,
    #[command(flatten)]
    password: PasswordFlags,
}

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Settings {
    /// Free text
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// How long a tag stays fresh, such as 24h; 0 means forever
    #[arg(long, value_name = "DURATION")]
    cache_validity: Option<DurationText>,
    /// How much longer a stale tag is served while the upstream fails, such as 7d
    #[arg(long, value_name = "DURATION")]
    stale_if_error: Option<DurationText>,
    /// Whether a cached tag is served for another day after the upstream has answered 404 for it
    #[arg(long, value_parser = named(OnNotFound::ALL, OnNotFound::name))]
    on_not_found: Option<OnNotFound>,
    /// Whether a pull fails or continues with the next upstream when this one fails
    #[arg(long, value_parser = named(OnError::ALL, OnError::name))]
    on_error: Option<OnError>,
    /// Ask only this upstream for these images (and for no others), such as 'platform/**'; can be repeated; '' removes all
    #[arg(long, value_name = "PATTERN")]
    owns: Vec<String>,
    /// File with certificate authorities (PEM) to trust for this upstream; '' removes them
    #[arg(long, value_name = "FILE")]
    upstream_ca: Option<String>,
    /// The registry that this upstream is a mirror of, such as docker.io; '' removes it
    #[arg(long, value_name = "REGISTRY")]
    stands_for: Option<String>,
    /// A host on another domain that may get the password as its token endpoint; '' removes it. A maintainer gives the password again with a new one
    #[arg(long, value_name = "HOST")]
    token_host: Option<String>,
    /// Whether its images count as hardened in `roadstead adoption`
    #[arg(long, value_name = "BOOL")]
    hardened: Option<bool>,
    /// File that names the images here that replace others, in lines such as 'golang:* = golang:1.25-dev'; '' removes them
    #[arg(long, value_name = "FILE")]
    counterparts: Option<String>,
}

impl Settings {
    /// The fields of the API that the flags set.
    pub(super) fn fields(
        self,
        name: Option<String>,
        connection: ConnectionFields,
    ) -> Result<FullUpstreamFields, PlanError> {
        // The server stores these durations in seconds.
        if [self.cache_validity, self.stale_if_error].into_iter().flatten().any(|span| span.0.subsec_nanos() != 0) {
            return Err(PlanError::Combination("--cache-validity and --stale-if-error must be whole seconds"));
        }
        let is_given = !self.owns.is_empty();
        let owns = self.owns.into_iter().filter(|pattern| !pattern.is_empty()).collect();
        Ok(FullUpstreamFields {
            common: UpstreamFields { connection, name, description: self.description, cache_validity_hours: None },
            validity_seconds: self.cache_validity.map(seconds),
            stale_if_error_seconds: self.stale_if_error.map(seconds),
            on_not_found: self.on_not_found,
            on_error: self.on_error,
            rules: None,
            owns: is_given.then_some(owns),
            ca: self.upstream_ca.map(read_authorities).transpose()?,
            stands_for: self.stands_for,
            token_host: self.token_host,
            hardened: self.hardened,
            counterparts: self.counterparts.map(read_counterparts).transpose()?,
        })
    }
}

/// The user name and the token host, for tables.
pub(super) fn account(upstream: &FullUpstream) -> String {
    let user = upstream.common.username.as_deref().map_or_else(|| UNKNOWN.to_owned(), abbreviated);
    upstream.token_host.iter().fold(user, |user, host| format!("{user} at {}", shown(host)))
}

fn read_authorities(path: String) -> Result<String, PlanError> {
    if path.is_empty() {
        return Ok(String::new());
    }
    std::fs::read_to_string(&path).map_err(|source| PlanError::Authorities { path: path.into(), source })
}

/// Reads one exception from each line. `#` begins a comment.
fn read_counterparts(path: String) -> Result<Vec<String>, PlanError> {
    if path.is_empty() {
        return Ok(Vec::new());
    }
    let invalid = |reason: String| PlanError::Counterparts { path: path.clone().into(), reason };
    let text = std::fs::read_to_string(&path).map_err(|error| invalid(error.to_string()))?;
    let lines = text.lines().map(|line| line.split_once('#').map_or(line, |(before, _)| before).trim());
    let parse = |(number, line): (usize, &str)| match line.parse::<CounterpartException>() {
        Ok(exception) => Ok(exception.to_string()),
        Err(error) => Err(invalid(format!("line {number} {error}"))),
    };
    (1..).zip(lines).filter(|(_, line)| !line.is_empty()).map(parse).collect()
}

/// The fields for the URL and the credentials. Reads the password. Only with a `stored_username` can the password stand alone.
pub(super) fn connection(
    url: Option<String>,
    sign_in: PasswordArguments,
    stored_username: bool,
    variable: &impl Fn(&str) -> Option<OsString>,
) -> Result<ConnectionFields, PlanError> {
    let (username, password) = match (sign_in.username, sign_in.password.read(variable)?) {
        // Two empty strings remove the stored credentials.
        (Some(username), None) if username.is_empty() => (Some(username), Some(Secret::new(""))),
        (Some(_), None) => return Err(PlanError::IncompleteCredentials("--username")),
        (None, Some(_)) if !stored_username => return Err(PlanError::IncompleteCredentials("a password")),
        both_or_none => both_or_none,
    };
    Ok(ConnectionFields { url, username, password })
}
