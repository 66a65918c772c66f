//! Finds what belongs with a manifest: the repositories that have it, and its tags, platforms and indexes there.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use roadstead_proto::cache::entry::{ContentKind, EntryRef};
use roadstead_proto::configuration::registry::{GroupId, Link, Registry, UpstreamId};
use roadstead_proto::configuration::rule::UpstreamPolicy;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::query::{ImagesView, TagView};
use roadstead_proto::metadata::row::Children;

use super::{references, upstream};
use crate::resource_tables::load_resources;
use crate::rows::{Rows, RowsError};
use crate::table::{CHILDREN, CONTENT_ACCESS, LOST_GATEWAYS, PARENTS, ReferenceKind, TAGS, parent_key};

/// The most repositories of a manifest, and the most tags or indexes in each, that are read.
const RELATED_MAX: usize = 200;
/// The same limit for a query that needs all of them, and does not keep other commands waiting. An image that stays the
/// same gets a tag, and often an index, with every commit.
const WIDE_RELATED_MAX: usize = 50_000;
/// The most rows of that kind that one command or query reads. After that, it finds nothing more.
const READS_MAX: usize = 200_000;
/// The most entries of nested indexes that are followed from one manifest.
const NESTED_MAX: usize = 2000;

/// Reads related manifests for one group, or for all.
pub(crate) struct RelatedManifests<'a> {
    rows: &'a dyn Rows,
    /// The upstreams that the group uses. One of another group has the rules of its owner.
    upstreams: BTreeMap<UpstreamId, Option<UpstreamPolicy>>,
    related_max: usize,
    reads_left: Cell<usize>,
    is_cut: Cell<bool>,
}

/// The tags or the indexes that lead to a manifest in the repository of `place`.
pub(crate) fn parents(
    rows: &dyn Rows,
    place: &EntryRef,
    digest: &Digest,
    kind: ReferenceKind,
    limit: usize,
) -> Result<Vec<Reference>, RowsError> {
    let mut parents = Vec::new();
    for row in PARENTS.scan(rows, (place.upstream, &place.repository, digest, kind), None, limit)? {
        let (.., parent) = row.key()?;
        parents.push(parent);
    }
    Ok(parents)
}

impl<'a> RelatedManifests<'a> {
    pub(crate) fn new(rows: &'a dyn Rows, group: Option<GroupId>) -> Result<Self, RowsError> {
        let groups: BTreeMap<_, _> =
            load_resources::<Registry>(rows)?.into_iter().map(|registry| (registry.id, registry.group)).collect();

        let mut upstreams = BTreeMap::new();
        for link in load_resources::<Link>(rows)? {
            if group.is_none() {
                upstreams.insert(link.upstream, None);
            } else if groups.get(&link.registry) == group.as_ref() {
                let shared = upstream(rows, link.upstream)?.filter(|upstream| Some(upstream.group) != group);
                upstreams.insert(link.upstream, shared.map(|upstream| upstream.settings.shared_policy()));
            }
        }
        Ok(Self {
            rows,
            upstreams,
            related_max: RELATED_MAX,
            reads_left: Cell::new(READS_MAX),
            is_cut: Cell::new(false),
        })
    }

    /// Raises the limit of each lookup to [`WIDE_RELATED_MAX`].
    pub(super) fn wide(self) -> Self {
        Self { related_max: WIDE_RELATED_MAX, ..self }
    }

    fn limited<T>(&self, read: impl FnOnce(usize) -> Result<Vec<T>, RowsError>) -> Result<Vec<T>, RowsError> {
        let left = self.reads_left.get();
        let limit = self.related_max.min(left);
        let found = if limit == 0 { Vec::new() } else { read(limit)? };

        self.reads_left.set(left.saturating_sub(1 + found.len()));
        self.is_cut.set(self.is_cut.get() || found.len() == limit);
        Ok(found)
    }

    /// Whether a lookup has reached a limit, so that it may have missed something.
    pub(crate) fn is_cut(&self) -> bool {
        self.is_cut.get()
    }

    /// Whether the group can pull from the repository of `place`.
    pub(crate) fn is_visible(&self, place: &EntryRef) -> bool {
        let allows = |policy: &UpstreamPolicy| policy.decide(&place.repository, None).allowed;
        self.upstreams.get(&place.upstream).is_some_and(|policy| policy.as_ref().is_none_or(allows))
    }

    /// The cache entries of a digest.
    pub(crate) fn places(&self, digest: &Digest) -> Result<Vec<EntryRef>, RowsError> {
        let places = self.limited(|limit| references(self.rows, digest, limit))?;
        Ok(places.into_iter().filter(|place| self.is_visible(place)).collect())
    }

