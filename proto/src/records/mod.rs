//! What gateways record in the metadata about past requests, about digests, and about the checks of images.

pub mod allowances;
pub mod checks;
pub mod facts;
pub mod notices;
pub mod platforms;
pub mod statistics;
pub mod story;
