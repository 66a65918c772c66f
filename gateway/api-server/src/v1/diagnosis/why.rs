//! Finds the cause of a failed or slow pull (X3), and decides who may read which stories.
//!
//! | caller | reads |
//! |---|---|
//! | admin | all stories, with internal addresses |
//! | maintainer | those of the group |
//! | reader | its own; by request id or image also others of the group, without their principal and address |
//! | no token | by request id or image: those of anonymous pulls from its own address, at registries that it may pull from |

use std::time::Duration;

use roadstead_access::authentication::{AuthenticatedPrincipal, Principal};
use roadstead_access::authorization;
use roadstead_api::{self as api, CauseCount, Step, Story, Why, WhyQuery, v1};
use roadstead_base::metadata::snapshot::Snapshot;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::records::story::search::{FoundStories, STORIES_FOUND_MAX, StoryQuery};
use roadstead_proto::records::story::search_terms::SearchTerms;
use roadstead_proto::records::story::{self, ANONYMOUS, Cause};
use roadstead_proto::time::Timestamp;

use crate::call::DiagnosisCall;
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::{AnonymousCall, Route};

const STORIES_DEFAULT: usize = 20;
/// Searches without a token run one at a time, with this pause. Each reads all stories.
const ANONYMOUS_SEARCH_PAUSE: Duration = Duration::from_millis(200);

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::with(v1::WHY, why).or_anonymous(why_without_token)]
}

fn account(caller: &AuthenticatedPrincipal) -> String {
    caller.name().with_kind(caller.name().account)
}

fn query_of(
    now: Timestamp,
    snapshot: &Snapshot,
    WhyQuery { text, cause, limit }: WhyQuery,
) -> Result<StoryQuery, ApiError> {
    let text = text.unwrap_or_default();
    let terms = SearchTerms::of(&text).with_prefixes(|prefix| snapshot.prefixes.get(prefix));
    if terms.is_empty() && !text.trim().is_empty() {
        return Err(ApiError::field("text", "has no request ID, no image and no known message of a client"));
    }
    let limit = limit.map_or(STORIES_DEFAULT, |limit| usize::try_from(limit).unwrap_or(STORIES_FOUND_MAX));
    Ok(StoryQuery { terms, cause: cause.map(Into::into), now, limit, ..StoryQuery::default() })
}

/// The stories that a caller may read.
pub(super) async fn search(call: &DiagnosisCall, mut query: StoryQuery) -> (FoundStories, bool) {
    let caller = &call.caller;
    query.group = (caller.role != Role::Admin).then_some(caller.group);
    query.account = (caller.role == Role::Reader && !query.terms.is_specific()).then(|| account(caller));
    let _slot = call.services.story_searches.take(&Some(caller.group)).await;
    call.services.stories.search(&query).await
}

async fn why(call: DiagnosisCall, query: WhyQuery) -> Result<Reply, ApiError> {
    let query = query_of(call.common.clock.now(), &call.common.snapshots.current(), query)?;
    let (found, is_complete) = search(&call, query.clone()).await;
    Reply::json(&answer(&query.terms, found, is_complete, Some(&call.caller)))
}

async fn why_without_token(call: AnonymousCall, query: WhyQuery) -> Result<Reply, ApiError> {
    let query = query_of(call.common.clock.now(), &call.common.snapshots.current(), query)?;
    if !query.terms.is_specific() && query.terms.cause_at_client().is_none() && !query.terms.is_unauthorized() {
        return Err(ApiError::Unauthorized);
    }
    let (found, is_complete) = search_anonymous(&call, query.clone()).await;
    Reply::json(&answer(&query.terms, found, is_complete, None))
}

