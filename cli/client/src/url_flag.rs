//! Keeps a misunderstood `--url` from sending the user's token to a stranger.

use std::ffi::OsString;

use anyhow::bail;
use roadstead_cli_common::connection::{ServerAccess, TOKEN_VARIABLE, URL_VARIABLE, server_url};

use crate::error::{InputError, Result};

/// Fails if `--url` names another server than the one that the token in the environment is for. Commands that take an
/// address of their own call this, with a `remedy` that says how to give that address.
pub(crate) fn reject_foreign_url(
    access: &ServerAccess,
    variable: &impl Fn(&str) -> Option<OsString>,
    remedy: &str,
) -> Result<()> {
    let has_token =
        [URL_VARIABLE, TOKEN_VARIABLE].iter().any(|name| variable(name).is_some_and(|value| !value.is_empty()));

    // If `--token-file` is given too, `--url` deliberately selects another Roadstead server, and is accepted.
    if has_token
        && access.token_file.is_none()
        && server_url(access.url.as_deref(), variable)? != server_url(None, variable)?
    {
        bail!(InputError::Invalid(format!(
            "--url is the address of Roadstead, but it differs from ROADSTEAD_URL; {remedy}, or set ROADSTEAD_URL"
        )));
    }
    Ok(())
}
