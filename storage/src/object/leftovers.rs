//! Removes the files that killed processes have left in a store. These files do not appear in listings of objects.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{fs, io};

use futures::TryStreamExt as _;
use object_store::{ObjectStore as _, ObjectStoreExt as _};
use roadstead_proto::offload::offload;
use roadstead_proto::time::Timestamp;

use super::handle::ObjectStoreState;
use super::list::modified;
use crate::paths;

/// Removes the temporary files and test objects that killed processes have left, if they were last written before
/// `before`. A failure is logged, and the next call tries again.
pub(super) async fn remove(inner: &ObjectStoreState, before: Timestamp) {
    let removed = match &inner.local {
        Some(local) => {
            let root = local.root().to_owned();
            let before = SystemTime::UNIX_EPOCH + Duration::from_millis(before.0);
            offload(move || remove_from_directory(&root, before)).await.map_err(io::Error::other).flatten()
        }
        None => remove_probes(inner, before).await.map_err(io::Error::other),
    };
    if let Err(error) = removed {
        tracing::warn!(%error, "failed to clean up after stopped gateways in the object store; retrying later");
    }
}

/// Removes leftover test objects from the bucket. A gateway leaves them if it is killed while it tests the bucket's
/// capabilities at start-up.
async fn remove_probes(inner: &ObjectStoreState, before: Timestamp) -> object_store::Result<()> {
    let probes: Vec<_> = inner.store.list(Some(&paths::PROBES.into())).try_collect().await?;
    for probe in probes.iter().filter(|probe| modified(probe) < before) {
        inner.store.delete(&probe.location).await?;
    }
    Ok(())
}

/// Removes old uncommitted files, and the empty folders of deleted audit records and backups. The clean-up at start is
/// not enough, because it is skipped while other gateways use the directory. Blocks.
fn remove_from_directory(root: &Path, before: SystemTime) -> io::Result<()> {
    let is_old = |path: &Path| fs::metadata(path).and_then(|file| file.modified()).is_ok_and(|at| at < before);
    let days = folders_in(&root.join(paths::SEGMENTS))?;
    let mut dated = folders_in(&root.join(paths::BACKUPS))?;
    dated.extend(folders_in(&root.join(paths::AUDIT_INDEXES))?);
    for day in days {
        dated.extend(folders_in(&day)?);
        dated.push(day);
    }
    let objects = paths::ALGORITHMS.map(|algorithm| root.join(paths::folder(algorithm)));

    for folder in objects.iter().chain(&dated) {
        for path in paths_in(folder)? {
            if path.to_str().and_then(paths::target_of_temp_file).is_some() && is_old(&path) {
                ignore(io::ErrorKind::NotFound, fs::remove_file(path))?;
            }
        }
    }

    for folder in dated.iter().filter(|folder| is_old(folder)) {
        ignore(io::ErrorKind::DirectoryNotEmpty, fs::remove_dir(folder))?;
    }
    Ok(())
}

fn folders_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(paths_in(folder)?.filter(|path| path.is_dir()).collect())
}

fn paths_in(folder: &Path) -> io::Result<impl Iterator<Item = PathBuf> + use<>> {
    let entries = ignore(io::ErrorKind::NotFound, fs::read_dir(folder))?;
    Ok(entries.into_iter().flatten().filter_map(|entry| Some(entry.ok()?.path())))
}

fn ignore<T>(kind: io::ErrorKind, result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == kind => Ok(None),
        result => result.map(Some),
    }
}
