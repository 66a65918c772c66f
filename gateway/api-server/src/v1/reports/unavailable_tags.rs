//! Finds the tags whose pulls fail, because the digest that a pin, a recall or another rule selects is unavailable.

use std::collections::BTreeSet;
use std::time::Duration;

use roadstead_api::forecast::download_failure;
use roadstead_api::{ExplanationQuery, Image};
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::{CachedEntryQuery, Consistency};
use roadstead_proto::policy::TagState;

use crate::call::DiagnosisCall;
use crate::tag_statuses::{TagRow, TagStatuses};
use crate::v1::diagnosis::explain::explain;

/// How long a list may examine its tags. Those that remain count as working.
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

/// Whether the rules select a digest for the tag, and its explanation says that this digest cannot be downloaded.
pub(crate) async fn fails(call: &DiagnosisCall, row: &TagRow) -> bool {
    let Some(served) = row.status.served else { return false };
    if !may_fail(call, row, served).await {
        return false;
    }

    let image = format!("{}:{}", row.name, row.tag);
    let query = ExplanationQuery { registry_id: row.registries[0].0, image, team: None };
    let Ok(explained) = explain(call.clone(), query).await else { return false };
    explained.digest == Some(served.to_string()) && download_failure(&explained).is_some()
}

/// Rules out nearly all tags, because an explanation takes many reads.
async fn may_fail(call: &DiagnosisCall, row: &TagRow, served: Digest) -> bool {
    let snapshot = call.snapshot();
    let registry = snapshot.registries.get(&row.registries[0]);
    let Some(view) = registry.and_then(|registry| registry.upstream(row.upstream)) else { return false };
    if call.services.failures.sources().of(&view.upstream, |_| true).is_some() {
        return true;
    }

    // Only a pin can name a digest that the upstream has never had.
    let path = row.name.strip_prefix(&*view.host).and_then(|path| path.strip_prefix('/')?.parse().ok());
    let (TagState::Pinned, Some(repository)) = (row.status.state, path) else { return false };
    let entry = EntryRef { upstream: row.upstream, repository, reference: Reference::Digest(served) };
    matches!(call.common.meta.query(&CachedEntryQuery(entry), Consistency::Local).await, Ok(None))
}
