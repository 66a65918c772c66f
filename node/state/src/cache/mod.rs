//! Cache entries: how they are recorded, listed, used and removed.

pub(crate) mod content_of_images;
pub(crate) mod drop_entries_over_quota;
pub(crate) mod entries;
mod entry_index;
pub(crate) mod invalidated_entries;
pub(crate) mod last_used;
pub(crate) mod references;
pub(crate) mod remove_entries;
pub(crate) mod tags_and_routes;
