//! Tests of storage through its public interface: conformance of all stores, and behaviour after failures.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod buckets;
mod cloud;
mod conformance;
mod crash;
mod damage;
mod disk_tier;
mod large_objects;
mod late_bucket;
mod leftovers;
mod memory_tier;
mod metrics;
mod outage;
mod segments;
mod slow_readers;
mod stores;
mod uploads;
mod verified_files;
