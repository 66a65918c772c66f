//! Why a host got no automatic upstream.

use roadstead_api::unknown_host;
use roadstead_proto::configuration::upstream::IneligibleHost;
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::text::shell_word;
use roadstead_upstream::requests::first_request::NotServed;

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
    /// The whole message, with advice. `registry` is the value for `--registry`.
    pub fn message(&self, host: &Namespace, registry: &str) -> String {
        let target = format!("{} --registry {registry}", shell_word(host));
        let create = format!("roadstead upstream create {target}");
        let advice = match self {
            Self::Ineligible(IneligibleHost::Removed) => {
                format!("to undo that, run `roadstead registry restore-host {target}`")
            }
            Self::NeedsManifest => "pull an image from it first".to_owned(),
            Self::NotServed(NotServed::NotPublic | NotServed::LookupFailed) => format!(
                "check the spelling; a private registry needs `{create}`, and its network in the server's \
                 `--allow-upstream-network`"
            ),
            Self::NotServed(NotServed::Unreachable) => {
                "check the spelling, and that the server may connect to the host".to_owned()
            }
            Self::NotServed(NotServed::Untrusted(problem)) => {
                format!("{problem}; to trust a private CA, run `{create} --upstream-ca FILE`")
            }
            Self::NotServed(NotServed::NoRegistry | NotServed::UnprovenNotFound) => {
                "check that the image's name starts with its registry, and that no firewall blocks the host".to_owned()
            }
            Self::NotServed(NotServed::NotFound) => "check the image's name and tag".to_owned(),
            Self::NotServed(NotServed::Refused) => {
                format!("check the name; for a private image, run `{create} --username NAME --password-file FILE`")
            }
            _ if self.is_temporary() => return format!("the registry has no upstream for {host} yet: {self}"),
            _ => return format!("{self}, so {}", unknown_host(host, registry)),
        };
        format!("{self}, so the registry has no upstream for {host}: {advice}")
    }

    /// Whether the same request may succeed soon, without a person changing anything.
    pub fn is_temporary(&self) -> bool {
        use NotServed::{Fault, NoRegistry, UnprovenNotFound, Unreachable};
        matches!(
            self,
            Self::NotServed(Fault(_) | Unreachable | NoRegistry | UnprovenNotFound)
                | Self::TooManyAttempts
                | Self::NotStored
        )
    }
}
