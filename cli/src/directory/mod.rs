//! Files that a process that serves pulls keeps on its own disk.
//!
//! A `gateway` never generates these secrets: see `gateway/secrets.rs`. How long an admin token must be is decided in
//! `settings/token_strength.rs`.

pub(crate) mod admin_token;
mod data;
pub(crate) mod secret_key;

pub(crate) use admin_token::{AdminToken, AdminTokenError, AdminTokenSource};
pub(crate) use data::{Directory, DirectoryError, prepare};
pub(crate) use secret_key::{SecretKey, SecretKeyError};
