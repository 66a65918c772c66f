use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::prefix::Prefix;
use roadstead_proto::configuration::registry::{self as domain, RegistryId};
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::limits;
use roadstead_proto::text::shell_word;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Time;
use crate::schema::LINE;
use crate::spec::{self, FieldError, Spec};

/// A virtual registry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Registry {
    /// The ID of the virtual registry.
    pub id: u64,
    /// The ID of the group that the virtual registry belongs to.
    pub group_id: u64,
    /// The name of the virtual registry.
    pub name: String,
    /// A free-text description of the virtual registry.
    pub description: Option<String>,
    /// When the virtual registry was created.
    pub created_at: Time,
    /// When the registry's own settings last changed.
    pub updated_at: Time,
}

/// A virtual registry with its upstreams in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegistryWithUpstreams {
    #[serde(flatten)]
    pub common: Registry,
    /// The upstreams of the virtual registry, in lookup order.
    pub registry_upstreams: Vec<RegistryUpstream>,
}

/// All settings of a virtual registry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FullRegistry {
    #[serde(flatten)]
    pub common: Registry,
    /// Whether pulls are allowed without a token.
    pub anonymous_pull: bool,
    /// Whether pulls need a token. This follows from `anonymous_pull` and from the gateway's own setting. If the gateway
    /// allows only local pulls without a token, it is true as soon as one of the upstreams has an account.
    pub needs_token: bool,
    /// Whether only the pulls that use an upstream's account need a token on the server's own machine. Implies
    /// `needs_token`.
    #[serde(default)]
    pub only_accounts_need_token: bool,
    /// Whether clients on other machines can also pull without a token.
    pub is_public: bool,
    /// The upstreams of the virtual registry, in lookup order. Automatic upstreams are left out.
    pub registry_upstreams: Vec<RegistryUpstream>,
    /// The path prefix that an admin has chosen, such as `ci` in `cache.example/ci/library/python`; null if the prefix
    /// is derived from the registry's name.
    pub prefix: Option<String>,
    /// Whether a one-word name such as `alpine` falls back to `library/alpine` at Docker Hub, if no upstream has it.
    pub official_images: bool,
    /// Whether the first pull from a public host creates an upstream for that host.
    #[serde(default)]
    pub auto_upstreams: bool,
    /// Whether `auto_upstreams` is on and takes effect. It has no effect if the gateway is behind a proxy.
    #[serde(default)]
    pub creates_upstreams: bool,
    /// The hosts that get no automatic upstream, because a person has removed their upstream.
    #[serde(default)]
    pub removed_hosts: Vec<String>,
    /// The path between host and repository name in an image reference.
    pub pull_prefix: String,
    /// The registry hosts that this virtual registry mirrors, as clients name them in the `?ns=` query parameter.
    /// Those of automatic upstreams are left out.
    pub mirrors: Vec<String>,
    /// Whether this virtual registry serves the pulls whose path names no virtual registry.
    pub default_mirror: bool,
    /// The number of images that failed in the registry's last scheduled warm-up (a download ahead of pulls).
    pub warm_up_failures: u64,
}

/// The position of an upstream in a registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegistryUpstream {
    /// The ID of the link between the registry and the upstream.
    pub id: u64,
    /// The upstream's position in the registry. The upstream at position 1 is tried first.
    pub position: u32,
    /// The ID of the upstream.
    pub upstream_id: u64,
}

/// How clients pull from the upstreams of a virtual registry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PullPaths {
    /// Whether every pull needs a token, even one for a public image on the server's machine.
    pub always_needs_token: bool,
    /// The upstreams in lookup order, including automatic ones.
    pub upstreams: Vec<PullPath>,
}

/// How clients pull from one upstream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PullPath {
    /// The ID of the upstream.
    pub upstream_id: u64,
    /// The name of the upstream.
    pub upstream_name: String,
    /// What stands between Roadstead's address and a repository of the upstream, such as `all/ghcr.io`. Null if only a
    /// client that uses Roadstead as a mirror can reach the upstream, because its host cannot be part of an image name.
    pub path: Option<String>,
    /// Whether these pulls need a token, even on the server's machine.
    pub needs_token: bool,
}

/// The settings that a virtual registry is created with. The GitLab-compatible API (`/api/v4`) supports only these.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegistryFields {
    /// The name of the virtual registry: unique in the group, at most 255 characters.
    #[schemars(length(max = limits::NAME_MAX), extend("pattern" = LINE))]
    pub name: Option<String>,
    /// A free-text description of the virtual registry, at most 1024 characters.
    #[schemars(length(max = limits::DESCRIPTION_MAX))]
    pub description: Option<String>,
}

