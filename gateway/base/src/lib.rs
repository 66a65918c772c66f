//! The parts that the other gateway crates build on: settings, the HTTP server, limits and telemetry.

pub mod bounded_list;
pub mod config;
pub mod headers;
pub mod http_exchange;
pub mod http_server;
pub mod limits;
pub mod memory;
pub mod metrics;
pub mod oci;
pub mod reference_clock;
pub mod secrets;
pub mod single_flight;
pub mod telemetry;
#[cfg(feature = "test-util")]
mod testing;
