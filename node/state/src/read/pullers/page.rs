//! Fills one page of an answer from ranges of the table of pulls.

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::{Group, GroupId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::limits;
use roadstead_proto::records::pulls::{AccountPulls, PullVariant, PullsKey};
use roadstead_proto::records::statistics::{PullerRow, PullersQuery};

use crate::read::related_manifests::parents;
use crate::rows::{Rows, RowsError, raw_pages};
use crate::table::{PULLS, ReferenceKind};

/// The work after which a page ends, even if it is empty. Each lookup and each variant counts, including those of other
/// teams and periods. It takes some tens of milliseconds.
const READS_MAX: usize = 50_000;
/// How many rows are held in memory at a time.
const BATCH: usize = 200;
/// The most indexes of a platform in which an account's pull is looked for. Beyond those, the platform is listed too.
const INDEXES_MAX: usize = 200;

/// Breaks when the page is full, with the cursor from which the next one continues.
pub(super) type Flow = ControlFlow<Vec<u8>>;

/// Selects pulls by their digest.
pub(super) struct WantedDigests {
    /// These count with the platforms that are stored in their rows.
    pub(super) with_platforms: BTreeSet<Digest>,
    pub(super) alone: BTreeSet<Digest>,
}

impl WantedDigests {
    fn include(&self, key: &PullsKey, variant: &PullVariant) -> bool {
        self.with_platforms.contains(&key.digest) || self.alone.contains(&variant.platform.unwrap_or(key.digest))
    }
}

pub(super) struct PageReader<'a> {
    rows: &'a dyn Rows,
    query: &'a PullersQuery,
    groups: &'a [Group],
    /// All keys up to this one have been examined.
    position: Vec<u8>,
    found: Vec<PullerRow>,
    entries_left: usize,
    reads_left: usize,
    is_in_team: HashMap<(GroupId, String), bool>,
    /// The cached indexes of each manifest that was looked up.
    indexes: HashMap<EntryRef, Vec<Digest>>,
}

impl<'a> PageReader<'a> {
    /// Rows of other groups than `groups` are left out.
    pub(super) fn new(rows: &'a dyn Rows, query: &'a PullersQuery, groups: &'a [Group]) -> Self {
        Self {
            rows,
            query,
            groups,
            position: Vec::new(),
            found: Vec::new(),
            entries_left: query.limit.unwrap_or(usize::MAX).clamp(1, limits::PULLERS_PER_PAGE_MAX),
            reads_left: READS_MAX,
            is_in_team: HashMap::new(),
            indexes: HashMap::new(),
        }
    }

    /// Skips the keys up to `cursor` from now on. An empty one skips none.
    pub(super) fn continue_after(&mut self, cursor: Vec<u8>) {
        self.position = cursor;
    }

    pub(super) fn into_found(self) -> Vec<PullerRow> {
        self.found
    }

    /// Counts work that was done for this page.
    pub(super) fn spend(&mut self, reads: usize) {
        self.reads_left = self.reads_left.saturating_sub(reads);
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.reads_left == 0
    }

    /// Reads the rows whose keys begin with `range`. Ranges must be read in ascending order.
    pub(super) fn read(&mut self, range: &[u8], wanted: Option<&WantedDigests>) -> Result<Flow, RowsError> {
        let end = [range, &[u8::MAX]].concat();
        if end <= self.position {
            return Ok(ControlFlow::Continue(()));
        }

        for batch in raw_pages(self.rows, PULLS.id(), range.to_vec(), Some(self.position.clone()), BATCH) {
            for row in PULLS.rows(batch?) {
                let key = row.key()?;
                let variants = self.select(&key, row.value()?, wanted)?;
                if !variants.is_empty() {
                    // A full page ends only once there is something for the next one.
                    let Some(left) = self.entries_left.checked_sub(1) else { return Ok(self.stop()) };
                    self.entries_left = left;
                    self.found.extend(variants.into_iter().map(|variant| variant.into_row(&key)));
                }

                self.position = row.into_cursor();
                if self.is_exhausted() {
                    return Ok(self.stop());
                }
            }
        }

        self.position = end;
        self.spend(1);
        Ok(if self.is_exhausted() { self.stop() } else { ControlFlow::Continue(()) })
    }

