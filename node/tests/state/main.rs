//! Integration tests of `roadstead-state`.
//!
//! `roadstead-state` is optimised in every profile, and so are its own tests. In this package, they compile four times as fast.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

mod access;
mod anonymous_pulls;
mod cleanup;
mod entries;
mod eviction_by_group;
mod golden;
mod meta;
mod objects;
mod parents_and_routes;
mod quota;
mod registries;
mod replicas;
mod rules_and_pins;
mod statistics;
mod statistics_by_image;
mod stories;
mod sweep;
mod world;
mod wrong_clocks;
