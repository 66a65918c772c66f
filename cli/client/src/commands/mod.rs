//! The management commands. Each has a module of the same name, except that `logout`, `ui` and the docker credential
//! helper are in `login`.

pub(crate) mod apply;
pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod cache;
pub(crate) mod check;
pub(crate) mod client_config;
pub(crate) mod doctor;
pub(crate) mod export;
pub(crate) mod group;
pub(crate) mod image;
pub(crate) mod key;
pub(crate) mod login;
pub(crate) mod registry;
pub(crate) mod rule;
mod rule_list;
pub(crate) mod sign_in;
pub(crate) mod status;
pub(crate) mod team;
pub(crate) mod token;
pub(crate) mod upstream;
pub(crate) mod usage;
pub(crate) mod webhook;
pub(crate) mod whoami;
pub(crate) mod why;
