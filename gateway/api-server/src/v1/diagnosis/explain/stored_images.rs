//! How much of an image is stored, for X1. A stored manifest says nothing about its layers.

use std::collections::VecDeque;
use std::sync::Arc;

use roadstead_access::authorization::Permit;
use roadstead_api::StoredImage;
use roadstead_base::metadata::snapshot::UpstreamView;
use roadstead_base::oci::manifest::{self, EntryPlatform};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::query::{Consistency, ContentQuery};

use crate::call::DiagnosisCall;
use crate::error::ApiError;

/// No further manifest is read after this many digests. Each costs a read of the metadata.
const DIGESTS_MAX: usize = 512;

/// What is known of an image, or of the images of an index.
#[derive(Debug, Default)]
pub(super) struct ImageContent {
    pub(super) images: Vec<StoredImage>,
    /// The digests of the manifests and blobs, stored or not.
    pub(super) digests: Vec<Digest>,
}

/// Looks up what is stored of the manifest `root` for these upstreams.
pub(super) async fn look_up(
    call: &DiagnosisCall,
    permit: &Permit,
    upstreams: &[Arc<UpstreamView>],
    root: Digest,
) -> Result<ImageContent, ApiError> {
    let stored_for = async |digest| {
        let query = ContentQuery {
            upstreams: upstreams.iter().map(|view| view.upstream.id).collect(),
            repository: permit.repository().clone(),
            digest,
            region: call.common.region.clone(),
        };
        let content = call.common.meta.content(&query, Consistency::Local).await?;
        let with_access = content.upstreams.iter().find(|at| at.access.is_some() && content.location.is_some());
        Ok::<_, ApiError>(with_access.and_then(|at| upstreams.iter().find(|view| view.upstream.id == at.upstream)))
    };
    let mut content = ImageContent::default();
    let mut manifests = VecDeque::from([(root, None)]);
    while content.digests.len() < DIGESTS_MAX
        && let Some((digest, platform)) = manifests.pop_front()
    {
        content.digests.push(digest);
        let Some(view) = stored_for(digest).await? else { continue };
        let Some(manifest) = call.services.resolver.cached_manifest(permit, view, &digest).await else { continue };
        let entries = manifest::index_entries(&manifest.bytes).into_iter();
        manifests.extend(entries.map(|entry| (entry.digest, entry.platform.as_ref().map(platform_name))));
        manifests.truncate(DIGESTS_MAX);
        let blobs = manifest::remote_blobs(&manifest.bytes);
        if blobs.is_empty() || blobs.len() > DIGESTS_MAX {
            continue;
        }
        let mut image = StoredImage { platform, blobs: blobs.len(), stored_blobs: 0, bytes: 0 };
        for blob in blobs {
            content.digests.push(blob.digest);
            image.bytes = image.bytes.saturating_add(blob.size);
            image.stored_blobs += usize::from(stored_for(blob.digest).await?.is_some());
        }
        content.images.push(image);
    }
    Ok(content)
}

fn platform_name(EntryPlatform { os, architecture, variant }: &EntryPlatform) -> String {
    let variant = variant.as_ref().map(|variant| format!("/{variant}")).unwrap_or_default();
    format!("{os}/{architecture}{variant}")
}
