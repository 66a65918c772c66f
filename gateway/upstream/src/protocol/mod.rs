//! What all requests to an upstream have in common: deadlines, limits, redirects, and the meaning of responses.

pub(crate) mod accounting;
pub(crate) mod challenge;
pub(crate) mod concurrency_limits;
pub mod deadline;
pub(crate) mod error_context;
pub(crate) mod headers;
pub(crate) mod link_header;
mod meaning;
pub(crate) mod redirect_url;
pub(crate) mod response_body;
pub(crate) mod status;
