//! The upstream client: sends requests to registries, and distinguishes "here", "not here" and faults.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | [`http_exchange`] | the interface to the HTTP library: one request, one response, transport errors |
//! | [`named_exchange`] | names this cluster in every request, so that it recognises loops |
//! | `observed_exchange` | the span of each request, and which hosts receive the trace context; the `Date` of responses for the clock |
//! | [`transport`] | connection pools, HTTP/2 windows and pings; how long idle connections are kept |
//! | `transport_error` | the text of a connection error, with advice for TLS errors |
//! | `replaceable_exchange` | replaces the transport when certificate files change |
//! | [`connection`] | settings by host: trusted CAs, client certificate, HTTP version; the longest silence |
//! | [`network`] | which addresses upstreams may not have (private, loopback, …); the limit on DNS lookups |
//! | `ipv6_tunnel` | the client for `https://[IPv6]` behind a proxy |
//! | [`challenge`] | parses the `WWW-Authenticate` of a registry, and prefers Bearer to Basic (pure) |
//! | [`token`] | bearer tokens of registries: how long they are cached, and which token realms may get the password |
//! | [`deadline`] | the remaining time of a request, without its waits in this gateway; the half of it that one of several upstreams gets |
//! | [`forbidden_address`] | the error text for an address that is closed to upstreams |
//! | [`client`] | what all requests share; limits on concurrent requests by group |
//! | `request` | one request for content, with its redirects and repetitions; which faults count against the upstream |
//! | `sign_in` | when the gateway signs in, how long a challenge is kept, and which responses are checked at `/v2/` |
//! | `headers` | headers that several kinds of responses share |
//! | `redirect` | which redirects are followed: never from https to http |
//! | `classify` | what a status means: content, "not here", a refusal, a rate limit or a fault; parses `Retry-After` |
//! | [`rate_limit`] | how much longer tags stay valid when the rate budget of an upstream is low (pure) |
//! | [`circuit_breaker`] | which faults pause requests to an upstream, for how long, and which request probes (pure) |
//! | [`credential_guard`] | how long the gateway waits after an upstream refused its password, so that no account is locked |
//! | `body` | reads small responses up to a size limit; a stalled, truncated or compressed body is a fault |
//! | [`circuit_breakers`] | which requests share a circuit breaker and a rate budget; what other gateways report about them |
//! | `traffic` | what a request adds to the traffic over time: faults, bytes, waiting time, the account of a manifest download |
//! | `last_failure` | which faults commands show as the failure of an upstream, and for how long (pure) |
//! | [`manifest_requests`] | requests for manifests: digest check, responses that are no manifest |
//! | [`blob_requests`] | requests for blobs: resumed ranges, probes without a download, blobs that are manifests |
//! | [`listing`] | requests for tags and referrers: most tags, pages and bytes; the fallback tag |
//! | `referrers_index` | merges lists of referrers: duplicates, and the filter by artifact type (pure) |
//! | [`connection_test`] | the connection test for an upstream's address and password: its steps and time limit |
//! | `link` | finds the next page of a list in `Link` (pure) |
//! | [`error`] | every kind of "not here" and of fault, with its text, metric label and `Retry-After` |
//!
//! Time limits for responses are in `crate::config` (`Timeouts`), the number of faults that opens a circuit breaker and the
//! number of redirects in `proto::domain::limits`. Which upstream is asked next is decided in `crate::resolve` for
//! manifests, in `crate::fetch::blobs` for blobs, and in `crate::listing` for lists.

pub mod blob_requests;
mod body;
pub mod challenge;
pub mod circuit_breaker;
pub mod circuit_breakers;
mod classify;
pub mod client;
pub mod connection;
pub mod connection_test;
pub mod credential_guard;
pub mod deadline;
pub mod error;
pub mod forbidden_address;
mod headers;
pub mod http_exchange;
mod ipv6_tunnel;
mod last_failure;
mod link;
pub mod listing;
pub mod manifest_requests;
pub mod named_exchange;
pub mod network;
pub(crate) mod observed_exchange;
pub mod rate_limit;
mod redirect;
pub(crate) mod referrers_index;
mod replaceable_exchange;
mod request;
mod sign_in;
pub mod token;
mod traffic;
pub mod transport;
mod transport_error;

pub use client::UpstreamClient;
pub use http_exchange::HttpExchange;
pub use replaceable_exchange::ReplaceableExchange;
pub use transport::ReqwestExchange;
