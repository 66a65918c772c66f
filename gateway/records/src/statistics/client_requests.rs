//! Adds the requests of clients to the statistics and to the metrics of registries.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use http::{HeaderValue, Method};
use roadstead_access::authentication::Principal;
use roadstead_base::memory::hasher::SeededHasher;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::records::statistics::{
    Counts, DIRECT_PULL, HalfHour, Series, StatisticsRow, UNKNOWN_DIGEST, account_label,
};
use roadstead_proto::time::Timestamp;

use super::pull_counts::{Change, Effect, PullCounter, ServedPull};
use super::store::Statistics;
use crate::audit::RequestObserver;
use crate::audit::record::PullRecord;
use crate::metrics::RegistryMetrics;
use crate::pull_health::{PullHealth, failed_pull_row};

/// Adds the requests of clients to the statistics and to the metrics of registries.
pub struct ClientRequestCounter {
    rows: RowCounter,
    statistics: Arc<Statistics>,
    pull_health: Arc<PullHealth>,
    metrics: RegistryMetrics,
}

/// Turns the requests of one gateway into rows of statistics.
#[derive(Default)]
pub(crate) struct RowCounter(PullCounter);

/// The requests of one batch, each with its effect.
pub(crate) struct CountedBatch<'a> {
    requests: Vec<(&'a PullRecord, Effect)>,
}

/// Requests with equal labels are summed into one row of statistics. The labels are borrowed, so that only distinct
/// combinations cost an allocation.
#[derive(PartialEq, Eq, Hash)]
struct RequestLabels<'a> {
    half_hour: HalfHour,
    registry: RegistryId,
    upstream: Option<UpstreamId>,
    repository: &'a RepositoryName,
    tag: Option<&'a Tag>,
    /// The two parts of an account such as `token:ci` or `job:shop/checkout`.
    account: (&'a str, &'a str),
    rule: Option<&'a str>,
}

impl<'a> RequestLabels<'a> {
    fn of(PullRecord { pull, outcome, at, .. }: &'a PullRecord, earlier_tag: Option<&'a Tag>) -> Self {
        let principal = pull.principal.name();
        let refusal = outcome.refusal.as_deref();
        Self {
            half_hour: HalfHour::of(*at),
            registry: pull.registry,
            upstream: refusal.and_then(|refusal| refusal.upstream).or(outcome.upstream),
            repository: &pull.repository,
            tag: pull.reference.tag().filter(|tag| tag.subject().is_none()).or(earlier_tag),
            account: (principal.kind.label(), principal.account),
            rule: refusal.map(|refusal| refusal.rule.as_str()),
        }
    }
}

/// The labels of a row in the series of digests.
#[derive(PartialEq, Eq, Hash)]
struct DigestLabels<'a> {
    registry: RegistryId,
    upstream: Option<UpstreamId>,
    repository: &'a RepositoryName,
    tag: Option<&'a Tag>,
    account: (&'a str, &'a str),
    /// An anonymous client is known by its address.
    address: Option<IpAddr>,
    outcome: DigestOutcome<'a>,
}

#[derive(PartialEq, Eq, Hash)]
enum DigestOutcome<'a> {
    Served(&'a HeaderValue),
    Refused { rule: &'a str, digest: Option<&'a Digest> },
    Direct { host: &'a str, digest: Option<&'a Digest> },
}

impl<'a> DigestLabels<'a> {
    /// `None` unless the client has received a manifest, or may have fallen back to the origin for it.
    fn of(record: &'a PullRecord) -> Option<Self> {
        let PullRecord { pull, outcome, is_partial, .. } = record;
        let tag = pull.reference.tag();
        if pull.operation != "manifest" || *is_partial || tag.and_then(Tag::subject).is_some() {
            return None;
        }

        let (upstream, outcome) = match outcome.refusal.as_deref() {
            Some(refusal) if pull.may_fall_back => {
                let digest = pull.reference.digest().or(refusal.digest.as_ref());
                (refusal.upstream, DigestOutcome::Refused { rule: &refusal.rule, digest })
            }
            None if outcome.is_direct() => {
                let (host, _) = pull.name.as_ref()?.split_once('/')?;
                (None, DigestOutcome::Direct { host, digest: pull.reference.digest() })
            }
            None if outcome.status < 400 => (outcome.upstream, DigestOutcome::Served(outcome.digest.as_ref()?)),
            _ => return None,
        };

        let principal = pull.principal.name();
        Some(Self {
            registry: pull.registry,
            upstream,
            repository: &pull.repository,
            tag,
            account: (principal.kind.label(), principal.account),
            address: matches!(pull.principal, Principal::Anonymous).then_some(pull.client),
            outcome,
        })
    }

