//! The synthetic upstream over real HTTP.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod auth;
mod control;
mod counters;
mod distortions;
mod faults;
mod lifecycle;
mod profiles;
mod pull;
mod puller;
mod redirect;
mod registry_fixture;
mod shaping;
mod tls;
