//! Builds the indexes of a region's audit log, checks them, and deletes those that are no longer needed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use roadstead_api::RecordKind;
use roadstead_base::reference_clock::ReferenceClock;
use roadstead_proto::limits;
use roadstead_proto::offload::offload;
use roadstead_proto::time::Timestamp;
use roadstead_storage::object::{IndexName, IndexPart, IndexSpan, StoredIndex};
use tracing::{debug, info};

use super::build::{Builder, Sizes};
use super::format::{self, Directory, IndexError};
use super::span_files::{Listing, MARGIN, depends_on};
use crate::audit::events::{EventSearch, Events};
use crate::audit::files::{AuditError, AuditFiles};
use crate::audit::filter::AuditFilter;

/// How long after its end a span is indexed. Its files have normally been uploaded by then. If not, it is indexed again.
const FINISHED_AFTER: Duration = MARGIN.saturating_add(Duration::from_mins(5));
/// How often a span is looked at while its index, or the lack of one, stays the same.
const CHECK_EVERY: Duration = Duration::from_hours(24);
/// The most spans of one round. Each round begins with the newest, so a backlog of old days does not delay today's hours.
const SPANS_OF_A_ROUND: usize = 16;

/// Keeps the indexes of a region up to date. One gateway of the region should use it at a time. A second one does no
/// harm, but each deletes what the other has not finished.
pub struct AuditIndexer {
    files: Arc<AuditFiles>,
    clock: Arc<ReferenceClock>,
    pub(super) sizes: Sizes,
    /// The rest of the current round, the newest span last.
    round: Vec<(IndexSpan, Option<StoredIndex>)>,
    visits: BTreeMap<IndexSpan, Visit>,
    /// The spans with too many pulls for one index. Such a day keeps the indexes of its hours.
    too_large: BTreeSet<IndexSpan>,
}

#[derive(Debug, Clone, Copy)]
struct Visit {
    at: Timestamp,
    /// The index that the span should have since then.
    index: Option<IndexName>,
}

impl AuditIndexer {
    pub(in crate::audit) fn new(files: Arc<AuditFiles>, clock: Arc<ReferenceClock>) -> Self {
        let sizes = Sizes::default();
        Self { files, clock, sizes, round: Vec::new(), visits: BTreeMap::new(), too_large: BTreeSet::new() }
    }

    /// Builds or checks the index of one span. Returns `false` if none is due.
    ///
    /// # Errors
    /// If the object store is unavailable. The next call continues with another span.
    pub async fn step(&mut self) -> Result<bool, AuditError> {
        if self.round.is_empty() {
            self.round = self.plan().await?;
        }
        let Some((span, stored)) = self.round.pop() else { return Ok(false) };

        // If this visit fails, the span does not have the expected index, and is soon due again.
        let at = self.clock.now();
        let name = IndexName { span, build: at.0 };
        self.visits.insert(span, Visit { at, index: Some(name) });

        let index = match stored {
            Some(stored) if self.check(&stored).await? => Some(stored.name),
            _ => self.build(name).await?,
        };
        self.visits.insert(span, Visit { at, index });
        Ok(true)
    }

    /// Deletes the indexes that are not needed, and returns the newest spans that are due.
    async fn plan(&mut self) -> Result<Vec<(IndexSpan, Option<StoredIndex>)>, AuditError> {
        let indexes = self.files.segments.indexes();
        let stored = indexes.all().await?;
        let days = self.files.segments.days().await?;

        let mut kept = BTreeMap::new();
        for index in stored {
            let span = index.name.span;
            let is_replaced = kept.contains_key(&span) || kept.contains_key(&IndexSpan::of_day(span.day()));
            if index.is_complete() && !is_replaced && days.contains(&span.day()) {
                kept.insert(span, index);
            } else {
                indexes.delete(index.name).await?;
            }
        }

        let now = self.clock.now();
        let is_finished = |span: &IndexSpan| span.end().after(FINISHED_AFTER) <= now;
        let mut spans = BTreeSet::from_iter(kept.keys().copied());
        for day in days {
            let whole = IndexSpan::of_day(day);
            if is_finished(&whole) && !self.too_large.contains(&whole) {
                spans.insert(whole);
            } else {
                spans.extend(IndexSpan::hours_of(day).filter(is_finished));
            }
        }
        self.visits.retain(|span, _| spans.contains(span));

        let mut due = Vec::new();
        for span in spans.into_iter().rev() {
            let index = kept.remove(&span);
            if due.len() < SPANS_OF_A_ROUND && self.is_due(span, index.as_ref(), now) {
                due.push((span, index));
            }
        }
        due.reverse();
        Ok(due)
    }

