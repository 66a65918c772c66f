//! Finds who has pulled the images that have a finding.
//!
//! The search visits the scans with the finding in the order of their numbers, so a page costs the same however many there
//! are. Several scans can lead to the same rows, such as those of two platforms of one index. The first of them lists those.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;

use roadstead_proto::configuration::registry::{Group, GroupId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::records::statistics::{PullersQuery, ScanTotals, UNKNOWN_DIGEST};
use roadstead_proto::time::Timestamp;

use super::page::PageReader;
use super::selection::{Selection, linked_images};
use crate::read::related_manifests::RelatedManifests;
use crate::records::checks::findings;
use crate::records::pull_indexes::PulledImage;
use crate::records::scan_coverage;
use crate::rows::{Rows, RowsError};
use crate::table::{AsKey, CHECKS, Key, PULLED_DIGESTS, PULLS, SCAN_NUMBERS};

/// The lookups that it takes to get from a scan to its images.
const READS_PER_SCAN: usize = 20;
/// The most images of a repository that are examined to decide which scan lists its refusals by name.
const EARLIER_IMAGES_MAX: usize = 100;
/// The most truncated scans that are examined for one whose image was pulled. If there are more, one is assumed.
const TRUNCATED_SCANS_MAX: usize = 1000;

/// A scan, by its group and its number there.
type ScanId = (GroupId, u64);

pub(super) struct FindingSearch<'a> {
    rows: &'a dyn Rows,
    groups: &'a [Group],
    related: &'a RelatedManifests<'a>,
    term: String,
    /// The scans with the finding, for each block of numbers that was read.
    blocks: HashMap<(GroupId, u64), BTreeSet<u64>>,
}

impl<'a> FindingSearch<'a> {
    pub(super) fn new(rows: &'a dyn Rows, groups: &'a [Group], related: &'a RelatedManifests<'a>, id: &str) -> Self {
        Self { rows, groups, related, term: findings::term(id), blocks: HashMap::new() }
    }

    /// Fills a page. Returns the cursor of the next one: a scan, followed by the cursor among the rows that it leads to.
    pub(super) fn read(
        &mut self,
        reader: &mut PageReader<'_>,
        query: &PullersQuery,
    ) -> Result<Option<Vec<u8>>, RowsError> {
        let mut cursor_in_start = query.after.as_deref().unwrap_or_default();
        let start = ScanId::read(&mut cursor_in_start).unwrap_or((GroupId(0), 0));

        for group in self.groups.iter().map(|group| group.id).filter(|group| *group >= start.0) {
            let mut first_block = if group == start.0 { findings::block_of(start.1) } else { 0 };
            while let Some(block) = findings::next_block(self.rows, group, first_block)? {
                let numbers = self.scans_in(group, block)?.clone();
                for scan in numbers.into_iter().map(|number| (group, number)).filter(|scan| *scan >= start) {
                    if reader.is_exhausted() {
                        return Ok(Some(cursor(scan, &[])));
                    }

                    reader.continue_after(if scan == start { cursor_in_start.to_vec() } else { Vec::new() });
                    let selection = self.selection(reader, scan, query.group)?;
                    if let Some(ControlFlow::Break(after)) = selection.map(|images| images.read(reader)).transpose()? {
                        return Ok(Some(cursor(scan, &after)));
                    }
                }
                first_block = block + 1;
            }
        }
        Ok(None)
    }

    /// The images that are listed for a scan. `None` if an earlier scan of the same digest has the finding too.
    fn selection(
        &mut self,
        reader: &mut PageReader<'_>,
        scan: ScanId,
        only_group: Option<GroupId>,
    ) -> Result<Option<Selection>, RowsError> {
        reader.spend(READS_PER_SCAN);
        let digest = findings::scanned_digest(self.rows, scan.0, scan.1)?;
        if self.first_scan(digest)? != Some(scan) {
            return Ok(None);
        }

        let mut selection = Selection::new(self.rows, self.related, only_group, &[digest], &[])?;
        for image in std::mem::take(&mut selection.images) {
            if image.digest == UNKNOWN_DIGEST {
                if !self.has_earlier_image(reader, &image, scan)? {
                    selection.images.insert(image);
                }
                continue;
            }

            let affected = self.affected_parts(&image)?;
            let is_listed_earlier = affected.contains_key(&digest) && affected.values().any(|other| *other < scan);
            if !is_listed_earlier {
                selection.wanted.with_platforms.extend(affected.keys());
                selection.wanted.alone.extend(affected.keys());
                selection.images.insert(image);
            }
        }
        Ok(Some(selection))
    }