async fn search_anonymous(call: &AnonymousCall, query: StoryQuery) -> (FoundStories, bool) {
    let AnonymousCall { client, is_anonymous_pull_on, .. } = *call;
    let snapshot = call.common.snapshots.current();
    let is_open =
        |registry| authorization::may_pull_from(&snapshot, &Principal::Anonymous, registry, is_anonymous_pull_on);
    if !query.terms.is_specific() || !snapshot.registries.keys().copied().any(is_open) {
        return (FoundStories::default(), true);
    }
    let query = StoryQuery { account: Some(ANONYMOUS.to_owned()), client: Some(client), ..query };
    let _slot = call.services.story_searches.take(&None).await;
    tokio::time::sleep(ANONYMOUS_SEARCH_PAUSE).await;
    let (FoundStories { mut stories, .. }, is_complete) = call.services.stories.search(&query).await;
    // Behind a proxy that is not trusted, all clients have one address.
    stories.retain(|story| story.registry.map_or(is_anonymous_pull_on, is_open));
    (FoundStories { stories, ..FoundStories::default() }, is_complete)
}

fn answer(terms: &SearchTerms, found: FoundStories, is_complete: bool, caller: Option<&AuthenticatedPrincipal>) -> Why {
    let FoundStories { mut stories, causes } = found;
    let is_named = stories.first().is_some_and(|story| terms.names(story));
    let at_client = terms.cause_at_client().filter(|_| !is_named);
    let (cause, summary) = match (at_client, stories.first()) {
        (Some(cause @ Cause::ClientDiskFull), _) => (Some(cause), "The disk of the machine that pulls is full."),
        (Some(cause), _) => (Some(cause), "The client does not reach the server that it names, or does not trust it."),
        (None, Some(story)) => (Some(story.cause), &*story.summary),
        (None, None) if terms.is_unauthorized() => (Some(Cause::SignIn), "The client has sent no valid token."),
        (None, None) => (None, "No failed or slow request that the caller may see fits this."),
    };
    let summary = summary.to_owned();
    let cause = cause.map(api::Cause::from);
    let without_cause = "The request may not have reached a gateway, or its story was dropped or is older than 7 days. Try the \
                         name of the image. A maintainer sees the stories of the whole group.";
    stories.retain(|_| at_client.is_none());
    let is_certain = stories.first().map_or(at_client.is_some() || terms.is_specific(), |story| terms.identify(story));
    let count = |(cause, count): (Cause, story::search::CauseCount)| CauseCount {
        cause: cause.into(),
        requests: count.requests,
        first_at: count.first_at.into(),
    };
    Why {
        cause,
        advice: cause.map_or(without_cause, |cause| cause.advice(&summary)).to_owned(),
        summary,
        is_certain,
        is_complete,
        stories: stories.into_iter().map(|story| shown(story, caller)).collect(),
        last_hour: causes.into_iter().map(count).collect(),
    }
}

/// A story as a caller may see it.
pub(super) fn shown(story: story::Story, caller: Option<&AuthenticatedPrincipal>) -> Story {
    let sees_names = caller.is_none_or(|caller| caller.role > Role::Reader || account(caller) == story.account);
    let sees_details = caller.is_some_and(|caller| caller.role == Role::Admin);
    let step = |step: story::Step| Step {
        after_ms: u64::try_from(step.after.as_millis()).ok(),
        detail: step.detail.clone().filter(|_| sees_details),
        ..Step::foreseen(step)
    };
    Story {
        at: story.at.into(),
        request_id: story.request_id,
        gateway: story.gateway,
        registry_id: story.registry.map(|id| id.0),
        repository: story.repository.map(|name| name.to_string()),
        reference: story.reference.map(|reference| reference.to_string()),
        operation: story.operation,
        principal: Some(story.principal).filter(|name| sees_names && !name.is_empty()),
        client: sees_names.then(|| story.client.to_string()),
        status: Some(story.status).filter(|status| *status != 0),
        failed: story.has_failed,
        cause: story.cause.into(),
        summary: story.summary,
        steps: story.steps.into_iter().map(step).collect(),
        trace_id: story.trace_id.map(|id| format!("{id:032x}")),
    }
}
