//! Errors of a fetch.

use std::time::Duration;

use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::error::ErrorCode;
use roadstead_proto::image::digest::{Digest, DigestMismatch};
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::records::story::{Cause, Step};
use roadstead_storage::error::BodyError;
use roadstead_upstream::error::{UpstreamDenial, UpstreamFault};

use super::spool::SpoolError;

/// Wraps `fault` in a `FetchError` that names the upstream.
pub(crate) fn upstream_fault(view: &UpstreamView, fault: UpstreamFault) -> FetchError {
    FetchError::Upstream { upstream: view.upstream.settings.name.clone(), fault }
}

/// Why fetching a manifest or blob failed. The `Display` text contains no internal addresses, so it can be shown to
/// clients.
#[derive(Debug, Clone, thiserror::Error)]
pub enum FetchError {
    /// Every eligible upstream has answered that it does not have the content.
    #[error("no upstream has the requested image or layer")]
    NotFound,
    /// An upstream served this tag before and no longer has it. Upstreams later in the lookup order are not asked, so
    /// that they cannot take over the name.
    #[error("upstream `{upstream}` served it before but no longer has it, so later upstreams are not tried")]
    Withdrawn {
        /// Display name of the upstream.
        upstream: String,
    },
    /// An upstream no longer has a tag whose image is still stored.
    #[error("upstream `{upstream}` served it before but no longer has it")]
    Deleted {
        /// Display name of the upstream.
        upstream: String,
        /// The image that the tag last had.
        digest: Box<Digest>,
    },
    /// The name is private, and its source is no longer one of the upstreams that are asked for it.
    #[error(
        "it is a private repository of an upstream that this registry no longer asks for it; restore that upstream, or \
         let the other upstreams serve the name with `roadstead image forget-source {name} --registry {registry}`"
    )]
    SourceGone { name: RepositoryName, registry: RegistryId },
    /// The name may be private, so no public registry is asked.
    #[error("the metadata is unavailable, so the gateway cannot tell which upstream this repository comes from")]
    SourceUnreadable,
    /// An upstream does not have the tag, and the gateway cannot check whether it had the tag before, because the
    /// metadata store is unavailable. The next upstreams are not asked, because they could serve a different image
    /// under a name that clients already use.
    #[error(
        "upstream `{upstream}` does not have it; later upstreams are not tried, because the metadata is unavailable \
         and the gateway cannot tell whether this upstream served it before"
    )]
    Unconfirmed {
        /// Display name of the upstream.
        upstream: String,
    },
    /// An upstream has been rejecting its password for so long that a stored tag is no longer served.
    #[error(
        "upstream `{upstream}` has been rejecting its password for over a day, so the cached tag may be outdated; \
         store a new password with `roadstead upstream update`"
    )]
    PasswordRejected {
        /// Display name of the upstream.
        upstream: String,
    },
    /// An upstream has been denying access to a repository for so long that its stored tags are no longer served.
    #[error(
        "upstream `{upstream}` has been denying access to the repository for over a day, so the cached tag may be \
         outdated; if the repository still exists, give the upstream an account that can read it"
    )]
    AccessRejected {
        /// Display name of the upstream.
        upstream: String,
    },
    /// A cooldown or a check applies to the image, and the gateway cannot read the facts that it depends on.
    #[error("a cooldown or check applies to it, and the metadata needed to evaluate that rule is unavailable")]
    FactsUnavailable,
    /// A new digest cannot be checked, because its group has reached this limit.
    #[error(
        "it needs a check, but the limit of {0} digests in use has been reached; an operator must raise `entries_per_group`"
    )]
    TooManyDigests(u64),
    /// The client only reads the metadata of images, and little of an upstream's pull limit is left.
    #[error(
        "the rest of the pull limit of upstream `{upstream}` is reserved for pulls, and this client has read many \
         manifests of the repository without pulling an image"
    )]
    LimitReserved {
        /// Display name of the upstream.
        upstream: String,
    },
    /// An upstream failed to answer.
    #[error("upstream {upstream}: {fault}")]
    Upstream {
        /// Display name of the upstream.
        upstream: String,
        fault: UpstreamFault,
    },
    /// The downloaded bytes do not match the digest.
    #[error("{0}")]
    Corrupt(Box<DigestMismatch>),
    /// More bytes arrived than the upstream announced, or than any blob may have.
    #[error("the blob is larger than {0} bytes")]
    TooLarge(u64),
    /// A response states a different size for the blob than was stated earlier.
    #[error("the blob's size changed from {before} to {now} bytes")]
    SizeChanged { before: u64, now: u64 },
    /// The local buffer of a download (in memory or in a temporary file) could not be written or read.
    #[error("this gateway could not buffer the download")]
    Spool(SpoolError),
    /// Another gateway is fetching the content and did not finish in time.
    #[error("another gateway is still fetching it")]
    Elsewhere,
    /// The request shares another repository's download, which makes almost no progress.
    #[error("the download is making almost no progress")]
    TooSlow,
    /// A task ended without a result.
    #[error("the work was abandoned")]
    Abandoned,
}

