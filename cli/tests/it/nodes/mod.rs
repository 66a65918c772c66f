//! Tests a gateway's metadata client against real nodes, over gRPC on loopback.
//!
//! The tests are here because `gateway` does not depend on raft and `node` does not depend on the gateway. Only this
//! crate depends on both.

mod conformance;
mod failures;
mod network;
mod nodes_fixture;
