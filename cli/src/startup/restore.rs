//! Downloads a backup of the metadata for `cluster restore`, and restores one for `serve --restore`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::{Context as _, Result, bail};
use roadstead_base::secrets::encryption::Keyring;
use roadstead_cli_common::exit::progress;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::configuration::secret::Secret;
use roadstead_storage::config::{Backend, Cloud};
use roadstead_storage::object::{Backup, BackupName, ClusterObjects};
use roadstead_storage::open::open_backups;
use roadstead_upkeep::backups::{self, BackupError};

use crate::directory::{DataDirectory, SecretKey, secret_key};
use crate::settings::{SECRET_KEY_VARIABLE, Settings};

pub(crate) const UNWRITABLE: &str = "cannot write to the data directory";

/// Which metadata backup to restore: the newest, or the one with a given name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BackupSelector {
    Newest,
    Named(BackupName),
}

impl FromStr for BackupSelector {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "newest" { Ok(Self::Newest) } else { text.parse().map(Self::Named) }
    }
}

/// An object store or directory with backups, and the secret key that decrypts them.
#[derive(Debug)]
pub(crate) struct BackupSource {
    /// The name of the bucket or directory, for messages.
    name: String,
    store: ClusterObjects,
    keyring: Keyring,
}

impl BackupSource {
    /// Opens the backups in `bucket`, or in `directory` if there is no bucket. The decryption key is `key`, or else the
    /// content of `key_file`. No request is sent to the bucket yet.
    pub(crate) fn new(
        bucket: Option<Cloud>,
        directory: PathBuf,
        key: Option<&Secret>,
        key_file: PathBuf,
    ) -> Result<Self> {
        let Some(SecretKey { keyring, .. }) = secret_key::read(&key_file, key)? else {
            bail!(
                "a restore needs the secret key that the backup was encrypted with: write it to {}, or set \
                 {SECRET_KEY_VARIABLE}",
                key_file.display()
            );
        };

        let (name, backend) = match bucket {
            Some(bucket) => (bucket.to_string(), Backend::Cloud(Box::new(bucket))),
            None => (directory.display().to_string(), Backend::Local { path: directory }),
        };
        Ok(Self { name, store: open_backups(&backend)?, keyring })
    }

    /// Returns the newest backup that the secret key decrypts. `all` must be sorted newest first. If the key decrypts
    /// none, returns `all[0]`, so that the attempt to restore it reports the error.
    async fn newest<'a>(&self, all: &'a [Backup]) -> &'a Backup {
        // Backups with a time in the future are tried last. They are not excluded, because the clock of this machine
        // may be behind.
        let now = SystemClock.now();
        let ahead = all.len() - backups::usable(all, now).count();
        for backup in all[ahead..].iter().chain(&all[..ahead]) {
            match backups::check_key(&self.store, &self.keyring, backup).await {
                Err(BackupError::OtherKey | BackupError::Damaged(_)) => {
                    progress(format_args!("skipping the backup {}: the secret key cannot decrypt it", backup.name));
                }
                _ => return backup,
            }
        }

        &all[0]
    }

    /// Downloads and decrypts a backup into an unnamed temporary file in `directory`. Returns the file and the name of
    /// the backup.
    pub(crate) async fn download(&self, wanted: BackupSelector, directory: &Path) -> Result<(File, BackupName)> {
        let mut all = self.store.backups().await.context(format!("cannot list the backups in {}", self.name))?;
        all.retain(|backup| backup.is_complete());
        if all.is_empty() {
            bail!("{} has no backup: check the bucket and its prefix", self.name);
        }

        let existing = all.iter().map(|backup| backup.name.to_string()).collect::<Vec<_>>().join(", ");
        let backup = match wanted {
            BackupSelector::Newest => self.newest(&all).await,
            BackupSelector::Named(wanted) => {
                let found = all.iter().find(|backup| backup.name == wanted);
                found.context(format!("there is no backup {wanted}; available backups: {existing}"))?
            }
        };
        progress(format_args!("backups in {}: {existing}", self.name));

        let mut file = tempfile::tempfile_in(directory).context(UNWRITABLE)?;
        let name = backup.name;
        for part in &backup.parts {
            progress(format_args!("reading the backup {name}, part {} of {}", part.number + 1, backup.parts.len()));
            let read = backups::read_part(&self.store, &self.keyring, *part, &mut file).await;
            read.context(format!("cannot read the backup {name}"))?;
        }

        Ok((file, name))
    }
}

/// Restores the metadata from a backup, unless the data directory already has metadata. Returns a message for the
/// operator that says which of the two happened.
pub(crate) async fn restore_if_new(
    wanted: BackupSelector,
    settings: &Settings,
    directory: &DataDirectory,
    node: &roadstead_node::Config,
) -> Result<Option<String>> {
    if !roadstead_node::is_unused(&node.data_dir).context(UNWRITABLE)? {
        let path = node.data_dir.display();
        return Ok(Some(format!(
            "--restore has no effect, because {path} already contains metadata: remove the flag, or move that \
             directory elsewhere to restore"
        )));
    }

    let key = settings.secret_key.as_ref();
    let source = BackupSource::new(settings.storage.bucket.clone(), directory.blobs(), key, directory.secret_key())?;
    let (snapshot, backup) = source.download(wanted, directory.path()).await?;
    roadstead_node::restore(&node.data_dir, &snapshot, node.node_id, &node.address, SystemClock.now())?;
    tracing::info!(%backup, "restored a backup of the metadata");

    Ok(Some(format!(
        "the backup {backup} was restored, and this server's admin token replaces the one in the backup. Repeat any \
         recalls, voided results, rule changes, token rotations and revocations made since then; \
         `roadstead audit --kind change` lists them"
    )))
}
