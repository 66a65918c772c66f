//! The handlers that sum up what is cached and what was pulled.

pub(crate) mod adoption;
pub(crate) mod audit;
pub(crate) mod coverage;
mod deleted_tags;
mod filters;
pub(crate) mod image;
mod image_filter;
pub(crate) mod images;
pub(crate) mod machines;
pub(crate) mod pullers;
mod pullers_in_period;
mod savings;
pub(crate) mod storage;
pub(crate) mod traffic;
pub(crate) mod unavailable_tags;
pub(crate) mod usage;
