//! Parses what the OCI specifications define: manifests, the paths of pulls, and the `ns` parameter of mirrors.

mod listed_manifests;
pub mod manifest;
pub mod manifest_traits;
pub mod pull_path;
