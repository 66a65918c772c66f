//! What a gateway records about requests: the audit log, statistics, and the stories of failed pulls. A pull never waits for any of them.

pub mod audit;
pub mod statistics;
pub mod story;