    fn stop(&self) -> Flow {
        ControlFlow::Break(self.position.clone())
    }

    /// The variants of a row that belong in the answer.
    fn select(
        &mut self,
        key: &PullsKey,
        AccountPulls { mut variants }: AccountPulls,
        wanted: Option<&WantedDigests>,
    ) -> Result<Vec<PullVariant>, RowsError> {
        self.spend(variants.len());
        variants.retain(|variant| self.is_asked_for(key, variant, wanted));

        let tag = &self.query.tag;
        let has_tag = tag.is_none() || variants.iter().any(|variant| variant.tag == *tag);
        if !has_tag || !self.is_of_asked_account(key) {
            return Ok(Vec::new());
        }

        // A platform is left out if the account is listed with an index that has it.
        let has_index = variants.iter().any(is_served_as_whole);
        let mut listed = Vec::new();
        for variant in variants {
            let is_covered = match variant.platform {
                Some(_) if has_index => true,
                _ if variant.tag.is_some() || variant.rule.is_some() => false,
                _ => self.has_other_index(key, &variant, wanted)?,
            };
            if !is_covered {
                listed.push(variant);
            }
        }
        Ok(listed)
    }

    fn is_asked_for(&self, key: &PullsKey, variant: &PullVariant, wanted: Option<&WantedDigests>) -> bool {
        let counts = variant.counts;
        let is_in_period = counts.last_pulled_at.unwrap_or_default() >= self.query.from
            && counts.first_pulled_at.unwrap_or_default() < self.query.to;
        is_in_period && wanted.is_none_or(|wanted| wanted.include(key, variant))
    }

    fn is_of_asked_account(&mut self, key: &PullsKey) -> bool {
        let Ok(position) = self.groups.binary_search_by_key(&key.group, |group| group.id) else { return false };
        let Some(team) = &self.query.team else { return true };

        let teams = &self.groups[position].teams;
        let is_member = || teams.all_of(&key.account).iter().any(|own| own.to_lowercase() == team.to_lowercase());
        *self.is_in_team.entry((key.group, key.account.clone())).or_insert_with(is_member)
    }

    /// Whether the answer has another row of the account, for an index that lists the digest of `variant`.
    fn has_other_index(
        &mut self,
        key: &PullsKey,
        variant: &PullVariant,
        wanted: Option<&WantedDigests>,
    ) -> Result<bool, RowsError> {
        let Some(upstream) = variant.upstream else { return Ok(false) };
        let digest = variant.platform.unwrap_or(key.digest);
        let place = EntryRef { upstream, repository: key.repository.clone(), reference: Reference::Digest(digest) };

        for index in self.indexes_of(place, digest)? {
            self.spend(1);
            let key = PullsKey { digest: index, overflow_tag: None, ..key.clone() };
            let pulls = PULLS.get(self.rows, &key)?.unwrap_or_default();
            if pulls.variants.iter().any(|other| is_served_as_whole(other) && self.is_asked_for(&key, other, wanted)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn indexes_of(&mut self, place: EntryRef, digest: Digest) -> Result<Vec<Digest>, RowsError> {
        if let Some(indexes) = self.indexes.get(&place) {
            return Ok(indexes.clone());
        }

        let references = parents(self.rows, &place, &digest, ReferenceKind::Digest, INDEXES_MAX)?;
        let indexes: Vec<Digest> = references.iter().filter_map(Reference::digest).copied().collect();
        self.indexes.insert(place, indexes.clone());
        Ok(indexes)
    }
}

/// Whether the account has got the manifest of the row itself.
fn is_served_as_whole(variant: &PullVariant) -> bool {
    variant.platform.is_none() && variant.rule.is_none()
}
