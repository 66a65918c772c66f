//! The fleet: the connected gateways, and the rate limits and failures that they see at upstream registries. Each
//! gateway reports its state with every keep-alive.
//!
//! The raft leader keeps the reports in memory, and does not replicate them. Ages and pauses are reported as durations,
//! because the clocks of the machines differ.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use crate::cache::entry::{EntryRef, ObjectKey};
use crate::cache::lease::{GatewayId, SessionId};
use crate::configuration::registry::{GroupId, RegionId, TokenId};
use crate::configuration::upstream::SourceId;
use crate::epoch::Revision;
use crate::time::{Timestamp, WrongClock};

/// What a gateway reports about itself when it joins the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    pub gateway: GatewayId,
    pub region: RegionId,
    /// The address for other gateways, `host:port`; empty if it serves no peers.
    pub address: String,
    /// The version of Roadstead that the gateway runs.
    pub version: String,
}

/// What a gateway reports with every keep-alive.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Report {
    /// Whether the gateway is shutting down.
    pub draining: bool,
    /// Running downloads.
    pub downloads: u64,
    /// Running client requests.
    pub requests: u64,
    /// The rate limits and failures of the upstream registries that the gateway has used recently.
    pub circuits: Vec<SourceStatus>,
    /// Tells the cluster which objects are safe to delete. The gateway has stopped reading all objects that were marked
    /// for deletion up to this raft revision, except those in `read_objects`.
    pub released: Revision,
    /// The objects that are marked for deletion, but that the gateway is still reading.
    pub read_objects: Vec<ObjectKey>,
    /// When the gateway's TLS certificate for connections within the cluster expires. `None` without TLS.
    pub certificate_expires_at: Option<Timestamp>,
    /// The bytes that the gateway's local disk cache takes.
    pub disk_bytes: u64,
    /// The size limit of the local disk cache. `None` if the gateway has none.
    pub disk_limit_bytes: Option<u64>,
    /// Content that the gateway has just found missing at the upstream, although a manifest refers to it. Other
    /// gateways learn from this that the image was deleted there.
    pub deleted_content: Vec<EntryRef>,
    /// The gateway's wall-clock time, by which wrong clocks are detected.
    pub time: Timestamp,
    /// The revision of the configuration that the gateway uses for pulls.
    pub configuration: Revision,
    /// The time of the oldest pull that the gateway has not yet recorded in the metadata.
    pub unsent_since: Option<Timestamp>,
    /// The outdated secrets that clients have recently presented to the gateway.
    pub outdated_secrets: Vec<OutdatedSecretUse>,
}

impl Report {
    /// A copy of the report without `circuits` and `outdated_secrets`. [`Fleet`] holds those only once, merged over all
    /// gateways.
    #[must_use]
    pub fn of_member(&self) -> Self {
        Self {
            circuits: Vec::new(),
            outdated_secrets: Vec::new(),
            read_objects: self.read_objects.clone(),
            deleted_content: self.deleted_content.clone(),
            ..*self
        }
    }
}

/// How long the use of an outdated secret is reported. An alert about it ends this long after the last use.
const SECRET_USE_REPORTED_FOR: Duration = Duration::from_mins(15);
/// The most uses of outdated secrets that are reported. Every keep-alive and every response carries them.
pub const SECRET_USES_MAX: usize = 32;

/// The last use of a token's secret that was refused, or that has been replaced and expires within a day.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutdatedSecretUse {
    pub token: TokenId,
    /// The token's name. The configuration no longer has it if the token was revoked.
    pub name: String,
    pub group: GroupId,
    /// Which of the token's secrets was used.
    pub generation: u64,
    pub was_refused: bool,
    /// How long ago the secret was used.
    pub age: Duration,
}

impl OutdatedSecretUse {
    /// Merges the uses of several reports, each with how long ago it was made. Returns the last use of each secret that
    /// is still worth reporting, the latest first.
    pub fn latest<'a>(reports: impl IntoIterator<Item = (&'a [Self], Duration)>) -> Vec<Self> {
        let mut all = Vec::new();
        for (uses, ago) in reports {
            all.extend(uses.iter().map(|used| (used.age.saturating_add(ago), used)));
        }
        all.retain(|(age, _)| *age < SECRET_USE_REPORTED_FOR);
        all.sort_unstable_by_key(|(age, used)| (*age, used.token.0, used.generation, used.was_refused));

        let mut seen = HashSet::new();
        all.retain(|(_, used)| {
            seen.len() < SECRET_USES_MAX && seen.insert((used.token, used.generation, used.was_refused))
        });
        all.into_iter().map(|(age, used)| Self { age, ..used.clone() }).collect()
    }
}

