//! Stores verdicts, and extends a recall to the manifests that belong with its digest.
//!
//! A recalled index takes its platforms with it, except those that an earlier image is or has too. A recalled platform takes
//! each index that has it. These recalls are rows of their own, so that a pull decides by one lookup. They are written
//! with the recall, or when a manifest is first seen.

use std::collections::{BTreeMap, BTreeSet};

use roadstead_proto::cache::entry::{ContentAccess, EntryRef};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::verdict::{Verdict, VerdictKind};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::Outcome;

use super::size_limit::{self, configuration_size};
use crate::read::related_manifests::RelatedManifests;
use crate::rows::{Rows, RowsError, load, load_all, store};
use crate::table::{self, Table};
use crate::{ApplyError, Context};

/// Verdicts by their keys.
type NewRows = BTreeMap<Vec<u8>, Verdict>;

pub(crate) fn change(
    context: &mut Context<'_>,
    group: Option<GroupId>,
    add: &[Verdict],
    remove: &[Digest],
) -> Result<Outcome, ApplyError> {
    if let Some(group) = group {
        context.group(group)?;
    }

    let add: Vec<_> =
        add.iter().map(|verdict| Verdict { group, at: context.counters.now, ..verdict.clone() }).collect();
    let recalls = || add.iter().filter(|verdict| verdict.kind == VerdictKind::Recalled);
    let mut extension = RecallPropagation::new(context.rows, group, recalls().map(|verdict| verdict.digest).collect())?;
    for recall in recalls() {
        extension.extend(recall, None)?;
    }

    let remove: BTreeSet<_> = remove.iter().collect();
    let is_removed = |verdict: &Verdict| {
        verdict.group == group
            && verdict.check.is_none()
            && verdict.cause.iter().chain([&verdict.digest]).any(|digest| remove.contains(digest))
    };

    let mut new = NewRows::new();
    let added = add.iter().map(|verdict| (table::verdict_key(verdict), verdict.clone()));
    for (key, verdict) in added.chain(extension.caused) {
        // A repeated recall keeps its first time, and a withdrawal does not replace a release.
        if verdict.kind == VerdictKind::Released
            || is_removed(&verdict)
            || !context.rows.contains(Table::Verdicts, &key)?
        {
            new.insert(key, verdict);
        }
    }
    size_limit::check_growth(context, group, new.values().map(size_limit::length).sum())?;

    if !remove.is_empty() {
        remove_if(context, is_removed)?;
    }
    for (key, verdict) in &new {
        store(context.rows, Table::Verdicts, key, verdict)?;
    }
    context.configuration_changed();
    Ok(Outcome::Done)
}

pub(super) fn remove_if(context: &mut Context<'_>, selects: impl Fn(&Verdict) -> bool) -> Result<(), RowsError> {
    let verdicts: Vec<Verdict> = load_all(context.rows, Table::Verdicts, &[])?;
    for verdict in verdicts.iter().filter(|verdict| selects(verdict)) {
        context.rows.delete(Table::Verdicts, &table::verdict_key(verdict))?;
    }
    Ok(())
}

/// The verdicts of all groups that keep a digest from being served.
pub(crate) fn blocking(rows: &dyn Rows, digest: &Digest) -> Result<Vec<Verdict>, RowsError> {
    Ok(of_digest(rows, digest)?.into_iter().filter(|verdict| verdict.kind.blocks()).collect())
}

pub(crate) fn of_digest(rows: &dyn Rows, digest: &Digest) -> Result<Vec<Verdict>, RowsError> {
    load_all(rows, Table::Verdicts, &table::digest_prefix(digest))
}

/// Extends the recalls of a manifest that has just been cached, and those of its platforms.
///
/// Any publisher can cause this, so the new rows must fit into half of the configuration. An index that is left out is
/// served, but its recalled platform is not.
pub(crate) fn manifest_seen(context: &mut Context<'_>, manifest: &EntryRef, digest: Digest) -> Result<(), RowsError> {
    let mut by_group = BTreeMap::<_, Vec<_>>::new();
    let platforms = RelatedManifests::platforms(context.rows, manifest, &digest)?;
    for digest in platforms.into_iter().chain([digest]) {
        let verdicts = blocking(context.rows, &digest)?;
        for recall in verdicts.into_iter().filter(|verdict| verdict.kind == VerdictKind::Recalled) {
            by_group.entry(recall.group).or_default().push(recall);
        }
    }

    for (group, recalls) in by_group {
        let mut extension = RecallPropagation::new(context.rows, group, BTreeSet::new())?;
        if !extension.related.is_visible(manifest) {
            continue;
        }
        for recall in &recalls {
            extension.extend(recall, Some(manifest))?;
        }

        let RecallPropagation { caused, spared, .. } = extension;
        let size = configuration_size(context.rows, group.unwrap_or(GroupId(0)))?;
        let mut used = size.group.max(size.total * limits::CONFIGURATION_PER_GROUP / limits::CONFIGURATION_MAX);

        let mut has_changed = !spared.is_empty();
        for key in &spared {
            context.rows.delete(Table::Verdicts, key)?;
        }
        for (key, verdict) in caused {
            if used < limits::CONFIGURATION_PER_GROUP / 2 && !context.rows.contains(Table::Verdicts, &key)? {
                store(context.rows, Table::Verdicts, &key, &verdict)?;
                used += size_limit::length(&verdict);
                has_changed = true;
            }
        }

        if has_changed {
            context.configuration_changed();
        }
    }
    Ok(())
}

