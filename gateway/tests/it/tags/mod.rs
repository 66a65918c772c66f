//! Which image a tag stands for, and for how long.

mod budget;
pub(crate) mod clocks;
mod consistency;
mod epochs;
mod freshness;
mod origin;
mod revalidation;
mod upstream_lookup;