/// The rate limit and the failures of one upstream registry, for one set of credentials and one group (tenant). Each
/// group has its own status, so that failures caused by one group do not pause the pulls of another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceStatus {
    pub group: GroupId,
    pub source: SourceId,
    /// The account or IP address that the rate limit applies to, as reported by the upstream registry. Gateways with
    /// different public addresses have separate rate limits.
    pub counted: Option<String>,
    /// The rate limit and the remaining requests, as the upstream registry last reported them.
    pub rate: Option<RateReading>,
    /// What is left of the pause that the registry's token service has asked for.
    pub token_pause: Option<Duration>,
    /// How long ago the upstream registry last accepted the credentials.
    pub signed_in: Option<Duration>,
    /// How long ago the upstream registry passed a connection test, or answered again after failures.
    pub recovered: Option<Duration>,
    /// Set if the last request to the upstream registry failed. The failure is only displayed, and does not pause
    /// requests.
    pub failure: Option<SourceFailure>,
}

/// A failure of a gateway's last request to an upstream registry, or of its last sign-in there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceFailure {
    pub gateway: String,
    /// How long ago the request or sign-in failed.
    pub age: Duration,
    /// The error message that a client gets. It contains no network address.
    pub cause: String,
    /// The underlying error, which may name internal hosts and addresses.
    pub detail: String,
    /// Whether the upstream registry refused the credentials. Such a refusal affects every group that uses these
    /// credentials.
    pub refuses_credentials: bool,
    /// Whether no new password could be obtained from the cloud provider or the password file.
    pub renewal_failed: bool,
    /// Whether the upstream registry works, but is too slow or too limited to confirm every tag that is pulled.
    pub delays_revalidations: bool,
}

impl SourceFailure {
    /// The cause as a caller may see it. Only admins may learn about the internal network.
    pub fn explain(&self, is_admin: bool) -> &str {
        if is_admin { &self.detail } else { &self.cause }
    }

    /// Picks the failure to display: a refusal of the credentials if there is one, and otherwise the latest failure.
    pub fn most_relevant(failures: impl IntoIterator<Item = Self>) -> Option<Self> {
        failures
            .into_iter()
            .min_by_key(|failure| (!failure.refuses_credentials, failure.delays_revalidations, failure.age))
    }
}

/// After an upstream registry has accepted a sign-in or recovered from failures, a gateway includes that in its status
/// reports for this long. A leader election takes less time, so a new raft leader learns of it too.
const SUCCESS_REPORTED_FOR: Duration = Duration::from_secs(30);

impl SourceStatus {
    /// A status with nothing to report.
    pub fn new(group: GroupId, source: SourceId) -> Self {
        Self {
            group,
            source,
            counted: None,
            rate: None,
            token_pause: None,
            signed_in: None,
            recovered: None,
            failure: None,
        }
    }

    /// Whether the status has anything to report: a recent success, a rate limit, a pause or a failure.
    pub fn is_news(&self) -> bool {
        let has_success = self.signed_in.iter().chain(&self.recovered).any(|age| *age < SUCCESS_REPORTED_FOR);
        has_success || self.rate.is_some() || self.token_pause.is_some() || self.failure.is_some()
    }
}

/// The state of an upstream registry's rate limit, as its response headers reported it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RateReading {
    /// Requests per window, if reported.
    pub limit: Option<u64>,
    /// Requests left.
    pub remaining: u64,
    /// The window that the requests are counted in.
    pub window: Duration,
    /// How long ago the upstream registry reported these numbers.
    pub age: Duration,
}

/// A gateway that is connected to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FleetMember {
    pub session: SessionId,
    /// What the gateway reported about itself when it connected.
    pub registration: Registration,
    /// When the gateway connected to the cluster.
    pub opened_at: Timestamp,
    /// The gateway's last report, without the status of upstream registries. `None` if the current raft leader has not
    /// received a report yet.
    pub report: Option<Report>,
    /// How long ago the last report arrived.
    pub last_report_ago: Duration,
}

/// All connected gateways, and the status of the upstream registries that they use.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Fleet {
    /// The connected gateways, sorted by session id.
    pub gateways: Vec<FleetMember>,
    /// The latest rate limits and failures of each upstream registry, merged over all gateways.
    pub circuits: Vec<SourceStatus>,
    /// The clocks that differ from that of the raft leader.
    pub wrong_clocks: Vec<WrongClock>,
    /// The outdated secrets that clients have recently presented to any gateway.
    pub outdated_secrets: Vec<OutdatedSecretUse>,
}

/// Merges the status that several gateways report for upstream registries. For each registry and rate-limited account,
/// it keeps the latest rate limit reading and the longest pause.
#[derive(Debug, Clone, Default)]
pub struct MergedSources(BTreeMap<(GroupId, SourceId, Option<String>), SourceStatus>);