    /// The daily row from which previews of rules count direct pulls. It has no tag, because a rule that names one stops
    /// the direct pulls of all.
    fn row_of_direct_pulls(&self, at: Timestamp, pulls: u64) -> Option<StatisticsRow> {
        let DigestOutcome::Direct { host, .. } = self.outcome else { return None };
        let (kind, account) = self.account;
        Some(StatisticsRow {
            start: HalfHour::of(at).start(),
            series: Series::RefusedImages,
            registry: Some(self.registry),
            repository: Some(self.repository.clone()),
            account: Some(account_label(kind, account)),
            rule: Some(StatisticsRow::rule_of_direct_pulls(host)),
            counts: Counts { pulls, last_pulled_at: Some(at), ..Counts::default() },
            ..StatisticsRow::default()
        })
    }

    fn row(self, counts: Counts, snapshot: &Snapshot) -> StatisticsRow {
        let upstream = self.upstream.and_then(|id| snapshot.registries.get(&self.registry)?.upstream(id));
        let (kind, account) = self.account;
        let client = self.address.map_or_else(|| account.to_owned(), |address| address.to_string());
        let mut host = upstream.map(|view| view.host.to_string());
        let (digest, rule) = match self.outcome {
            DigestOutcome::Direct { host: origin, digest } => {
                host = Some(origin.to_owned());
                (Some(*digest.unwrap_or(&UNKNOWN_DIGEST)), Some(DIRECT_PULL.to_owned()))
            }
            DigestOutcome::Served(digest) => (digest.to_str().unwrap_or_default().parse().ok(), None),
            DigestOutcome::Refused { rule, digest } => {
                (Some(*digest.unwrap_or(&UNKNOWN_DIGEST)), Some(rule.to_owned()))
            }
        };

        StatisticsRow {
            upstream: self.upstream,
            host,
            repository: Some(self.repository.clone()),
            digest,
            tag: self.tag.cloned(),
            account: Some(account_label(kind, &client)),
            rule,
            ..digest_row(self.registry, counts)
        }
    }
}

fn digest_row(registry: RegistryId, counts: Counts) -> StatisticsRow {
    StatisticsRow { series: Series::Digests, registry: Some(registry), counts, ..StatisticsRow::default() }
}

impl RowCounter {
    /// `records` are in the order in which the requests ended.
    pub(crate) fn count<'a>(&mut self, records: &'a mut [&mut PullRecord], snapshot: &Snapshot) -> CountedBatch<'a> {
        let mut requests = Vec::with_capacity(records.len());
        // The requests of workers would keep each checked image in use.
        for record in records.iter_mut().filter(|record| !record.pull.principal.is_worker()) {
            // Clients can invent any number of registries, and each would add rows. Only the alerts count those requests.
            if snapshot.registries.contains_key(&record.pull.registry) {
                let effect = self.0.count(record);
                requests.push((&**record, effect));
            } else if record.problem.is_some() {
                self.0.count(record);
            }
        }
        CountedBatch { requests }
    }
}

impl CountedBatch<'_> {
    /// Passes the rows of statistics to `add`.
    pub(crate) fn rows(&self, snapshot: &Snapshot, mut add: impl FnMut(StatisticsRow)) {
        self.add_rows(&self.sums(), snapshot, &mut add);
    }

    fn sums(&self) -> HashMap<RequestLabels<'_>, Counts, SeededHasher> {
        let mut sums: HashMap<_, Counts, SeededHasher> = HashMap::default();
        for (record, effect) in &self.requests {
            let counts = Counts { last_pulled_at: Some(record.at), ..effect.counts };
            sums.entry(RequestLabels::of(record, effect.earlier_tag.as_ref())).or_default().add(counts);
        }
        sums
    }

    fn changes(&self) -> impl Iterator<Item = (&PullRecord, &Change)> {
        self.requests.iter().flat_map(|(record, effect)| effect.changes.iter().map(|change| (*record, change)))
    }

    fn add_rows(
        &self,
        sums: &HashMap<RequestLabels<'_>, Counts, SeededHasher>,
        snapshot: &Snapshot,
        add: &mut impl FnMut(StatisticsRow),
    ) {
        for (labels, counts) in sums {
            labels.add_rows(*counts, add);
        }
        for (record, change) in self.changes() {
            add_change(record, change, snapshot, add);
        }
        self.add_digests(snapshot, add);
    }

    /// Counts who has received which digest, and who may have pulled it from the origin after a refusal. Signatures are
    /// left out.
    fn add_digests(&self, snapshot: &Snapshot, add: &mut impl FnMut(StatisticsRow)) {
        let mut sums: HashMap<_, Counts, SeededHasher> = HashMap::default();
        for (record, Effect { counts, .. }) in &self.requests {
            let Some(labels) = DigestLabels::of(record) else { continue };
            if let Some(row) = labels.row_of_direct_pulls(record.at, counts.lookups) {
                add(row);
            }

            let times =
                Counts { first_pulled_at: Some(record.at), last_pulled_at: Some(record.at), ..Counts::default() };
            sums.entry(labels).or_default().add(Counts {
                lookups: counts.lookups,
                client_downloads: (record.pull.method == Method::GET).into(),
                ..times
            });
        }

        for (labels, counts) in sums {
            add(labels.row(counts, snapshot));
        }
    }
}

