//! The program as operators and scripts use it.
//!
//! These tests have their own binary. A process that is being started holds the sockets of its parent for a moment, so they would keep
//! ports open that the tests in `it` have closed.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod local_roadstead;
#[path = "../it/registry_fixture.rs"]
#[allow(dead_code, reason = "the tests in `it` use the rest")]
mod registry_fixture;
mod run;
mod upstream;
