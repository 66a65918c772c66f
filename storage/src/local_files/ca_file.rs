//! The file with the certificate authorities of an object store.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use roadstead_https::Certificates;
use roadstead_proto::text_file;

/// A PEM file with certificates to trust in addition to those of the system. Clones share its content.
#[derive(Debug, Clone)]
pub struct CaFile {
    path: PathBuf,
    pem: Arc<Mutex<Bytes>>,
}

impl PartialEq for CaFile {
    fn eq(&self, other: &Self) -> bool {
        self.path == other.path
    }
}

impl Eq for CaFile {}

impl CaFile {
    /// Reads the file. Its content is validated when a bucket is opened.
    pub fn read(path: PathBuf) -> io::Result<Self> {
        let pem = Bytes::from(text_file::COMMENTED.open(&path)?);
        Ok(Self { path, pem: Arc::new(Mutex::new(pem)) })
    }

    /// The PEM content of the file, as it was last loaded.
    pub fn pem(&self) -> Bytes {
        self.pem.lock().clone()
    }

    /// Reads the file again, and returns whether it has changed. Later requests then use new connections. After an error,
    /// the previous content stays in use.
    pub fn reload(&self) -> io::Result<bool> {
        let pem = Bytes::from(text_file::COMMENTED.open(&self.path)?);
        if pem == self.pem() {
            return Ok(false);
        }

        Certificates::from_pem(&pem).map_err(|error| io::Error::other(format!("{}: {error}", self.path.display())))?;
        *self.pem.lock() = pem;
        Ok(true)
    }
}
