//! Decides whether a registry's token endpoint (its realm) is trusted with the upstream's credentials.

use roadstead_proto::image::namespace::Namespace;
use url::{Host, Url};

/// Whether a registry's credentials may be sent to the token endpoint `realm`. The endpoint must be on the registry's
/// host, in its registrable domain, or on the configured `token_host`. It must use HTTPS if the registry does.
pub(super) fn may_see_credentials(registry: &Url, token_host: Option<&Namespace>, realm: &Url) -> bool {
    if registry.scheme() == "https" && realm.scheme() != "https" {
        return false;
    }

    if token_host.is_some_and(|host| host.is_host_of(realm)) {
        return true;
    }

    match (registry.host(), realm.host()) {
        (Some(Host::Domain(registry)), Some(Host::Domain(realm))) if registry != realm => {
            let [registry, realm] = [registry, realm].map(|host| psl2::lookup(host)?.registrable_domain());
            registry.is_some() && registry == realm
        }
        // IP addresses must match exactly. The public suffix list would wrongly treat `0.1` as the domain of
        // `10.0.0.1`.
        (registry, realm) => registry.is_some() && registry == realm,
    }
}
