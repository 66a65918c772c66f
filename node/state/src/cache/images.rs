//! Which content belongs to which images of a repository: from tags and indexes down to layers, and back.
//!
//! Nothing here reads a whole repository, which may have a tag for every commit of several years. The cost depends only
//! on the image in question.

use std::collections::HashSet;

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::metadata::row::Children;

use crate::read;
use crate::rows::{Rows, RowsError};
use crate::table::{BLOB_PARENTS, CHILDREN, PARENTS, TAGS};

/// Most blobs and manifests that are deleted together with an image. The rest stays until it is evicted.
const DELETED_MAX: usize = 1000;
/// Most rows that are read to find that content.
const READS_MAX: usize = 20_000;
/// How many parents are read at a time. Most searches end at the first or second one.
const PARENTS_PAGE: usize = 8;

/// The cached manifests that name `digest` in the repository of `place`, and the tags that have it in their history.
/// The tags come last. The rows are read as the iterator advances.
pub(super) fn parents<'a>(
    rows: &'a dyn Rows,
    place: &'a EntryRef,
    digest: &'a Digest,
) -> impl Iterator<Item = Result<Reference, RowsError>> + 'a {
    let prefix = (place.upstream, &place.repository, digest);

    let of_blob = BLOB_PARENTS.rows_under(rows, prefix, PARENTS_PAGE).map(|row| {
        let (.., manifest) = row?.key()?;
        Ok(Reference::Digest(manifest))
    });
    let of_manifest = PARENTS.rows_under(rows, prefix, PARENTS_PAGE).map(|row| {
        let (.., parent) = row?.key()?;
        Ok(parent)
    });
    of_blob.chain(of_manifest)
}

/// The digests that belong to one image, and to no other image of its repository.
pub(crate) struct OwnContent {
    pub(crate) digests: Vec<Digest>,
    /// The number of digests and parents that were examined to find them.
    pub(crate) examined: usize,
}

/// The own content of the tag or manifest `image`. For a tag, its manifest is part of it. A blob has no content.
pub(crate) fn content_only_of(rows: &dyn Rows, image: &EntryRef) -> Result<OwnContent, RowsError> {
    let mut search = DownwardSearch { rows, image, own: HashSet::new(), reads_left: READS_MAX };
    let mut candidates = match &image.reference {
        Reference::Tag(tag) => Vec::from_iter(search.current_digest(tag)?),
        Reference::Digest(manifest) => search.take(*manifest)?,
    };

    // A layer that two platforms share becomes a candidate twice, and is taken when both platforms have been.
    let mut content = Vec::new();
    while let Some(digest) = candidates.pop() {
        if content.len() == DELETED_MAX || search.reads_left == 0 {
            break;
        }
        if !search.own.contains(&digest) && search.has_no_other_parent(&digest)? {
            candidates.extend(search.take(digest)?);
            content.push(digest);
        }
    }
    Ok(OwnContent { digests: content, examined: READS_MAX - search.reads_left })
}

/// Whether a tag points to the manifest `image`, whose digest is given, or a cached index lists it.
pub(super) fn is_referenced(rows: &dyn Rows, image: &EntryRef, digest: &Digest) -> Result<bool, RowsError> {
    let mut search = DownwardSearch { rows, image, own: HashSet::new(), reads_left: READS_MAX };
    Ok(!search.has_no_other_parent(digest)?)
}

/// The state of [`content_only_of`].
struct DownwardSearch<'a> {
    rows: &'a dyn Rows,
    image: &'a EntryRef,
    /// The digests that are known to belong only to the image.
    own: HashSet<Digest>,
    reads_left: usize,
}

impl DownwardSearch<'_> {
    /// Adds a digest to the image's own content, and returns the digests that it names.
    fn take(&mut self, digest: Digest) -> Result<Vec<Digest>, RowsError> {
        self.own.insert(digest);

        let children = CHILDREN.get(self.rows, (self.image.upstream, &self.image.repository, &digest))?;
        let children = children.map(|Children(children)| children).unwrap_or_default();
        self.reads_left = self.reads_left.saturating_sub(children.len());
        Ok(children)
    }

    fn has_no_other_parent(&mut self, digest: &Digest) -> Result<bool, RowsError> {
        for parent in parents(self.rows, self.image, digest) {
            self.reads_left = self.reads_left.saturating_sub(1);
            let is_other = match parent? {
                parent if parent == self.image.reference => false,
                Reference::Digest(manifest) => !self.own.contains(&manifest),
                Reference::Tag(tag) => self.current_digest(&tag)? == Some(*digest),
            };
            if is_other || self.reads_left == 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The digest that a tag points to. `None` if the upstream's cache has been cleared since, which keeps the tag's
    /// row but not its content.
    fn current_digest(&self, tag: &Tag) -> Result<Option<Digest>, RowsError> {
        let EntryRef { upstream, repository, .. } = self.image;
        let Some(entry) = TAGS.get(self.rows, (*upstream, repository, tag))? else { return Ok(None) };

        let epoch = read::upstream(self.rows, *upstream)?.map(|upstream| upstream.epoch);
        Ok((Some(entry.upstream_epoch) == epoch).then_some(entry.digest))
    }
}
