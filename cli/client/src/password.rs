//! Reads an upstream's password from standard input, a file or an environment variable. It is never taken from the
//! command line, which every user of the machine can read.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::path::PathBuf;

use roadstead_cli_common::own_secrets;
use roadstead_cli_common::upstream_table::{InvalidPassword, valid_password};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::text_file;

// Not a doc comment: clap would print it instead of the description of the command that flattens this struct.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
#[group(multiple = false)]
pub(crate) struct PasswordFlags {
    /// Read the upstream's password from standard input
    #[arg(long)]
    pub(crate) password_stdin: bool,

    /// Read the upstream's password from a file
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,

    /// Read the upstream's password from this environment variable
    #[arg(long, value_name = "VARIABLE")]
    pub password_env: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum PasswordError {
    #[error("cannot read the password from {}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("cannot read the password from standard input")]
    Input(#[source] io::Error),
    #[error("cannot read the password from the environment variable {0}, which is not set")]
    Variable(String),
    #[error("cannot read the password from the environment variable {name}")]
    Value { name: String, source: io::Error },
    /// The file or variable given for the password holds one of Roadstead's own secrets, such as the admin token. It is
    /// refused, because a password is sent to the upstream.
    #[error(
        "{0} holds one of Roadstead's own secrets, which must not be sent to another server; keep the upstream's \
         password in a separate variable or file"
    )]
    Own(String),
    #[error(transparent)]
    Invalid(#[from] InvalidPassword),
}

impl PasswordError {
    /// Whether the file or variable exists, but its content is not text or is too long.
    pub(crate) fn is_about_content(&self) -> bool {
        match self {
            Self::File { source, .. } | Self::Value { source, .. } => source.kind() == io::ErrorKind::InvalidData,
            _ => false,
        }
    }
}

impl PasswordFlags {
    /// Describes for messages where the password is read from, such as `standard input`. `None` if no `--password-*`
    /// flag is set.
    pub(super) fn source(&self) -> Option<String> {
        match (&self.password_file, &self.password_env) {
            _ if self.password_stdin => Some("standard input".to_owned()),
            (Some(path), _) => Some(format!("the file {}", path.display())),
            (None, Some(name)) => Some(format!("the environment variable {name}")),
            (None, None) => None,
        }
    }

    /// Reads the password from standard input, the file or the variable. `None` if no `--password-*` flag is set.
    pub(super) fn read(&self, variable: impl Fn(&str) -> Option<OsString>) -> Result<Option<Secret>, PasswordError> {
        let own = || PasswordError::Own(self.source().unwrap_or_default());
        let is_own_file = self.password_file.as_ref().is_some_and(|path| own_secrets::is_own_file(path, &variable));
        if is_own_file || self.password_env.as_ref().is_some_and(|name| own_secrets::is_own_variable(name)) {
            return Err(own());
        }

        let password = self.read_any(&variable)?;
        if password.as_ref().is_some_and(|password| own_secrets::is_own_secret(password, &variable)) {
            return Err(own());
        }
        Ok(password)
    }

    fn read_any(&self, variable: &impl Fn(&str) -> Option<OsString>) -> Result<Option<Secret>, PasswordError> {
        let (password, from) = if self.password_stdin {
            (text_file::secret(io::stdin()).map_err(PasswordError::Input)?, "standard input".to_owned())
        } else if let Some(path) = &self.password_file {
            let failed = |source| PasswordError::File { path: path.clone(), source };
            (text_file::secret_in(path).map_err(failed)?, path.display().to_string())
        } else if let Some(name) = &self.password_env {
            let value = variable(name).ok_or_else(|| PasswordError::Variable(name.clone()))?;
            let failed = |source| PasswordError::Value { name: name.clone(), source };
            (text_file::secret(value.as_encoded_bytes()).map_err(failed)?, name.clone())
        } else {
            return Ok(None);
        };
        Ok(Some(valid_password(password, from)?))
    }
}

/// Reads a secret from standard input. A terminal shows `prompt`, and hides what is typed.
pub(crate) fn ask(prompt: &str) -> io::Result<Secret> {
    if io::stdin().is_terminal() {
        return rpassword::prompt_password(prompt).map(|typed| Secret::trimmed(&typed));
    }
    text_file::secret(io::stdin())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(flags: &PasswordFlags) -> Result<Option<Secret>, PasswordError> {
        flags.read(|name| (name == "PASSWORD").then(|| "hunter2".into()))
    }

    #[test]
    fn a_password_comes_from_a_file_or_a_variable() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "hunter2\r\n").unwrap();
        let of_file = PasswordFlags { password_file: Some(file.path().to_owned()), ..PasswordFlags::default() };
        let of_variable = PasswordFlags { password_env: Some("PASSWORD".to_owned()), ..PasswordFlags::default() };
        for flags in [of_file, of_variable] {
            assert_eq!(read(&flags).unwrap(), Some(Secret::new("hunter2")), "{flags:?}");
        }
        assert_eq!(read(&PasswordFlags::default()).unwrap(), None);
    }

    #[test]
    fn secrets_of_roadstead_are_no_passwords() {
        let directory = tempfile::tempdir().unwrap();
        let token = directory.path().join("admin-token");
        std::fs::write(&token, "rst_other").unwrap();
        let file = PasswordFlags { password_file: Some(token), ..PasswordFlags::default() };
        let [own, alias] = ["ROADSTEAD_TOKEN", "PASSWORD"]
            .map(|name| PasswordFlags { password_env: Some(name.to_owned()), ..PasswordFlags::default() });
        for flags in [file, own, alias] {
            let refused = flags.read(|_| Some("rst_own".into())).unwrap_err().to_string();
            assert!(refused.contains("holds one of Roadstead's own secrets") && !refused.contains("rst_"), "{refused}");
        }
    }

    #[test]
    fn invalid_passwords_are_rejected_and_not_printed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for text in ["", "\n", "hunter2\x01hunter3", &"hunter2".repeat(2400)] {
            std::fs::write(file.path(), text).unwrap();
            let flags = PasswordFlags { password_file: Some(file.path().to_owned()), ..PasswordFlags::default() };
            let refused = read(&flags).unwrap_err().to_string();
            assert!(refused.contains("not contain a valid password") && !refused.contains("hunter"), "{refused}");
        }
        let absent = PasswordFlags { password_env: Some("ABSENT".to_owned()), ..PasswordFlags::default() };
        assert!(read(&absent).unwrap_err().to_string().contains("ABSENT, which is not set"));
    }
}
