//! The fleet: the connected gateways and the rate limits of their sources, reported with every keep-alive.
//!
//! Kept in the raft leader's memory and not replicated. Reports contain durations and no points in time, because clocks differ.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cache::entry::{EntryRef, ObjectKey};
use crate::cache::lease::{GatewayId, SessionId};
use crate::configuration::registry::{GroupId, RegionId};
use crate::configuration::upstream::SourceId;
use crate::epoch::Revision;
use crate::time::{Timestamp, WrongClock};

/// What a gateway reports when it opens a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    pub gateway: GatewayId,
    pub region: RegionId,
    /// The address for other gateways, `host:port`; empty if it serves no peers.
    pub address: String,
    /// The version of Roadstead that it runs.
    pub version: String,
}

impl Registration {
    /// A registration of a gateway that serves no peers.
    pub fn alone(gateway: GatewayId, region: RegionId) -> Self {
        Self { gateway, region, address: String::new(), version: String::new() }
    }
}

/// What a gateway reports with every keep-alive.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Report {
    /// Whether it is shutting down.
    pub draining: bool,
    /// Running downloads.
    pub downloads: u64,
    /// Running client requests.
    pub requests: u64,
    /// The status of the sources that it used recently.
    pub circuits: Vec<SourceStatus>,
    /// It reads no object that was retired up to this revision, except for `read_objects`.
    pub released: Revision,
    /// The retired objects that it still reads.
    pub read_objects: Vec<ObjectKey>,
    /// When its certificate for the cluster expires. `None` without TLS.
    pub certificate_expires_at: Option<Timestamp>,
    /// What its disk tier takes.
    pub disk_bytes: u64,
    /// What that may take. `None` without a disk tier.
    pub disk_limit_bytes: Option<u64>,
    /// Content that a manifest names, and that its upstream has just been found not to have.
    pub deleted_content: Vec<EntryRef>,
    /// What the clock of its machine shows.
    pub time: Timestamp,
}

impl Report {
    /// The report without the parts that [`Fleet`] has once for all gateways.
    #[must_use]
    pub fn of_member(&self) -> Self {
        Self { circuits: Vec::new(), ..self.clone() }
    }
}

/// The rate limits of a source for one group. They are kept by group, so that one group's pulls do not affect another's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceStatus {
    pub group: GroupId,
    pub source: SourceId,
    /// The account or address that the source counts requests by, as reported by the source. Gateways with different public
    /// addresses have separate budgets.
    pub counted: Option<String>,
    /// The last rate budget that the source reported.
    pub rate: Option<RateReading>,
    /// Set while the source refuses requests for blobs.
    pub blobs: Option<RetryAfter>,
    /// Set while the source refuses all other requests.
    pub manifests: Option<RetryAfter>,
    /// How long ago the source last accepted the credentials.
    pub signed_in: Option<Duration>,
    /// How long ago the source passed a connection test, or answered again after faults.
    pub recovered: Option<Duration>,
    /// Set while the last request to the source has failed. It is only shown to people, and pauses nothing.
    pub failure: Option<SourceFailure>,
}

/// The last request of a gateway to a source failed, or its last sign-in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceFailure {
    pub gateway: String,
    /// How long ago it failed.
    pub age: Duration,
    /// The text that a client gets. It names no address.
    pub cause: String,
    /// Whether the source refused the credentials. That applies to all groups that use them.
    pub refuses_credentials: bool,
}

impl SourceFailure {
    /// The failure to show of several: refused credentials, else the latest.
    pub fn most_relevant(failures: impl IntoIterator<Item = Self>) -> Option<Self> {
        failures.into_iter().min_by_key(|failure| (!failure.refuses_credentials, failure.age))
    }
}

/// How long a sign-in or a recovery is reported: longer than a change of the raft leader takes.
const SUCCESS_REPORTED_FOR: Duration = Duration::from_secs(30);

