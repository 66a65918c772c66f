//! The operations that both `/api/v1` and the GitLab-compatible `/api/v4` offer.
//!
//! An operation loads its object, authorises the caller and makes the change. It does not know through which API it was
//! called. If both APIs have the same request and response types for it, their routes lead directly to the operation,
//! which then takes the call by value. Otherwise each API has a handler that translates.

pub(crate) mod cache_entries;
pub(crate) mod cleanup_policies;
pub(crate) mod connection_test;
mod credentials;
pub(crate) mod links;
pub(crate) mod own_secrets;
pub(crate) mod registries;
pub(crate) mod upstreams;

/// The value of a command's `at_most` for the upstreams of a registry. Only those that it searches in order are limited,
/// by `searched_max` of the enclosing command.
pub(crate) const ANY_NUMBER_OF_UPSTREAMS: usize = usize::MAX;
