//! Tests the management API over real HTTP.

mod access_matrix;
mod cleanup;
mod common_behaviour;
mod concurrent_changes;
mod connection;
mod diagnosis;
mod entries;
mod groups;
mod identity;
mod images_in_use;
mod keys;
mod links;
mod openapi;
mod registries;
mod reports;
mod rules;
mod tokens;
mod transactions;
mod upstreams;
mod warm_up;
