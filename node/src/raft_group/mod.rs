//! The raft group of a member: its name, its status, and how a member announces a new address to it.

pub(crate) mod announce_address;
pub(crate) mod name;
mod status;