fn add_change(record: &PullRecord, change: &Change, snapshot: &Snapshot, add: &mut impl FnMut(StatisticsRow)) {
    let is_withdrawn = matches!(change, Change::Recovered(_) | Change::Withdrawn(_));
    let mut add = |row| add(StatisticsRow { is_withdrawn, ..row });
    let registry = record.pull.registry;

    match change {
        Change::Failed(at) | Change::Recovered(at) => {
            // A client of another group must not be able to change a registry's statistics.
            if snapshot.registries.get(&registry).is_some_and(|view| record.pull.is_visible_to(view.registry.group)) {
                add(failed_pull_row(registry, *at));
            }
        }
        Change::Withdrawn(served) | Change::Restored(served) => {
            let ServedPull { at, upstream, tag, .. } = served;
            let own = RequestLabels::of(record, None);
            let labels = RequestLabels {
                half_hour: HalfHour::of(*at),
                upstream: *upstream,
                tag: tag.as_ref(),
                rule: None,
                ..own
            };
            labels.add_rows(served.counts(), &mut add);
        }
        Change::Reported(_) => {}
    }
}

impl RequestLabels<'_> {
    fn add_rows(&self, counts: Counts, add: &mut impl FnMut(StatisticsRow)) {
        let row = |series: Series, counts| StatisticsRow {
            start: self.half_hour.start(),
            series,
            registry: Some(self.registry),
            upstream: self.upstream,
            counts,
            ..StatisticsRow::default()
        };

        // Another gateway may have seen the same pulls. The metadata counts them from the lookups and downloads in the
        // series of images, and adds them to the totals.
        let counts = Counts { pulls: 0, ..counts };
        let totals = Counts { hits: 0, lookups: 0, client_downloads: 0, last_pulled_at: None, ..counts };
        add(row(Series::Totals, totals));
        if let Some(rule) = self.rule {
            add(StatisticsRow { rule: Some(rule.to_owned()), ..row(Series::Rules, totals) });
        }

        if self.upstream.is_some() {
            let series = if self.rule.is_some() { Series::RefusedImages } else { Series::Images };
            let (kind, account) = self.account;
            add(StatisticsRow {
                repository: Some(self.repository.clone()),
                tag: self.tag.cloned(),
                account: Some(account_label(kind, account)),
                ..row(series, counts)
            });
        }
    }
}

impl ClientRequestCounter {
    pub fn new(statistics: Arc<Statistics>, pull_health: Arc<PullHealth>, metrics: RegistryMetrics) -> Self {
        Self { rows: RowCounter::default(), statistics, pull_health, metrics }
    }

    fn add_served(&self, labels: &RequestLabels<'_>, pulls: u64, snapshot: &Snapshot) {
        if let Some(upstream) = labels.upstream
            && labels.rule.is_none()
            && let Some(view) = snapshot.registries.get(&labels.registry)
        {
            self.pull_health.add_served(view.registry.group, upstream, labels.repository, labels.tag, pulls);
        }
    }
}

impl RequestObserver for ClientRequestCounter {
    fn observe(&mut self, records: &mut [&mut PullRecord], snapshot: &Snapshot) {
        let batch = self.rows.count(records, snapshot);
        let sums = batch.sums();
        batch.add_rows(&sums, snapshot, &mut |row| self.statistics.add(row));

        for (labels, counts) in &sums {
            self.metrics.served(labels.registry, counts.pulls, counts.hits, counts.served_bytes);
            self.add_served(labels, counts.pulls, snapshot);
        }
        for (record, change) in batch.changes() {
            if let Change::Reported(served_at) = change
                && let Some(view) = snapshot.registries.get(&record.pull.registry)
            {
                self.pull_health.remove_served(view.registry.group, record.at.since(*served_at));
            }
        }
    }
}
