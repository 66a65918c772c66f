//! The services of nodes and gateways, generated from `proto/schema` by `cargo run -p roadstead-proto-generate`.

// The generated code refers to the messages of the metadata by this path.
use roadstead_proto::pb::meta;

/// The gRPC service for streaming a blob from another gateway while that gateway is still downloading it.
pub mod peer {
    /// Version 1.
    pub mod v1 {
        include!("../../generated/roadstead.peer.v1.rs");
    }
}
/// Administration of the raft group.
pub mod admin {
    /// Version 1.
    pub mod v1 {
        include!("../../generated/roadstead.admin.v1.rs");
    }
}
/// Raft: log, vote and snapshot records, and the calls between members.
pub mod raft {
    /// Version 1.
    pub mod v1 {
        include!("../../generated/roadstead.raft.v1.rs");
    }
}
