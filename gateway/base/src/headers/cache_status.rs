//! The `Cache-Status` header (RFC 9211): how a response came about.

use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CacheStatus {
    /// From the cache, without a request to the upstream.
    Hit,
    /// Served from the cache, without a request to the upstream. The first bytes were read from the gateway's local
    /// disk cache.
    Disk,
    /// From the cache, after the upstream confirmed it.
    Revalidated,
    /// The upstream was asked only for the tag's digest. The manifest with that digest was already cached, for example
    /// under another tag, and is served from the cache.
    KnownDigest,
    /// Served from the cache, although the copy is no longer fresh.
    Stale {
        /// Why the cached copy could not be revalidated with the upstream.
        reason: &'static str,
        /// How long ago the cached copy stopped being fresh.
        by: Duration,
    },
    /// This request copied the content from another region's bucket. No request was sent to the upstream.
    Copied,
    /// This request fetched the content from the upstream.
    Miss,
    /// A concurrent request fetched the same content from the upstream, and this request shared the result.
    Collapsed,
}

impl CacheStatus {
    /// The header value for a plain cache hit. It is a constant because nearly every response has it.
    pub const HIT: &str = "roadstead; hit";

    /// The reason of [`Self::Stale`] for a tag that its upstream has deleted.
    pub const NOT_FOUND: &str = "not-found";

    pub fn render(self) -> String {
        match self {
            Self::Hit => Self::HIT.to_owned(),
            Self::Disk => "roadstead; hit; detail=disk".to_owned(),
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

    /// Combines the statuses of two lookups that one response needed. The status of the more expensive lookup wins.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        let rank = |status: Self| match status {
            Self::Hit | Self::Disk => 0,
            Self::Revalidated => 1,
            Self::KnownDigest => 2,
            Self::Copied => 3,
            Self::Collapsed => 4,
            Self::Miss => 5,
            // `Stale` outranks all other statuses, because a client most needs to know that the response may be
            // outdated.
            Self::Stale { .. } => 6,
        };
        if rank(other) > rank(self) { other } else { self }
    }

    /// Whether the copy is served because its upstream has given no usable answer.
    pub fn is_outage(self) -> bool {
        matches!(self, Self::Stale { reason, .. } if reason != Self::NOT_FOUND)
    }

    /// Whether a response with this [`label`](Self::label) is a cache hit: its content was not downloaded from an upstream,
    /// although the upstream may have been asked whether it is current.
    pub fn is_hit(label: &str) -> bool {
        matches!(label, "hit" | "revalidated" | "stale" | "copied")
    }

    /// The value for metrics and logs.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Hit | Self::Disk => "hit",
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
    }
}
