//! The distribution API, as clients see it.

mod addressing;
mod content_types;
mod defects;
pub(crate) mod docker_hub;
mod listing;
mod names;
mod protocol;
mod ranges;
mod redirects;
mod responses;
mod signatures;
mod unread;
