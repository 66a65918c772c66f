//! Finds the pinned tags whose pulls fail, because their digest is unavailable.

use std::collections::BTreeSet;

use roadstead_api::forecast::download_failure;
use roadstead_api::{ExplanationQuery, Image};
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::{CachedEntryQuery, Consistency};
use roadstead_proto::policy::TagState;

use crate::call::DiagnosisCall;
use crate::tag_statuses::{TagRow, TagStatuses};
use crate::v1::diagnosis::explain::explain;

/// The number of an image's tags that are pinned, and whose explanation says that their digest cannot be downloaded.
pub(super) async fn count(call: &DiagnosisCall, statuses: &TagStatuses, image: &Image) -> u64 {
    let mut failing = BTreeSet::new();
    for row in statuses.tags.iter().filter(|row| row.status.state == TagState::Pinned) {
        if row.upstream.0 == image.upstream_id && row.name.as_str() == image.name && fails(call, row, image).await {
            failing.insert(&row.tag);
        }
    }
    failing.len() as u64
}

async fn fails(call: &DiagnosisCall, row: &TagRow, image: &Image) -> bool {
    let (Some(digest), Ok(repository)) = (row.status.served, image.image.parse()) else { return false };

    // An explanation takes many reads, and nearly all pinned digests are cached.
    let query = CachedEntryQuery(EntryRef { upstream: row.upstream, repository, reference: Reference::Digest(digest) });
    if !matches!(call.common.meta.query(&query, Consistency::Local).await, Ok(None)) {
        return false;
    }

    let image = format!("{}:{}", row.name, row.tag);
    let query = ExplanationQuery { registry_id: row.registries[0].0, image, team: None };
    explain(call.clone(), query).await.is_ok_and(|explained| download_failure(&explained).is_some())
}
