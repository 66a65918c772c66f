//! One module for each command, named as it is typed.

pub(crate) mod adoption;
pub(crate) mod apply;
pub(crate) mod cache;
pub(crate) mod client_config;
pub mod credential_helper;
pub(crate) mod doctor;
pub(crate) mod export;
pub(crate) mod group;
pub(crate) mod key;
pub(crate) mod login;
pub(crate) mod registry;
pub(crate) mod rule;
pub(crate) mod tag;
pub(crate) mod token;
pub(crate) mod upstream;
pub(crate) mod usage;
pub(crate) mod why;
