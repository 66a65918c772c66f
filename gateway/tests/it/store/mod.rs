//! The object store: its limit and its damage.

mod broken_reads;
mod disk_tier;
pub(crate) mod full_store;
mod space;