    fn is_due(&self, span: IndexSpan, index: Option<&StoredIndex>, now: Timestamp) -> bool {
        if self.too_large.contains(&span) && index.is_none() {
            return false;
        }
        let Some(visit) = self.visits.get(&span) else { return true };

        // A gateway that keeps uploading files of an old day must not have it rebuilt without a pause.
        let is_unchanged = visit.index == index.map(|index| index.name);
        now.distance(visit.at) >= if is_unchanged { CHECK_EVERY } else { limits::SLOW_CHECK_EVERY }
    }

    /// Returns whether an index is intact and current. If not, it is deleted.
    async fn check(&self, index: &StoredIndex) -> Result<bool, AuditError> {
        match self.verify(index).await {
            Ok(()) => Ok(true),
            Err(IndexError::Store(error)) => Err(error.into()),
            Err(IndexError::ShuttingDown(error)) => Err(error.into()),
            Err(reason @ (IndexError::Unverified | IndexError::Outdated)) => {
                info!(name = %index.name, %reason, "replacing an index of the audit log");
                self.files.segments.indexes().delete(index.name).await?;
                Ok(false)
            }
        }
    }

    async fn verify(&self, index: &StoredIndex) -> Result<(), IndexError> {
        let name = index.name;
        let indexes = self.files.segments.indexes();
        let directory = format::download(&indexes, index, IndexPart::Directory).await?;
        let blocks = format::download(&indexes, index, IndexPart::Blocks).await?;

        let key = self.files.format.index_key.clone();
        let verification = offload(move || {
            let directory = Directory::decode(&key, name, &directory)?;
            let mut extents = directory.blocks.iter().map(|block| &block.extent).chain([&directory.names]);
            let is_intact = extents.all(|extent| extent.is_intact_in(&blocks));
            if is_intact { Ok(directory.listing) } else { Err(IndexError::Unverified) }
        });

        let built_from = verification.await??;
        if Listing::of(&self.files.segments, name.span).await? == built_from {
            Ok(())
        } else {
            Err(IndexError::Outdated)
        }
    }

    /// Returns `name`, unless the span gets no index because it has no pulls or too many.
    async fn build(&mut self, name: IndexName) -> Result<Option<IndexName>, AuditError> {
        let span = name.span;
        // The index would have pulls that the listing does not cover. It is built after their upload.
        if self.files.local().await?.iter().any(|source| depends_on(span, &source.name)) {
            return Ok(Some(name));
        }
        if Listing::of(&self.files.segments, span).await?.files == 0 {
            return Ok(None);
        }

        // The listing that counts is made after the seal exists.
        let indexes = self.files.segments.indexes();
        indexes.put(name, IndexPart::Seal, Bytes::new()).await?;
        let listing = Listing::of(&self.files.segments, span).await?;
        let Some((directory, blocks)) = self.encode(name, listing).await? else {
            info!(%name, "the audit log has too many pulls for one index");
            self.too_large.insert(span);
            indexes.delete(name).await?;
            return Ok(None);
        };

        debug!(%name, bytes = directory.len() + blocks.len(), "built an index of the audit log");
        indexes.put(name, IndexPart::Blocks, blocks.into()).await?;
        indexes.put(name, IndexPart::Directory, directory.into()).await?;
        Ok(Some(name))
    }

    /// Searches the files of a span. Returns the files `directory` and `blocks`, or `None` if they would be too large.
    async fn encode(&self, name: IndexName, listing: Listing) -> Result<Option<(Vec<u8>, Vec<u8>)>, AuditError> {
        let filter = AuditFilter { kind: Some(RecordKind::Pull), ..AuditFilter::default() };
        let search = EventSearch { period: name.span.start()..name.span.end(), filter, ..EventSearch::default() };
        let mut events = Events::open(Arc::clone(&self.files), search).await?;

        let mut builder = Builder::new(self.sizes);
        while !events.is_finished() {
            let batch = events.step().await?;
            if !batch.is_empty() {
                builder = offload(move || builder.add(batch).map(|()| builder)).await??;
            }
            if builder.is_too_large() {
                return Ok(None);
            }
        }

        let key = self.files.format.index_key.clone();
        let encoding = offload(move || {
            let Some((directory, blocks)) = builder.finish(listing)? else { return Ok::<_, AuditError>(None) };
            Ok(Some((directory.encode(&key, name)?, blocks)))
        });
        encoding.await?
    }
}
