//! A cluster of real processes: nodes, gateways and administration.

pub(crate) mod cluster_fixture;
mod docs;
mod errors;
mod formation;
mod members;
mod restore;
mod revocation;
mod traces;
