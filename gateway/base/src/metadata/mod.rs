//! The gateway's view of the metadata: calls to the nodes, and a snapshot of the configuration that a watch keeps current.

pub mod configuration_watch;
mod node_client;
pub mod signing_keys;
pub mod snapshot;

pub use node_client::GrpcMeta;
pub use node_client::{NodeProbe, NodeProbes};
