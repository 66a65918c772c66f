//! Trials of a real cluster: processes of the built binary, an S3 server, a load balancer, an upstream, and injected
//! faults.
//!
//! | file | what it holds |
//! |---|---|
//! | `trials/` | the trials |
//! | `world.rs` | a whole cluster |
//! | `parts.rs` | its processes, and their configuration |
//! | `network/` | the network between its processes: partitions, one-way loss, delay, packet loss |
//! | `process.rs` | one process and its log |
//! | `node_client.rs` | calls the nodes as an administrator and as a gateway |
//! | `upstream.rs` | the upstream |
//! | `load.rs` | the load driver |
//! | `writers.rs` | clients that write configuration, and record a history of the results |
//! | `history/` | checks that such a history is linearizable |
//! | `engines.rs` | docker, podman, containerd |
//!
//! The programs are `ROADSTEAD_BIN` and `ROADSTEAD_LOADTEST_BIN`, by default the binaries built with the trials. Other
//! programs: haproxy.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod engines;
mod history;
mod load;
mod network;
mod network_tests;
mod node_client;
mod parts;
mod process;
mod trials;
mod upstream;
mod world;
mod writers;
