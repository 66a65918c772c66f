//! Syncs a snapshot file while it is written.

use std::fs::File;
use std::io::{self, BufWriter, Write};

/// The most bytes of a new snapshot that may be unsynced. On some file systems, an fsync of the raft log also waits for
/// all other unsynced data. A large unsynced snapshot would therefore delay every metadata write.
const UNSYNCED_BYTES_MAX: usize = 4 << 20;

/// Writes to a file and syncs it often enough to stay below [`UNSYNCED_BYTES_MAX`].
pub(super) struct SyncingWriter<'a> {
    file: &'a File,
    unsynced: usize,
}

impl<'a> SyncingWriter<'a> {
    pub(super) fn buffered(file: &'a File) -> BufWriter<Self> {
        BufWriter::with_capacity(1 << 20, Self { file, unsynced: 0 })
    }
}

impl Write for SyncingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.unsynced += written;
        if self.unsynced >= UNSYNCED_BYTES_MAX {
            self.file.sync_data()?;
            self.unsynced = 0;
        }

        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