    pub(crate) fn indexes(&self, place: &EntryRef, digest: &Digest) -> Result<Vec<Digest>, RowsError> {
        let indexes = self.limited(|limit| parents(self.rows, place, digest, ReferenceKind::Digest, limit))?;
        Ok(indexes.iter().filter_map(Reference::digest).copied().collect())
    }

    /// Like [`Self::indexes`], with the indexes that list those in turn.
    pub(crate) fn outer_indexes(&self, place: &EntryRef, digest: &Digest) -> Result<Vec<Digest>, RowsError> {
        reachable(*digest, |inner| self.indexes(place, inner))
    }

    pub(crate) fn tags(&self, place: &EntryRef, digest: &Digest) -> Result<Vec<TagView>, RowsError> {
        let names = self.limited(|limit| parents(self.rows, place, digest, ReferenceKind::Tag, limit))?;

        let mut tags = Vec::new();
        for tag in names.iter().filter_map(Reference::tag) {
            let row = TAGS.get(self.rows, (place.upstream, &place.repository, tag))?;
            let entry = EntryRef { reference: Reference::Tag(tag.clone()), ..place.clone() };
            tags.extend(row.map(|row| TagView { entry, history: row.history }));
        }
        Ok(tags)
    }

    /// The manifests that an index names in the repository of `place`.
    pub(crate) fn platforms(rows: &dyn Rows, place: &EntryRef, index: &Digest) -> Result<Vec<Digest>, RowsError> {
        let children = CHILDREN.get(rows, (place.upstream, &place.repository, index))?;
        let parent = EntryRef { reference: Reference::Digest(*index), ..place.clone() };

        let mut platforms = Vec::new();
        for child in children.into_iter().flat_map(|Children(children)| children) {
            // The manifests come before the blobs.
            if !PARENTS.contains(rows, parent_key(&child, &parent))? {
                break;
            }
            platforms.push(child);
        }
        Ok(platforms)
    }

    /// Like [`Self::platforms`], with those of the cached inner indexes.
    pub(crate) fn nested_platforms(
        rows: &dyn Rows,
        place: &EntryRef,
        index: &Digest,
    ) -> Result<Vec<Digest>, RowsError> {
        reachable(*index, |outer| Self::platforms(rows, place, outer))
    }
}

/// The digests to which repeated steps lead from `start`, the nearest first. It stops after [`NESTED_MAX`] entries.
fn reachable(
    start: Digest,
    step: impl Fn(&Digest) -> Result<Vec<Digest>, RowsError>,
) -> Result<Vec<Digest>, RowsError> {
    let mut found = vec![start];
    let mut known = BTreeSet::from([start]);
    let (mut next, mut followed) = (0, 0);
    while next < found.len() && followed < NESTED_MAX {
        let entries = step(&found[next])?;
        followed += entries.len();
        found.extend(entries.into_iter().filter(|digest| known.insert(*digest)));
        next += 1;
    }
    Ok(found.split_off(1))
}

pub fn images(rows: &dyn Rows, group: Option<GroupId>, digests: &[Digest]) -> Result<ImagesView, RowsError> {
    let related = RelatedManifests::new(rows, group)?;
    let wide = RelatedManifests::new(rows, group)?.wide();
    let mut view = ImagesView { lost_gateways: LOST_GATEWAYS.values(rows, ())?, ..ImagesView::default() };
    for digest in digests {
        let places = related.places(digest)?;
        if places.is_empty() {
            view.uncached.push(*digest);
        }

        let mut kinds = Vec::new();
        for place in places {
            let key = (place.upstream, &place.repository, digest);
            kinds.extend(CONTENT_ACCESS.get(rows, key)?.map(|access| access.kind));

            view.platforms.extend(RelatedManifests::nested_platforms(rows, &place, digest)?);
            view.tags.extend(wide.tags(&place, digest)?);
            for index in related.outer_indexes(&place, digest)? {
                view.tags.extend(wide.tags(&place, &index)?);
                view.indexes.push(index);
            }
        }
        if !kinds.is_empty() && !kinds.contains(&ContentKind::Manifest) {
            view.blobs.push(*digest);
        }
    }

    // A tag such as `latest`, which may go back to an earlier image, matters more than the tag of a commit.
    let listed_max = RELATED_MAX * digests.len();
    view.has_more_tags = view.tags.len() > listed_max || related.is_cut() || wide.is_cut();
    view.tags.sort_by_key(|tag| tag.history.len() <= 1);
    view.tags.truncate(listed_max);
    Ok(view)
}
