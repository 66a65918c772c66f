//! HTTP clients for upstreams, proxies, buckets, identity providers and the management API.
//!
//! Connections within a cluster do not use this crate: see `roadstead_proto::rpc`.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `client` | the TLS and HTTP settings of every client; advice for servers that are not supported |
//! | `proxy` | `HTTPS_PROXY`, `NO_PROXY` and others: which proxy a URL uses, and which values are invalid |
//! | `pem` | files with certificate authorities and with client certificates |
//! | `verifier` | which certificates are trusted; the limits of an authority that webpki ignores; the texts of refusals |
//! | `budget` | how much work the chain of a server may cause |
//! | `signatures` | the accepted keys and signature algorithms |
//! | `key_exchange` | key exchange on P-521 |
//!
//! `.ci/tolerance` tries unusual certificates and responses.

mod budget;
mod client;
mod key_exchange;
mod pem;
mod proxy;
mod signatures;
mod verifier;

pub use client::{HttpVersion, advice, client_builder, tls_config};
pub use pem::{Certificates, ClientIdentity, PemError};
pub use proxy::{Proxies, Proxy, ProxyError};
