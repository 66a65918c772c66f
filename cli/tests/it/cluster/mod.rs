//! A cluster of real processes: nodes, gateways and administration.

mod docs;
mod members;
mod refusals;
mod restore;
mod revocation;
mod together;
mod traces;
pub(crate) mod world;
