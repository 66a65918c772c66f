//! Statistics and stories, each within a fixed space.

pub(crate) mod statistics;
pub(crate) mod stories;
