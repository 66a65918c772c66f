//! End-to-end tests: the built programs with real clients, registries, load balancers and disks.
//!
//! They need Linux and root, and each runs in namespaces of its own: `cargo xtask e2e [FILTER]`. `cargo test` does not build them.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod clients;
mod cluster;
mod demo;
mod differential;
mod disks;
mod first_use;
mod gitea;
mod gitlab;
mod guides;
mod load_balancers;
mod load_driver;
mod metric_names;
mod monitoring;
mod object_stores;
mod pictures;
mod private_endpoints;
mod provider;
mod random_histories;
mod renovate;
mod runners;
mod signatures;
mod support;
mod unusual_registries;
mod web_interface;
mod why;
mod year;
