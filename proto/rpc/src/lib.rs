//! Connections between nodes, gateways and the CLI.
//!
//! Which role may call which service is decided in `roadstead_node::grpc`. The durations of timeouts and pings are in
//! `roadstead_proto::limits`. Certificates are created by `roadstead cluster tls`, in `cli/src/cluster/tls`.
//!
//! All connections use mutual TLS. A certificate proves a role, not an address: a client checks that the server is a
//! node, and a node checks that the client is a gateway. Addresses may therefore change without a new certificate.
//! Without certificates nothing is checked, which is meant for loopback and tests.

mod connection;
pub mod dial;
mod handshake;
pub mod identity;
pub mod listen;
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
pub mod pb;
pub mod restore;
pub mod revision;
mod role_authorization;
pub mod spans;
pub mod status;
pub mod unidentified_connections;

pub use connection::Connection;
pub use dial::{Connect, Dialer};
pub use identity::{Identity, IdentityPem, ProcessRole};
pub use role_authorization::{CallKind, RoleGuard};