/// The settings of a virtual registry that the GitLab-compatible API (`/api/v4`) does not support.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FullRegistryFields {
    /// Whether pulls are allowed without a token.
    pub anonymous_pull: Option<bool>,
    /// The path prefix of the virtual registry, such as `ci` in `cache.example/ci/library/python`; only admins can set
    /// it. If omitted or empty, it is derived from the name and the group.
    #[schemars(length(max = limits::NAME_MAX))]
    pub prefix: Option<String>,
    /// Whether a one-word name such as `alpine` falls back to `library/alpine` at Docker Hub, if no upstream has it.
    /// With this setting, a missing hardened image goes unnoticed.
    pub official_images: Option<bool>,
    /// Whether the first pull from a public host creates an upstream for that host. By default, this is on for the first
    /// registry of a group.
    pub auto_upstreams: Option<bool>,
    /// Confirms that clients without a token may pull from upstreams of other groups, if the registry uses any. Only for admins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub open_shared_upstreams: Option<bool>,
}

impl FullRegistryFields {
    /// Validates the prefix. `None` if it is not given, and `Some(None)` if it is to be derived from the registry's
    /// name.
    pub fn parsed_prefix(&self) -> Result<Option<Option<Prefix>>, FieldError> {
        self.prefix.as_deref().map(Prefix::optional).transpose().map_err(spec::invalid("prefix"))
    }
}

impl FullRegistry {
    /// The value for `--registry` in a suggested command. It is the ID if the name could be taken for an ID or an
    /// option, or is likely to exist in several groups.
    pub fn argument(&self) -> String {
        let Registry { id, name, group_id, .. } = &self.common;
        let is_in_first_group = *group_id == 1;
        if is_in_first_group && name.starts_with(char::is_alphabetic) { shell_word(name) } else { id.to_string() }
    }

    /// Finds the link between this registry and an upstream. `None` if the registry does not use the upstream.
    pub fn link_to(&self, upstream_id: u64) -> Option<&RegistryUpstream> {
        self.registry_upstreams.iter().find(|link| link.upstream_id == upstream_id)
    }

    /// The ID of the registry in `all` whose pull prefix is `prefix`.
    pub fn with_prefix(all: &[Self], prefix: &str) -> Option<RegistryId> {
        all.iter().find(|registry| registry.pull_prefix == prefix).map(|registry| RegistryId(registry.common.id))
    }
}

/// All settings of a virtual registry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegistrySpec {
    #[serde(flatten)]
    pub common: RegistryFields,
    #[serde(flatten)]
    pub access: FullRegistryFields,
}

impl From<RegistryFields> for RegistrySpec {
    fn from(common: RegistryFields) -> Self {
        Self { common, ..Self::default() }
    }
}

impl From<FullRegistryFields> for RegistrySpec {
    fn from(access: FullRegistryFields) -> Self {
        Self { access, ..Self::default() }
    }
}

impl Spec for RegistrySpec {
    const DEPENDENT_DEFAULTS: &[&str] = &["auto_upstreams"];

    fn example() -> Value {
        json!({ "name": "example" })
    }

    fn stored(&self) -> Result<Value, FieldError> {
        let name = spec::name(self.common.name.as_deref().unwrap_or_default())?;
        let description = spec::description(self.common.description.as_deref().unwrap_or_default())?;
        Ok(json!({
            "name": name.as_str(),
            "description": description.as_ref().map(|text| text.as_str()),
            "anonymous_pull": self.access.anonymous_pull.unwrap_or_default(),
            "prefix": self.access.parsed_prefix()?.flatten().as_ref().map(Prefix::as_str),
            "official_images": self.access.official_images.unwrap_or_default(),
            "auto_upstreams": self.access.auto_upstreams,
        }))
    }
}

/// All upstreams of a virtual registry.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamOrder {
    /// The IDs of the upstreams, in lookup order. Only an admin can add an upstream of another group.
    pub upstream_ids: Vec<u64>,
    /// Guards against concurrent edits: the change is refused unless these are the current upstreams, in lookup order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_upstream_ids: Option<Vec<u64>>,
    /// Confirms that clients without a token may pull from the added upstreams of other groups. Only for admins.
    pub open_shared_upstreams: Option<bool>,
}

/// A host whose upstream a person has removed from a virtual registry.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RemovedHost {
    /// The host, such as `nvcr.io`.
    #[schemars(length(max = limits::NAME_MAX))]
    pub host: String,
}

impl From<&domain::Registry> for Registry {
    fn from(registry: &domain::Registry) -> Self {
        Self {
            id: registry.id.0,
            group_id: registry.group.0,
            name: registry.name.clone(),
            description: registry.description.clone(),
            created_at: registry.created_at.into(),
            updated_at: registry.updated_at.into(),
        }
    }
}

impl RegistryUpstream {
    /// The upstreams of a registry, by position.
    pub fn list(configuration: &Configuration, registry: RegistryId) -> Vec<Self> {
        let links = configuration.configured_links_of(registry);
        links.map(|link| Self { id: link.id.0, position: link.position, upstream_id: link.upstream.0 }).collect()
    }
}

/// The error message for an image name with a registry host, if no upstream of the virtual registry serves that host.
/// `registry` is the value for `--registry`.
pub fn unknown_host(host: &Namespace, registry: &str) -> String {
    let word = shell_word(host);
    format!(
        "the registry has no upstream for {host}: add it with `roadstead upstream create {word} --registry \
         {registry}`, or mark a mirror of it with `--stands-for {word}`"
    )
}
