//! The admin token: from the environment, from its file, or generated on the first start.

use std::io;
use std::path::{Path, PathBuf};

use roadstead_cli_common::own_secrets::is_token;
use roadstead_cli_common::private_file;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::TOKEN_PREFIX;

use crate::random;

#[derive(Debug)]
pub(crate) struct AdminToken {
    pub(crate) token: Secret,
    pub(crate) origin: AdminTokenSource,
    /// A warning for the operator, if other users of this machine could read the token file.
    pub(crate) warning: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AdminTokenSource {
    File(PathBuf),
    /// The token comes from `ROADSTEAD_ADMIN_TOKEN`, which takes precedence over the token file.
    Environment {
        /// The path of the token file, if one exists and is ignored in favour of the environment variable.
        unused: Option<PathBuf>,
    },
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum AdminTokenError {
    #[error("cannot read or write the admin token file {}", path.display())]
    File { path: PathBuf, source: io::Error },
    /// The file does not contain a token.
    #[error(
        "{} does not contain a valid admin token; correct it, or remove the file so that `roadstead serve` generates \
         a new token",
        path.display()
    )]
    NoToken { path: PathBuf },
}

/// Reads the admin token, or generates it.
pub(crate) fn obtain(path: &Path, environment: Option<&Secret>) -> Result<AdminToken, AdminTokenError> {
    if let Some(token) = environment {
        let unused = path.exists().then(|| path.to_owned());
        return Ok(AdminToken {
            token: token.clone(),
            origin: AdminTokenSource::Environment { unused },
            warning: None,
        });
    }

    let failed = |source| AdminTokenError::File { path: path.to_owned(), source };
    if let Some(file) = private_file::read_own(path).map_err(failed)? {
        if !is_token(&file.content) {
            return Err(AdminTokenError::NoToken { path: path.to_owned() });
        }
        let warning = file.open_to_others.then(|| private_file::close(path));
        let origin = AdminTokenSource::File(path.to_owned());
        return Ok(AdminToken { token: file.content, origin, warning });
    }

    let token = Secret::new(format!("{TOKEN_PREFIX}{}", random::hex(32).map_err(failed)?));
    private_file::create(path, &token).map_err(failed)?;
    Ok(AdminToken { token, origin: AdminTokenSource::File(path.to_owned()), warning: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_is_generated_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("admin-token");
        let generated = obtain(&path, None).unwrap();
        assert_eq!(generated.origin, AdminTokenSource::File(path.clone()));
        assert_eq!(generated.token.expose().len(), TOKEN_PREFIX.len() + 64);
        let existing = obtain(&path, None).unwrap();
        assert_eq!(existing.origin, AdminTokenSource::File(path.clone()));
        assert_eq!(existing.token, generated.token);
        assert_ne!(obtain(&directory.path().join("other"), None).unwrap().token, generated.token);
    }

    #[test]
    fn the_environment_overrides_and_writes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("admin-token");
        let configured = Secret::new("rst_from_the_environment");
        let token = obtain(&path, Some(&configured)).unwrap();
        assert_eq!((token.token, token.origin), (configured.clone(), AdminTokenSource::Environment { unused: None }));
        assert!(!path.exists());

        std::fs::write(&path, "rst_other").unwrap();
        let token = obtain(&path, Some(&configured)).unwrap();
        assert_eq!(token.origin, AdminTokenSource::Environment { unused: Some(path.clone()) });
        assert_eq!(std::fs::read(&path).unwrap(), b"rst_other");
    }

    #[test]
    fn an_empty_file_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("admin-token");
        std::fs::write(&path, "\n").unwrap();
        assert!(obtain(&path, None).unwrap_err().to_string().contains("does not contain a valid admin token"));
    }
}
