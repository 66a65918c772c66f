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

/// What both APIs say about an upstream.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Upstream {
    /// The ID of the upstream.
    pub id: u64,
    /// The ID of the group that the upstream belongs to.
    pub group_id: u64,
    /// The URL of the upstream.
    pub url: String,
    /// The name of the upstream.
    pub name: String,
    /// A free-text description of the upstream.
    pub description: Option<String>,
    /// User name for the upstream registry; null without credentials.
    pub username: Option<String>,
    /// When the upstream was created.
    pub created_at: Time,
    /// When the upstream's settings last changed.
    pub updated_at: Time,
}

/// An upstream. Its password is never returned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Upstream")]
pub struct GitLabUpstream {
    #[serde(flatten)]
    pub common: Upstream,
    /// Hours that a tag stays fresh, rounded up; 0 means forever.
    pub cache_validity_hours: u64,
}

/// An upstream and its position in one virtual registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamOfRegistry {
    #[serde(flatten)]
    pub common: GitLabUpstream,
    /// The upstream's position in the virtual registry.
    pub registry_upstream: UpstreamPosition,
}

/// An upstream and the virtual registries that use it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamWithRegistries {
    #[serde(flatten)]
    pub common: GitLabUpstream,
    /// The upstream's position in each virtual registry that uses it.
    pub registry_upstreams: Vec<UpstreamPosition>,
}

/// All settings of an upstream.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FullUpstream {
    #[serde(flatten)]
    pub common: Upstream,
    /// The TTL of cached tags, in seconds; 0 means forever.
    pub ttl_seconds: u64,
    /// How many seconds a stale tag is still served while the upstream is failing.
    pub stale_if_error_seconds: u64,
    /// What happens to a cached tag when the upstream responds with 404.
    pub on_not_found: OnNotFound,
    /// What happens to a pull when the upstream fails.
    pub on_error: OnError,
    /// Whether later upstreams are asked for the tags that are missing from a repository that this upstream serves.
    pub fall_through: bool,
    /// The filters that allow or deny images.
    pub filters: Vec<Rule>,
    /// Patterns of the images that only this upstream may serve. If the list is not empty, the upstream serves no other
    /// images.
    pub owns: Vec<String>,
    /// Additional CA certificates (PEM) that are trusted for this upstream; null if none.
    pub ca: Option<String>,
    /// The registry that the upstream is a mirror of, such as `docker.io`; null if none.
    pub stands_for: Option<String>,
    /// Whether the upstream is used only if the image name includes its host, as in `ghcr.io/org/app`.
    pub host_only: bool,
    /// Where the upstream's password comes from.
    pub auth: AuthMethod,
    /// The cloud role or account that the upstream signs in as, or the user name that goes with a password file. Null
    /// if there is none, or if the caller belongs to another group.
    pub auth_as: Option<String>,
    /// The path of the upstream's password file on each gateway. Null if there is none, or if the caller belongs to
    /// another group.
    pub auth_file: Option<String>,
    /// A host outside the registry's domain that may receive the credentials, if the registry names it as its token
    /// endpoint; null if none.
    pub token_host: Option<String>,
    /// Whether the upstream's images count as hardened in the report on the adoption of hardened images.
    pub hardened: bool,
    /// Manual mappings from pulled images to their hardened replacements at this upstream, such as
    /// `golang:* = golang:1.25-dev`.
    pub counterparts: Vec<String>,
    /// The upstream's position in each virtual registry that uses it.
    pub registry_upstreams: Vec<UpstreamPosition>,
    /// Set if a pull has created the upstream and no person has changed it since; otherwise null. Such an upstream has no
    /// position.
    pub automatic: Option<AutomaticUse>,
    /// Why the last request to this upstream failed at a gateway of the cluster; null if no gateway reports a failure.
    pub failure: Option<UpstreamFailure>,
    /// How much of the upstream's pull rate limit is left; null if the upstream has reported no limit for the current
    /// time window.
    pub pull_limit: Option<PullLimit>,
}

/// The origin of an automatic upstream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AutomaticUse {
    /// The ID of the only virtual registry that uses the upstream.
    pub registry_id: u64,
    /// The account whose pull created the upstream, such as `token:ci`.
    pub created_for: String,
}

