//! Why a host got no automatic upstream.

use roadstead_api::unknown_host;
use roadstead_proto::configuration::upstream::IneligibleHost;
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_upstream::requests::first_manifest::NotServed;

/// `Display` is a clause for the client.
#[derive(Debug, Clone, thiserror::Error)]
pub enum NotCreated {
    #[error(transparent)]
    Ineligible(#[from] IneligibleHost),
    #[error("upstreams are not created automatically behind a proxy")]
    BehindProxy,
    #[error("only a pull with a token of the registry's group creates an upstream")]
    NeedsToken,
    #[error("no image has been pulled from the host yet")]
    NeedsManifest,
    #[error("the host {0}")]
    NotServed(#[from] NotServed),
    #[error("this client has named too many hosts or images that cannot be pulled; try again in a few seconds")]
    TooManyAttempts,
    #[error("{0}")]
    Limit(Refusal),
    /// The metadata could not be written, or the configuration has just changed.
    #[error("it could not be stored; try again, or see `roadstead status`")]
    NotStored,
}

impl NotCreated {
    /// The whole message, with the way to create the upstream by hand if that can help. `registry` is the value for
    /// `--registry`.
    pub fn message(&self, host: &Namespace, registry: &str) -> String {
        if self.is_temporary() {
            return format!("the registry has no upstream for {host} yet: {self}");
        }
        format!("{self}, so {}", unknown_host(host, registry))
    }

    /// Whether the same request may succeed soon, without a person changing anything.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::NotServed(NotServed::Fault(_)) | Self::TooManyAttempts | Self::NotStored)
    }
}
