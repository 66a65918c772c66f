//! The version of the storage format. A single number covers the files of a metadata node, snapshots, and the object
//! names in a bucket.

/// The format version that this release writes and reads. Raise it with every change that the previous release cannot
/// read.
pub const FORMAT_VERSION: u32 = 2;

/// The error for stored data whose version is not [`FORMAT_VERSION`]. Roadstead does not open such data, and leaves it
/// unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it has format {found}, and this release reads only format {FORMAT_VERSION}; nothing in it was changed. {}", self.advice())]
pub struct OtherFormat {
    /// The format version that the stored data has.
    pub found: u32,
}

impl OtherFormat {
    /// Fails unless `found` is the version of this release.
    pub fn check(found: u32) -> Result<(), Self> {
        if found == FORMAT_VERSION { Ok(()) } else { Err(Self { found }) }
    }

    fn advice(self) -> &'static str {
        if self.found > FORMAT_VERSION {
            "A newer release wrote it: upgrade Roadstead"
        } else {
            "No release has written this format: start with an empty data directory and an empty bucket"
        }
    }
}
