//! Writes the table of pulls, which has one row for each image and account, with its tags and platforms in the value.
//!
//! Gateways report the index and the platform of one pull in any order, and a client with a lock file gets only the
//! platform. Where a platform is stored therefore depends on the image, and not on what the account has pulled.

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::team::ANONYMOUS;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::limits;
use roadstead_proto::records::pulls::{AccountPulls, PullVariant, PullsKey};
use roadstead_proto::records::statistics::{Counts, PullerKey, PullerRow};
use roadstead_proto::time::Timestamp;

use crate::Context;
use crate::read::related_manifests::{RelatedManifests, parents};
use crate::records::bound::{self, Importance};
use crate::records::pull_indexes::{self, PulledImage};
use crate::rows::{Rows, RowsError};
use crate::table::{PULLERS, PULLS, ReferenceKind, Row};

/// A row with this many variants takes no further tags or platforms, because each pull rewrites all of it.
const VARIANTS_MAX: usize = 16;

/// A variant, and the row that has it or is going to.
struct Slot {
    key: PullsKey,
    stored: AccountPulls,
    variant: PullVariant,
}

impl Slot {
    fn find(rows: &dyn Rows, PullerRow { key: puller, counts }: &PullerRow) -> Result<Self, RowsError> {
        let PullerKey { group, repository, digest, upstream, host, account, tag, rule } = puller.clone();
        let key = PullsKey { group, repository, digest, overflow_tag: None, account };
        let variant = PullVariant { upstream, host, tag, rule, platform: None, counts: *counts };

        if let Some(index) = only_index(rows, puller)? {
            let as_platform = PullVariant { platform: Some(digest), ..variant.clone() };
            let in_index = Self::read(rows, PullsKey { digest: index, ..key.clone() }, as_platform)?;
            if in_index.fits() {
                return Ok(in_index);
            }
        }

        let own = Self::read(rows, key, variant)?;
        if own.fits() || puller.tag.is_none() {
            return Ok(own);
        }
        Self::read(rows, PullsKey { overflow_tag: puller.tag.clone(), ..own.key }, own.variant)
    }

    fn read(rows: &dyn Rows, key: PullsKey, variant: PullVariant) -> Result<Self, RowsError> {
        Ok(Self { stored: PULLS.get(rows, &key)?.unwrap_or_default(), key, variant })
    }

    fn position(&self) -> Option<usize> {
        self.stored.variants.iter().position(|known| known.has_labels_of(&self.variant))
    }

    fn fits(&self) -> bool {
        self.stored.variants.len() < VARIANTS_MAX || self.position().is_some()
    }

    fn write(mut self, context: &mut Context<'_>) -> Result<(), RowsError> {
        let PullsKey { group, ref repository, digest, .. } = self.key;
        let counts = &mut self.variant.counts;
        counts.last_pulled_at = counts.last_pulled_at.map(|at| at.min(context.counters.now));
        let at = counts.last_pulled_at.unwrap_or_default();

        let image = PulledImage { group, repository: repository.clone(), digest };
        for pulled in [digest].into_iter().chain(self.variant.platform) {
            pull_indexes::link_digest(context, pulled, &image, at)?;
        }
        if let Some(tag) = &self.variant.tag {
            pull_indexes::link_tag(context, tag, &image, at)?;
        }

        if let Some(position) = self.position() {
            self.stored.variants[position].counts.add(self.variant.counts);
        } else {
            bound::add(context, group, 1)?;
            self.stored.variants.push(self.variant);
        }
        PULLS.put(context.rows, &self.key, &self.stored)
    }
}

/// The index in whose row a pull is stored: the only cached one that lists the platform that was served by its digest.
fn only_index(rows: &dyn Rows, puller: &PullerKey) -> Result<Option<Digest>, RowsError> {
    let Some(upstream) = puller.upstream else { return Ok(None) };
    if puller.tag.is_some() || puller.is_refusal() {
        return Ok(None);
    }

    let digest = puller.digest;
    let place = EntryRef { upstream, repository: puller.repository.clone(), reference: Reference::Digest(digest) };
    let [Reference::Digest(index)] = parents(rows, &place, &digest, ReferenceKind::Digest, 2)?[..] else {
        return Ok(None);
    };

    // An inner index keeps its own row, which takes its platforms.
    Ok(RelatedManifests::platforms(rows, &place, &digest)?.is_empty().then_some(index))
}

/// Adds pulls if their group has room. Returns whether the account had no such pull before.
pub(super) fn add(context: &mut Context<'_>, puller: &PullerRow) -> Result<bool, RowsError> {
    let key = &puller.key;
    let is_dispensable = key.account.starts_with(ANONYMOUS) || key.is_refusal();
    let importance = if is_dispensable { Importance::Dispensable } else { Importance::Essential };

    let slot = Slot::find(context.rows, puller)?;
    let is_new = slot.position().is_none();
    if is_new && !bound::has_room(context.rows, key.group, importance)? {
        bound::note_dropped(context, key.group)?;
    } else {
        slot.write(context)?;
    }
    Ok(is_new)
}

/// Moves a row out of the [legacy](super::legacy) table, whatever room its group has.
pub(crate) fn adopt(context: &mut Context<'_>, row: &Row<PullerKey, Counts>) -> Result<(), RowsError> {
    let puller = PullerRow { key: row.key()?, counts: row.value()? };
    PULLERS.delete(context.rows, row)?;
    bound::remove(context, puller.key.group, 1)?;
    Slot::find(context.rows, &puller)?.write(context)
}

/// Removes the variants of a row that have expired. Returns whether the sweep removes the row, because none is left.
pub(crate) fn expires(
    context: &mut Context<'_>,
    row: &Row<PullsKey, AccountPulls>,
    now: Timestamp,
) -> Result<bool, RowsError> {
    let mut pulls = row.value()?;
    let has_expired =
        |variant: &mut PullVariant| now.since(variant.counts.last_pulled_at.unwrap_or_default()) > limits::PULLERS_KEPT;
    let expired = pulls.variants.extract_if(.., has_expired).count();
    if expired == 0 {
        return Ok(false);
    }

    bound::remove(context, row.key()?.group, expired as u64)?;
    if !pulls.variants.is_empty() {
        PULLS.put(context.rows, row, &pulls)?;
    }
    Ok(pulls.variants.is_empty())
}
