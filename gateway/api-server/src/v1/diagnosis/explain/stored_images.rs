//! Finds out how much of an image is stored, for the explanation of a pull. A stored manifest does not imply that its
//! layers are stored.

use std::collections::VecDeque;
use std::sync::Arc;

use roadstead_access::authorization::Permit;
use roadstead_api::{Platform, StoredImage};
use roadstead_base::oci::manifest::{self, EntryPlatform};
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::{Consistency, ContentQuery, ContentView};

use crate::call::DiagnosisCall;
use crate::error::ApiError;

/// No further manifests of an image are read once this many digests were collected. Each digest costs one read from the
/// metadata store.
const DIGESTS_MAX: usize = 512;

/// Which parts of an image are stored. For a multi-platform index, this covers each of its images.
#[derive(Debug, Default)]
pub(super) struct ImageContent {
    pub(super) images: Vec<StoredImage>,
    /// The digests of the manifests and blobs, stored or not.
    pub(super) digests: Vec<Digest>,
}

/// Reads what the metadata records of a digest in the caches of `upstreams`.
pub(super) async fn stored_content(
    call: &DiagnosisCall,
    upstreams: &[Arc<UpstreamView>],
    repository: &RepositoryName,
    digest: Digest,
) -> Result<ContentView, ApiError> {
    let upstreams = upstreams.iter().map(|view| view.upstream.id).collect();
    let query = ContentQuery { upstreams, repository: repository.clone(), digest, region: call.common.region.clone() };
    Ok(call.common.meta.query(&query, Consistency::Local).await?)
}

/// Finds out which parts of the image with the manifest digest `root` are stored in the caches of `upstreams`.
pub(super) async fn look_up(
    call: &DiagnosisCall,
    permit: &Permit,
    upstreams: &[Arc<UpstreamView>],
    root: Digest,
) -> Result<ImageContent, ApiError> {
    let stored_for = async |digest| {
        let content = stored_content(call, upstreams, permit.repository(), digest).await?;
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
        manifests.extend(entries.map(|entry| (entry.digest, entry.platform.map(platform_name))));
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

fn platform_name(EntryPlatform { os, architecture, variant }: EntryPlatform) -> String {
    Platform { os, architecture, variant }.to_string()
}
