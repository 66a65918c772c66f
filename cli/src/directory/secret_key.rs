//! The key that seals upstream passwords: from the environment, from its file, or generated if nothing is sealed yet.

use std::io;
use std::path::{Path, PathBuf};

use roadstead_base::secrets::encryption::{Keyring, Purpose, SealError};
use roadstead_cli_common::private_file;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::secret::Secret;

use crate::settings::SECRET_KEY_VARIABLE;

#[derive(Debug)]
pub(crate) struct SecretKey {
    pub(crate) keyring: Keyring,
    /// Set if other users can read the file.
    pub(crate) warning: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretKeyError {
    #[error("cannot read or write the secret key file {}", path.display())]
    File { path: PathBuf, source: io::Error },
    /// The file does not contain a key.
    #[error("{} holds no key: {source}; restore the file from a backup", path.display())]
    NoKey { path: PathBuf, source: SealError },
    /// The key is lost, and passwords are sealed with it.
    #[error(
        "the stored password of upstream `{upstream}` is sealed under a key that is not here; restore {} from a backup, \
         or set {SECRET_KEY_VARIABLE}",
        path.display()
    )]
    Lost { upstream: String, path: PathBuf },
    /// The key is lost, and backups may be encrypted with it.
    #[error(
        "the secret key of this server is not here, and its backups need it; restore {}, or set {SECRET_KEY_VARIABLE}. If it is lost, \
         write a new one (openssl rand -hex 32) to that file, and keep a copy",
        .0.display()
    )]
    Missing(PathBuf),
    /// The key does not open a stored password.
    #[error(
        "the stored password of upstream `{upstream}` cannot be opened with the key of {origin}: {source}; \
         use the key with which the password was stored"
    )]
    Wrong { upstream: String, origin: String, source: SealError },
    #[error("cannot create a secret key")]
    Make(#[source] SealError),
}

/// Returns the key that opens the stored passwords. Generates one only if nothing is sealed yet.
pub(crate) fn obtain(
    path: &Path,
    environment: Option<&Secret>,
    stored: &Configuration,
) -> Result<SecretKey, SecretKeyError> {
    let failed = |source| SecretKeyError::File { path: path.to_owned(), source };
    let no_key = |source| SecretKeyError::NoKey { path: path.to_owned(), source };
    if let Some(key) = environment {
        let keyring = Keyring::from_hex(key.expose()).map_err(SecretKeyError::Make)?;
        prove(&keyring, stored, || SECRET_KEY_VARIABLE.to_owned())?;
        return Ok(SecretKey { keyring, warning: None });
    }
    if let Some(file) = private_file::read_own(path).map_err(failed)? {
        let keyring = Keyring::from_hex(file.content.expose()).map_err(no_key)?;
        prove(&keyring, stored, || path.display().to_string())?;
        return Ok(SecretKey { keyring, warning: file.open_to_others.then(|| private_file::close(path)) });
    }
    // A new key would hide the loss of the old one.
    if let Some(upstream) = stored.upstreams.iter().find(|upstream| upstream.settings.credentials.is_some()) {
        return Err(SecretKeyError::Lost { upstream: upstream.settings.name.clone(), path: path.to_owned() });
    }
    if !stored.signing_keys.is_empty() {
        return Err(SecretKeyError::Missing(path.to_owned()));
    }
    let keyring = Keyring::generate().map_err(SecretKeyError::Make)?;
    private_file::create(path, &keyring.to_hex()).map_err(failed)?;
    Ok(SecretKey { keyring, warning: None })
}

/// Checks that the key opens all stored passwords.
pub(crate) fn prove(
    keyring: &Keyring,
    stored: &Configuration,
    origin: impl Fn() -> String,
) -> Result<(), SecretKeyError> {
    for upstream in &stored.upstreams {
        if let Some(credentials) = &upstream.settings.credentials {
            keyring.open(Purpose::UpstreamPassword, &credentials.password).map_err(|source| SecretKeyError::Wrong {
                upstream: upstream.settings.name.clone(),
                origin: origin(),
                source,
            })?;
        }
    }
    Ok(())
}
