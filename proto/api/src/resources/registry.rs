use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::prefix::Prefix;
use roadstead_proto::configuration::registry::{self as domain, RegistryId};
use roadstead_proto::configuration::rule::RegistryRules;
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::limits;
use roadstead_proto::text::shell_word;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::rule::Rule;
use crate::Time;
use crate::schema::LINE;
use crate::spec::{self, FieldError, Spec};

/// A virtual registry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Registry {
    /// Its ID.
    pub id: u64,
    /// The group it belongs to.
    pub group_id: u64,
    /// Its name.
    pub name: String,
    /// Free text.
    pub description: Option<String>,
    /// When it was created.
    pub created_at: Time,
    /// When its own fields last changed.
    pub updated_at: Time,
}

/// A virtual registry with its upstreams in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegistryWithUpstreams {
    #[serde(flatten)]
    pub common: Registry,
    /// Its upstreams, in lookup order.
    pub registry_upstreams: Vec<RegistryUpstream>,
}

/// All settings of a virtual registry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FullRegistry {
    #[serde(flatten)]
    pub common: Registry,
    /// Whether pulls need no token.
    pub anonymous_pull: bool,
    /// Whether pulls need a token, by `anonymous_pull` and the setting of the gateway.
    pub needs_token: bool,
    /// Its upstreams, in lookup order.
    pub registry_upstreams: Vec<RegistryUpstream>,
    /// The prefix that an admin has set; null if it follows from the name.
    pub prefix: Option<String>,
    /// Whether a name of one word that no upstream has means `library/…` at Docker Hub.
    pub official_images: bool,
    /// Its own rules. Its upstreams may have further ones.
    pub rules: Vec<Rule>,
    /// The path between host and repository name in an image reference.
    pub pull_prefix: String,
    /// The registries that it mirrors, as named in `?ns=`.
    pub mirrors: Vec<String>,
    /// Whether pulls without a prefix go to this virtual registry.
    pub default_mirror: bool,
    /// The number of images that its last scheduled warm-up could not download.
    #[serde(default)]
    pub warm_up_failures: u64,
}

/// The position of an upstream in a registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegistryUpstream {
    /// The ID of the link.
    pub id: u64,
    /// From 1; 1 is asked first.
    pub position: u32,
    /// The upstream.
    pub upstream_id: u64,
}

/// The settings of a virtual registry that `/api/v4` has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegistryFields {
    /// Its name: unique in the group, at most 255 characters.
    #[schemars(length(max = limits::NAME_MAX), extend("pattern" = LINE))]
    pub name: Option<String>,
    /// Free text of at most 1024 characters.
    #[schemars(length(max = limits::DESCRIPTION_MAX))]
    pub description: Option<String>,
}

/// The settings of a virtual registry that `/api/v4` does not have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FullRegistryFields {
    /// Whether pulls need no token.
    pub anonymous_pull: Option<bool>,
    /// Its address, such as `ci` in `cache.example/ci/library/python`; only for admins. Without one, or with an empty text, it follows
    /// from the name and the group.
    #[schemars(length(max = limits::NAME_MAX))]
    pub prefix: Option<String>,
    /// Whether a name of one word that no upstream has means `library/…` at Docker Hub. That hides a missing hardened image.
    pub official_images: Option<bool>,
    /// At most 128 rules that deny, replace, pin or hold images, or warn of them. The most specific one that matches decides.
    pub rules: Option<Vec<Rule>>,
    /// Confirms that clients without a token may pull from upstreams of other groups, if the registry uses any. Only for admins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub open_shared_upstreams: Option<bool>,
}

impl FullRegistryFields {
    /// `Some(None)` if the prefix is to follow from the name.
    pub fn parsed_prefix(&self) -> Result<Option<Option<Prefix>>, FieldError> {
        self.prefix.as_deref().map(Prefix::optional).transpose().map_err(spec::invalid("prefix"))
    }

    pub fn parsed_rules(&self) -> Result<Option<RegistryRules>, FieldError> {
        self.rules.as_deref().map(Rule::parse_for_registry).transpose().map_err(spec::invalid("rules"))
    }
}

impl FullRegistry {
    /// The one of these registries that has a prefix.
    pub fn with_prefix(all: &[Self], prefix: &str) -> Option<RegistryId> {
        all.iter().find(|registry| registry.pull_prefix == prefix).map(|registry| RegistryId(registry.common.id))
    }
}

/// All settings of a virtual registry. The API takes them in two requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegistrySpec {
    #[serde(flatten)]
    pub common: RegistryFields,
    #[serde(flatten)]
    pub access: FullRegistryFields,
}

impl Spec for RegistrySpec {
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
            "rules": Rule::of_registry(&self.access.parsed_rules()?.unwrap_or_default()),
        }))
    }
}

/// All upstreams of a virtual registry.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamOrder {
    /// In lookup order. Only an admin can add one of another group.
    pub upstream_ids: Vec<u64>,
    /// Confirms that clients without a token may pull from the added upstreams of other groups. Only for admins.
    pub open_shared_upstreams: Option<bool>,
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
        let links = configuration.links.iter().filter(|link| link.registry == registry);
        links.map(|link| Self { id: link.id.0, position: link.position, upstream_id: link.upstream.0 }).collect()
    }
}

/// The start of `error` in the audit record of a mirror request that no upstream serves. The value of `ns` follows.
pub const UNKNOWN_NAMESPACE: &str = "no upstream of the registry stands for ";
/// Follows that if the request had no registry in its path.
pub const WITHOUT_PATH: &str = ", and the path names no registry";

/// The error for a name whose host no upstream of a registry serves.
pub fn unknown_host(host: &Namespace, registry: u64) -> String {
    let word = shell_word(host);
    // A known registry comes with its settings. Others would conflict with those of the upstream from the first start.
    let option = if super::KnownRegistry::find(host.as_str()).is_some() { "" } else { " --host-only true" };
    format!(
        "{UNKNOWN_NAMESPACE}{host}: add it with `roadstead upstream add {word} --registry {registry}{option}`, or mark a \
         mirror of it with `--stands-for {word}`"
    )
}
