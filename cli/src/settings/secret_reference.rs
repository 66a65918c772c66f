//! Reads secrets that the configuration refers to instead of containing them. For a secret such as `client_secret`, the
//! key `client_secret_file` names a file, and `client_secret_env` an environment variable.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use roadstead_proto::configuration::secret::Secret;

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

#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretError {
    #[error(
        "{table} has its {key} in the configuration file; keep it in a file or an environment variable, and set `{key}_file` or \
         `{key}_env`"
    )]
    InConfiguration { table: String, key: &'static str },
    #[error("{table} has both `{key}_file` and `{key}_env`; remove one")]
    Ambiguous { table: String, key: &'static str },
    #[error("cannot read the {key} of {table} from {}", path.display())]
    File { table: String, key: &'static str, path: PathBuf, source: std::io::Error },
    #[error("{table} reads its {key} from the environment variable {variable}, which is not set")]
    Variable { table: String, key: &'static str, variable: String },
    #[error("the {key} of {table} is not one line of text; check the file or variable that contains it")]
    NotOneLine { table: String, key: &'static str },
}

impl SecretReference<'_> {
    /// Reads the secret, which must be a single non-empty line. `None` if neither a file nor a variable is configured.
    pub(crate) fn read(&self, variable: Variable<'_>) -> Result<Option<Secret>, SecretError> {
        let Some(bytes) = self.content(variable)? else { return Ok(None) };
        // Trailing line breaks are removed, because editors and `echo` append one.
        let secret = String::from_utf8(bytes).ok().map(|text| Secret::new(text.trim_end_matches(['\n', '\r'])));
        let is_line = |secret: &Secret| !secret.expose().is_empty() && !secret.expose().contains(char::is_control);
        secret.filter(is_line).map(Some).ok_or(SecretError::NotOneLine { table: self.table.to_owned(), key: self.key })
    }

    /// Returns the raw bytes of the file or environment variable that holds the secret. `None` if neither is
    /// configured.
    pub(crate) fn content(&self, variable: Variable<'_>) -> Result<Option<Vec<u8>>, SecretError> {
        let table = self.table.to_owned();
        let key = self.key;
        if self.is_in_configuration {
            return Err(SecretError::InConfiguration { table, key });
        }
        match (self.file, self.env) {
            (None, None) => Ok(None),
            (Some(_), Some(_)) => Err(SecretError::Ambiguous { table, key }),
            (Some(path), None) => match std::fs::read(path) {
                Ok(bytes) => Ok(Some(bytes)),
                Err(source) => Err(SecretError::File { table, key, path: path.to_owned(), source }),
            },
            (None, Some(name)) => match variable(name) {
                Some(value) => Ok(Some(value.into_encoded_bytes())),
                None => Err(SecretError::Variable { table, key, variable: name.to_owned() }),
            },
        }
    }
}
