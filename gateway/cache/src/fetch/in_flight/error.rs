//! Why a download failed.

use roadstead_proto::image::digest::DigestMismatch;
use roadstead_proto::records::story::{Cause, Step};
use roadstead_storage::error::BodyError;
use roadstead_upstream::error::UpstreamFault;

use crate::fetch::spool::SpoolError;

/// Why a download failed. `Display` is for clients and maintainers, as for [`UpstreamFault`].
#[derive(Debug, Clone, thiserror::Error)]
pub enum DownloadError {
    /// The upstream broke off and did not recover.
    #[error("upstream {upstream}: {fault}")]
    Upstream {
        /// Display name of the upstream.
        upstream: String,
        /// The last fault.
        fault: UpstreamFault,
    },
    /// The bytes do not match the digest.
    #[error("{0}")]
    Corrupt(Box<DigestMismatch>),
    /// More bytes than the upstream announced, or than any blob may have.
    #[error("the blob is larger than {0} bytes")]
    TooLarge(u64),
    /// The stated size differs from the one stated before.
    #[error("the blob's size changed from {before} to {now} bytes")]
    SizeChanged {
        /// In bytes, as first stated.
        before: u64,
        /// In bytes, as stated later.
        now: u64,
    },
    /// The spool could not be written or read.
    #[error("this gateway could not keep the download")]
    Spool(SpoolError),
    /// Another gateway is downloading the blob and did not finish in time.
    #[error("another gateway is fetching it and has not finished")]
    Elsewhere,
    /// The task ended without a result.
    #[error("the download was abandoned")]
    Abandoned,
}

impl DownloadError {
    /// The failure with its cause. Only for the log and for admins.
    pub fn detail(&self) -> String {
        match self {
            Self::Upstream { upstream, fault } => format!("upstream {upstream}: {}", fault.detail()),
            Self::Spool(error) => format!("spool: {error}"),
            other => other.to_string(),
        }
    }

    /// The failure as a step of a pull.
    pub fn step(&self) -> Step {
        let cause = match self {
            Self::Upstream { upstream, fault } => return fault.step(upstream),
            Self::Corrupt(_) | Self::TooLarge(_) | Self::SizeChanged { .. } => {
                return Step::failure(Cause::DamagedContent, format!("The upstream sends a damaged blob: {self}."));
            }
            Self::Spool(_) => Cause::Storage,
            Self::Elsewhere | Self::Abandoned => Cause::Gateway,
        };
        Step::failure(cause, format!("The download fails: {self}.")).with_detail(self.detail())
    }

    /// Whether the bytes do not match the digest or the size.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Corrupt(_) | Self::TooLarge(_) | Self::SizeChanged { .. })
    }

    /// Whether the upstream has refused the blob. No other upstream may be asked then.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Upstream { fault: UpstreamFault::Denied(_), .. })
    }

    /// Label for metrics and the audit log.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Upstream { fault, .. } => fault.reason(),
            Self::Corrupt(_) => "corrupt",
            Self::TooLarge(_) => "too_large",
            Self::SizeChanged { .. } => "size_changed",
            Self::Spool(_) => "spool",
            Self::Elsewhere => "elsewhere",
            Self::Abandoned => "abandoned",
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
}
