//! Reads secrets that the configuration refers to instead of containing them. For a secret such as `client_secret`, the
//! key `client_secret_file` names a file, and `client_secret_env` an environment variable.

use std::ffi::OsString;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::text_file;

/// Reads an environment variable.
pub(crate) type Variable<'a> = &'a dyn Fn(&str) -> Option<OsString>;

/// The configuration keys that say where one secret is read from.
pub(crate) struct SecretReference<'a> {
    /// The name of the TOML table that has these keys, such as `[storage.s3]`, for error messages.
    pub(crate) table: &'a str,
    pub(crate) key: &'static str,
    /// Whether the secret is written directly in the configuration file, which is an error.
    pub(crate) is_in_configuration: bool,
    pub(crate) file: Option<&'a Path>,
    pub(crate) env: Option<&'a str>,
}

impl SecretReference<'_> {
    /// Reads the secret, which must be a single non-empty line. `None` if neither a file nor a variable is configured.
    pub(crate) fn read(&self, variable: Variable<'_>) -> Result<Option<Secret>> {
        let Some(secret) = self.content(variable)? else { return Ok(None) };
        if !secret.expose().is_empty() && !secret.expose().contains(char::is_control) {
            return Ok(Some(secret));
        }

        let Self { table, key, .. } = self;
        bail!("the {key} of {table} is not one line of text; check the file or variable that contains it")
    }

    /// Reads the secret, which may be empty or have several lines. `None` if neither a file nor a variable is configured.
    pub(crate) fn content(&self, variable: Variable<'_>) -> Result<Option<Secret>> {
        let Self { table, key, .. } = self;
        if self.is_in_configuration {
            bail!(
                "the {key} of {table} must not be written in the configuration file; keep it in a separate file or \
                 an environment variable, and set `{key}_file` or `{key}_env`"
            );
        }

        match (self.file, self.env) {
            (None, None) => Ok(None),
            (Some(_), Some(_)) => bail!("{table} has both `{key}_file` and `{key}_env`; remove one"),
            (Some(path), None) => text_file::secret_in(path)
                .map(Some)
                .with_context(|| format!("cannot read the {key} of {table} from {}", path.display())),
            (None, Some(name)) => match variable(name) {
                Some(value) => text_file::secret(value.as_encoded_bytes())
                    .map(Some)
                    .with_context(|| format!("cannot read the {key} of {table} from the environment variable {name}")),
                None => bail!("{table} reads its {key} from the environment variable {name}, which is not set"),
            },
        }
    }
}
