//! Decides whether pulls need a token.

use std::net::SocketAddr;

use roadstead_base::config::AnonymousPull;

use super::validate::Settings;

/// Whether the server can be reached only from this machine. That requires a loopback `listen` address, and neither a
/// trusted proxy nor a public URL, which would imply remote clients.
pub(crate) fn is_local(settings: &Settings, listen: SocketAddr) -> bool {
    is_loopback(listen) && settings.options.trusted_proxies.is_empty() && settings.public_url.is_none()
}

/// Decides whether clients may pull without a token. Without an explicit setting, they may only if the server is
/// reachable from this machine alone, and has no client certificate with which their pulls would reach private images.
pub(crate) fn anonymous_pull_at(settings: &Settings, listen: SocketAddr) -> AnonymousPull {
    let has_certificate = settings.transport.connections.iter().any(|origin| origin.settings.identity.is_some());

    match settings.options.anonymous_pull {
        Some(true) => AnonymousPull::On,
        None if is_local(settings, listen) && !has_certificate => AnonymousPull::Local,
        Some(false) | None => AnonymousPull::Off,
    }
}

pub(super) fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}
