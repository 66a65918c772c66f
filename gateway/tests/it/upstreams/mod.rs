//! Requests to upstreams, and what their answers mean.

mod answer_table;
mod changing_passwords;
mod error_kinds;
mod forbidden_addresses;
mod loops;
mod rate_limits;
mod registry_habits;
mod remembered_answers;
mod transport;
mod turns;
mod upstream_refusals;
