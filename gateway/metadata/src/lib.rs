//! The gateway's access to the cluster's metadata: a gRPC client for the raft nodes, and an in-memory copy of the
//! configuration that is kept up to date.

mod command_arguments;
pub mod configuration_watch;
pub mod contact;
mod node_client;
pub mod signing_keys;
pub mod snapshot;
mod upstream_index;

pub use node_client::{GrpcMeta, NodeProbe, NodeProbes};
