use std::time::Duration;

use roadstead_proto::configuration::registry::{Link, UpstreamId};
use roadstead_proto::configuration::rule::OwnedImages;
use roadstead_proto::configuration::{Configuration, upstream as domain};
use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::rule::Rule;
use super::upstream_auth::AuthMethod;
use crate::Time;

/// An upstream. Its password is never returned.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Upstream {
    /// Its ID.
    pub id: u64,
    /// The group it belongs to.
    pub group_id: u64,
    /// Its URL.
    pub url: String,
    /// Its name.
    pub name: String,
    /// Free text.
    pub description: Option<String>,
    /// Hours that a tag stays fresh, rounded up; 0 means forever.
    pub cache_validity_hours: u64,
    /// User name for the upstream registry; null without credentials.
    pub username: Option<String>,
    /// When it was created.
    pub created_at: Time,
    /// When it last changed.
    pub updated_at: Time,
}

/// An upstream and its position in one virtual registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamOfRegistry {
    #[serde(flatten)]
    pub common: Upstream,
    /// Its position.
    pub registry_upstream: UpstreamPosition,
}

/// An upstream and the virtual registries that use it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamWithRegistries {
    #[serde(flatten)]
    pub common: Upstream,
    /// Its positions.
    pub registry_upstreams: Vec<UpstreamPosition>,
}

/// All settings of an upstream.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FullUpstream {
    #[serde(flatten)]
    pub common: Upstream,
    /// Seconds that a tag stays fresh; 0 means forever.
    pub cache_validity_seconds: u64,
    /// Further seconds that it is served if the upstream fails.
    pub stale_if_error_seconds: u64,
    /// What happens to a cached tag when the upstream answers 404.
    pub on_not_found: OnNotFound,
    /// What happens to a pull when the upstream fails.
    pub on_error: OnError,
    /// The rules that allow or deny images.
    pub rules: Vec<Rule>,
    /// Patterns of images that only this upstream of a registry is asked for. If there are any, it is asked for no others.
    pub owns: Vec<String>,
    /// Certificate authorities (PEM) that are trusted for this upstream in addition; null if none.
    pub ca: Option<String>,
    /// The registry that it is a mirror of, such as `docker.io`; null if none.
    pub stands_for: Option<String>,
    /// Whether it is asked only by pulls that name its host.
    pub host_only: bool,
    /// Where its password comes from.
    pub auth: AuthMethod,
    /// The role or account that it acts as, or the user name for a file; null if none, and for other groups.
    pub auth_as: Option<String>,
    /// The path of its password on each gateway; null if none, and for other groups.
    pub auth_file: Option<String>,
    /// The host on another domain that may get the credentials as its token endpoint; null if none.
    pub token_host: Option<String>,
    /// Whether its images count as hardened in the adoption report.
    pub hardened: bool,
    /// Exceptions that name the images here that replace others, such as `golang:* = golang:1.25-dev`.
    pub counterparts: Vec<String>,
    /// Its positions in virtual registries.
    pub registry_upstreams: Vec<UpstreamPosition>,
    /// Why its last request failed at a gateway of the cluster; null if no gateway reports a failure.
    pub failure: Option<UpstreamFailure>,
    /// What is left of its pull limit; null if it has reported none within the window of the limit.
    pub pull_limit: Option<PullLimit>,
}

/// The pull limit that an upstream has last reported to a gateway of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PullLimit {
    /// Pulls in a window; null if the upstream does not tell.
    pub limit: Option<u64>,
    /// Pulls left.
    pub remaining: u64,
    /// When the window ends at the latest.
    pub until: Time,
    /// Whether so few are left that tags stay valid for longer.
    pub is_low: bool,
}

/// The last request of a gateway to an upstream failed, or its last sign-in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamFailure {
    /// When it failed.
    pub at: Time,
    /// The gateway that sent the request. Its log has the details.
    pub gateway: String,
    /// The cause.
    pub cause: String,
    /// Whether the upstream refuses the stored credentials.
    pub refuses_credentials: bool,
}

/// A position in a virtual registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamPosition {
    /// The ID of the link.
    pub id: u64,
    /// The virtual registry.
    pub registry_id: u64,
    /// From 1; 1 is asked first.
    pub position: u32,
}

names! {
    /// What happens to a cached tag when the upstream answers 404.
    #[derive(Default)]
    OnNotFound from domain::OnNotFound {
        /// It is served for 24 hours.
        #[default]
        Stale = "stale",
        /// It is no longer served.
        Gone = "gone",
    }
}

