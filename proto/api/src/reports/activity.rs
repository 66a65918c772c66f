use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Time, UpstreamFailure};

/// Most downloads, and most upstreams, in an answer.
pub const ACTIVITY_ROWS_MAX: usize = 20;

/// What the gateway that answers does now. Only the failures of upstreams are those of all gateways.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Activity {
    /// The gateway that answers.
    pub gateway: String,
    /// The number of gateways in the cluster.
    pub gateway_count: u64,
    /// The last 60 seconds.
    pub last_minute: PullCounts,
    /// The last 15 minutes, oldest first: every 15 seconds, the minute until then.
    pub history: Vec<PullsUntil>,
    /// The number of running downloads.
    pub download_count: u64,
    /// The oldest 20 of them.
    pub downloads: Vec<Download>,
    /// At most 20 upstreams of the registries: those with a problem first, then those that most pulls waited for.
    pub upstreams: Vec<UpstreamActivity>,
    /// The last 10 pulls, newest first; null for a reader.
    pub latest_pulls: Option<Vec<LatestPull>>,
}

/// The pulls of one minute.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PullCounts {
    /// Pulls: downloads of the manifest of an image.
    pub pulls: u64,
    /// Those that needed no request to an upstream.
    pub hits: u64,
    /// Requests that failed, except for those that a rule refused.
    pub failed_pulls: u64,
    /// Requests that a rule refused.
    pub refused_pulls: u64,
}

/// The pulls of the minute before a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PullsUntil {
    /// The end of the minute.
    pub until: Time,
    /// Its pulls.
    pub counts: PullCounts,
}

/// A layer or a configuration that is being downloaded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Download {
    /// The repository.
    pub image: String,
    /// The digest of the blob.
    pub digest: String,
    /// The upstream of the repository. Another gateway or region may supply the bytes.
    pub upstream_id: u64,
    /// Its name.
    pub upstream: String,
    /// Bytes that have arrived.
    pub received_bytes: u64,
    /// The size of the blob; null if unknown.
    pub total_bytes: Option<u64>,
    /// Milliseconds since it was requested.
    pub duration_ms: u64,
    /// Clients that read it; 0 for a prefetch.
    pub clients: u64,
}

/// How an upstream has answered in the last 15 minutes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamActivity {
    /// The upstream.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// Pulls that waited for it and got its manifest. Only the last 1,000 of all upstreams are kept.
    pub pulls: u64,
    /// The median of their durations, in milliseconds; null without such pulls.
    pub median_ms: Option<u64>,
    /// The longest of them.
    pub longest_ms: Option<u64>,
    /// Whether its pull limit is nearly used up.
    pub is_near_pull_limit: bool,
    /// Why its last request failed at a gateway of the cluster; null if no gateway reports a failure.
    pub failure: Option<UpstreamFailure>,
}

/// A pull, or a request that failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LatestPull {
    /// When it ended.
    pub at: Time,
    /// The request ID.
    pub request_id: String,
    /// The principal, such as `token:ci`.
    pub principal: String,
    /// The virtual registry.
    pub registry_id: u64,
    /// The repository with `:tag` or `@digest`.
    pub image: String,
    /// The name of the upstream of the content; null without content.
    pub upstream: Option<String>,
    /// Cache status, such as `hit` or `miss`.
    pub cache: String,
    /// HTTP status of the response.
    pub status: u16,
    /// Why it failed; null if it did not, or if the status says it all.
    pub error: Option<String>,
    /// Whether a rule refused it.
    pub is_refused: bool,
    /// Milliseconds from the request to its end.
    pub duration_ms: u64,
}