/// Finds the recalls that follow from others, without writing them.
struct RecallPropagation<'a> {
    rows: &'a dyn Rows,
    related: RelatedManifests<'a>,
    /// The digests that the command itself recalls.
    recalled: BTreeSet<Digest>,
    caused: NewRows,
    /// The keys of recalled platforms that have turned out to belong to an earlier index.
    spared: Vec<Vec<u8>>,
}

impl<'a> RecallPropagation<'a> {
    fn new(rows: &'a dyn Rows, group: Option<GroupId>, recalled: BTreeSet<Digest>) -> Result<Self, RowsError> {
        Ok(Self {
            rows,
            related: RelatedManifests::new(rows, group)?,
            recalled,
            caused: NewRows::new(),
            spared: Vec::new(),
        })
    }

    /// `seen` is a repository that has an index with the digest, even if the digest itself is not cached there.
    fn extend(&mut self, recall: &Verdict, seen: Option<&EntryRef>) -> Result<(), RowsError> {
        let cause = recall.cause.unwrap_or(recall.digest);
        let own = [self.related.places(&recall.digest)?, Vec::from_iter(seen.cloned())].concat();
        let mut digests = BTreeSet::from([recall.digest]);

        // An index has the same platforms in all repositories.
        if recall.cause.is_none()
            && let Some(place) = own.first()
        {
            digests.extend(RelatedManifests::platforms(self.rows, place, &cause)?);
        }

        for digest in digests {
            let mut indexes = Vec::new();
            let mut is_spared = false;
            for place in self.related.places(&digest)?.iter().chain(&own) {
                is_spared = is_spared || self.precedes_in_a_tag(place, digest, cause)? == Some(true);
                for index in self.related.indexes(place, &digest)? {
                    is_spared = is_spared || (digest != cause && self.is_earlier(recall, place, index, cause)?);
                    indexes.push(index);
                }
            }

            let row =
                |digest| Verdict { digest, cause: Some(cause), author: String::new(), reason: None, ..recall.clone() };
            if is_spared {
                if recall.cause.is_some() {
                    self.spared.push(table::verdict_key(recall));
                }
            } else {
                let rows = indexes.into_iter().chain([digest]).filter(|digest| *digest != cause).map(row);
                self.caused.extend(rows.map(|row| (table::verdict_key(&row), row)));
            }
        }
        Ok(())
    }

    /// Whether a tag has pointed to `digest` before `cause`. `None` if no tag has had both.
    fn precedes_in_a_tag(&self, place: &EntryRef, digest: Digest, cause: Digest) -> Result<Option<bool>, RowsError> {
        for tag in self.related.tags(place, &digest)? {
            let seen_at = |digest| tag.history.iter().find(|seen| seen.digest == digest).map(|seen| seen.first_seen_at);
            if let (Some(digest_seen_at), Some(cause_seen_at)) = (seen_at(digest), seen_at(cause)) {
                return Ok(Some(digest_seen_at < cause_seen_at));
            }
        }
        Ok(None)
    }

    /// Whether `index` at `place` is not recalled, and was seen before `cause`. The history of a tag outlasts an eviction.
    fn is_earlier(&self, recall: &Verdict, place: &EntryRef, index: Digest, cause: Digest) -> Result<bool, RowsError> {
        let holds_here = |verdict: &Verdict| {
            verdict.kind == VerdictKind::Recalled && verdict.group.is_none_or(|id| Some(id) == recall.group)
        };
        if index == cause || self.recalled.contains(&index) || blocking(self.rows, &index)?.iter().any(holds_here) {
            return Ok(false);
        }

        if let Some(precedes) = self.precedes_in_a_tag(place, index, cause)? {
            return Ok(precedes);
        }

        let cached_at = |place: &EntryRef, digest| {
            let key = table::content_key(place.upstream, &place.repository, digest);
            let access: Option<ContentAccess> = load(self.rows, Table::ContentAccess, &key)?;
            Ok::<_, RowsError>(access.map(|access| access.create_revision))
        };
        let Some(of_cause) = self.related.places(&cause)?.into_iter().next() else { return Ok(false) };
        Ok(cached_at(place, &index)? < cached_at(&of_cause, &cause)?)
    }
}