impl MergedSources {
    /// Merges a status into the set. `ago` is how long ago the gateway reported it.
    pub fn add(&mut self, status: &SourceStatus, ago: Duration) {
        let SourceStatus { group, source, counted, rate, token_pause, signed_in, recovered, failure } = status.clone();
        let rate = rate.map(|rate| RateReading { age: rate.age.saturating_add(ago), ..rate });
        let rate = rate.filter(|rate| rate.age < rate.window);

        let key = (group, source.clone(), counted.clone());
        let empty = SourceStatus { counted, ..SourceStatus::new(group, source) };
        let merged = self.0.entry(key).or_insert(empty);

        if let Some(rate) = rate
            && merged.rate.as_ref().is_none_or(|merged| (rate.age, rate.remaining) < (merged.age, merged.remaining))
        {
            merged.rate = Some(rate);
        }

        for (latest, age) in [(&mut merged.signed_in, signed_in), (&mut merged.recovered, recovered)] {
            *latest = age.map(|age| age.saturating_add(ago)).into_iter().chain(*latest).min();
        }

        let failure = failure.map(|failure| SourceFailure { age: failure.age.saturating_add(ago), ..failure });
        merged.failure = SourceFailure::most_relevant(merged.failure.take().into_iter().chain(failure));
        let token_pause = token_pause.filter(|pause| *pause > ago).map(|pause| pause - ago);
        merged.token_pause = merged.token_pause.max(token_pause);
    }

    /// Returns the merged status of each upstream registry, except those that have nothing left to report.
    pub fn into_circuits(self) -> Vec<SourceStatus> {
        self.0.into_values().filter(SourceStatus::is_news).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::upstream::{CredentialId, RegistryBaseUrl};

    fn source() -> SourceId {
        SourceId {
            base: RegistryBaseUrl::from_stored("https://a.example:443".to_owned()),
            credential: CredentialId([0; 16]),
        }
    }

    fn status(remaining: u64, age: u64, pause: Option<u64>) -> SourceStatus {
        let window = Duration::from_secs(60);
        let rate = RateReading { limit: None, remaining, window, age: Duration::from_secs(age) };
        let token_pause = pause.map(Duration::from_secs);
        SourceStatus { rate: Some(rate), token_pause, ..SourceStatus::new(GroupId(1), source()) }
    }

    #[test]
    fn the_latest_reading_and_the_longest_pause_are_kept() {
        let mut merged = MergedSources::default();
        merged.add(&status(9, 1, Some(5)), Duration::from_secs(10));
        merged.add(&status(7, 4, Some(3)), Duration::ZERO);
        merged.add(&status(8, 5, Some(2)), Duration::from_secs(1));
        let sources = merged.into_circuits();
        let [source] = &sources[..] else { panic!("expected one source, got {sources:?}") };
        assert_eq!(source.rate.as_ref().map(|rate| (rate.remaining, rate.age.as_secs())), Some((7, 4)));
        assert_eq!(source.token_pause, Some(Duration::from_secs(3)));
    }

    #[test]
    fn each_counted_account_has_its_own_budget() {
        let mut merged = MergedSources::default();
        for (address, remaining, age) in [("192.0.2.1", 9, 1), ("192.0.2.2", 5, 0), ("192.0.2.1", 8, 2)] {
            let counted = Some(address.to_owned());
            merged.add(&SourceStatus { counted, ..status(remaining, age, None) }, Duration::ZERO);
        }
        let left: Vec<_> =
            merged.into_circuits().iter().map(|source| source.rate.as_ref().unwrap().remaining).collect();
        assert_eq!(left, [9, 5]);
    }

    #[test]
    fn only_the_latest_uses_of_outdated_secrets_are_kept() {
        let used = |token, seconds| OutdatedSecretUse {
            token: TokenId(token),
            name: "ci".to_owned(),
            group: GroupId(1),
            generation: 0,
            was_refused: true,
            age: Duration::from_secs(seconds),
        };
        let earlier = [used(1, 0), used(2, 1), used(3, 895)];
        let later = [used(2, 4), used(1, 20)];
        let merged = OutdatedSecretUse::latest([(&earlier[..], Duration::from_secs(10)), (&later[..], Duration::ZERO)]);
        assert_eq!(merged, [used(2, 4), used(1, 10)]);

        let many: Vec<_> = (0..100).map(|token| used(token, token)).collect();
        assert_eq!(OutdatedSecretUse::latest([(&many[..], Duration::ZERO)]), many[..SECRET_USES_MAX]);
    }

    #[test]
    fn expired_readings_and_pauses_are_removed() {
        let mut merged = MergedSources::default();
        merged.add(&status(9, 1, Some(5)), Duration::from_secs(59));
        assert_eq!(merged.into_circuits(), []);
    }
}
