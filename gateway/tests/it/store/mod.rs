//! The object store: its limit and its damage.

mod broken_reads;
mod disk_tier;
mod failing_bucket;
pub(crate) mod full_store;
mod space;
