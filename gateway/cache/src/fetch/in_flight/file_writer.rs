//! Writes the bytes of a download that do not fit in memory to a file.
//!
//! Serving readers has priority over storing. If the store's disk is full or has stalled, the download continues in an
//! unnamed temporary file. If that fails too, nothing is kept and the download runs at the pace of its readers.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use bytes::Bytes;
use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_base::telemetry::steps;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::trace;
use roadstead_storage::disk_tier::{BlockTags, DiskTier};
use roadstead_storage::local_files::disk::LocalDisk;
use roadstead_storage::local_files::temp_file::TempFile;
use tracing::warn;

use crate::fetch::spool::Spool;
use crate::fetch::spool::file::{SpoolFile, SpoolFolder, UnnamedFile};

static REFUSED: LogLimit = LogLimit::new();
static NO_ROOM: LogLimit = LogLimit::new();

/// Appends the bytes of one download to its file.
pub(super) struct FileWriter {
    digest: Digest,
    /// `None` once every available file has failed.
    pub(super) target: Option<FileTarget>,
    /// Number of bytes of the blob that have been written to disk.
    pub(super) written: u64,
}

/// The file that takes the next bytes. It is moved to a blocking thread for each write, and is lost if the disk stalls.
/// So it must not own the spool, whose memory other downloads need.
pub(super) enum FileTarget {
    /// The store's temporary file.
    Store(Box<TempFile>),
    Unnamed(UnnamedTarget),
}

pub(super) struct UnnamedTarget {
    folder: Arc<SpoolFolder>,
    group: GroupId,
    /// Created by the first write.
    pub(super) file: Option<Arc<UnnamedFile>>,
    /// Checksums of the blocks written so far, which the local disk cache needs to keep the file. `None` without a disk
    /// cache, or if the file lacks the beginning of the blob.
    pub(super) tags: Option<BlockTags>,
    tier: Option<Arc<DiskTier>>,
}

impl FileWriter {
    pub(super) fn new(digest: Digest, spool: &Spool, tier: Option<&Arc<DiskTier>>) -> Self {
        let tags = tier.map(|tier| tier.tags_for(digest));
        let unnamed = UnnamedTarget { tags, tier: tier.cloned(), ..UnnamedTarget::of(spool) };
        Self { digest, target: Some(FileTarget::Unnamed(unnamed)), written: 0 }
    }

    /// Writes the next `pieces` of the blob, and tells `spool` where they are. `size` is the size of the blob, as far as
    /// it is known. After a failure, the bytes written so far stay readable in the old file.
    pub(super) async fn write(&mut self, spool: &Spool, pieces: Vec<Bytes>, size: u64) {
        let length: u64 = pieces.iter().map(|piece| piece.len() as u64).sum();
        while let Some(mut target) = self.target.take() {
            let is_store = matches!(target, FileTarget::Store(_));
            let disk = target.disk();
            let offset = self.written;
            let pieces = pieces.clone();
            let written = disk.write(move || target.write(&pieces, offset, size).map(|file| (target, file))).await;

            let error = match written.flatten() {
                Ok((target, file)) => {
                    self.target = Some(target);
                    self.written += length;
                    return spool.written(file, self.written);
                }
                Err(error) => error,
            };

            let Self { digest, written, .. } = *self;
            trace::step(|| steps::not_stored(&error));
            if is_store {
                if REFUSED.allows() {
                    warn!(%digest, %error, written, "the store stopped accepting a download, so it will not be cached");
                }
                self.target = Some(FileTarget::Unnamed(UnnamedTarget::of(spool)));
            } else if NO_ROOM.allows() {
                warn!(%error, written, "there is no room to buffer a download; streaming it directly to its clients");
            }
        }

        spool.unback();
    }

    /// Removes the store's temporary file of a download that will not be stored.
    pub(super) async fn remove_temp_file(self) {
        if let Some(FileTarget::Store(temp_file)) = self.target {
            temp_file.remove().await;
        }
    }
}

impl FileTarget {
    fn disk(&self) -> LocalDisk {
        match self {
            Self::Store(temp_file) => temp_file.file().disk().clone(),
            Self::Unnamed(unnamed) => unnamed.folder.disk.clone(),
        }
    }

    /// Writes `pieces` at `offset` of a blob of `size` bytes, and returns the file that holds them. Blocks.
    fn write(&mut self, pieces: &[Bytes], offset: u64, size: u64) -> io::Result<Arc<dyn SpoolFile>> {
        match self {
            Self::Store(temp_file) => {
                for piece in pieces {
                    temp_file.write(piece)?;
                }
                Ok(temp_file.file())
            }
            Self::Unnamed(unnamed) => Ok(unnamed.write(pieces, offset, size)?),
        }
    }
}

impl UnnamedTarget {
    fn of(spool: &Spool) -> Self {
        Self { folder: Arc::clone(spool.folder()), group: spool.group(), file: None, tags: None, tier: None }
    }

    fn write(&mut self, pieces: &[Bytes], offset: u64, size: u64) -> io::Result<Arc<UnnamedFile>> {
        let file = match &self.file {
            Some(file) => Arc::clone(file),
            None => Arc::new(self.folder.create(self.group)?),
        };
        self.file = Some(Arc::clone(&file));

        // A download has priority over the local disk cache, which evicts files if the disk is full. The download needs
        // free space of twice its size, because a group may take only half of what is left.
        let needed = size.saturating_sub(offset).saturating_mul(2);
        while let Err(error) = file.write_pieces(pieces, offset) {
            let is_full = error.kind() == ErrorKind::StorageFull;
            let has_room = is_full && self.tier.as_ref().is_some_and(|tier| tier.make_room_for(&file.file, needed));
            if !has_room {
                return Err(error);
            }
        }

        if let Some(tags) = &mut self.tags {
            for piece in pieces {
                tags.update(piece);
            }
        }
        Ok(file)
    }
}
