//! The management commands. Each has a module of the same name, except that `logout`, `ui` and the docker credential
//! helper are in `login`, `team` and `webhook` in `group`, `check` in `rule`, `sign-in` in `token`, and `backup` in
//! `cache`.

pub(crate) mod adoption;
pub(crate) mod apply;
pub(crate) mod audit;
pub(crate) mod cache;
pub(crate) mod client_config;
pub(crate) mod doctor;
pub(crate) mod export;
pub(crate) mod group;
pub(crate) mod image;
pub(crate) mod key;
pub(crate) mod login;
pub(crate) mod registry;
pub(crate) mod rule;
pub(crate) mod status;
pub(crate) mod tag;
pub(crate) mod token;
pub(crate) mod upstream;
pub(crate) mod usage;
pub(crate) mod why;
