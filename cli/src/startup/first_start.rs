//! Decides whether a server with empty metadata may start. Its bucket must work, and no other cluster may have used its
//! store: a server that has lost its rules and recalls would serve every image that they blocked.

use anyhow::{Context as _, Result, bail};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::image::digest::Digest;
use roadstead_storage::config::Backend;
use roadstead_storage::error::StorageError;
use roadstead_storage::object::{BackupName, ClusterObjects};
use roadstead_storage::open::open_backups;
use roadstead_upkeep::store_space::owner_name;

use super::blob_stores::local_directory;
use super::bucket_check;
use crate::directory::DataDirectory;
use crate::settings::Settings;

/// The number of hexadecimal digits in the code that `--start-afresh` takes.
const CODE_DIGITS: usize = 8;

/// What a server needs in order to check its store before it initialises empty metadata.
pub(crate) struct FirstStart<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) directory: &'a DataDirectory,
    /// The value of `--start-afresh`.
    pub(crate) afresh_code: Option<&'a str>,
}

/// Why empty metadata may be initialised.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clearance {
    UnusedStore,
    /// Another cluster has used the store, and the operator has given that cluster up.
    Afresh,
}

impl FirstStart<'_> {
    /// Fails if another cluster has used the store, if that cannot be ruled out, or if the bucket does not work. This
    /// needs no secret key and creates no file in the data directory, so a refusal leaves nothing in the way of a
    /// restore.
    pub(crate) async fn check(&self, how_to_restore: &str) -> Result<Clearance> {
        let storage = &self.settings.storage;
        let (name, backend) = match &storage.bucket {
            Some(bucket) => (bucket.to_string(), Backend::Cloud(Box::new(bucket.clone()))),
            None => {
                let path = local_directory(self.settings, self.directory);
                (path.display().to_string(), Backend::Local { path })
            }
        };

        let earlier_use = EarlierUse::read(&open_backups(&backend)?).await.context(format!(
            "the metadata is empty, and {name} cannot be used; check the storage settings, and start again when the \
             store is available"
        ))?;
        let clearance = earlier_use.decide(self.afresh_code, &name, how_to_restore)?;

        if let Some(bucket) = &storage.bucket {
            bucket_check::test(bucket, storage).await.context("cannot open the blob store")?;
        }
        Ok(clearance)
    }

    /// Ends a start once `configuration` is stored. `clearance` is `None` if the metadata was not empty. Takes the store
    /// over if the operator asked for that, and returns what to tell them about `--start-afresh`.
    pub(crate) async fn finish(
        &self,
        clearance: Option<Clearance>,
        store: &ClusterObjects,
        configuration: &Configuration,
        region: &RegionId,
    ) -> Result<Option<String>> {
        if clearance != Some(Clearance::Afresh) {
            let warning = "--start-afresh has no effect, and can be removed";
            return Ok(self.afresh_code.map(|_| warning.to_owned()));
        }

        let taken = store.set_owner(&owner_name(configuration, region)?).await;
        taken.context("cannot take the object store over; start again, and run `roadstead cache take-over`")?;
        let warning = "started afresh, without the rules, recalls and tokens of the cluster that used the object store \
                       before. Its images and backups will be deleted. Remove --start-afresh";
        Ok(Some(warning.to_owned()))
    }
}

/// What shows that a cluster has used a store.
#[derive(Debug, Clone)]
struct EarlierUse {
    owner: Option<String>,
    /// The newest complete backup, whichever key it needs.
    backup: Option<BackupName>,
}

impl EarlierUse {
    async fn read(store: &ClusterObjects) -> Result<Self, StorageError> {
        let owner = store.owner().await?;
        let backups = store.backups().await?;
        let newest = backups.iter().find(|backup| backup.is_complete());
        Ok(Self { owner, backup: newest.map(|backup| backup.name) })
    }

    /// The value that `--start-afresh` must have. Starting afresh changes the owner, and with it the code. So an option
    /// that is left in a configuration does not hide the next loss of the metadata.
    fn code(&self) -> String {
        let owner = self.owner.as_deref().unwrap_or_default();
        let backup = self.backup.map(|name| name.to_string()).unwrap_or_default();
        let digest = Digest::sha256(format!("{owner}\n{backup}").as_bytes());
        digest.hex()[..CODE_DIGITS].to_owned()
    }

    fn decide(&self, afresh_code: Option<&str>, store: &str, how_to_restore: &str) -> Result<Clearance> {
        if self.owner.is_none() && self.backup.is_none() {
            return Ok(Clearance::UnusedStore);
        }
        let code = self.code();
        if afresh_code == Some(&code) {
            return Ok(Clearance::Afresh);
        }

        let restore = match self.backup {
            Some(backup) => format!("To restore its newest backup ({backup}) with its secret key, {how_to_restore}"),
            None => format!("The store has no backup. To restore one, copy it to `backups/` and {how_to_restore}"),
        };
        let outdated = if afresh_code.is_some() { " The current value of that option does not match." } else { "" };
        bail!(
            "the metadata is empty, but another cluster has used {store}. Refusing to start without that cluster's \
             rules, recalls and tokens.\n\
             {restore}.\n\
             If that cluster is still running, use another bucket or prefix.\n\
             To start afresh, which deletes its images and backups, start with --start-afresh {code}, or set \
             ROADSTEAD_START_AFRESH={code}.{outdated}"
        )
    }
}