impl FetchError {
    /// The error code that determines the HTTP response.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::NotFound | Self::Withdrawn { .. } | Self::Deleted { .. } => ErrorCode::NotFound,
            Self::Upstream { fault, .. } => fault.code(),
            Self::LimitReserved { .. } => ErrorCode::ResourceExhausted,
            Self::Abandoned => ErrorCode::Internal,
            _ => ErrorCode::Unavailable,
        }
    }

    /// The error message with the underlying cause, which may name internal hosts and addresses. Only for the log and
    /// for admins.
    pub fn detail(&self) -> String {
        match self {
            Self::Upstream { upstream, fault } => format!("upstream {upstream}: {}", fault.detail()),
            Self::Spool(error) => format!("spool: {error}"),
            other => other.to_string(),
        }
    }

    /// Describes the error as a step in the trace of a pull.
    pub fn step(&self) -> Step {
        match self {
            Self::Upstream { upstream, fault } => fault.step(upstream),
            Self::Corrupt(_) | Self::TooLarge(_) | Self::SizeChanged { .. } => {
                Step::failure(Cause::DamagedContent, format!("The upstream sends a damaged blob: {self}."))
            }
            Self::Spool(_) => {
                Step::failure(Cause::Storage, format!("The download fails: {self}.")).with_detail(self.detail())
            }
            Self::NotFound => Step::failure(Cause::NotFound, "No upstream has the requested image or layer."),
            // `why` takes the digest for its advice from this text.
            Self::Deleted { upstream, digest } => Step::failure(
                Cause::TagDeleted,
                format!("The image {digest} is still stored, but upstream `{upstream}` no longer has the tag."),
            )
            .with_upstream(Some(upstream)),
            Self::Withdrawn { .. } | Self::SourceGone { .. } => {
                Step::failure(Cause::NotFound, format!("The image was not found: {self}."))
            }
            Self::PasswordRejected { upstream } => {
                Step::failure(Cause::UpstreamCredentials, format!("The tag is not served: {self}."))
                    .with_upstream(Some(upstream))
            }
            Self::AccessRejected { upstream } => {
                Step::failure(Cause::UpstreamRefusal, format!("The tag is not served: {self}."))
                    .with_upstream(Some(upstream))
            }
            Self::LimitReserved { upstream } => {
                Step::failure(Cause::RateLimit, format!("The manifest is not downloaded: {self}."))
                    .with_upstream(Some(upstream))
            }
            Self::FactsUnavailable | Self::TooManyDigests(_) => {
                Step::failure(Cause::Gateway, format!("The gateway cannot decide whether to serve it: {self}."))
            }
            Self::SourceUnreadable | Self::Unconfirmed { .. } | Self::Elsewhere | Self::TooSlow | Self::Abandoned => {
                Step::failure(Cause::Gateway, format!("The gateway cannot fetch it: {self}."))
            }
        }
    }

    /// The upstream's explicit refusal, if that is the cause.
    pub fn denial(&self) -> Option<&UpstreamDenial> {
        match self {
            Self::Upstream { fault: UpstreamFault::Denied(denial), .. } => Some(&**denial),
            _ => None,
        }
    }

    /// Whether a stored tag is not served because its upstream has been rejecting the gateway for too long.
    pub fn is_lasting_rejection(&self) -> bool {
        matches!(self, Self::PasswordRejected { .. } | Self::AccessRejected { .. })
    }

    /// The name of the upstream, if it has answered with a manifest that Roadstead cannot serve: one that is damaged, too
    /// large, not a manifest at all, or of schema 1. A publisher can cause this.
    pub(crate) fn source_of_unusable_manifest(&self) -> Option<&str> {
        let Self::Upstream { upstream, fault } = self else { return None };
        let is_unusable = match fault {
            UpstreamFault::BadAnswer(_) | UpstreamFault::Damaged(_) => true,
            UpstreamFault::Denied(denial) => denial.status == http::StatusCode::UNSUPPORTED_MEDIA_TYPE,
            _ => false,
        };
        is_unusable.then_some(upstream)
    }

    /// Whether the upstream answered `508 Loop Detected`. This status is caused by the chain of proxies that one
    /// request has passed through, so it does not show whether the upstream has the content.
    pub(crate) fn is_loop(&self) -> bool {
        self.denial().is_some_and(|denial| denial.status == http::StatusCode::LOOP_DETECTED)
    }

    /// Whether a stored image may be served in place of this error. It may not after a "not found", a refusal of the image,
    /// or a rejection that has lasted too long.
    pub(crate) fn is_outage(&self) -> bool {
        self.denial().is_none() && !self.is_lasting_rejection() && self.code() != ErrorCode::NotFound
    }

    /// Whether the error counts as an outage of the upstream. False for "not found", for an explicit refusal, and for
    /// an upstream request that failed because of this gateway.
    pub(crate) fn is_fault(&self) -> bool {
        match self {
            Self::NotFound | Self::Withdrawn { .. } | Self::Deleted { .. } | Self::Unconfirmed { .. } => false,
            Self::Upstream { fault, .. } => !fault.is_own() && self.denial().is_none(),
            _ => true,
        }
    }

    /// Whether a later attempt is likely to succeed, as after a 503. False if the upstream would probably give the same
    /// answer again, as after a 404 or a 500.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Self::Upstream { fault: UpstreamFault::Status { status, .. }, .. } => matches!(status.as_u16(), 502..=504),
            Self::Upstream { fault, .. } => fault.may_be_local() || !fault.applies_to_others(),
            Self::NotFound | Self::Withdrawn { .. } | Self::Deleted { .. } => false,
            other => !other.is_lasting_rejection(),
        }
    }

    /// Whether an upstream caused the error, and not this gateway.
    pub fn is_upstreams(&self) -> bool {
        match self {
            Self::Upstream { fault, .. } => !fault.is_own(),
            other => other.is_damage() || other.is_lasting_rejection(),
        }
    }

    /// Whether downloaded bytes do not match the digest or the size.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, Self::Corrupt(_) | Self::TooLarge(_) | Self::SizeChanged { .. })
    }

    /// Like [`Self::is_damage`], but also if another gateway has found the damage.
    pub(crate) fn is_damage_anywhere(&self) -> bool {
        self.is_damage() || matches!(self, Self::Upstream { fault: UpstreamFault::Damaged(_), .. })
    }

    /// The label of a failed download, for metrics and the audit log.
    pub(crate) fn download_outcome(&self) -> &'static str {
        match self {
            Self::Corrupt(_) => "corrupt",
            Self::TooLarge(_) => "too_large",
            Self::SizeChanged { .. } => "size_changed",
            Self::Spool(_) => "spool",
            Self::Elsewhere => "elsewhere",
            Self::Abandoned => "abandoned",
            other => other.reason(),
        }
    }

    /// Converts to the error type of storage. A digest mismatch is passed on unchanged, so that storage reports a
    /// rejected body and not an outage.
    pub(crate) fn into_body_error(self) -> BodyError {
        match self {
            Self::Corrupt(mismatch) => mismatch,
            other => Box::new(other),
        }
    }

    /// Label for metrics and `Cache-Status`.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Upstream { fault, .. } => fault.reason(),
            _ => "unavailable",
        }
    }

    /// Describes the cause for the audit log and for the explanation of a pull. The text contains no addresses, because
    /// the people who read it may not be allowed to know the internal network.
    pub fn cause(&self) -> String {
        match self {
            Self::Upstream { upstream, fault: UpstreamFault::Denied(denial) } => {
                format!("{upstream}: {}: {}", denial.code, denial.message)
            }
            Self::Upstream { upstream, fault } => format!("{upstream}: {}", fault.reason()),
            Self::Corrupt(_) | Self::TooLarge(_) | Self::SizeChanged { .. } | Self::Spool(_) => {
                self.download_outcome().to_owned()
            }
            other => other.to_string(),
        }
    }

    /// When to retry, if the upstream said so.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Upstream { fault, .. } => fault.retry_after(),
            _ => None,
        }
    }
}
