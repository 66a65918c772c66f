//! The raft group of a member: its status, and how a member announces a new address to it.

pub(crate) mod greeter;
mod status;
