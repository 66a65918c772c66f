//! The gateway's view of the metadata.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | [`client`] | calls to the metadata nodes: which node is called, when a call is repeated, when it gives up |
//! | [`configuration_watch`] | when the configuration is reloaded, and what applies while no node answers |
//! | [`snapshot`] | the configuration in memory: registries with their upstreams, tokens, scopes of tags |
//! | [`signing_keys`] | which key signs JWTs, and until when each key verifies them |

pub mod client;
pub mod configuration_watch;
pub mod signing_keys;
pub mod snapshot;

pub use client::GrpcMeta;
pub(crate) use client::{NodeProbe, NodeProbes};
