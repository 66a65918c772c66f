//! Sends single HTTP requests. Connections belong to origins, not to upstreams: the targets of redirects and token endpoints have hosts of
//! their own, and must never receive the client certificate of the registry.

pub mod connection_settings;
mod error;
mod ipv6_tunnel;
pub mod observed_exchange;
pub mod private_addresses;
pub(crate) mod replaceable_exchange;
pub mod reqwest_exchange;
