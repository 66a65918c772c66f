//! What the command line asks of the web interface. It is no part of the management API.

use std::time::Duration;

use super::Endpoint;

/// How long a sign-in link works.
pub const SIGN_IN_LINK_LIFETIME: Duration = Duration::from_secs(15 * 60);

/// Returns the path and query of a link that signs in with the caller's token. Nothing is stored.
pub const SIGN_IN_LINK: Endpoint<(), (), String> =
    Endpoint::get("sign-in-link", "/ui/sign-in/link", "Get a sign-in link");
