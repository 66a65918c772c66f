//! Sends single HTTP requests to upstreams. Connections and their TLS settings are chosen by the origin of each URL. So
//! a registry's client certificate is never sent to a redirect target or token endpoint on another host.

pub mod connection_settings;
mod error;
mod ipv6_tunnel;
pub mod observed_exchange;
pub mod private_addresses;
pub(crate) mod replaceable_exchange;
pub mod reqwest_exchange;
