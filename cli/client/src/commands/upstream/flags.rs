//! The flags for the credentials and settings of an upstream, and the fields of the API that they become.

use std::convert::Infallible;
use std::ffi::OsString;

use clap::builder::{BoolValueParser, PossibleValuesParser, TypedValueParser as _};
use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches, value_parser};
use roadstead_api::spec::{Field, FieldKind, upstream_settings};
use roadstead_api::{ConnectionFields, FullUpstream, UpstreamFields, UpstreamSpec};
use roadstead_cli_common::text_forms::{UNKNOWN, shown};
use roadstead_cli_common::upstream_table::whole_seconds;
use roadstead_proto::configuration::counterpart::CounterpartException;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::text::abbreviated;
use serde_json::{Map, Value};

use crate::error::PlanError;
use crate::password::PasswordFlags;

// Not a doc comment: clap would print it instead of the description of the command that flattens this struct.
#[derive(Debug, clap::Args)]
pub struct PasswordArguments {
    /// User name for the upstream registry, with one of the --password options; '' removes the stored credentials
    #[arg(long, value_name = "NAME")]
    username: Option<String>,
    #[command(flatten)]
    password: PasswordFlags,
}

/// One flag for each of [`upstream_settings`], except for the rules, which have flags of their own.
#[derive(Debug)]
pub struct Settings(Map<String, Value>);

fn flag_fields() -> impl Iterator<Item = &'static Field> {
    upstream_settings().filter(|field| !matches!(field.kind, FieldKind::Objects(_)))
}

fn flag(field: &'static Field) -> Arg {
    let text = |text: &str| Ok::<_, Infallible>(Value::from(text));
    // Leaked because the definition lives as long as the process.
    let flag = Arg::new(field.key()).long(&*field.key().replace('_', "-").leak()).value_parser(text);
    let (flag, hint) = match &field.kind {
        // `--ca` is the authority of the server.
        _ if field.name == "ca" => (flag.id("upstream_ca").long("upstream-ca").value_name("FILE"), ""),
        _ if field.name == "counterparts" => {
            (flag.value_name("FILE"), " The file has one in each line; '' removes all.")
        }
        FieldKind::Bool => {
            let switch = flag.value_name("BOOL").num_args(0..=1).default_missing_value("true");
            (switch.value_parser(BoolValueParser::new().map(Value::from)), "")
        }
        FieldKind::Number => (flag.value_name("NUMBER").value_parser(value_parser!(i64).map(Value::from)), ""),
        FieldKind::Seconds => (flag.value_name("DURATION").value_parser(whole_seconds), " Such as 90m, 24h or 7d."),
        FieldKind::OneOf(names) => {
            let names = PossibleValuesParser::new(names.iter().map(String::as_str));
            (flag.value_name("CHOICE").value_parser(names.map(Value::from)), "")
        }
        FieldKind::Texts => (flag.value_name("TEXT").action(ArgAction::Append), " Can be repeated; '' removes all."),
        FieldKind::Text | FieldKind::TextsByName | FieldKind::Objects(_) => (flag.value_name("TEXT"), ""),
    };
    flag.help(format!("{}{hint}", field.description).trim_end_matches('.').to_owned())
}

impl clap::Args for Settings {
    fn augment_args(command: Command) -> Command {
        command.args(flag_fields().map(flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Settings {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = |field: &'static Field| {
            let flag = flag(field);
            let mut values = matches.get_many::<Value>(flag.get_id().as_str())?.cloned();
            let is_list = matches!(flag.get_action(), ArgAction::Append);
            let value = if is_list { values.filter(|value| value != "").collect() } else { values.next()? };
            Some((field.name.clone(), value))
        };
        Ok(Self(flag_fields().filter_map(given).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}

impl Settings {
    /// The fields of the API that the flags set. Reads the files that they name.
    pub(super) fn fields(
        mut self,
        name: Option<String>,
        connection: ConnectionFields,
    ) -> Result<UpstreamSpec, PlanError> {
        let mut path = |name| self.0.remove(name).and_then(|path| path.as_str().map(str::to_owned));
        let ca = path("ca").map(read_authorities).transpose()?;
        let counterparts = path("counterparts").map(read_counterparts).transpose()?;
        let spec = UpstreamSpec::from_values(self.0).expect("clap has checked the types");
        Ok(UpstreamSpec { common: UpstreamFields { connection, name, ..spec.common }, ca, counterparts, ..spec })
    }
}

/// The user name and the token host, for tables.
pub(super) fn account(upstream: &FullUpstream) -> String {
    let user = upstream.account().as_deref().map_or_else(|| UNKNOWN.to_owned(), abbreviated);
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
