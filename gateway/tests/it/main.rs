//! Tests the gateway with real HTTP, a real local store and the synthetic upstream. Only the metadata is in memory.
#![allow(clippy::unwrap_used, reason = "a test that unwraps nothing has failed")]

mod access;
mod audit;
mod audit_index;
mod cluster;
mod conventions;
mod downloads;
mod faults;
mod management_api;
mod parallel_ranges;
mod policy;
mod prefetch;
mod pulls;
mod sources;
mod store;
mod support;
mod tags;
mod upstreams;
