//! Reads the secret key and the admin token, which all gateways of a cluster share. Unlike `serve`, a gateway never
//! generates them, because each gateway would generate a different value.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use roadstead_cli_common::own_secrets::is_token;
use roadstead_cli_common::private_file;
use roadstead_proto::configuration::secret::Secret;

use crate::directory::{AdminTokenError, AdminTokenSource, SecretKey, secret_key};
use crate::settings::SECRET_KEY_VARIABLE;

/// Reads the key that encrypts stored passwords: from the environment, else from `file`, else from the `default` path
/// in the data directory.
pub(crate) fn key(environment: Option<&Secret>, file: Option<&Path>, default: PathBuf) -> Result<SecretKey> {
    let path = file.map_or(default, Path::to_owned);
    let key = secret_key::read(&path, environment)?;
    let missing = format!(
        "there is no secret key; all gateways in a cluster must share one. Create it once (openssl rand -hex 32), \
         then set {SECRET_KEY_VARIABLE}, or write it to {} or to the file that --secret-key-file names. If \
         the cluster's key is lost, run `roadstead cluster discard-secrets --node HOST:PORT` first",
        path.display()
    );
    key.context(missing)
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
        assert!(wrong.contains("does not contain a secret key") && !wrong.contains("hunter2"), "{wrong}");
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
