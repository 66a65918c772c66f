//! The secrets that all gateways of a cluster share. Unlike those of `serve`, they are never generated: each gateway
//! would generate another one.

use std::path::{Path, PathBuf};

use roadstead_base::secrets::encryption::{Keyring, SealError};
use roadstead_cli_common::own_secrets::is_token;
use roadstead_cli_common::private_file;
use roadstead_proto::configuration::secret::Secret;

use crate::directory::{AdminTokenError, AdminTokenSource};
use crate::settings::SECRET_KEY_VARIABLE;

#[derive(Debug)]
pub(crate) struct SharedKey {
    pub(crate) keyring: Keyring,
    /// Source of the key, for messages.
    pub(crate) origin: String,
    /// Set if other users can read the file.
    pub(crate) warning: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SharedKeyError {
    #[error(
        "there is no secret key: all gateways of a cluster have the same one; create it once (openssl rand -hex 32), and set \
         {SECRET_KEY_VARIABLE}, or write it to {} or to the file of --secret-key-file", .0.display()
    )]
    Missing(PathBuf),
    #[error("cannot read the secret key from {}", path.display())]
    File { path: PathBuf, source: std::io::Error },
    /// The text is not a key.
    #[error("{origin} holds no secret key: {source}; write 64 hexadecimal digits into it, the same on all gateways")]
    NoKey { origin: String, source: SealError },
}

/// Reads the key from the environment, from the named file, or from the data directory.
pub(crate) fn key(
    environment: Option<&Secret>,
    file: Option<&Path>,
    default: PathBuf,
) -> Result<SharedKey, SharedKeyError> {
    let (text, origin, warning) = match environment {
        Some(key) => (key.clone(), SECRET_KEY_VARIABLE.to_owned(), None),
        None => {
            let path = file.map_or(default, Path::to_owned);
            let secret = private_file::read(&path);
            let secret = secret.map_err(|source| SharedKeyError::File { path: path.clone(), source })?;
            let secret = secret.ok_or_else(|| SharedKeyError::Missing(path.clone()))?;
            let warning = secret.open_to_others.then(|| private_file::exposed(&path));
            (secret.content, path.display().to_string(), warning)
        }
    };
    match Keyring::from_hex(text.expose()) {
        Ok(keyring) => Ok(SharedKey { keyring, origin, warning }),
        Err(source) => Err(SharedKeyError::NoKey { origin, source }),
    }
}

/// Reads the admin token from the environment or from the named file; `None` if neither is set.
pub(crate) fn admin_token(
    environment: Option<&Secret>,
    file: Option<&Path>,
) -> Result<Option<(Secret, AdminTokenSource)>, AdminTokenError> {
    if let Some(token) = environment {
        return Ok(Some((token.clone(), AdminTokenSource::Environment { unused: file.map(Path::to_owned) })));
    }
    let Some(path) = file else { return Ok(None) };
    let path = path.to_owned();
    match private_file::read(&path) {
        Ok(Some(secret)) if is_token(&secret.content) => Ok(Some((secret.content, AdminTokenSource::File(path)))),
        Ok(Some(_)) => Err(AdminTokenError::NoToken { path }),
        Ok(None) => Err(AdminTokenError::File { path, source: std::io::ErrorKind::NotFound.into() }),
        Err(source) => Err(AdminTokenError::File { path, source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";

    #[test]
    fn a_key_is_found_and_never_made() {
        let directory = tempfile::tempdir().unwrap();
        let default = directory.path().join("secret-key");
        let named = directory.path().join("named");
        let missing = key(None, None, default.clone()).unwrap_err().to_string();
        assert!(missing.starts_with("there is no secret key") && !default.exists(), "{missing}");
        std::fs::write(&default, format!("{KEY}\n")).unwrap();
        assert_eq!(key(None, None, default.clone()).unwrap().origin, default.display().to_string());
        // The file of the flag has to exist, even if there is a key at the default path.
        let missing = key(None, Some(&named), default.clone()).unwrap_err().to_string();
        assert!(missing.contains(&named.display().to_string()), "{missing}");
        std::fs::write(&named, "hunter2").unwrap();
        let wrong = key(None, Some(&named), default.clone()).unwrap_err().to_string();
        assert!(wrong.contains("holds no secret key") && !wrong.contains("hunter2"), "{wrong}");
        let environment = Secret::new(KEY);
        assert_eq!(key(Some(&environment), Some(&named), default).unwrap().origin, SECRET_KEY_VARIABLE);
    }

    #[test]
    fn a_token_is_found_or_there_is_none() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        assert!(admin_token(None, None).unwrap().is_none());
        assert!(admin_token(None, Some(&path)).is_err());
        std::fs::write(&path, "rst_0123456789abcdef\n").unwrap();
        assert_eq!(
            admin_token(None, Some(&path)).unwrap(),
            Some((Secret::new("rst_0123456789abcdef"), AdminTokenSource::File(path.clone())))
        );
        let token = Secret::new("rst_y");
        assert_eq!(admin_token(Some(&token), Some(&path)).unwrap().unwrap().0, token);
    }
}
