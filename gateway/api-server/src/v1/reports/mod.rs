//! The handlers that sum up what is cached and what was pulled.

pub(crate) mod adoption;
pub(crate) mod audit;
mod filters;
pub(crate) mod image_details_and_purge;
pub(crate) mod images;
mod savings;
pub(crate) mod storage;
pub(crate) mod traffic_savings_and_refusals;
pub(crate) mod usage;
pub(crate) mod who_pulled;
