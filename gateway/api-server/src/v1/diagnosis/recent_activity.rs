//! Searches the recent history of an image: whether a pull succeeded, which pull failed last, and when the image was
//! last deleted from the cache.

use std::time::Duration;

use roadstead_api::{Deletion, Explanation, Pulled, PulledQuery, Record, RecordBody, RecordKind, Story, v1};
use roadstead_metadata::snapshot::RegistryView;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::image_reference::{ImageReference, with_reference};
use roadstead_proto::limits;
use roadstead_proto::records::story::search::{STORIES_FOUND_MAX, StoryQuery};
use roadstead_proto::records::story::search_terms::SearchTerms;
use roadstead_proto::time::Timestamp;
use roadstead_records::audit::events::EventSearch;
use roadstead_records::audit::read::{AuditError, AuditFilter};

use super::why;
use crate::call::DiagnosisCall;
use crate::error::ApiError;
use crate::router::Route;
use crate::v1::reports::audit::{read_error, read_visible};

/// How long the search for a failed pull may take while the client waits.
const LOOK_FOR: Duration = Duration::from_secs(2);
/// How far back the audit log is searched for a successful pull. The span is short to limit what the search reveals:
/// callers with the reader role may use it, but may not read the audit log itself.
const SUCCESSES_OF: Duration = Duration::from_hours(1);
/// Maximum number of events that one search reads. Those of other tags and of similar names count towards it.
const EVENTS_MAX: usize = 1000;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::SHOW_PULLED, pulled)]
}

/// Reads the newest audit records from `from` until now.
async fn search(call: &DiagnosisCall, filter: AuditFilter, from: Timestamp) -> Result<Vec<Record>, AuditError> {
    // An event that began earlier may have requests in the period.
    let period = from.before(limits::SAME_PULL)..Timestamp(call.now().0 + 1);
    let search = EventSearch { period, filter, ..EventSearch::default() };
    let page = read_visible(call, &call.services.audit_reader, search, EVENTS_MAX).await?;

    let records = page.events.into_iter().flat_map(|event| event.records);
    Ok(records.filter(|record| record.time() >= Some(from)).collect())
}

async fn pulled(
    call: DiagnosisCall,
    PulledQuery { registry_id, image, since_ms }: PulledQuery,
) -> Result<Pulled, ApiError> {
    let image: ImageReference = image.parse().map_err(|_| ApiError::invalid("image"))?;
    let repositories = Vec::from_iter(image.repository.official().into_iter().chain([image.repository.clone()]));
    let registry = call.registry(&*call.configuration().await?, registry_id)?;
    let now = call.now();

    let mut clients = Vec::new();
    if let Some(since) = since_ms {
        let filter = AuditFilter {
            kind: Some(RecordKind::Pull),
            registry: Some(registry.id.0),
            image: image.repository.as_str().parse().ok(),
            ..AuditFilter::default()
        };
        let from = Timestamp(since).max(now.before(SUCCESSES_OF));
        let records = search(&call, filter, from).await.map_err(read_error)?;

        // Only successful requests show that the image was pulled through this cache. After a refused request, the
        // client may have got the image from another registry.
        for record in records {
            let RecordBody::Pull(pull) = record.body else { continue };
            let is_requested = |name: &RepositoryName| match &pull.requested {
                Some(requested) => requested.parse().is_ok_and(|parsed: ImageReference| parsed.repository == *name),
                None => pull.image == name.as_str(),
            };
            if pull.status < 400 && !pull.is_direct() && repositories.iter().any(is_requested) {
                clients.push(pull.client);
            }
        }
    }
    let is_from_caller = clients.contains(&Some(call.client.to_string()));

    let session = &call.services.session;
    let is_alone = session.neighbours(&session.fleet()).next().is_none();
    let delay_seconds = if is_alone { 0 } else { limits::AUDIT_SEGMENT_AGE.as_secs() };
    Ok(Pulled { pulled: !clients.is_empty(), is_from_caller, now_ms: now.0, delay_seconds })
}

/// Returns the record of the last failed pull of any of the `references` in a repository, with its steps and its cause.
pub(super) async fn last_failure(
    call: &DiagnosisCall,
    registry: RegistryId,
    repository: &RepositoryName,
    references: &[Reference],
    explained: &Explanation,
) -> Option<Story> {
    let now = call.now();
    let reference = references.iter().find(|reference| reference.tag().is_some()).cloned();
    let image = ImageReference { registry: Some(registry), namespace: None, repository: repository.clone(), reference };
    let query = StoryQuery {
        terms: SearchTerms::of_image(image),
        last_failures_since: Some(now.before(limits::FAILURES_SHOWN_FOR)),
        now,
        limit: STORIES_FOUND_MAX,
        ..StoryQuery::default()
    };
    let (found, _) = tokio::time::timeout(LOOK_FOR, why::search(call, query)).await.ok()?;

    let story = found.stories.into_iter().find(|story| {
        let is_of_image = story.reference.as_ref().is_some_and(|reference| references.contains(reference));
        story.has_failed
            && is_of_image
            && (explained.by_rules.replaces.is_some()
                || story.name.as_ref().is_none_or(|name| name.as_str() == explained.name))
            && story.repository.as_ref() == Some(repository)
            && now.since(story.at) <= limits::FAILURES_SHOWN_FOR
    })?;
    Some(why::shown(story, Some(&call.caller)))
}

/// The last deletion of an image from the cache of one of the group's upstreams, from the audit log.
pub(super) async fn last_deletion(
    call: &DiagnosisCall,
    view: &RegistryView,
    repository: &RepositoryName,
    reference: &Reference,
) -> Option<Deletion> {
    let filter =
        AuditFilter { kind: Some(RecordKind::Change), group: Some(view.registry.group.0), ..AuditFilter::default() };
    let from = call.now().before(limits::FAILURES_SHOWN_FOR);
    let records = tokio::time::timeout(LOOK_FOR, search(call, filter, from)).await.ok()?.ok()?;

    let names: Vec<_> = view
        .upstreams
        .iter()
        .map(|upstream| with_reference(&upstream.full_name(repository), &reference.to_string()))
        .collect();
    let record = records.into_iter().find(|record| {
        let RecordBody::Change(change) = &record.body else { return false };
        change.action == "cache_entry.delete"
            && change.outcome == "ok"
            && change.object.name.as_ref().is_some_and(|name| names.contains(name))
    })?;
    Some(Deletion { by: record.principal.short(), at: record.at })
}
