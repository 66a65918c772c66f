//! The *direct entry*: the second entry in the `hosts.toml` of an enforcing runner. An engine tries it after the first one
//! has failed, and Roadstead either redirects the request to the origin or refuses it.
//!
//! An engine sends an entry's headers to wherever it is redirected, so this entry must not have the runner's token. It has
//! a [`Ticket`] instead. That is a header and not a part of the URL, because URLs appear in logs and can be sent as links.

use std::fmt;
use std::str::FromStr;

use sha2::{Digest as _, Sha256};

use super::token::TokenHash;

/// Follows the address of a mirror. Neither a prefix nor a repository name can begin with an underscore.
pub const DIRECT_PATH: &str = "/_direct";
/// The request header with the [`Ticket`].
pub const TICKET_HEADER: &str = "roadstead-ticket";
/// A request header of a direct entry in a file that also names the origin, for pushes.
pub const BEFORE_ORIGIN_HEADER: &str = "roadstead-before-origin";
/// The ticket of a runner without a token.
pub const ANONYMOUS_TICKET: &str = "anonymous";
/// The value of the header `roadstead-no-fallback` in a first entry that is followed by a direct entry.
pub const ANNOUNCES_DIRECT_ENTRY: &str = "direct";

/// The settings of a runner's direct entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectEntry {
    pub url: String,
    /// The value of [`TICKET_HEADER`].
    pub ticket: String,
}

/// Names one secret of a token at the direct entry, so that the rules of its teams apply there. Both the runner and the
/// server can compute it. It reveals nothing about the secret, and is accepted nowhere else.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Ticket(u128);

impl DirectEntry {
    /// `mirror` is the URL of the first entry without `/v2`, such as `https://images.example.com/all`.
    pub fn new(mirror: &str, token: Option<&str>) -> Self {
        let ticket = token.map(|token| Ticket::of(&TokenHash::of(token)).to_string());
        Self {
            url: format!("{}{DIRECT_PATH}", mirror.trim_end_matches('/')),
            ticket: ticket.unwrap_or_else(|| ANONYMOUS_TICKET.to_owned()),
        }
    }
}

impl Ticket {
    /// Runners store the result, so it must never change.
    pub fn of(secret: &TokenHash) -> Self {
        let hash = Sha256::new().chain_update("roadstead ticket\0").chain_update(secret.0).finalize();
        Self(u128::from_be_bytes(std::array::from_fn(|position| hash[position])))
    }
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl FromStr for Ticket {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u128::from_str_radix(text, 16).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn installed_entries_stay_valid() {
        let entry = DirectEntry::new("https://images.example.com/all/", Some("rst_secret"));

        assert_eq!(entry.url, "https://images.example.com/all/_direct");
        assert_eq!(entry.ticket, "108fdb45d7768d99f49165247abf7ebc");
        assert_eq!(entry.ticket.parse(), Ok(Ticket::of(&TokenHash::of("rst_secret"))));
    }
}
