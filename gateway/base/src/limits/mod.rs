//! Limits on concurrent work and on memory, shared fairly between groups and clients.

pub mod buffer_memory;
pub mod concurrency;
