//! Requests to upstreams, and what their answers mean.

mod answer_table;
mod error_kinds;
mod failures;
mod fair_queuing;
mod first_use;
mod forbidden_addresses;
mod loops;
mod password_sources;
mod rate_limits;
mod registry_quirks;
mod remembered_answers;
mod transport;
mod upstream_refusals;
