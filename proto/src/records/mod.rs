//! What gateways record in the metadata about past requests, and about the checks of images.

pub mod checks;
pub mod statistics;
pub mod story;
