//! The requests that are sent to an upstream, and what their responses mean.

pub mod blob_ranges;
pub mod blob_requests;
pub(crate) mod classify_response;
pub(crate) mod concurrency_limits;
pub mod connection_test;
pub mod deadline;
mod headers;
pub(crate) mod host_in_errors;
mod link_header;
pub mod list_requests;
pub mod manifest_requests;
pub(crate) mod redirect_url;
pub mod referrers_index;
pub(crate) mod response_body;
mod send_and_follow_redirects;
pub(crate) mod statistics;
