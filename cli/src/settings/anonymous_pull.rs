//! Decides whether pulls need a token.

use std::net::SocketAddr;

use roadstead_base::config::AnonymousPull;

use super::validate::Settings;

/// Whether only this machine reaches the address. A trusted proxy or a public URL implies that other machines reach it.
pub(crate) fn is_local(settings: &Settings, listen: SocketAddr) -> bool {
    is_loopback(listen) && settings.options.trusted_proxies.is_empty() && settings.public_url.is_none()
}

/// Whether pulls through this address need no token. By default, local clients need none if only this machine
/// reaches the address.
pub(crate) fn anonymous_pull_at(settings: &Settings, listen: SocketAddr) -> AnonymousPull {
    match settings.options.anonymous_pull {
        Some(true) => AnonymousPull::On,
        None if is_local(settings, listen) => AnonymousPull::Local,
        Some(false) | None => AnonymousPull::Off,
    }
}

pub(super) fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}
