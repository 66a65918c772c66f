//! Tells what an answer about the past covers, after bringing this gateway's own records up to date.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_proto::clock::Clock;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaStore, MetaStoreExt as _};
use roadstead_proto::records::coverage::{Coverage, Question};
use roadstead_proto::records::marks::{Gap, GapCause, Marks, MarksQuery, MarksView, ONGOING, RecordSet};
use roadstead_proto::time::Timestamp;
use tokio::time::timeout;

use crate::audit::queue::AuditLog;
use crate::statistics::Statistics;

/// How long an answer waits for the marks. The audit log can be searched without the metadata.
const MARKS_TIMEOUT: Duration = Duration::from_secs(5);

/// Its methods must be called before the records are read. Marks only advance, so the answer then has at least what
/// they promise.
pub struct Completeness {
    pub(super) meta: Arc<dyn MetaStore>,
    pub(super) statistics: Arc<Statistics>,
    pub(super) log: Arc<AuditLog>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) grace_period: Duration,
    pub(super) own: Mutex<OwnRuns>,
}

pub(super) struct OwnRuns {
    /// The last marks that the metadata has confirmed.
    pub(super) current: Marks,
    /// The runs that have left files on this disk, with the marks that they have for a reader of those files.
    pub(super) earlier: Vec<Marks>,
}

impl Completeness {
    /// What the statistics and the records of who pulled cover of `period`.
    pub async fn of_counts(&self, period: Range<Timestamp>) -> Coverage {
        let is_sent = self.statistics.flush().await;

        let current = self.own.lock().current.clone();
        let counted = if is_sent { ONGOING } else { current.counted };
        self.compare(RecordSet::Counts, period, &[Marks { counted, ..current }]).await
    }

    /// Like [`Self::of_counts`], but without a write. For background work, which is repeated anyway.
    pub async fn of_reported_counts(&self, period: Range<Timestamp>) -> Coverage {
        let current = self.own.lock().current.clone();
        self.compare(RecordSet::Counts, period, &[current]).await
    }

    /// What a search of the audit log at this gateway covers of `period`.
    pub async fn of_log(&self, period: Range<Timestamp>) -> Coverage {
        // A successful report has flushed the log too.
        if !self.statistics.flush().await {
            self.log.flush().await;
        }

        let own = {
            let OwnRuns { current, earlier } = &*self.own.lock();
            [&[Marks { uploaded: ONGOING, ..current.clone() }], &earlier[..]].concat()
        };
        self.compare(RecordSet::AuditLog, period, &own).await
    }

    /// `own` begins with the current run.
    async fn compare(&self, records: RecordSet, period: Range<Timestamp>, own: &[Marks]) -> Coverage {
        // Any node will do: old marks promise less, and a later read never returns older data.
        let view = match timeout(MARKS_TIMEOUT, self.meta.query(&MarksQuery, Consistency::Local)).await {
            Ok(Ok(view)) => view,
            _ => {
                let mut unknown = MarksView::default();
                unknown.history.gaps.push(Gap::everywhere(records, GapCause::NoMarks, Timestamp(0), ONGOING));
                unknown
            }
        };

        let (now, grace_period) = (self.clock.now(), self.grace_period);
        view.coverage(&Question { records, period, now, region: &own[0].region, own, grace_period })
    }
}
