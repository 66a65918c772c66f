//! Usage statistics, and stories (the recorded steps of failed or slow requests). The space of both is limited.

pub(crate) mod checks;
pub(crate) mod digests;
pub(crate) mod facts;
pub(crate) mod outboxes;
pub(crate) mod platforms;
pub(crate) mod pullers;
pub(crate) mod statistics;
pub(crate) mod stories;
