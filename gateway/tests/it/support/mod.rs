//! What the tests share: a gateway with upstreams, and servers around it.

pub(crate) mod answer;
pub(crate) mod api;
pub(crate) mod ci_system;
pub(crate) mod gateway;
pub(crate) mod internet;
pub(crate) mod lease_connection;
pub(crate) mod random;
mod recording;
pub(crate) mod scripted_proxy;
pub(crate) mod webhook_receiver;
