//! Generated from `schema/` by `cargo run -p roadstead-proto-generate`.

/// The protobuf messages of the metadata: its stored rows and its raft commands.
pub mod meta {
    /// Version 1 of the metadata schema.
    pub mod v1 {
        include!("../generated/roadstead.meta.v1.rs");
    }
}
