//! Tests the binary from outside: its output, its files and its exit codes.
//!
//! [`nodes`] tests the metadata client of a gateway against real nodes, because only this crate depends on both.
//!
//! Every test has its own data directory, ports and upstream. Tests wait for events: a printed line, an answer, the end
//! of a process.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod backups;
mod client;
mod cluster;
mod damaged_files;
mod drain;
mod endpoint_reference;
mod expiry;
mod failing_bucket;
mod first_start;
mod large_company;
mod large_fleet;
mod listener_tls;
mod listeners;
mod nodes;
mod prefetch;
mod proxy;
mod restart;
mod secrets;
mod test_env;
mod tls;
mod transport;
mod usage;
mod web;
