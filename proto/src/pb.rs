//! Generated from `schema/` by `cargo run -p roadstead-proto-generate`.

/// Metadata: rows and commands.
pub mod meta {
    /// Version 1.
    pub mod v1 {
        include!("../generated/roadstead.meta.v1.rs");
    }
}