names! {
    /// What happens to a pull when the upstream fails.
    #[derive(Default)]
    OnError from domain::OnError {
        /// The pull fails.
        #[default]
        Stop = "stop",
        /// The next upstream is asked.
        Next = "next",
    }
}

/// Filters a list of upstreams.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamQuery {
    /// Filter by words that the name contains.
    #[schemars(length(max = limits::NAME_MAX))]
    pub upstream_name: Option<String>,
}

/// Rounds up to whole units, because 0 means forever.
fn rounded_up(span: Duration, unit: Duration) -> u64 {
    u64::try_from(span.as_millis().div_ceil(unit.as_millis())).unwrap_or(u64::MAX)
}

impl From<&domain::Upstream> for Upstream {
    fn from(upstream: &domain::Upstream) -> Self {
        let settings = &upstream.settings;
        Self {
            id: upstream.id.0,
            group_id: upstream.group.0,
            url: settings.url.as_str().to_owned(),
            name: settings.name.clone(),
            description: settings.description.clone(),
            cache_validity_hours: rounded_up(settings.validity, Duration::from_secs(3600)),
            username: settings.credentials.as_ref().map(|credentials| credentials.username.clone()),
            created_at: upstream.created_at.into(),
            updated_at: upstream.updated_at.into(),
        }
    }
}

impl UpstreamFailure {
    /// Whether no new password can be obtained. The last one may still be valid.
    pub fn is_of_renewal(&self) -> bool {
        self.cause.contains(domain::NOT_RENEWED)
    }
}

impl FullUpstream {
    /// The user or role that it signs in as, for people. `None` if it is anonymous.
    pub fn account(&self) -> Option<String> {
        let of_machine = || (self.auth != AuthMethod::Password).then(|| format!("({})", self.auth));
        self.auth_as.clone().or_else(|| self.common.username.clone()).or_else(of_machine)
    }

    /// Settings with the fields that decide what the name of an image means at this upstream. `None` if one is invalid.
    pub fn naming(&self) -> Option<domain::UpstreamSettings> {
        Some(domain::UpstreamSettings {
            rules: Rule::parse(&self.rules).ok()?,
            owns: OwnedImages::parse(&self.owns).ok()?,
            host_only: self.host_only,
            stands_for: self.stands_for.as_deref().map(str::parse).transpose().ok()?,
            ..domain::UpstreamSettings::new(&*self.common.name, self.common.url.parse().ok()?)
        })
    }
}

/// Without its positions and its health.
impl From<&domain::Upstream> for FullUpstream {
    fn from(upstream: &domain::Upstream) -> Self {
        let settings = &upstream.settings;
        Self {
            common: upstream.into(),
            cache_validity_seconds: rounded_up(settings.validity, Duration::from_secs(1)),
            stale_if_error_seconds: rounded_up(settings.stale_if_error, Duration::from_secs(1)),
            on_not_found: settings.on_not_found.into(),
            on_error: settings.on_error.into(),
            rules: Rule::list(&settings.rules),
            owns: settings.owns.patterns().iter().map(|pattern| pattern.as_str().to_owned()).collect(),
            ca: settings.ca.as_deref().map(str::to_owned),
            stands_for: settings.stands_for.as_ref().map(ToString::to_string),
            token_host: settings.token_host.as_ref().map(ToString::to_string),
            hardened: settings.hardened,
            host_only: settings.host_only,
            auth: settings.auth.method.into(),
            auth_as: Some(settings.auth.account.clone()).filter(|text| !text.is_empty()),
            auth_file: Some(settings.auth.file.clone()).filter(|text| !text.is_empty()),
            counterparts: settings.counterparts.texts(),
            registry_upstreams: Vec::new(),
            failure: None,
            pull_limit: None,
        }
    }
}

impl From<&Link> for UpstreamPosition {
    fn from(link: &Link) -> Self {
        Self { id: link.id.0, registry_id: link.registry.0, position: link.position }
    }
}

impl UpstreamPosition {
    /// The positions of an upstream in all virtual registries.
    pub fn list(configuration: &Configuration, upstream: UpstreamId) -> Vec<Self> {
        configuration.links.iter().filter(|link| link.upstream == upstream).map(Self::from).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hours_are_rounded_up() {
        for (seconds, expected) in [(0, 0), (1, 1), (3600, 1), (3601, 2), (86_400, 24)] {
            let hours = rounded_up(Duration::from_secs(seconds), Duration::from_secs(3600));
            assert_eq!(hours, expected, "{seconds} s");
        }
    }
}
