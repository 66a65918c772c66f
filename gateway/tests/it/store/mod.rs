//! The object store: its limit and its damage.

mod broken_reads;
pub(crate) mod full_store;
mod space;
