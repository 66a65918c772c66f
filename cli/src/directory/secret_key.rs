//! The key that encrypts ("seals") the stored secrets. It comes from the environment or from its file, and is generated
//! only if nothing is encrypted.

use std::io;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use roadstead_base::secrets::encryption::Keyring;
use roadstead_cli_common::private_file::{self, PrivateFile};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::stored_secret::StoredSecret;
use roadstead_proto::text::shell_word;

use crate::settings::SECRET_KEY_VARIABLE;

const DISCARD_COMMAND: &str = "roadstead cluster discard-secrets";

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

/// Returns the key that decrypts the secrets of a single server, whose key file is `path` in its data directory.
/// Generates a key only if nothing is encrypted.
pub(crate) fn obtain(path: &Path, environment: Option<&Secret>, stored: &Configuration) -> Result<SecretKey> {
    let data_dir = shell_word(path.parent().unwrap_or(path).display());
    let discard = format!("{DISCARD_COMMAND} --data-dir {data_dir}");

    if let Some(key) = read_with(private_file::read_own, path, environment)? {
        key.check(stored, &discard)?;
        // If other users could read the key file, its permissions are corrected. The server may do so, because the file
        // is in its own data directory.
        let warning = key.warning.is_some().then(|| private_file::close(path));
        return Ok(SecretKey { warning, ..key });
    }

    // If secrets are already stored, a missing key is an error. Generating a new key would hide that they can no longer
    // be decrypted.
    if let Some(secret) = secrets_in_use(stored).next() {
        bail!(
            "{} is encrypted with a key that is missing. The server does not start, and its backups cannot be read \
             without it; restore {}, or set {SECRET_KEY_VARIABLE}. {}",
            describe(secret),
            path.display(),
            if_lost(&discard)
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
    /// Checks that the key of a gateway decrypts all secrets of its cluster.
    pub(crate) fn prove(&self, stored: &Configuration) -> Result<()> {
        self.check(stored, &format!("{DISCARD_COMMAND} --node HOST:PORT"))
    }

    /// Checks that the key decrypts all stored secrets. `discard` is the command that the error suggests.
    fn check(&self, stored: &Configuration, discard: &str) -> Result<()> {
        for secret in secrets_in_use(stored) {
            if self.keyring.open_stored(secret).is_err() {
                bail!(
                    "{} cannot be decrypted with the key from {}; use the key that it was stored with, or add that \
                     key as a second line. {}",
                    describe(secret),
                    self.origin,
                    if_lost(discard)
                );
            }
        }
        Ok(())
    }
}

/// The secrets that a gateway has to decrypt. Of a retired signing key, it needs only the public part.
fn secrets_in_use(stored: &Configuration) -> impl Iterator<Item = StoredSecret<'_>> {
    stored.secrets().filter(|secret| !matches!(secret, StoredSecret::SigningKey(key) if key.retired_at.is_some()))
}

fn describe(secret: StoredSecret<'_>) -> String {
    match secret {
        StoredSecret::Password(upstream, _) => format!("the stored password of upstream `{}`", upstream.settings.name),
        StoredSecret::Webhook(_, webhook) => format!("the stored address of webhook `{}`", webhook.name),
        StoredSecret::SigningKey(_) => "the stored key that signs tokens".to_owned(),
    }
}

fn if_lost(discard: &str) -> String {
    format!("If the key is lost, run `{discard}`, which discards the stored secrets and lists what to set again.")
}
