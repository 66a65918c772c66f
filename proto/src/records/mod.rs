//! What gateways record in the metadata about past requests.

pub mod statistics;
pub mod story;
