//! What all requests to an upstream have in common: deadlines, limits, redirects, and the meaning of responses.

pub(crate) mod attribute_traffic_to_clients;
pub(crate) mod classify_response;
pub(crate) mod concurrency_limits;
pub mod deadline;
pub(crate) mod headers;
pub(crate) mod host_in_errors;
pub(crate) mod link_header;
pub(crate) mod parse_challenge;
pub(crate) mod redirect_url;
pub(crate) mod response_body;
