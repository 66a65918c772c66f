//! Errors of a fetch.

use std::time::Duration;

use roadstead_base::metadata::snapshot::UpstreamView;
use roadstead_proto::error::ErrorCode;
use roadstead_proto::records::story::{Cause, Step};
use roadstead_upstream::error::{UpstreamDenial, UpstreamFault};

use super::in_flight::error::DownloadError;

/// Adds the display name of the upstream to its fault.
pub(crate) fn upstream_fault(view: &UpstreamView, fault: UpstreamFault) -> FetchError {
    FetchError::Upstream { upstream: view.upstream.settings.name.clone(), fault }
}

/// Why a fetch returned no content. `Display` is for clients and maintainers, as for [`UpstreamFault`].
#[derive(Debug, Clone, thiserror::Error)]
pub enum FetchError {
    /// Every upstream that may answer says "not here".
    #[error("no upstream of the registry has it")]
    NotFound,
    /// An upstream delivered a tag before and no longer has it. The upstreams after it are not asked.
    #[error("upstream `{upstream}` delivered it before and does not have it now; no upstream below it is asked")]
    Withdrawn {
        /// Display name of the upstream.
        upstream: String,
    },
    /// An upstream does not have a tag now. The metadata, which would tell whether it delivered the tag before, is
    /// unavailable.
    #[error(
        "upstream `{upstream}` does not have it now, and the metadata does not answer whether it delivered it before; no upstream below it is asked until then"
    )]
    Unconfirmed {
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
    /// A download that the request had joined failed.
    #[error("the download failed: {0}")]
    Download(DownloadError),
    /// Another gateway is fetching the content and did not finish in time.
    #[error("another gateway is fetching it and has not finished")]
    Elsewhere,
    /// A task ended without a result.
    #[error("the work was abandoned")]
    Abandoned,
}

impl From<DownloadError> for FetchError {
    fn from(failure: DownloadError) -> Self {
        match failure {
            DownloadError::Upstream { upstream, fault } => Self::Upstream { upstream, fault },
            DownloadError::Elsewhere => Self::Elsewhere,
            DownloadError::Abandoned => Self::Abandoned,
            other => Self::Download(other),
        }
    }
}

impl FetchError {
    /// The error code that determines the HTTP response.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::NotFound | Self::Withdrawn { .. } => ErrorCode::NotFound,
            Self::Upstream { fault, .. } => fault.code(),
            Self::Download(_) | Self::Elsewhere | Self::Unconfirmed { .. } => ErrorCode::Unavailable,
            Self::Abandoned => ErrorCode::Internal,
        }
    }

    /// The error with its cause, which may name internal hosts and addresses. Only for the log and for admins.
    pub fn detail(&self) -> String {
        match self {
            Self::Upstream { upstream, fault } => format!("upstream {upstream}: {}", fault.detail()),
            Self::Download(failure) => format!("the download failed: {}", failure.detail()),
            other => other.to_string(),
        }
    }

    /// The error as a step of a pull.
    pub fn step(&self) -> Step {
        match self {
            Self::Upstream { upstream, fault } => fault.step(upstream),
            Self::Download(failure) => failure.step(),
            Self::NotFound => Step::failure(Cause::NotFound, "No upstream of the registry has it."),
            Self::Withdrawn { .. } => Step::failure(Cause::NotFound, format!("It is not found: {self}.")),
            Self::Unconfirmed { .. } | Self::Elsewhere | Self::Abandoned => {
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

    /// Whether the request went in a circle. That depends on the way it came, and says nothing about the content.
    pub(crate) fn is_loop(&self) -> bool {
        self.denial().is_some_and(|denial| denial.status == http::StatusCode::LOOP_DETECTED)
    }

    /// Whether an upstream failed to answer. Not if this gateway is the cause: the upstream may have the content.
    pub(crate) fn is_fault(&self) -> bool {
        match self {
            Self::NotFound | Self::Withdrawn { .. } | Self::Unconfirmed { .. } => false,
            Self::Upstream { fault, .. } => !fault.is_own() && self.denial().is_none(),
            Self::Download(_) | Self::Elsewhere | Self::Abandoned => true,
        }
    }

    /// Whether a later attempt may well succeed. Otherwise the upstream has given its usual answer, however odd.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Self::Upstream { fault: UpstreamFault::Status { status, .. }, .. } => matches!(status.as_u16(), 502..=504),
            Self::Upstream { fault, .. } => fault.may_be_local() || !fault.applies_to_others(),
            Self::NotFound | Self::Withdrawn { .. } => false,
            Self::Unconfirmed { .. } | Self::Download(_) | Self::Elsewhere | Self::Abandoned => true,
        }
    }

    /// Whether other requests for the same content would get the same answer now.
    pub(crate) fn applies_to_others(&self) -> bool {
        !matches!(self, Self::Upstream { fault, .. } if !fault.applies_to_others())
    }

    /// Whether an upstream caused the error, and not this gateway.
    pub fn is_upstreams(&self) -> bool {
        use DownloadError::{Corrupt, SizeChanged, TooLarge};
        if let Self::Upstream { fault, .. } = self {
            return !fault.is_own();
        }
        matches!(self, Self::Download(Corrupt(_) | TooLarge(_) | SizeChanged { .. }))
    }

    /// Label for metrics and `Cache-Status`.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Upstream { fault, .. } => fault.reason(),
            _ => "unavailable",
        }
    }

    /// The cause for the audit log and for explanations. Contains no addresses, because their readers may not be
    /// allowed to know the internal network.
    pub fn cause(&self) -> String {
        match self {
            Self::Upstream { upstream, fault: UpstreamFault::Denied(denial) } => {
                format!("{upstream}: {}: {}", denial.code, denial.message)
            }
            Self::Upstream { upstream, fault } => format!("{upstream}: {}", fault.reason()),
            Self::Download(failure) => failure.reason().to_owned(),
            Self::NotFound | Self::Withdrawn { .. } | Self::Unconfirmed { .. } | Self::Elsewhere | Self::Abandoned => {
                self.to_string()
            }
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
