//! What gateways record in the metadata about past requests, about digests, and about the checks of images.

pub mod allowances;
pub mod checks;
pub mod coverage;
pub mod facts;
pub mod marks;
pub mod notices;
pub mod platforms;
pub mod pulls;
pub mod statistics;
pub mod story;
