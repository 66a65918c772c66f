//! The key that encrypts ("seals") upstream passwords. It comes from the environment or from its file, and is generated
//! only if nothing is encrypted yet.

use std::io;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use roadstead_base::secrets::encryption::{Keyring, Purpose};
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

/// Reads the key from the environment, or else from `path`. `None` if that file does not exist.
pub(crate) fn read(path: &Path, environment: Option<&Secret>) -> Result<Option<SecretKey>> {
    read_with(private_file::read, path, environment)
}

fn read_with(
    read_file: fn(&Path) -> io::Result<Option<PrivateFile>>,
    path: &Path,
    environment: Option<&Secret>,
) -> Result<Option<SecretKey>> {
    let (text, origin, warning) = match environment {
        Some(key) => (key.clone(), SECRET_KEY_VARIABLE.to_owned(), None),
        None => {
            let file = read_file(path).context(unusable(path))?;
            let Some(file) = file else { return Ok(None) };
            (file.content, path.display().to_string(), file.open_to_others.then(|| private_file::exposed(path)))
        }
    };

    match Keyring::from_hex(text.expose()) {
        Ok(keyring) => Ok(Some(SecretKey { keyring, origin, warning })),
        Err(source) => {
            bail!("{origin} does not contain a secret key: {source}; set it to the key of this server or cluster")
        }
    }
}

/// Returns the key that decrypts the stored passwords. Generates a key only if nothing is encrypted yet.
pub(crate) fn obtain(path: &Path, environment: Option<&Secret>, stored: &Configuration) -> Result<SecretKey> {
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
        bail!(
            "the stored password of upstream `{}` is encrypted with a key that is missing; restore {} from a backup, \
             or set {SECRET_KEY_VARIABLE}",
            upstream.settings.name,
            path.display()
        );
    }
    if !stored.signing_keys.is_empty() {
        bail!(
            "this server's secret key is missing, and its backups cannot be read without it; restore {}, or set \
             {SECRET_KEY_VARIABLE}. If the key is lost, write a new one (openssl rand -hex 32) to that file, and \
             keep a copy",
            path.display()
        );
    }

    let keyring = Keyring::generate().context("cannot create a secret key")?;
    private_file::create(path, &keyring.to_hex()).context(unusable(path))?;
    Ok(SecretKey { keyring, origin: path.display().to_string(), warning: None })
}

fn unusable(path: &Path) -> String {
    format!("cannot read or write the secret key file {}", path.display())
}

impl SecretKey {
    /// Checks that the key decrypts all stored passwords.
    pub(crate) fn prove(&self, stored: &Configuration) -> Result<()> {
        for upstream in &stored.upstreams {
            if let Some(credentials) = &upstream.settings.credentials
                && let Err(source) = self.keyring.open(Purpose::UpstreamPassword, &credentials.password)
            {
                bail!(
                    "the stored password of upstream `{}` cannot be decrypted with the key from {}: {source}; use \
                     the key that the password was stored with",
                    upstream.settings.name,
                    self.origin
                );
            }
        }
        Ok(())
    }
}
