//! HTTP clients for upstreams, proxies, buckets, identity providers and the management API.
//!
//! Container clients are written in Go, so servers are set up until Go accepts them. These clients accept the same
//! certificates and response headers. Connections within a cluster do not use this crate: see `roadstead_proto::rpc`.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `client` | the TLS and HTTP settings of every client; advice for servers that are not supported |
//! | `pem` | files with certificate authorities and with client certificates |
//! | `verifier` | which authorities are trusted, and which code checks a chain |
//! | `chain` | whether a chain leads to a configured authority: validity, purpose, path length (pure) |
//! | `names` | whether a certificate is valid for a host; name constraints (pure) |
//! | `certificate` | reads the fields of a certificate (pure) |
//! | `signatures` | the accepted keys and signature algorithms |
//! | `key_exchange` | key exchange on P-521 |
//!
//! `.ci/tolerance` compares the result with skopeo.

mod certificate;
mod chain;
mod client;
mod key_exchange;
mod names;
mod pem;
mod signatures;
mod verifier;

pub use client::{HttpVersion, advice, client_builder};
pub use pem::{Certificates, ClientIdentity, PemError};
