//! The distribution API, as clients see it.

mod addressing;
mod attestations;
mod content_types;
mod crowds;
pub(crate) mod docker_hub;
mod listing;
mod names;
mod private_images;
mod private_names;
mod protocol;
mod ranges;
mod redirects;
mod regressions;
mod responses;
mod signatures;
mod sources;
mod stalled_clients;
