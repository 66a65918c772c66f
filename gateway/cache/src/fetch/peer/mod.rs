//! Downloads shared between gateways: one gateway (the leader) downloads a blob from the upstream, and the others
//! (followers) read the bytes from it as they arrive. The arrows show where the bytes flow:
//!
//! ```text
//!   upstream ──► leading gateway ──► its clients
//!                      │ one stream per gateway, from byte 0
//!                      └──► following gateway: own spool, own hash ──► its clients, at every offset
//! ```
//!
//! A follower verifies the digest itself, and holds back the end from its own clients until then. It also checks that
//! the client's repository may use the blob. Only the gateway that holds the blob's cluster-wide lease can be followed,
//! which prevents cycles. This folder has the protocol and its client; the server is `crate::fetch::peer_service`.

pub(crate) mod client;
pub(crate) mod event;
pub(crate) mod wire;
