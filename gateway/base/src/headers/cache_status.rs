//! The `Cache-Status` header (RFC 9211): how a response came about.

use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CacheStatus {
    /// From the cache, without a request to the upstream.
    Hit,
    /// The same, and the first bytes are from the disk tier.
    Disk,
    /// From the cache, past the upstream's own validity and without a request, because its rate budget is nearly used
    /// up.
    Stretched,
    /// From the cache, after the upstream confirmed it.
    Revalidated,
    /// From the cache: the upstream was asked for the digest, and the cache has that manifest under another name.
    KnownDigest,
    /// From the cache, past its validity.
    Stale {
        /// Why it was not refreshed.
        reason: &'static str,
        /// Time since the end of its validity.
        by: Duration,
    },
    /// From another region's bucket, by this request. No request was sent to the upstream.
    Copied,
    /// From the upstream, by this request.
    Miss,
    /// From the upstream, by a concurrent request for the same content.
    Collapsed,
}

impl CacheStatus {
    /// The value of nearly every response.
    pub const HIT: &str = "roadstead; hit";

    pub fn render(self) -> String {
        match self {
            Self::Hit => Self::HIT.to_owned(),
            Self::Disk => "roadstead; hit; detail=disk".to_owned(),
            Self::Stretched => "roadstead; hit; detail=rate_budget".to_owned(),
            Self::Copied => "roadstead; hit; detail=region".to_owned(),
            Self::KnownDigest => "roadstead; fwd=uri-miss; fwd-status=200; detail=known_digest".to_owned(),
            Self::Revalidated => "roadstead; fwd=stale; fwd-status=200; detail=revalidated".to_owned(),
            Self::Stale { reason, by } => {
                let sign = if by.as_secs() == 0 { "" } else { "-" };
                format!("roadstead; hit; ttl={sign}{}; detail={reason}", by.as_secs())
            }
            Self::Miss => "roadstead; fwd=uri-miss; fwd-status=200".to_owned(),
            Self::Collapsed => "roadstead; fwd=uri-miss; collapsed".to_owned(),
        }
    }

    /// The status of a response that is combined from two: that of the more expensive part.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        let rank = |status: Self| match status {
            Self::Hit | Self::Disk => 0,
            Self::Stretched => 1,
            Self::Revalidated => 2,
            Self::KnownDigest => 3,
            Self::Copied => 4,
            Self::Collapsed => 5,
            Self::Miss => 6,
            // A stale part matters most to the reader of the header.
            Self::Stale { .. } => 7,
        };
        if rank(other) > rank(self) { other } else { self }
    }

    /// The value for metrics and logs.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Hit | Self::Disk => "hit",
            Self::Stretched => "stretched",
            Self::Revalidated | Self::KnownDigest => "revalidated",
            Self::Stale { .. } => "stale",
            Self::Copied => "copied",
            Self::Miss => "miss",
            Self::Collapsed => "collapsed",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_have_the_format_of_rfc_9211() {
        assert_eq!(CacheStatus::Hit.render(), "roadstead; hit");
        let stale = CacheStatus::Stale { reason: "timeout", by: Duration::from_secs(90) };
        assert_eq!(stale.render(), "roadstead; hit; ttl=-90; detail=timeout");
        assert_eq!(CacheStatus::Collapsed.render(), "roadstead; fwd=uri-miss; collapsed");
        assert_eq!(CacheStatus::Stretched.render(), "roadstead; hit; detail=rate_budget");
    }
}
