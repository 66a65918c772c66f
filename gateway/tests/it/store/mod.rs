//! The object store: its limit, its damage and its speed.

mod broken_reads;
mod disk_tier;
mod failing_bucket;
pub(crate) mod full_store;
mod slow;
mod space;
