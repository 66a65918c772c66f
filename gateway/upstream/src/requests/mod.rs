//! The requests that are sent to an upstream: for manifests, blobs and lists, and to sign in.

pub mod blob_ranges;
pub mod blob_requests;
pub mod connection_test;
pub mod first_request;
pub mod list_requests;
pub mod manifest_requests;
pub mod pacing;
pub mod referrers_index;
mod repeats;
mod send;
pub(crate) mod sign_in;
mod tag_list_filter;
