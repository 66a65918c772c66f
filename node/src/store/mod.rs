//! Files and tables on a member's disk, below raft.
//!
//! Which tables the rows belong to, and their keys and values, is in `roadstead_state::table`.

pub(crate) mod file_access;
pub(crate) mod files;
pub(crate) mod full_disk;
pub(crate) mod layout;
pub(crate) mod marker;
pub(crate) mod rows;
pub(crate) mod state;
pub(crate) mod volume;
