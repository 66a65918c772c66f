//! What a pull is. Clients do not say which of their requests belong together, so [`open_pulls`] works that out from the
//! order of the requests.
//!
//! This is the only definition. A gateway applies it to its own requests as they end, for the statistics, the alerts and
//! `roadstead why`. A search of the audit log applies it to the stored requests of all gateways.

pub(crate) mod clients;
mod failure;
pub(crate) mod open_pulls;
pub(crate) mod request;
