//! Usage statistics, and stories (the recorded steps of failed or slow requests). The space of both is limited.

pub(crate) mod bound;
pub(crate) mod checks;
pub(crate) mod digests;
pub(crate) mod facts;
pub(crate) mod marks;
pub(crate) mod migration;
pub(crate) mod outboxes;
pub(crate) mod platforms;
pub(crate) mod pull_indexes;
pub(crate) mod pullers;
pub(crate) mod scan_coverage;
pub(crate) mod statistics;
pub(crate) mod stories;
