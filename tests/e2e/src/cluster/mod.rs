//! Trials of a real cluster: nodes and gateways as processes, an S3 server, HAProxy, an upstream, and injected faults.

pub(crate) mod alerts;
mod cluster_fixture;
mod history;
mod load;
mod network;
mod network_tests;
mod node_client;
mod processes;
mod trials;
mod upstream;
mod writers;
