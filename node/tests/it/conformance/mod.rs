//! The conformance suites, run against a node.

mod log;
mod metadata;
