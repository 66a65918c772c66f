//! What all parts of a gateway stand on: its settings, the HTTP server, limits, telemetry, and its view of the metadata.

pub mod config;
pub mod headers;
pub mod http_exchange;
pub mod http_server;
pub mod limits;
pub mod memory;
pub mod metadata;
pub mod metrics;
pub mod oci;
pub mod reference_clock;
pub mod secrets;
pub mod single_flight;
pub mod telemetry;