    /// The digests with the finding that are sure to lead to an image, each with its first scan.
    fn affected_parts(&mut self, image: &PulledImage) -> Result<HashMap<Digest, ScanId>, RowsError> {
        let mut parts = vec![image.digest];
        for run in CHECKS.values(self.rows, (image.group, image.digest))? {
            parts.extend(run.platforms.iter().map(|platform| platform.digest));
        }

        let mut affected = HashMap::new();
        for part in parts {
            if PULLED_DIGESTS.contains(self.rows, (part, &image.repository, image.group, image.digest))?
                && let Some(scan) = self.first_scan(part)?
            {
                affected.insert(part, scan);
            }
        }
        Ok(affected)
    }

    /// Whether a scan before `scan` is known to lead to the repository of `refusals`, and so has listed those.
    fn has_earlier_image(
        &mut self,
        reader: &mut PageReader<'_>,
        refusals: &PulledImage,
        scan: ScanId,
    ) -> Result<bool, RowsError> {
        let mut image = refusals.clone();
        for _ in 0..EARLIER_IMAGES_MAX {
            let after = PULLS.end_of((image.group, &image.repository, image.digest));
            let Some(row) = PULLS.first(self.rows, (image.group, &image.repository), Some(&after))? else { break };
            image.digest = row.key()?.digest;

            reader.spend(READS_PER_SCAN);
            if self.affected_parts(&image)?.values().any(|other| *other < scan) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The first scan of a digest that has the finding, among those of the searched groups.
    fn first_scan(&mut self, digest: Digest) -> Result<Option<ScanId>, RowsError> {
        let mut scans = BTreeSet::new();
        for row in SCAN_NUMBERS.scan(self.rows, (digest,), None, usize::MAX)? {
            let (_, group, ..) = row.key()?;
            if self.groups.binary_search_by_key(&group, |searched| searched.id).is_ok() {
                scans.insert((group, row.value()?.number));
            }
        }

        for (group, number) in scans {
            if self.scans_in(group, findings::block_of(number))?.contains(&number) {
                return Ok(Some((group, number)));
            }
        }
        Ok(None)
    }

    fn scans_in(&mut self, group: GroupId, block: u64) -> Result<&BTreeSet<u64>, RowsError> {
        Ok(match self.blocks.entry((group, block)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(vacant) => vacant.insert(findings::scans_with(self.rows, group, block, &self.term)?),
        })
    }

    /// How far the scans cover the images in use.
    pub(super) fn totals(&self, now: Timestamp) -> Result<ScanTotals, RowsError> {
        let mut totals = ScanTotals::default();
        for group in self.groups {
            scan_coverage::count(self.rows, group.id, now, &mut totals)?;
            totals.has_truncated = totals.has_truncated || self.has_pulled_truncated_scan(group.id)?;
        }
        Ok(totals)
    }

    fn has_pulled_truncated_scan(&self, group: GroupId) -> Result<bool, RowsError> {
        let mut examined = 0;
        let mut first_block = 0;
        while let Some(block) = findings::next_block(self.rows, group, first_block)? {
            for number in findings::scans_with(self.rows, group, block, findings::TRUNCATED)? {
                let digest = findings::scanned_digest(self.rows, group, number)?;
                examined += 1;
                if examined > TRUNCATED_SCANS_MAX || !linked_images(self.rows, Some(group), (digest,))?.is_empty() {
                    return Ok(true);
                }
            }
            first_block = block + 1;
        }
        Ok(false)
    }
}

fn cursor(scan: ScanId, after: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    AsKey::<ScanId>::write(&scan, &mut bytes);
    bytes.extend_from_slice(after);
    bytes
}
