//! Parses the `[[webhook]]` tables of the file of `roadstead apply`, and reads the secrets that they name.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::{Result, anyhow};
use roadstead_api::spec;
use roadstead_cli_common::text_forms::shown;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::team::TeamPattern;
use roadstead_proto::configuration::webhook::parse_address;
use serde::Deserialize;

use super::default_group;
use crate::password::{PasswordError, PasswordFlags};

/// One `[[webhook]]` table.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WebhookTable {
    #[serde(default = "default_group")]
    group: String,
    name: String,
    address_file: Option<PathBuf>,
    address_env: Option<String>,
    secret_file: Option<PathBuf>,
    secret_env: Option<String>,
    teams: Option<Vec<String>>,
    reports_moves: Option<bool>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Webhook {
    /// The group that owns the webhook, as an ID or a path.
    pub(crate) group: String,
    pub(crate) name: String,
    pub(crate) address: Option<SecretSource>,
    /// The host of the address, if that could be read.
    pub(crate) host: Option<String>,
    pub(crate) secret: Option<SecretSource>,
    pub(crate) teams: Option<Vec<String>>,
    pub(crate) reports_moves: Option<bool>,
}

/// A file or a variable that holds a secret.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SecretSource {
    /// Such as `the environment variable CHAT_URL`.
    pub(crate) description: String,
    /// `None` if it cannot be read, which is an error only if the plan has to send it.
    value: Option<Secret>,
}

impl SecretSource {
    /// Reads the source that the key `{key}_file` or `{key}_env` names.
    fn read(
        key: &str,
        file: Option<PathBuf>,
        env: Option<String>,
        variable: &impl Fn(&str) -> Option<OsString>,
    ) -> Result<Option<Self>, String> {
        if file.is_some() && env.is_some() {
            return Err(format!("set only one of `{key}_file` and `{key}_env`"));
        }

        let flags = PasswordFlags { password_stdin: false, password_file: file, password_env: env };
        let Some(description) = flags.source().map(|source| shown(&source)) else { return Ok(None) };
        let value = match flags.read(variable) {
            Err(PasswordError::Own(_)) => {
                return Err(format!(
                    "{description} holds one of Roadstead's own secrets and cannot be used as the {key}"
                ));
            }
            Err(error) if error.is_about_content() => return Err(format!("{key}: {:#}", anyhow::Error::new(error))),
            read => read.ok().flatten(),
        };
        Ok(Some(Self { description, value }))
    }

    pub(crate) fn required(&self, key: &str, object: &str) -> Result<Secret> {
        let source = &self.description;
        let missing = || anyhow!("the {key} of {object} must be sent, but {source} is missing, empty or unreadable");
        self.value.clone().ok_or_else(missing)
    }
}

impl WebhookTable {
    pub(crate) fn parse(self, variable: &impl Fn(&str) -> Option<OsString>) -> Result<Webhook, String> {
        let Self { group, name, address_file, address_env, secret_file, secret_env, teams, reports_moves } = self;
        let object = format!("webhook `{}`", shown(&name));
        let invalid = |reason: String| format!("{object}: {reason}");

        let name = spec::name(&name).map_err(|error| invalid(error.to_string()))?.as_str().to_owned();
        let address = SecretSource::read("address", address_file, address_env, variable).map_err(invalid)?;
        let secret = SecretSource::read("secret", secret_file, secret_env, variable).map_err(invalid)?;

        let url = address.as_ref().and_then(|source| source.value.as_ref()).map(|url| parse_address(url.expose()));
        let url = url.transpose().map_err(|reason| invalid(format!("address {reason}")))?;
        let host = url.map(|url| url.authority().to_owned());

        let as_stored = |team: &String| team.parse::<TeamPattern>().map(|pattern| pattern.as_str().to_owned());
        let teams = teams.map(|teams| teams.iter().map(as_stored).collect::<Result<Vec<_>, _>>()).transpose();
        let teams = teams.map_err(|error| invalid(format!("teams {error}")))?;

        Ok(Webhook { group, name, address, host, secret, teams, reports_moves })
    }
}
