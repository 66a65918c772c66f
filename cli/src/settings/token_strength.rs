//! Decides whether an admin token or a metrics token is too weak to be accepted.

use std::collections::HashSet;

use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::TOKEN_PREFIX;

/// What [`is_random_token`] accepts, for messages.
pub(crate) const RANDOM_TOKEN: &str = "32 or more random hexadecimal digits (openssl rand -hex 32)";

/// Whether a token has the form of a generated one, with 128 bits or more. Attempts to sign in are not limited, so a password
/// that a person made up could be guessed.
pub(crate) fn is_random_token(token: &Secret) -> bool {
    let text = token.expose();
    match text.strip_prefix(TOKEN_PREFIX) {
        Some(rest) => rest.bytes().rev().take_while(u8::is_ascii_alphanumeric).count() >= 26,
        // One in 10^8 random tokens has fewer different digits.
        None => {
            text.len() >= 32
                && text.bytes().all(|byte| byte.is_ascii_hexdigit())
                && HashSet::<u8>::from_iter(text.bytes()).len() >= 8
        }
    }
}
