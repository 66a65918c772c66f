//! Pulls as docker and containerd do: sign in, resolve the tag, fetch the manifest by digest, select the platform, fetch
//! configuration and layers in parallel, resume interrupted downloads with `Range`, and verify every digest.

mod manifest;
mod name;
mod pull;
mod session;
mod tally;
mod transfer;

pub use manifest::{ManifestError, Platform};
pub use name::{ImageName, NameError};
pub use session::{Access, ClientKind, Options, Session};
pub use tally::{Latencies, Quantiles, SharedTally, Tally};

/// The step of a pull that a request belongs to. Error messages name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Kind {
    #[error("signing in")]
    Token,
    #[error("resolving the tag")]
    Resolve,
    #[error("manifest")]
    Manifest,
    #[error("blob")]
    Blob,
}

/// Why a pull failed.
#[derive(Debug, thiserror::Error)]
pub enum PullError {
    #[error("{kind}: incomplete response: {cause}")]
    NoAnswer { kind: Kind, cause: String },
    #[error("{kind}: the server responded with {status}")]
    Refused { kind: Kind, status: reqwest::StatusCode },
    #[error("{kind}: the server sent a different range than was requested")]
    WrongRange { kind: Kind },
    #[error("{kind}: the content does not match the digest {expected}")]
    WrongDigest { kind: Kind, expected: String },
    #[error("{kind}: the content does not have the expected size")]
    WrongSize { kind: Kind },
    #[error("the image has no layers")]
    NoLayers,
    #[error("unsupported digest algorithm in `{0}`: only sha256 and sha512 are supported")]
    UnknownDigest(String),
    #[error(transparent)]
    Manifest(#[from] ManifestError),
}
