//! Reads the events of a search from the index of one span.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use roadstead_api::AuditEvent;
use roadstead_proto::offload::offload;
use roadstead_proto::time::Timestamp;
use roadstead_storage::object::{IndexName, IndexPart, SegmentKind, StoredIndex};
use tracing::debug;

use super::format::{self, Block, Directory, IndexError, Row};
use super::span_files::{Listing, depends_on};
use crate::audit::events::EventSearch;
use crate::audit::files::{AuditError, AuditFiles};
use crate::audit::image_match::{self, Keys};
use crate::audit::lines::Position;

/// The most files of a span that a search lists, to compare them with the index. A bucket returns a thousand in one
/// response, and one gateway writes up to 1,440 a day.
const LISTED_FILES_MAX: usize = 2000;
/// Blocks of one span that are downloaded together.
const BLOCKS_AT_ONCE: usize = 4;
/// The most selected blocks that may have events of the same time, because those are in memory together. A search that
/// selects more matches so many pulls that the files answer it quickly.
const OVERLAPPING_BLOCKS_MAX: usize = 128;

/// A search that indexes can answer.
pub(in crate::audit) struct Lookup {
    files: Arc<AuditFiles>,
    search: EventSearch,
    keys: Keys,
}

impl Lookup {
    /// `None` unless the search is for an image or for digests.
    pub(in crate::audit) fn new(files: &Arc<AuditFiles>, search: &EventSearch) -> Option<Arc<Self>> {
        let filter = &search.filter;
        let keys = match &filter.served {
            _ if filter.segment_kind() != Some(SegmentKind::Pulls) => return None,
            Some(digests) => {
                Keys { digests: digests.iter().map(|digest| image_match::digest_key(digest)).collect(), names: vec![] }
            }
            None => Keys::of(filter.image.as_ref()?)?,
        };
        Some(Arc::new(Self { files: Arc::clone(files), search: search.clone(), keys }))
    }

    /// The indexes for the part of the period that lies before `end`, newest first. They do not overlap.
    pub(in crate::audit) async fn indexes(&self, end: Position) -> Result<VecDeque<StoredIndex>, AuditError> {
        // A local file is listed first, because it is removed only after the indexes that lack it.
        let local = self.files.local().await?;
        let stored = self.files.segments.indexes().all().await;
        let stored = stored.inspect_err(|error| debug!(%error, "the indexes of the audit log cannot be listed"));

        let mut usable = VecDeque::<StoredIndex>::new();
        for index in stored.unwrap_or_default() {
            let span = index.name.span;
            let is_needed = span.end() > self.search.period.start && Position::start_of(span.start()) < end;
            let is_covered = usable.front().is_some_and(|other| other.name.span.end() > span.start());
            let lacks_file = || local.iter().any(|source| depends_on(span, &source.name));
            if index.is_complete() && is_needed && !is_covered && !lacks_file() {
                usable.push_front(index);
            }
        }
        Ok(usable)
    }

    /// Verifies an index, and reads its first blocks. `None` if the span has to be searched in its files.
    pub(in crate::audit) async fn open(self: Arc<Self>, index: StoredIndex) -> Option<IndexedEvents> {
        let name = index.name;
        let opened = self.try_open(index).await;
        opened.inspect_err(|error| debug!(%name, %error, "an index of the audit log is not used")).ok().flatten()
    }

    async fn try_open(self: Arc<Self>, index: StoredIndex) -> Result<Option<IndexedEvents>, IndexError> {
        let name = index.name;
        let indexes = self.files.segments.indexes();
        let file = format::download(&indexes, &index, IndexPart::Directory).await?;
        let key = self.files.format.index_key.clone();
        let directory = offload(move || Directory::decode(&key, name, &file)).await??;

        if directory.listing.files <= LISTED_FILES_MAX
            && Listing::of(&self.files.segments, name.span).await? != directory.listing
        {
            return Err(IndexError::Outdated);
        }

        let needs_names = !self.keys.names.is_empty();
        let names = if needs_names { Some(directory.names.download(&indexes, name).await?) } else { None };
        let lookup = Arc::clone(&self);
        let unread = offload(move || lookup.select(directory, names.as_deref())).await??;
        if most_overlapping(&unread) > OVERLAPPING_BLOCKS_MAX {
            return Ok(None);
        }

        let reached = Position::start_of(name.span.end());
        let mut events = IndexedEvents { lookup: self, name, unread, ready: BTreeMap::new(), reached };
        events.read_blocks().await?;
        Ok(Some(events))
    }

