//! Sorts the events of a span into blocks, by repository and digest.
//!
//! A busy day's events take over a hundred megabytes, and a twentieth of that when compressed. So they are sorted in
//! *runs* of a few megabytes, which are kept compressed and merged at the end. All functions here block.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::io::{self, BufRead as _, BufReader, Cursor};

use flate2::Compression;
use flate2::bufread::DeflateDecoder;
use roadstead_api::AuditEvent;
use serde::{Deserialize, Serialize};

use super::format::{Block, Directory, Extent, INDEX_BYTES_MAX, Row, compress};
use super::span_files::Listing;
use crate::audit::image_match;
use crate::audit::lines::Position;

/// How many bytes of rows end a block: about 75 pulls.
const BLOCK_BYTES: usize = 128 * 1024;
const RUN_BYTES: usize = 8 * 1024 * 1024;
/// Most bytes of the keys of all blocks. A search holds those of several days in memory.
const KEY_BYTES_MAX: usize = 8 * 1024 * 1024;

#[derive(Debug, Clone, Copy)]
pub(super) struct Sizes {
    pub(super) block: usize,
    pub(super) run: usize,
    pub(super) index_max: usize,
}

impl Default for Sizes {
    fn default() -> Self {
        Self { block: BLOCK_BYTES, run: RUN_BYTES, index_max: INDEX_BYTES_MAX }
    }
}

/// What decides the place of a row, in the order of the fields, and what its block has to say about it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Label {
    /// The repository and the first digest. `None` for an event that may match any filter.
    group: Option<(String, String)>,
    number: u64,
    at: u64,
    names: BTreeSet<String>,
    digests: BTreeSet<String>,
}

impl Label {
    fn of(row: &Row) -> Self {
        let pulls = || row.event.records.iter().filter_map(|record| record.pull());
        let first = pulls().next().filter(|_| !pulls().any(image_match::has_no_keys));
        let digest = pulls().flat_map(image_match::digest_keys).next().unwrap_or_default();

        Self {
            group: first.map(|pull| (pull.shown_name().to_owned(), digest)),
            number: row.number,
            at: row.position().at.0,
            names: pulls().flat_map(image_match::name_keys).collect(),
            digests: pulls().flat_map(image_match::digest_keys).collect(),
        }
    }
}

/// A row as a line of JSON, with its line break.
type LabelledRow = (Label, Vec<u8>);

pub(super) struct Builder {
    sizes: Sizes,
    count: u64,
    unsorted: Vec<LabelledRow>,
    unsorted_bytes: usize,
    /// Two lines for each row: its label and the row itself.
    runs: Vec<Vec<u8>>,
}

impl Builder {
    pub(super) fn new(sizes: Sizes) -> Self {
        Self { sizes, count: 0, unsorted: Vec::new(), unsorted_bytes: 0, runs: Vec::new() }
    }

    /// Adds events that are older than all before them.
    pub(super) fn add(&mut self, events: Vec<(Position, AuditEvent)>) -> io::Result<()> {
        for (position, event) in events {
            let row = Row::new(self.count, position, event);
            let mut line = serde_json::to_vec(&row)?;
            line.push(b'\n');
            line.shrink_to_fit();

            self.count += 1;
            self.unsorted_bytes += line.len();
            self.unsorted.push((Label::of(&row), line));
            if self.unsorted_bytes >= self.sizes.run {
                self.end_run()?;
            }
        }
        Ok(())
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.runs.iter().map(Vec::len).sum::<usize>() > 2 * self.sizes.index_max
    }

    fn end_run(&mut self) -> io::Result<()> {
        self.unsorted.sort_unstable();
        let mut lines = Vec::with_capacity(std::mem::take(&mut self.unsorted_bytes));
        for (label, row) in self.unsorted.drain(..) {
            serde_json::to_writer(&mut lines, &label)?;
            lines.push(b'\n');
            lines.extend_from_slice(&row);
        }

        let mut run = compress(&lines, Compression::fast())?;
        run.shrink_to_fit();
        self.runs.push(run);
        Ok(())
    }

    /// Returns the directory and the file `blocks`, or `None` if they are too large.
    pub(super) fn finish(mut self, listing: Listing) -> io::Result<Option<(Directory, Vec<u8>)>> {
        self.end_run()?;
        let mut runs: Vec<Run> =
            self.runs.into_iter().map(|run| Run(BufReader::new(DeflateDecoder::new(Cursor::new(run))))).collect();
        let mut heads = BinaryHeap::new();
        for (number, run) in runs.iter_mut().enumerate() {
            heads.extend(run.next_row()?.map(|row| Reverse((row, number))));
        }

        let mut writer = BlockWriter::default();
        while let Some(Reverse(((label, row), number))) = heads.pop() {
            heads.extend(runs[number].next_row()?.map(|row| Reverse((row, number))));

            let is_other_kind = writer.labels.last().is_some_and(|last| last.group.is_none() != label.group.is_none());
            if is_other_kind || writer.rows.len() >= self.sizes.block {
                writer.end_block()?;
            }
            if writer.file.len() > self.sizes.index_max || writer.key_bytes > KEY_BYTES_MAX {
                return Ok(None);
            }
            writer.rows.extend_from_slice(&row);
            writer.labels.push(label);
        }
        writer.end_block()?;

        let names = Extent::append(&mut writer.file, &serde_json::to_vec(&writer.names)?)?;
        let is_small = writer.file.len() <= self.sizes.index_max;
        Ok(is_small.then_some((Directory { listing, blocks: writer.blocks, names }, writer.file)))
    }
}

struct Run(BufReader<DeflateDecoder<Cursor<Vec<u8>>>>);

impl Run {
    fn next_row(&mut self) -> io::Result<Option<LabelledRow>> {
        let (mut label, mut row) = (Vec::new(), Vec::new());
        if self.0.read_until(b'\n', &mut label)? == 0 {
            return Ok(None);
        }
        self.0.read_until(b'\n', &mut row)?;
        Ok(Some((serde_json::from_slice(&label)?, row)))
    }
}

#[derive(Default)]
struct BlockWriter {
    /// The rows of the unfinished block, and their labels.
    rows: Vec<u8>,
    labels: Vec<Label>,
    file: Vec<u8>,
    blocks: Vec<Block>,
    names: Vec<BTreeSet<String>>,
    key_bytes: usize,
}

impl BlockWriter {
    fn end_block(&mut self) -> io::Result<()> {
        let labels = std::mem::take(&mut self.labels);
        let newest = labels.iter().min_by_key(|label| label.number);
        let oldest = labels.iter().max_by_key(|label| label.number);
        let (Some(newest), Some(oldest)) = (newest, oldest) else { return Ok(()) };

        let digests: BTreeSet<&str> = labels.iter().flat_map(|label| &label.digests).map(String::as_str).collect();
        let digests = Vec::from_iter(digests).join(" ");
        let names: BTreeSet<String> = labels.iter().flat_map(|label| &label.names).cloned().collect();
        self.key_bytes += digests.len() + names.iter().map(String::len).sum::<usize>();

        self.names.push(names);
        self.blocks.push(Block {
            extent: Extent::append(&mut self.file, &std::mem::take(&mut self.rows))?,
            first: newest.number,
            last: oldest.number,
            newest: newest.at,
            oldest: oldest.at,
            is_for_all: newest.group.is_none(),
            digests,
        });
        Ok(())
    }
}
