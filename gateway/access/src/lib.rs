//! Decides who a client is, and what it may pull.
//!
//! Authorization returns a `Permit`, and everything that reads the cache takes one, so that a missing check does not compile.

pub mod authentication;
pub mod authorization;