    /// The blocks that may have a match, in the order of their first rows.
    fn select(&self, directory: Directory, names: Option<&[u8]>) -> Result<VecDeque<Block>, IndexError> {
        let names: Vec<Vec<String>> = match names {
            Some(names) => {
                serde_json::from_slice(&directory.names.decode(names)?).map_err(|_| IndexError::Unverified)?
            }
            None => Vec::new(),
        };
        let period = &self.search.period;
        let end = self.search.end().at;

        let mut selected = Vec::new();
        for (number, block) in directory.blocks.into_iter().enumerate() {
            let is_in_period = block.oldest <= end.0 && block.newest >= period.start.0;
            let has_digest = || self.keys.digests.iter().any(|key| block.digests.contains(key));
            let is_named = |key: &String| self.keys.names.iter().any(|image| image_match::may_match(image, key));
            let has_name = || names.get(number).is_some_and(|keys| keys.iter().any(is_named));
            // A gap that began before the period may reach into it.
            if block.is_for_all || (is_in_period && (has_digest() || has_name())) {
                selected.push(block);
            }
        }
        selected.sort_unstable_by_key(|block| block.first);
        Ok(selected.into())
    }

    fn matching_rows(&self, block: &[u8]) -> Result<Vec<Row>, IndexError> {
        let mut rows = Vec::new();
        for row in serde_json::Deserializer::from_slice(block).into_iter::<Row>() {
            let row = row.map_err(|_| IndexError::Unverified)?;
            if self.search.includes(&row.position(), &row.event) {
                rows.push(row);
            }
        }
        Ok(rows)
    }
}

/// `blocks` are in the order of their first rows.
fn most_overlapping(blocks: &VecDeque<Block>) -> usize {
    let mut ends = Vec::new();
    let mut most = 0;
    for block in blocks {
        ends.retain(|last| *last > block.first);
        ends.push(block.last);
        most = most.max(ends.len());
    }
    most
}

/// The events of one search in one span, newest first.
pub(in crate::audit) struct IndexedEvents {
    lookup: Arc<Lookup>,
    name: IndexName,
    unread: VecDeque<Block>,
    /// The matching rows that have been read, by their numbers.
    ready: BTreeMap<u64, Row>,
    /// All events from this place on have been returned.
    pub(in crate::audit) reached: Position,
}

impl IndexedEvents {
    pub(in crate::audit) fn is_finished(&self) -> bool {
        self.unread.is_empty() && self.ready.is_empty()
    }

    /// Returns the events before which no unread block has any, after reading more blocks if there are none.
    pub(in crate::audit) async fn step(&mut self) -> Result<Vec<(Position, AuditEvent)>, IndexError> {
        if self.ready.range(..self.first_unread()).next().is_none() {
            self.read_blocks().await?;
        }

        let later = self.ready.split_off(&self.first_unread());
        let rows = std::mem::replace(&mut self.ready, later);
        let events: Vec<_> = rows.into_values().map(|row| (row.position(), row.event)).collect();

        let end_of_unread = self.unread.front().map(|block| Timestamp(block.newest).after(Duration::from_millis(1)));
        let places = end_of_unread.map(Position::start_of).into_iter().chain(events.last().map(|(place, _)| *place));
        self.reached = places.fold(self.reached, Position::min);
        Ok(events)
    }

    fn first_unread(&self) -> u64 {
        self.unread.front().map_or(u64::MAX, |block| block.first)
    }

    async fn read_blocks(&mut self) -> Result<(), IndexError> {
        let blocks: Vec<Block> = self.unread.drain(..self.unread.len().min(BLOCKS_AT_ONCE)).collect();
        let mut reads = Vec::new();
        for block in blocks {
            reads.push(read_block(Arc::clone(&self.lookup), self.name, block));
        }

        let rows = try_join_all(reads).await?;
        self.ready.extend(rows.into_iter().flatten().map(|row| (row.number, row)));
        Ok(())
    }
}

async fn read_block(lookup: Arc<Lookup>, name: IndexName, block: Block) -> Result<Vec<Row>, IndexError> {
    let compressed = block.extent.download(&lookup.files.segments.indexes(), name).await?;
    offload(move || lookup.matching_rows(&block.extent.decode(&compressed)?)).await?
}
