//! Listings of objects. Files that this crate does not write are skipped.

use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore as _, ObjectStoreExt as _};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::time::Timestamp;

use super::error::{failed_to, without_object};
use super::format_marker::check_present;
use super::handle::ObjectStoreState;
use super::local::LocalDirectory;
use crate::blob::{ListedObject, ListingScope};
use crate::error::{Operation, StorageError};
use crate::paths;

type ObjectListing = BoxStream<'static, Result<ListedObject, StorageError>>;

pub(super) fn list(inner: Arc<ObjectStoreState>, scope: ListingScope) -> ObjectListing {
    let objects = match (scope, &inner.local) {
        (ListingScope::Digest(digest), Some(local)) => {
            list_digest_in_directory(Arc::clone(&inner), Arc::clone(local), digest)
        }
        (ListingScope::Digest(digest), None) => list_digest_in_bucket(&inner, digest),
        // Only the blob folders, such as `sha256/`, are listed. Listing the whole store would include the audit log,
        // which may have far more files.
        (ListingScope::All, _) => {
            let folders = paths::ALGORITHMS.map(|algorithm| inner.store.list(Some(&paths::folder(algorithm).into())));
            parse_all(stream::iter(folders).flatten().boxed())
        }
    };

    // An empty listing could also mean that the disk was unmounted or the bucket emptied. So in that case the store's
    // marker file is checked. The state keeps `inner` for this check, and drops it at the first object.
    let state = (objects, Some(inner));
    stream::try_unfold(state, |(mut objects, inner)| async move {
        match (objects.try_next().await?, inner) {
            (Some(object), _) => Ok(Some((object, (objects, None)))),
            (None, Some(inner)) => check_present(&inner.store, Operation::List).await.map(|()| None),
            (None, None) => Ok(None),
        }
    })
    .boxed()
}

fn parse_all(metas: BoxStream<'static, object_store::Result<ObjectMeta>>) -> ObjectListing {
    let metas = metas.map_err(failed_to(Operation::List));
    metas.try_filter_map(|meta| async move { Ok(parse(&meta)) }).boxed()
}

fn parse(meta: &ObjectMeta) -> Option<ListedObject> {
    let (key, part) = paths::parse(&meta.location)?;
    Some(ListedObject { key, part, size: meta.size, modified: modified(meta) })
}

/// When the object was written, or zero if the store gives a time before 1970.
pub(super) fn modified(meta: &ObjectMeta) -> Timestamp {
    Timestamp(u64::try_from(meta.last_modified.timestamp_millis()).unwrap_or(0))
}

/// Lists the objects of one digest in a bucket. `object_store` cannot filter by the beginning of a file name, but it
/// can list a folder in sorted order from a given name. So the listing starts at the digest, and stops at the first
/// name with another digest.
fn list_digest_in_bucket(inner: &ObjectStoreState, digest: Digest) -> ObjectListing {
    let folder = Path::from(paths::folder(digest.algorithm()));
    let offset = folder.clone().join(digest.hex());
    let metas = inner.store.list_with_offset(Some(&folder), &offset);
    let prefix = format!("{folder}/{}", paths::file_prefix(&digest));

    // A store that ignores the offset lists from the beginning, which is slower but finds the same objects.
    let up_to = metas.try_take_while({
        let prefix = prefix.clone();
        move |meta| {
            let name = meta.location.as_ref();
            let is_before_end = name < prefix.as_str() || name.starts_with(&prefix);
            async move { Ok(is_before_end) }
        }
    });
    let within = up_to.try_filter(move |meta| std::future::ready(meta.location.as_ref().starts_with(&prefix)));
    parse_all(within.boxed())
}

fn list_digest_in_directory(inner: Arc<ObjectStoreState>, local: Arc<LocalDirectory>, digest: Digest) -> ObjectListing {
    let objects = async move {
        let names = local.names_of(digest).await.map_err(|error| StorageError::unavailable(Operation::List, error))?;
        let mut objects = Vec::with_capacity(names.len());
        for name in names {
            match inner.store.head(&name).await {
                Ok(meta) => objects.extend(parse(&meta)),
                Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(without_object(Operation::List, error)),
            }
        }
        Ok(stream::iter(objects.into_iter().map(Ok)))
    };
    stream::once(objects).try_flatten().boxed()
}
