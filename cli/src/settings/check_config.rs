//! What `--check-config` prints: the settings, and warnings about insecure ones.

use std::fmt;

use roadstead_api::dependency_confusion::{self, OrderedUpstream};

use super::anonymous_pull::is_loopback;
use super::options::PullOptions;
use super::validate::Settings;

/// The output of `--check-config`: a configuration file with all settings. Proxies from the environment and warnings
/// follow as TOML comments.
impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        super::precedence::write_options(f, &self.options)?;

        for (scheme, proxy) in [("https", &self.proxies.https), ("http", &self.proxies.http)] {
            if let Some(proxy) = proxy {
                writeln!(f, "# Proxy for {scheme} upstreams: {proxy}")?;
            }
        }
        if let Some(hosts) = &self.proxies.except {
            writeln!(f, "# Without proxy: {hosts} (NO_PROXY)")?;
        }

        for deviation in deviations(self) {
            writeln!(f, "# Warning: {deviation}.")?;
        }
        Ok(())
    }
}

/// Lists the settings that deviate from the hardening checklist (docs/running/security.md). Warnings about a listener
/// are left out if only this machine can reach it.
fn deviations(settings: &Settings) -> Vec<String> {
    let PullOptions { listen, admin_listen, trusted_proxies, anonymous_pull, .. } = &settings.options;
    let is_exposed = !is_loopback(*listen) || !trusted_proxies.is_empty() || settings.public_url.is_some();

    let mut deviations = Vec::new();
    if is_exposed && *anonymous_pull == Some(true) {
        deviations.push(
            "anonymous_pull allows every client to pull everything that Roadstead can pull from the upstreams"
                .to_owned(),
        );
    }
    if !is_loopback(*listen) && trusted_proxies.is_empty() && settings.certificate.is_none() {
        deviations.push(format!(
            "clients connect to {listen} without TLS, so their tokens can be intercepted: set --tls-certificate \
             and --tls-key, or use a TLS proxy and add it to trusted_proxies"
        ));
    }

    if settings.public_url.as_ref().is_some_and(|url| url.as_str().starts_with("http:")) {
        deviations.push("public_url is not https, so clients' tokens can be intercepted".to_owned());
    }
    if settings.oidc_client.as_ref().is_some_and(|client| client.issuer.as_str().starts_with("http:")) {
        deviations.push("the issuer in [oidc] is not https, so sign-ins can be intercepted and forged".to_owned());
    }

    if !is_loopback(*admin_listen) && settings.metrics_token.is_none() {
        deviations.push(format!(
            "every client that can connect to {admin_listen} can read the metrics: set --metrics-token-file"
        ));
    }

    for upstream in &settings.upstreams {
        if upstream.credentials.is_some() && upstream.settings.url.as_str().starts_with("http:") {
            deviations.push(format!("the password of upstream `{}` is sent without TLS", upstream.settings.name));
        }
    }

    let warnings = dependency_confusion::warnings(settings.upstreams.iter().map(|upstream| OrderedUpstream {
        settings: &upstream.settings,
        has_account: upstream.credentials.is_some() || upstream.settings.has_account(),
    }));
    deviations.extend(warnings.iter().map(|warning| format!("{}: {}", warning.risk, warning.remedy)));

    for network in settings.transport.network.opened().iter().filter(|network| network.prefix_len() < 8) {
        deviations.push(format!("allow_upstream_networks contains {network}, which is broader than registries need"));
    }

    deviations
}
