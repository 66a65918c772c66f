//! Decides whether an admin token or a metrics token is too weak to be accepted.

use std::collections::HashSet;

use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::TOKEN_PREFIX;

/// Describes, for error messages, the form of token that [`is_random_token`] accepts.
pub(crate) const RANDOM_TOKEN: &str = "32 or more random hexadecimal digits (openssl rand -hex 32)";

/// Whether a token looks randomly generated, with at least 128 bits. Sign-in attempts are not rate-limited, so a
/// password that a person made up could be guessed.
pub(crate) fn is_random_token(token: &Secret) -> bool {
    let text = token.expose();
    match text.strip_prefix(TOKEN_PREFIX) {
        Some(rest) => rest.bytes().rev().take_while(u8::is_ascii_alphanumeric).count() >= 26,
        // A token without Roadstead's prefix must have at least 32 hexadecimal digits. It must use at least eight
        // different digits, which rejects patterns such as `0000…`. Only one in 10^8 random tokens fails that test.
        None => {
            text.len() >= 32
                && text.bytes().all(|byte| byte.is_ascii_hexdigit())
                && HashSet::<u8>::from_iter(text.bytes()).len() >= 8
        }
    }
}
