//! Faults on demand: which requests they affect, and how they distort an answer.

pub(crate) mod connection;
pub(crate) mod distort;
pub(crate) mod fault;
pub(crate) mod pace;
pub(crate) mod plan;
