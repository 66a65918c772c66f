//! Decides which hosts can get an *automatic upstream*, which a registry creates for the first pull from a public host.
//!
//! Whether the host's addresses are public is not decided here. They can change, so every connection checks them.

use super::settings::{OnNotFound, UpstreamSettings};
use super::url::UpstreamUrl;
use crate::configuration::registry::Registry;
use crate::image::namespace::Namespace;
use crate::limits;

/// A normalised host that may get an automatic upstream.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct AutomaticHost {
    name: Namespace,
    url: UpstreamUrl,
}

/// Why a host gets no automatic upstream, whatever it would respond.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum IneligibleHost {
    /// Such as `localhost`, a name without a dot, or a host with another port.
    #[error("upstreams are created automatically only for public hosts on port 443")]
    NotPublic,
    #[error("Docker Hub gets no automatic upstream, because its pull limit needs an account")]
    DockerHub,
    #[error("`auto_upstreams` is off for this registry")]
    Off,
    #[error("the upstream of the host was removed")]
    Removed,
}

/// Limits on the number of automatic upstreams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AutomaticLimits {
    /// For those that one account has caused in a group.
    pub per_client: usize,
    pub per_group: usize,
    pub total: usize,
}

impl AutomaticLimits {
    /// A fleet pulls from dozens of hosts, often with one token. No client can use up the limit of its group, and no
    /// group that of the installation, which keeps these upstreams to a small part of the configuration.
    pub const DEFAULT: Self = Self { per_client: 200, per_group: 1000, total: 5000 };
}

impl AutomaticHost {
    /// Validates a host as a client has written it.
    pub fn new(host: &Namespace) -> Result<Self, IneligibleHost> {
        let name = host.normalised();
        let text = name.as_str();
        let url: UpstreamUrl = format!("https://{text}").parse().map_err(|_| IneligibleHost::NotPublic)?;
        if name.is_docker_hub() || url.is_docker_hub() || text.ends_with(".docker.io") {
            return Err(IneligibleHost::DockerHub);
        }

        // The URL parser reads `0x7f.1` as `127.0.0.1`. Rules would miss the images under such a second name.
        let is_canonical = url.registry_host().as_deref() == Some(text) && !text.split('.').any(str::is_empty);
        let is_local = !text.contains('.') || text.ends_with(".localhost");
        if !is_canonical || is_local || name.without_port() != text {
            return Err(IneligibleHost::NotPublic);
        }
        Ok(Self { name, url })
    }

    pub fn name(&self) -> &Namespace {
        &self.name
    }

    /// The settings of the host's upstream. `account` is the client whose pull creates it.
    pub fn settings(&self, account: String) -> UpstreamSettings {
        UpstreamSettings {
            host_only: true,
            ttl: limits::TAG_TTL_DEFAULT,
            on_not_found: OnNotFound::Gone,
            created_for: Some(account),
            ..UpstreamSettings::new(self.name.as_str(), self.url.clone())
        }
    }
}

impl Registry {
    /// Decides whether this registry may create an upstream for a host.
    pub fn automatic_host(&self, host: &Namespace) -> Result<AutomaticHost, IneligibleHost> {
        let host = AutomaticHost::new(host)?;
        if !self.auto_upstreams {
            return Err(IneligibleHost::Off);
        }
        if self.removed_hosts.contains(&host.name) {
            return Err(IneligibleHost::Removed);
        }
        Ok(host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_spelling_of_a_public_host_gets_an_upstream() {
        use IneligibleHost::{DockerHub, NotPublic};

        for (text, expected) in [
            ("nvcr.io", Ok("nvcr.io")),
            ("NVCR.io.:443", Ok("nvcr.io")),
            ("93.184.216.34", Ok("93.184.216.34")),
            ("nvcr.io:5000", Err(NotPublic)),
            ("nvcr.io:80", Err(NotPublic)),
            ("nvcr.io:", Err(NotPublic)),
            ("nvcr..io", Err(NotPublic)),
            ("localhost", Err(NotPublic)),
            ("localhost.", Err(NotPublic)),
            ("registry.localhost", Err(NotPublic)),
            ("registry", Err(NotPublic)),
            ("[::1]", Err(NotPublic)),
            ("0x5d.184.216.34", Err(NotPublic)),
            ("93.184.55330", Err(NotPublic)),
            ("docker.io.", Err(DockerHub)),
            ("registry.docker.io", Err(DockerHub)),
            ("hub.docker.com", Err(DockerHub)),
            ("registry.hub.docker.com:443", Err(DockerHub)),
        ] {
            let host = AutomaticHost::new(&text.parse().unwrap());

            assert_eq!(host.map(|host| host.settings(String::new()).host()), expected.map(str::to_owned), "{text}");
        }
    }
}
