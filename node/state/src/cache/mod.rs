//! Cache entries: how they are recorded, listed, used and removed.

pub(crate) mod demotion;
pub(crate) mod entries;
mod entry_index;
pub(crate) mod images;
pub(crate) mod invalidated_entries;
pub(crate) mod last_used;
pub(crate) mod protection;
pub(crate) mod quota;
pub(crate) mod references;
pub(crate) mod rejections;
pub(crate) mod removal;
pub(crate) mod retention;
pub(crate) mod sources;
pub(crate) mod tags;