impl SourceStatus {
    /// A status with nothing to report.
    pub fn new(group: GroupId, source: SourceId) -> Self {
        Self {
            group,
            source,
            counted: None,
            rate: None,
            blobs: None,
            manifests: None,
            signed_in: None,
            recovered: None,
            failure: None,
        }
    }

    /// Whether there is anything to report.
    pub fn is_news(&self) -> bool {
        let has_success = self.signed_in.iter().chain(&self.recovered).any(|age| *age < SUCCESS_REPORTED_FOR);
        has_success || self.rate.is_some() || self.blobs.is_some() || self.manifests.is_some() || self.failure.is_some()
    }
}

/// A source asked for a pause. The longer pause is the greater value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RetryAfter {
    /// The remaining pause.
    pub left: Duration,
    /// The response status: 429, or another status with `Retry-After`.
    pub status: u16,
}

impl RetryAfter {
    /// The pause that remains after `ago`, if any.
    fn after(self, ago: Duration) -> Option<Self> {
        let left = self.left.checked_sub(ago).filter(|left| !left.is_zero())?;
        Some(Self { left, ..self })
    }
}

/// A rate budget as reported by a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RateReading {
    /// Requests per window, if reported.
    pub limit: Option<u64>,
    /// Requests left.
    pub remaining: u64,
    /// The window that the requests are counted in.
    pub window: Duration,
    /// How long ago the source reported it.
    pub age: Duration,
}

/// A gateway with an open session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FleetMember {
    pub session: SessionId,
    /// What it reported when it opened the session.
    pub registration: Registration,
    /// When the session was opened.
    pub opened_at: Timestamp,
    /// Its last report, without the status of sources and failed pulls; `None` if this leader has not received one yet.
    pub report: Option<Report>,
    /// How long ago the last report arrived.
    pub last_report_ago: Duration,
}

/// All connected gateways and their sources.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Fleet {
    /// The gateways with an open session, by session id.
    pub gateways: Vec<FleetMember>,
    /// The most recent status of each source, over all gateways.
    pub circuits: Vec<SourceStatus>,
    /// The clocks that differ from that of the raft leader.
    pub wrong_clocks: Vec<WrongClock>,
}

/// Source status merged from several gateways: for each source and counted account, the latest reading and the longest pauses.
#[derive(Debug, Clone, Default)]
pub struct MergedSources(BTreeMap<(GroupId, SourceId, Option<String>), SourceStatus>);

impl MergedSources {
    /// Adds a status that was reported `ago`.
    pub fn add(&mut self, status: &SourceStatus, ago: Duration) {
        let SourceStatus { group, source, counted, rate, blobs, manifests, signed_in, recovered, failure } =
            status.clone();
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
        merged.blobs = merged.blobs.max(blobs.and_then(|pause| pause.after(ago)));
        merged.manifests = merged.manifests.max(manifests.and_then(|pause| pause.after(ago)));
    }

    /// The merged status, without sources that have nothing left to report.
    pub fn into_circuits(self) -> Vec<SourceStatus> {
        self.0.into_values().filter(SourceStatus::is_news).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::upstream::{Base, CredentialId};

    fn source() -> SourceId {
        SourceId { base: Base::from_stored("https://a.example:443".to_owned()), credential: CredentialId([0; 16]) }
    }

    fn pause(seconds: u64) -> RetryAfter {
        RetryAfter { left: Duration::from_secs(seconds), status: 429 }
    }

    fn status(remaining: u64, age: u64, manifests: Option<u64>) -> SourceStatus {
        let window = Duration::from_secs(60);
        let rate = RateReading { limit: None, remaining, window, age: Duration::from_secs(age) };
        let manifests = manifests.map(pause);
        SourceStatus { rate: Some(rate), manifests, ..SourceStatus::new(GroupId(1), source()) }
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
        assert_eq!((source.manifests, source.blobs), (Some(pause(3)), None));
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
    fn expired_readings_and_pauses_are_removed() {
        let mut merged = MergedSources::default();
        merged.add(&status(9, 1, Some(5)), Duration::from_secs(59));
        assert_eq!(merged.into_circuits(), []);
    }
}
