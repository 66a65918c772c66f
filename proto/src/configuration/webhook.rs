//! The receivers of notices about the images that a group uses.

use url::Url;

use super::secret::SealedSecret;
use super::team::TeamPattern;
use crate::time::Timestamp;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Webhook {
    /// Unique in the group.
    pub name: String,
    /// The only part of the address that is not secret.
    pub host: String,
    /// The signing secret, a space, and the address.
    pub sealed: SealedSecret,
    /// The teams whose images it is told about; empty means all.
    pub teams: Vec<TeamPattern>,
    /// Whether it is also told that a tag has moved.
    pub reports_moves: bool,
    /// The URL of Roadstead, for the links in notices.
    pub own_url: String,
    pub created_at: Timestamp,
}

/// Parses the address of a webhook, whose authority becomes [`Webhook::host`]. The error does not quote the address.
pub fn parse_address(address: &str) -> Result<Url, &'static str> {
    let is_valid = |url: &Url| matches!(url.scheme(), "http" | "https") && !url.authority().contains('@');
    Url::parse(address.trim()).ok().filter(is_valid).ok_or("must be an http or https URL without a user name")
}
