//! Integration tests of `roadstead-state`.
//!
//! `roadstead-state` is optimised in every profile, and so are its own tests. In this package, they compile four times as fast.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

mod access;
mod allowances;
mod anonymous_pulls;
mod automatic_upstreams;
mod checks;
mod cleanup;
mod company;
mod deleted_tags;
mod demotion;
mod dry_runs;
mod entries;
mod facts;
mod golden;
mod group_eviction;
mod holds;
mod image_statistics;
mod many_tags;
mod marks;
mod meta;
mod notices;
mod objects;
mod platforms;
mod pullers;
mod pullers_by_finding;
mod quota;
mod recorded_log;
mod registries;
mod rejections;
mod relations;
mod replicas;
mod rules;
mod security_changes;
mod sessions;
mod shared_checks;
mod sources;
mod state_fixture;
mod statistics;
mod stories;
mod sweep;
mod transactions;
mod wrong_clocks;
