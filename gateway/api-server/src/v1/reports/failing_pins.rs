//! Finds the pinned tags whose pulls fail, because their digest is unavailable.

use std::collections::BTreeSet;
use std::time::Duration;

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

/// How long a list may examine its pins. Those that remain count as working.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(3);

/// The number of an image's tags for which [`fails`] is true.
pub(super) async fn count(call: &DiagnosisCall, statuses: &TagStatuses, image: &Image) -> u64 {
    let mut failing = BTreeSet::new();
    for row in &statuses.tags {
        if row.upstream.0 == image.upstream_id && row.name.as_str() == image.name && fails(call, row).await {
            failing.insert(&row.tag);
        }
    }
    failing.len() as u64
}

/// Whether the tag is pinned, and its explanation says that the digest cannot be downloaded.
pub(crate) async fn fails(call: &DiagnosisCall, row: &TagRow) -> bool {
    let Some(entry) = pinned_entry(call, row) else { return false };

    // An explanation takes many reads, and nearly all pinned digests are cached.
    if !matches!(call.common.meta.query(&CachedEntryQuery(entry), Consistency::Local).await, Ok(None)) {
        return false;
    }

    let image = format!("{}:{}", row.name, row.tag);
    let query = ExplanationQuery { registry_id: row.registries[0].0, image, team: None };
    explain(call.clone(), query).await.is_ok_and(|explained| download_failure(&explained).is_some())
}

fn pinned_entry(call: &DiagnosisCall, row: &TagRow) -> Option<EntryRef> {
    if row.status.state != TagState::Pinned {
        return None;
    }

    let snapshot = call.snapshot();
    let view = snapshot.registries.get(&row.registries[0])?.upstream(row.upstream)?;
    let repository = row.name.strip_prefix(&*view.host)?.strip_prefix('/')?.parse().ok()?;
    Some(EntryRef { upstream: row.upstream, repository, reference: Reference::Digest(row.status.served?) })
}
