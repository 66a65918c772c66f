//! Notes about upstreams that still have the TTL and the `on_not_found` that version 0.1 gave them.
//!
//! The GitLab-compatible API gives new upstreams the same values on purpose, and nothing that is stored tells the two
//! apart. So a note is only about an upstream that nobody has saved since the upgrade to version 0.3, and saving it ends
//! the note, whatever the values are.

use roadstead_api::AttentionItem;
use roadstead_api::AttentionKind::OldDefaults;
use roadstead_api::AttentionSeverity::Info;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::configuration::upstream::{OnNotFound, Upstream};
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::records::marks::MarksQuery;
use roadstead_proto::time::{MINUTE, Timestamp};
use tokio::time::timeout;

use super::SOURCE_TIMEOUT;
use super::item::{Scope, item, subject};
use super::upstreams::{owned, title};
use crate::call::Call;

pub(super) async fn items(call: &Call, scope: &Scope<'_>, only: Option<RegistryId>) -> Vec<AttentionItem> {
    let mut upstreams = owned(scope, only);
    upstreams.retain(|upstream| {
        upstream.settings.ttl == limits::GITLAB_TAG_TTL && upstream.settings.on_not_found == OnNotFound::Stale
    });
    if upstreams.is_empty() {
        return Vec::new();
    }

    // These notes are not urgent, and other items report that the metadata cannot be read.
    let Some(first_start) = first_start(call).await else { return Vec::new() };
    // A new server creates the upstreams of its configuration just before its first run begins.
    upstreams.retain(|upstream| upstream.updated_at < first_start && first_start.since(upstream.created_at) > MINUTE);
    upstreams.into_iter().map(|upstream| describe(scope, upstream)).collect()
}

/// When a gateway of version 0.3 or later first started, which is when marks began. `None` if the metadata does not
/// respond, or has forgotten runs after hundreds of restarts.
async fn first_start(call: &Call) -> Option<Timestamp> {
    let marks = timeout(SOURCE_TIMEOUT, call.common.meta.query(&MarksQuery, Consistency::Local)).await.ok()?.ok()?;
    if !marks.history.regions.is_empty() {
        return None;
    }
    marks.runs.iter().map(|run| run.started_at).min()
}

fn describe(scope: &Scope<'_>, upstream: &Upstream) -> AttentionItem {
    let update = format!("roadstead upstream update {}", scope.snapshot.upstream_argument(upstream.id));
    let summary = format!("{} still has the defaults of version 0.1.", title(scope, upstream));
    let remedy = if scope.is_maintainer {
        format!("If that is intended, `{update} --ttl 24h` ends this note. Otherwise, give it the new defaults.")
    } else {
        "A maintainer can give it the new defaults.".to_owned()
    };
    let advice = format!("It serves a tag for up to a day after the tag has moved or was deleted. {remedy}");

    AttentionItem {
        subject: subject(Some(upstream.group), Some(upstream.id.0), &upstream.settings.name),
        command: scope.is_maintainer.then(|| format!("{update} --ttl 1s --on-not-found gone")),
        ..item(OldDefaults, Info, summary, advice)
    }
}
