//! Lets eviction begin with the images that were downloaded ahead of a pull that never came.
//!
//! Only the manifests of such images move in the eviction order. Evicting a manifest takes along the layers that no
//! other image has, and a request for the image moves it back.

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::{RegionId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::row::Children;

use super::entries::digest_entry;
use super::{images, last_used};
use crate::stored::objects;
use crate::table::{BLOB_PARENTS, USAGE};
use crate::{ApplyError, Context};

pub(crate) fn demote(
    context: &mut Context<'_>,
    region: &RegionId,
    upstream: UpstreamId,
    repository: &RepositoryName,
    digests: &[Digest],
) -> Result<Outcome, ApplyError> {
    for digest in digests.iter().take(limits::DEMOTED_IMAGES_MAX) {
        let image = EntryRef { upstream, repository: repository.clone(), reference: Reference::Digest(*digest) };
        if images::is_referenced(context.rows, &image, digest)? {
            continue;
        }

        let own = images::content_only_of(context.rows, &image)?.digests;
        for manifest in std::iter::once(digest).chain(&own) {
            if is_unpulled(context, &image, manifest, &own)? {
                objects::demote(context, region, manifest)?;
            }
        }
    }
    Ok(Outcome::Done)
}

/// Whether `manifest` has layers, and no client has pulled it. `own` is the content that only `image` has.
fn is_unpulled(context: &Context<'_>, image: &EntryRef, manifest: &Digest, own: &[Digest]) -> Result<bool, ApplyError> {
    let Some(Children(children)) = last_used::children(context, image, manifest)? else { return Ok(false) };
    let Some((configuration, layers)) = children.split_first() else { return Ok(false) };
    let is_index =
        !BLOB_PARENTS.contains(context.rows, (image.upstream, &image.repository, configuration, manifest))?;
    if is_index {
        return Ok(false);
    }

    // A client that only reads metadata gets the manifest too, so the layers decide, unless other images share them all.
    let mut telling: Vec<_> = layers.iter().filter(|layer| own.contains(layer)).collect();
    if telling.is_empty() {
        telling = vec![manifest, configuration];
    }

    for digest in telling {
        if USAGE.contains(context.rows, digest_entry(image, *digest))? {
            return Ok(false);
        }
    }
    Ok(true)
}
