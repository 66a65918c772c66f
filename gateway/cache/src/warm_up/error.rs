//! The errors of a warm-up, which downloads an image before any client pulls it.

use std::sync::Arc;

use roadstead_access::authorization::{Denial, FirstUse};
use roadstead_api::unknown_host;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::image_reference::ImageReferenceError;

use crate::fetch::error::FetchError;
use crate::first_use::NotCreated;

/// Why an image could not be downloaded ahead of its first pull. As with [`FetchError`], the `Display` text is shown to
/// users who are not admins. `detail` adds the cause.
#[derive(Debug, Clone, thiserror::Error)]
pub enum WarmUpError {
    #[error("this {0}")]
    NoReference(#[from] ImageReferenceError),
    #[error("its name starts with the prefix of another registry (ID {0})")]
    OtherRegistry(RegistryId),
    #[error("{}", unknown_host(.0, .1))]
    NoUpstream(Namespace, String),
    #[error("nothing has been pulled from {} yet", .0.host.name())]
    FirstUse(Box<FirstUse>),
    #[error("{}", .2.message(.0, .1))]
    NotCreated(Namespace, String, Box<NotCreated>),
    #[error("no upstream has this image; for the official Docker Hub image, use {0}")]
    OneWord(RepositoryName),
    #[error("the registry does not exist, or you do not have access to it")]
    NoRegistry,
    #[error("{0}")]
    Denied(Arc<Denial>),
    #[error("a rule or filter keeps your requests for it from its upstream")]
    Rerouted,
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("the image has no manifest for {0}")]
    NoPlatform(String),
    #[error("the image has more than {0} manifests for these platforms")]
    TooManyManifests(usize),
    #[error("the manifest {0} does not list layers or other manifests in a format that Roadstead supports")]
    UnknownManifest(Digest),
    #[error("the upstream has not confirmed the tag, so the stored image may be outdated; `image explain` shows why")]
    Unconfirmed,
    #[error("the image is stored, but its signatures could not be fetched: {0}")]
    Signatures(FetchError),
    #[error("the image is stored, but its attestation, which Docker 29 needs, could not be fetched: {0}")]
    Attestation(FetchError),
    #[error("{0} cannot be stored: the object store is full, too small or unreachable")]
    NotStored(Digest),
    #[error("{}", roadstead_api::OTHER_OWNER)]
    OtherOwner,
    #[error("evicted again to make room: the images exceed the storage budget")]
    Deleted,
    #[error("skipped to save the rest of the upstream's rate limit for pulls")]
    RateBudget,
    #[error("skipped because the run used up its whole interval; choose a longer interval")]
    OutOfTime,
    #[error("the metadata could not be read: {0}")]
    Metadata(String),
}

impl WarmUpError {
    /// The error message with the underlying cause. Only for the log and for admins.
    pub fn detail(&self) -> String {
        match self {
            Self::Fetch(error) | Self::Signatures(error) | Self::Attestation(error) => error.detail(),
            other => other.to_string(),
        }
    }
}
