use roadstead_proto::configuration::registry as domain;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The link between a virtual registry and one of its upstreams.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Link {
    /// The ID of the link between the virtual registry and the upstream.
    pub id: u64,
    /// The ID of the virtual registry that uses the upstream.
    pub registry_id: u64,
    /// The ID of the upstream that the virtual registry uses.
    pub upstream_id: u64,
    /// The upstream's position in the registry. The upstream at position 1 is tried first.
    pub position: u32,
}

/// Adds an upstream to a virtual registry.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
pub struct LinkFields {
    /// The ID of the virtual registry that the upstream is added to.
    pub registry_id: u64,
    /// The ID of the upstream to add.
    pub upstream_id: u64,
}

/// Adds an upstream to a virtual registry. The upstream may belong to another group.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
pub struct SharedLinkFields {
    #[serde(flatten)]
    pub common: LinkFields,
    /// Confirms that clients without a token may pull from an upstream of another group, if the registry allows anonymous
    /// pulls. Only for admins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub open_shared_upstreams: Option<bool>,
}

/// Moves an upstream within a virtual registry.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
pub struct LinkPosition {
    /// The new position, from 1. The upstreams between the old and the new position shift by one. A position past the
    /// end moves the upstream to the last place.
    pub position: i64,
}

impl From<domain::Link> for Link {
    fn from(domain::Link { id, registry, upstream, position }: domain::Link) -> Self {
        Self { id: id.0, registry_id: registry.0, upstream_id: upstream.0, position }
    }
}
