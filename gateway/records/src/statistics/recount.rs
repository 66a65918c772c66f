//! Counts the requests in the audit files of a killed process, with the same code that counts them as they end.

use std::sync::Arc;
use std::time::{Duration, Instant};

use http::HeaderValue;
use roadstead_access::authentication::Principal;
use roadstead_access::authorization::RuleRefusal;
use roadstead_api::{DIRECT_CACHE_STATUS, PullLine, Record, iso8601};
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::records::marks::{Marks, Period};
use roadstead_proto::records::statistics::StatisticsRow;
use roadstead_proto::time::Timestamp;

use super::client_requests::RowCounter;
use super::unsent::Sums;
use crate::audit::record::{AuditedPull, PullOutcome, PullRecord};

/// The most requests that are counted together. A merged record can stand for millions.
const BATCH: usize = 1024;

pub(crate) struct Recount {
    snapshot: Arc<Snapshot>,
    counter: RowCounter,
    sums: Sums,
    /// When the log lacks requests, or the details that counting needs.
    uncounted: Vec<Period>,
}

impl Recount {
    pub(crate) fn new(snapshot: Arc<Snapshot>) -> Self {
        Self { snapshot, counter: RowCounter::default(), sums: Sums::default(), uncounted: Vec::new() }
    }

    /// Counts the lines of a file from `offset` on.
    #[must_use]
    pub(crate) fn with_file(mut self, content: &[u8], offset: u64) -> Self {
        let mut requests = Vec::new();
        let mut end = 0;
        for line in content.split_inclusive(|byte| *byte == b'\n') {
            end += line.len() as u64;
            // The last line may be incomplete. It lies in the gap that the crash has left.
            let Ok(record) = serde_json::from_slice::<Record>(line) else { continue };
            let Some(last_at) = record.time() else { continue };
            let first_at = record.first_at.as_deref().and_then(iso8601::parse).unwrap_or(last_at);

            // A full spool replaces a whole file with a gap, to which the offset does not apply.
            let is_replacement = record.is_gap() && line.len() == content.len();
            if (end <= offset && !is_replacement) || record.pull().is_some_and(|pull| pull.is_worker) {
                continue;
            }

            let Some(first) = record.pull().and_then(|pull| request_of(&record, pull, first_at)) else {
                self.uncounted.push(Period::including(first_at, last_at));
                continue;
            };
            // The first request of a merged record gets the bytes of all.
            let repeat = PullRecord { at: last_at, bytes: 0, ..first.clone() };
            let repeats = record.count.unwrap_or(1).saturating_sub(1);
            for request in std::iter::once(first).chain((0..repeats).map(|_| repeat.clone())) {
                requests.push(request);
                if requests.len() == BATCH {
                    self.count(std::mem::take(&mut requests));
                }
            }
        }

        self.count(requests);
        self
    }

    fn count(&mut self, mut requests: Vec<PullRecord>) {
        let mut requests: Vec<_> = requests.iter_mut().collect();
        // A row that finds no room is noted in the batch.
        self.counter.count(&mut requests, &self.snapshot).rows(&self.snapshot, |row| {
            self.sums.add(row);
        });
    }

    pub(crate) fn row_count(&self) -> usize {
        self.sums.row_count()
    }

    /// Returns the counts since the last call, and notes in `marks` what could not be counted.
    pub(crate) fn take(&mut self, marks: &mut Marks) -> Vec<StatisticsRow> {
        let batch = self.sums.take();
        for period in self.uncounted.drain(..).chain(batch.dropped) {
            marks.add_uncounted(period);
        }
        batch.rows
    }
}

/// What counting needs of the request behind a line. `None` if the line sums up different requests.
fn request_of(record: &Record, line: &PullLine, at: Timestamp) -> Option<PullRecord> {
    let pull = AuditedPull {
        request: HeaderValue::from_static("-"),
        principal: Principal::recorded(&record.principal),
        has_access: record.group_id.is_some(),
        registry: RegistryId(line.registry_id),
        repository: line.image.parse().ok()?,
        name: line.name.clone().map(FullName::from_stored),
        reference: line.reference.parse().ok()?,
        requested: None,
        operation: if line.operation == "manifest" { "manifest" } else { "blob" },
        method: line.method.parse().ok()?,
        client: line.client.as_ref()?.parse().ok()?,
        may_fall_back: line.may_fall_back.unwrap_or_default(),
        began: Instant::now(),
    };

    let refusal = line.refusal.as_ref().map(|refusal| RuleRefusal {
        upstream: refusal.upstream_id.map(UpstreamId),
        rule: refusal.rule.clone(),
        digest: refusal.digest.as_ref().and_then(|digest| digest.parse().ok()),
    });
    let cache = match line.cache.as_str() {
        DIRECT_CACHE_STATUS => DIRECT_CACHE_STATUS,
        status if CacheStatus::is_hit(status) => "hit",
        _ => "miss",
    };
    let outcome = PullOutcome {
        status: line.status,
        cache,
        upstream: line.upstream_id.map(UpstreamId),
        digest: line.digest.as_ref().and_then(|digest| digest.parse().ok()),
        is_image: line.is_image.unwrap_or_default(),
        error: line.error.clone(),
        unknown_host: None,
        refusal: refusal.map(Box::new),
        warning: None,
        redirected_bytes: line.redirected_bytes.unwrap_or_default(),
    };

    let duration = Duration::from_millis(line.duration_ms);
    Some(PullRecord {
        pull,
        outcome,
        at,
        bytes: line.bytes,
        duration,
        is_partial: line.is_partial,
        retries: 0,
        problem: None,
    })
}