/// The pull limit that an upstream has last reported to a gateway of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PullLimit {
    /// The number of pulls that the upstream allows in one rate-limit window; null if it does not report that.
    pub limit: Option<u64>,
    /// The number of pulls that are left in the current rate-limit window.
    pub remaining: u64,
    /// The latest time at which the current rate-limit window ends.
    pub until: Time,
    /// Whether so few pulls are left that the gateway keeps cached tags fresh for longer, to save requests.
    pub is_low: bool,
}

/// The failure of a gateway's last request to an upstream, or of its last sign-in there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamFailure {
    /// When the request or the sign-in failed.
    pub at: Time,
    /// The gateway that sent the request.
    pub gateway: String,
    /// Why the request to the upstream failed. Only admins see the underlying error, which may name internal addresses.
    pub cause: String,
    /// Whether the upstream refuses the stored credentials.
    pub refuses_credentials: bool,
    /// Whether the gateway failed to obtain a new password from the cloud provider or the password file. The previous
    /// password may still be valid.
    pub renewal_failed: bool,
}

/// The position of an upstream in a virtual registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamPosition {
    /// The ID of the link between the registry and the upstream.
    pub id: u64,
    /// The ID of the virtual registry that uses the upstream.
    pub registry_id: u64,
    /// The upstream's position in the registry. The upstream at position 1 is tried first.
    pub position: u32,
}

names! {
    /// What happens to a cached tag when the upstream responds with 404.
    #[derive(Default)]
    OnNotFound from domain::OnNotFound {
        /// The cached tag is served for 24 more hours.
        #[default]
        Stale = "stale",
        /// The cached tag is no longer served.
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
        /// The next upstream is tried.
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

/// Converts a duration to whole units. It rounds up, so that a short duration does not become 0, which means forever.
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
            username: settings.credentials.as_ref().map(|credentials| credentials.username.clone()),
            created_at: upstream.created_at.into(),
            updated_at: upstream.updated_at.into(),
        }
    }
}

impl From<&domain::Upstream> for GitLabUpstream {
    fn from(upstream: &domain::Upstream) -> Self {
        let cache_validity_hours = rounded_up(upstream.settings.ttl, Duration::from_hours(1));
        Self { common: upstream.into(), cache_validity_hours }
    }
}

impl FullUpstream {
    /// The IDs of the virtual registries that use the upstream, also if it is automatic.
    pub fn registry_ids(&self) -> impl Iterator<Item = u64> {
        let linked = self.registry_upstreams.iter().map(|link| link.registry_id);
        linked.chain(self.automatic.as_ref().map(|automatic| automatic.registry_id))
    }

    /// The user or role that the upstream signs in as, for display. `None` if the upstream is anonymous.
    pub fn account(&self) -> Option<String> {
        if let Some(account) = self.auth_as.as_ref().or(self.common.username.as_ref()) {
            return Some(account.clone());
        }
        if self.auth == AuthMethod::Password {
            return None;
        }
        Some(format!("({})", self.auth))
    }

    /// Rebuilds the settings that decide which image names this upstream serves: its name, URL, filters, `owns`,
    /// `host_only` and `stands_for`. All others are defaults. `None` if a field is invalid.
    pub fn naming(&self) -> Option<domain::UpstreamSettings> {
        Some(domain::UpstreamSettings {
            rules: Rule::parse(&self.filters).ok()?,
            owns: OwnedImages::parse(&self.owns).ok()?,
            host_only: self.host_only,
            stands_for: self.stands_for.as_deref().map(str::parse).transpose().ok()?,
            ..domain::UpstreamSettings::new(&*self.common.name, self.common.url.parse().ok()?)
        })
    }
}

/// Leaves `registry_upstreams`, `automatic`, `failure` and `pull_limit` empty. The caller fills them in.
impl From<&domain::Upstream> for FullUpstream {
    fn from(upstream: &domain::Upstream) -> Self {
        let settings = &upstream.settings;
        Self {
            common: upstream.into(),
            ttl_seconds: rounded_up(settings.ttl, Duration::from_secs(1)),
            stale_if_error_seconds: rounded_up(settings.stale_if_error, Duration::from_secs(1)),
            on_not_found: settings.on_not_found.into(),
            on_error: settings.on_error.into(),
            fall_through: settings.fall_through,
            filters: Rule::list(&settings.rules),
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
            automatic: None,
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
        configuration
            .links
            .iter()
            .filter(|link| link.upstream == upstream && !link.is_automatic())
            .map(Self::from)
            .collect()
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
