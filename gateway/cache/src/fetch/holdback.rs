//! Clients get the bytes of a blob while it is downloaded, except the last ones, which wait for the digest check. If
//! the digest does not match, their connections are aborted, so that no client takes wrong bytes for a complete body.
//!
//! A range that ends earlier is sent as it arrives. containerd pulls a layer in parallel ranges, and each would
//! otherwise wait for the last byte. A client that assembles ranges checks the digest of the whole blob itself.

/// How many bytes at the end of a blob are withheld from clients until the digest is verified. They are few enough to
/// cause no noticeable delay.
pub(super) const HELD_BACK_BYTES: u64 = 64 * 1024;

/// How many of the `received` bytes of a blob of `size` bytes clients may read before its digest is verified.
pub(super) fn readable_unverified(received: u64, size: Option<u64>) -> u64 {
    // If the size is unknown, the bytes received last may be the end of the blob, so they are withheld.
    let end = size.map_or(received, |size| size.max(received));
    received.min(end.saturating_sub(HELD_BACK_BYTES))
}
