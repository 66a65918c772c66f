//! The client for upstream registries. A request returns the content, "not found" or an error. These are different
//! types in all layers, so that a failing upstream never causes a 404.
//!
//! The client follows redirects and answers challenges itself, so that credentials go only to their own origin.

pub mod authentication;
mod client;
pub mod error;
pub mod health;
pub mod metrics;
pub mod parallel_ranges;
pub mod passwords;
pub mod protocol;
pub mod request_kind;
pub mod requests;
pub mod transport;

pub use client::{FAILING_WAIT, UpstreamClient};
pub use transport::replaceable_exchange::ReplaceableExchange;
pub use transport::reqwest_exchange::ReqwestExchange;
