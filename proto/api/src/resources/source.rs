//! The source of a repository: the host that has served its name without a host, and that keeps it from then on.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The most names and patterns in one request to forget sources.
pub const FORGOTTEN_NAMES_MAX: usize = 200;

/// The host that serves a name without a host in a virtual registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RepositorySource {
    /// The name as clients write it, without a host.
    pub repository: String,
    /// The host that serves the name, such as `docker.io`.
    pub host: String,
    /// Whether the name is private. It then keeps its source when upstreams are reordered or unlinked.
    pub is_private: bool,
    /// The hosts that served the name earlier. They are still asked for digests, and for the tags that they have served.
    pub former_hosts: Vec<String>,
}

impl RepositorySource {
    /// The source in a few words, such as `registry.example.com (private name; formerly docker.io)`.
    pub fn summary(&self) -> String {
        let privacy = if self.is_private { "private name" } else { "public name" };
        if self.former_hosts.is_empty() {
            return format!("{} ({privacy})", self.host);
        }
        format!("{} ({privacy}; formerly {})", self.host, self.former_hosts.join(", "))
    }
}

/// The names whose sources are forgotten.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ForgetSourcesFields {
    /// At most 200 names without a host, such as `acme/app`, or patterns such as `acme/**`.
    #[schemars(length(min = 1, max = FORGOTTEN_NAMES_MAX))]
    pub names: Vec<String>,
}

/// The result of forgetting sources.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ForgottenSources {
    /// The sources that were forgotten, sorted by name. Empty if none of the names had one.
    pub forgotten: Vec<RepositorySource>,
}
