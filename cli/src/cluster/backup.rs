//! `roadstead cluster snapshot` and `restore`: save the cluster's metadata to a file, and create a new data directory
//! from such a file or from a backup.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use roadstead_cli_common::exit::progress;
use roadstead_cli_common::private_file::sync_directory_of;
use roadstead_cli_common::private_folder::create_private;
use roadstead_node::RestoreError::NotEmpty;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::limits::BACKUP_SILENCE_MAX;
use roadstead_proto::text::shell_word;
use roadstead_rpc::pb::admin::v1::SnapshotRequest;

use super::call::NodeAdmin;
use super::flags::Restore;
use crate::startup::restore::{BackupSource, UNWRITABLE};

/// Interval of progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Downloads a snapshot of the cluster's metadata to the file `out`, or to standard output if `out` is `-`. The file
/// gets its name only once it is complete.
pub(super) async fn snapshot(admin: &NodeAdmin, out: &Path, local: bool) -> Result<String> {
    const ACTION: &str = "save the metadata";
    let mut client = admin.client()?;
    let mut chunks = admin.response(ACTION, BACKUP_SILENCE_MAX, client.snapshot(SnapshotRequest { local })).await?;

    let failed = || format!("cannot write {}; an existing file is unchanged", out.display());
    let mut partial = if out == Path::new("-") { None } else { Some(PartialFile::create(out).with_context(failed)?) };

    let mut size = 0_u64;
    let mut last_progress = Instant::now();
    loop {
        let timed_out = |_| admin.timed_out(ACTION, BACKUP_SILENCE_MAX);
        let chunk = tokio::time::timeout(BACKUP_SILENCE_MAX, chunks.message()).await.map_err(timed_out)?;
        let Some(chunk) = chunk.map_err(|status| admin.failed(ACTION, &status))? else { break };

        match &mut partial {
            Some(partial) => partial.file.write_all(&chunk.data),
            None => io::stdout().write_all(&chunk.data),
        }
        .with_context(failed)?;

        size += chunk.data.len() as u64;
        if last_progress.elapsed() >= PROGRESS_INTERVAL {
            last_progress = Instant::now();
            progress(format_args!("{} received", roadstead_proto::text::size(size)));
        }
    }

    if size == 0 {
        bail!("the node sent an empty snapshot; see its log");
    }

    let Some(partial) = partial else {
        io::stdout().flush().with_context(failed)?;
        progress(format_args!("{size} bytes written"));
        return Ok(String::new());
    };

    partial.finish().with_context(failed)?;
    Ok(format!(
        "Wrote {size} bytes to {}. The file contains names, addresses and encrypted passwords, so store it and the \
         secret key where only you can read them.\n",
        shell_word(out.display())
    ))
}

/// Where the metadata of a restore comes from.
#[derive(Debug)]
pub(crate) enum Origin {
    File(PathBuf),
    Store(Box<BackupSource>),
}

/// Creates the data directory for the first node of a new cluster.
pub(super) async fn restore(restore: &Restore, origin: Origin) -> Result<String> {
    let Restore { data_dir, node_id, address, .. } = restore;
    let is_unused = roadstead_node::is_unused(data_dir).context(UNWRITABLE)?;
    if !is_unused {
        if restore.if_empty {
            return Ok(format!("Nothing was restored: {} is not empty.\n", shell_word(data_dir.display())));
        }
        return Err(NotEmpty { directory: data_dir.clone() }.into());
    }

    let snapshot = match origin {
        Origin::File(path) => {
            progress(format_args!("reading {}", path.display()));
            File::open(&path).context(format!("cannot read {}", path.display()))?
        }
        Origin::Store(source) => {
            create_private(data_dir).context(UNWRITABLE)?;
            let (file, _) = source.download(restore.backup, data_dir).await?;
            file
        }
    };

    let cluster = roadstead_node::restore(data_dir, &snapshot, *node_id, &address.to_string(), SystemClock.now())?;
    let data_dir = shell_word(data_dir.display());
    let address = shell_word(address);
    Ok(format!(
        "Created {data_dir} for cluster {cluster}, with node {node_id} as its only member.\n\nNext, start this node, \
         and add other nodes with empty data directories:\n\n  roadstead node --node-id {node_id} --data-dir \
         {data_dir} --address {address} ...\n  roadstead cluster add --node {address} --id NUMBER --address \
         HOST:PORT\n\nTokens that were revoked or replaced since the snapshot are valid again, so review `roadstead \
         token list`.\n"
    ))
}

/// A file that is written as `NAME.part` and renamed when it is complete. It is deleted if it is dropped before that.
struct PartialFile {
    file: File,
    path: PathBuf,
    name: PathBuf,
}

impl PartialFile {
    fn create(name: &Path) -> io::Result<Self> {
        let mut path = name.to_owned().into_os_string();
        path.push(".part");
        let path = PathBuf::from(path);

        // `create_new` makes a concurrent run fail instead of writing to the same file. As a result, the `.part` file
        // of a killed run must be removed by hand.
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        Ok(Self { file, path, name: name.to_owned() })
    }

    fn finish(self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.path, &self.name)?;
        sync_directory_of(&self.name)
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // Deletes the incomplete `.part` file. After a successful download that file has been renamed, so the error is
        // ignored.
        let _ = fs::remove_file(&self.path);
    }
}
