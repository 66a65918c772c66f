//! The key that encrypts ("seals") upstream passwords. It comes from the environment or from its file, and is generated
//! only if nothing is encrypted yet.

use std::io;
use std::path::{Path, PathBuf};

use roadstead_base::secrets::encryption::{Keyring, Purpose, SealError};
use roadstead_cli_common::private_file::{self, PrivateFile};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::secret::Secret;

use crate::settings::SECRET_KEY_VARIABLE;

#[derive(Debug)]
pub(crate) struct SecretKey {
    pub(crate) keyring: Keyring,
    /// The file or variable that holds the key, for messages.
    pub(crate) origin: String,
    /// A warning for the operator, if other users of this machine can read the key file.
    pub(crate) warning: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretKeyError {
    #[error("cannot read or write the secret key file {}", path.display())]
    File { path: PathBuf, source: io::Error },
    /// The file or variable does not contain a key.
    #[error("{origin} holds no secret key: {source}; set it to the key of this server or cluster")]
    NoKey { origin: String, source: SealError },
    /// No encryption key is configured, but the metadata has upstream passwords that were encrypted with one.
    #[error(
        "the stored password of upstream `{upstream}` is sealed under a key that is not here; restore {} from a backup, \
         or set {SECRET_KEY_VARIABLE}",
        path.display()
    )]
    Lost { upstream: String, path: PathBuf },
    /// The server's encryption key is missing, and existing backups may have been encrypted with it.
    #[error(
        "the secret key of this server is not here, and its backups need it; restore {}, or set {SECRET_KEY_VARIABLE}. If it is lost, \
         write a new one (openssl rand -hex 32) to that file, and keep a copy",
        .0.display()
    )]
    Missing(PathBuf),
    /// The configured secret key cannot decrypt one of the stored upstream passwords.
    #[error(
        "the stored password of upstream `{upstream}` cannot be opened with the key of {origin}: {source}; \
         use the key with which the password was stored"
    )]
    Wrong { upstream: String, origin: String, source: SealError },
    #[error("cannot create a secret key")]
    Make(#[source] SealError),
}

/// Reads the key from the environment, or else from `path`. `None` if that file does not exist.
pub(crate) fn read(path: &Path, environment: Option<&Secret>) -> Result<Option<SecretKey>, SecretKeyError> {
    read_with(private_file::read, path, environment)
}

fn read_with(
    read_file: fn(&Path) -> io::Result<Option<PrivateFile>>,
    path: &Path,
    environment: Option<&Secret>,
) -> Result<Option<SecretKey>, SecretKeyError> {
    let (text, origin, warning) = match environment {
        Some(key) => (key.clone(), SECRET_KEY_VARIABLE.to_owned(), None),
        None => {
            let file = read_file(path).map_err(|source| SecretKeyError::File { path: path.to_owned(), source })?;
            let Some(file) = file else { return Ok(None) };
            (file.content, path.display().to_string(), file.open_to_others.then(|| private_file::exposed(path)))
        }
    };
    match Keyring::from_hex(text.expose()) {
        Ok(keyring) => Ok(Some(SecretKey { keyring, origin, warning })),
        Err(source) => Err(SecretKeyError::NoKey { origin, source }),
    }
}

/// Returns the key that decrypts the stored passwords. Generates a key only if nothing is encrypted yet.
pub(crate) fn obtain(
    path: &Path,
    environment: Option<&Secret>,
    stored: &Configuration,
) -> Result<SecretKey, SecretKeyError> {
    if let Some(key) = read_with(private_file::read_own, path, environment)? {
        key.prove(stored)?;
        // If other users could read the key file, its permissions are corrected. The server may do so, because the file
        // is in its own data directory.
        let warning = key.warning.is_some().then(|| private_file::close(path));
        return Ok(SecretKey { warning, ..key });
    }
    // If secrets are already stored, a missing key is an error. Generating a new key would hide that they can no longer
    // be decrypted.
    if let Some(upstream) = stored.upstreams.iter().find(|upstream| upstream.settings.credentials.is_some()) {
        return Err(SecretKeyError::Lost { upstream: upstream.settings.name.clone(), path: path.to_owned() });
    }
    if !stored.signing_keys.is_empty() {
        return Err(SecretKeyError::Missing(path.to_owned()));
    }
    let keyring = Keyring::generate().map_err(SecretKeyError::Make)?;
    private_file::create(path, &keyring.to_hex())
        .map_err(|source| SecretKeyError::File { path: path.to_owned(), source })?;
    Ok(SecretKey { keyring, origin: path.display().to_string(), warning: None })
}

impl SecretKey {
    /// Checks that the key decrypts all stored passwords.
    pub(crate) fn prove(&self, stored: &Configuration) -> Result<(), SecretKeyError> {
        for upstream in &stored.upstreams {
            if let Some(credentials) = &upstream.settings.credentials
                && let Err(source) = self.keyring.open(Purpose::UpstreamPassword, &credentials.password)
            {
                let upstream = upstream.settings.name.clone();
                return Err(SecretKeyError::Wrong { upstream, origin: self.origin.clone(), source });
            }
        }
        Ok(())
    }
}
