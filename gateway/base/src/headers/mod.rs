//! The HTTP headers that several parts of a gateway read or write.

pub mod cache_status;
pub mod client_address;
pub mod content_headers;
pub mod loop_detection;
pub(crate) mod loopback_trust;
