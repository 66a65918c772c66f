//! Adds the requests of clients to the statistics and to the metrics of registries.

use std::collections::HashMap;
use std::sync::Arc;

use roadstead_base::memory::hasher::SeededHasher;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::records::statistics::{Counts, HalfHour, Series, StatisticsRow, account_label};

use super::pull_definition::{CountedRequest, OpenLookups};
use super::store::Statistics;
use crate::audit::RequestObserver;
use crate::audit::record::PullRecord;
use crate::metrics::RegistryMetrics;

/// Adds the requests of clients to the statistics and to the metrics of registries.
pub struct ClientRequestCounter {
    lookups: OpenLookups,
    statistics: Arc<Statistics>,
    metrics: RegistryMetrics,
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
    fn of(request: &'a CountedRequest<'_>) -> Self {
        let PullRecord { pull, outcome, at, .. } = request.record;
        let principal = pull.principal.name();
        let refusal = outcome.refusal.as_deref();
        Self {
            half_hour: HalfHour::of(*at),
            registry: pull.registry,
            upstream: refusal.and_then(|refusal| refusal.upstream).or(outcome.upstream),
            repository: &pull.repository,
            tag: request.tag.as_ref(),
            account: (principal.kind.label(), principal.account),
            rule: refusal.map(|refusal| refusal.rule.as_str()),
        }
    }
}

impl ClientRequestCounter {
    pub fn new(statistics: Arc<Statistics>, metrics: RegistryMetrics) -> Self {
        Self { lookups: OpenLookups::default(), statistics, metrics }
    }

    fn add_rows(&self, labels: &RequestLabels<'_>, counts: Counts) {
        let row = |series: Series, counts| StatisticsRow {
            start: labels.half_hour.start().0,
            series: series.into(),
            registry: Some(labels.registry.0),
            upstream: labels.upstream.map(|id| id.0),
            counts: Some(counts),
            ..StatisticsRow::default()
        };
        let totals = Counts { tag_lookups: 0, last_pulled_at: 0, ..counts };
        self.statistics.add(row(Series::Totals, totals));
        if let Some(rule) = labels.rule {
            self.statistics.add(StatisticsRow { rule: rule.to_owned(), ..row(Series::Rules, totals) });
        }
        if labels.upstream.is_some() {
            let series = if labels.rule.is_some() { Series::RefusedImages } else { Series::Images };
            self.statistics.add(StatisticsRow {
                start: labels.half_hour.day().start().0,
                repository: labels.repository.to_string(),
                tag: labels.tag.map(Tag::to_string).unwrap_or_default(),
                account: account_label(labels.account.0, labels.account.1),
                ..row(series, counts)
            });
        }
    }
}

impl RequestObserver for ClientRequestCounter {
    fn observe(&mut self, records: &[&PullRecord], snapshot: &Snapshot) {
        // Requests for unknown registries are not counted: clients can invent any number of them, and each would add
        // rows.
        let records = records.iter().filter(|record| snapshot.registries.contains_key(&record.pull.registry));
        let requests: Vec<_> = records.map(|record| self.lookups.count(record)).collect();
        let mut sums: HashMap<RequestLabels<'_>, Counts, SeededHasher> = HashMap::default();
        for request in &requests {
            let counts = Counts { last_pulled_at: request.record.at.0, ..request.counts };
            sums.entry(RequestLabels::of(request)).or_default().add(counts);
        }
        for (labels, counts) in sums {
            self.metrics.served(labels.registry, counts.pulls, counts.hits, counts.served_bytes);
            self.add_rows(&labels, counts);
        }
    }
}
