//! Decides which id a request has in logs, records and its response.

use std::io::Write as _;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use roadstead_proto::records::story::search_terms::is_request_id;

pub(super) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Returns the client's `X-Request-Id` if it has a valid form, and otherwise generates an id.
pub(super) fn request_id(headers: &HeaderMap) -> HeaderValue {
    let client_id = headers.get(REQUEST_ID).filter(|value| is_request_id(value.as_bytes()));
    client_id.cloned().unwrap_or_else(next_id)
}

/// Generates a request id from a counter that starts at a random value, so that ids also differ between processes. A
/// random value for each id would cost a system call per request.
fn next_id() -> HeaderValue {
    // If the system provides no random number, the counter starts at 0. Two processes may then produce equal ids, which
    // is better than failing the request.
    static LAST: LazyLock<AtomicU64> = LazyLock::new(|| AtomicU64::new(getrandom::u64().unwrap_or_default()));
    let mut hex = [0; 16];
    let _ = write!(&mut hex[..], "{:016x}", LAST.fetch_add(1, Ordering::Relaxed));
    HeaderValue::from_maybe_shared(Bytes::from_owner(hex)).unwrap_or(HeaderValue::from_static("-"))
}
