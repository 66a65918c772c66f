//! Cache entries: how they are recorded, listed, used and removed.

pub(crate) mod cleanup_preview;
pub(crate) mod cleanup_runs;
pub(crate) mod entries;
mod entry_index;
pub(crate) mod images;
pub(crate) mod invalidated_entries;
pub(crate) mod last_used;
