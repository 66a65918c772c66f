//! The local files of `roadstead serve` and `roadstead gateway`: the data directory, the admin token and the secret
//! key.
//!
//! Only `serve` generates the token and the key; `gateway/secrets.rs` reads them for `gateway`. The minimum strength of
//! an admin token is in `settings/token_strength.rs`.

pub(crate) mod admin_token;
mod data;
pub(crate) mod secret_key;

pub(crate) use admin_token::{AdminToken, AdminTokenError, AdminTokenSource};
pub(crate) use data::{DataDirectory, is_plain_name, prepare};
pub(crate) use secret_key::SecretKey;
