//! Finds the cause of a failed or slow pull in the stories (the recorded steps of such pulls), and decides who may read
//! which stories.
//!
//! | caller | reads |
//! |---|---|
//! | admin | all stories, with internal addresses |
//! | maintainer | those of the group, with the error messages of the group's own upstreams |
//! | reader | its own; by request id or image also others of the group, without their principal and address |
//! | no token | by request id or image: those of anonymous pulls from its own address, at registries that it may pull from |

use std::time::Duration;

use roadstead_access::authentication::{AuthenticatedPrincipal, Principal};
use roadstead_access::authorization;
use roadstead_api::{self as api, CauseCount, FailureGroup, Step, Story, Why, WhyQuery, v1};
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::configuration::team::ANONYMOUS;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image_reference::ImageReference;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::{Consistency, ImagesQuery};
use roadstead_proto::records::story::groups::StoryGroup;
use roadstead_proto::records::story::search::{FoundStories, STORIES_FOUND_MAX, StoryQuery};
use roadstead_proto::records::story::search_terms::SearchTerms;
use roadstead_proto::records::story::{self, Cause};
use roadstead_proto::text::{sentence, shell_word};
use roadstead_proto::time::{Timestamp, millis};

use super::story_outline::{new_detail, outline};
use crate::call::DiagnosisCall;
use crate::error::ApiError;
use crate::router::{AnonymousCall, Route};
use crate::services::CommonServices;

const STORIES_DEFAULT: usize = 20;
/// How long an anonymous caller waits before each search of the recorded pull failures. Such searches also run one at a
/// time, because each reads all records.
const ANONYMOUS_SEARCH_PAUSE: Duration = Duration::from_millis(200);
/// The longest time between a refused request and the client's anonymous retry, which follows without a pause.
const RETRY_WITHIN: Duration = Duration::from_secs(5);
const WENT_ON: &str = " The client printed a different error: when a mirror fails, the client falls back to the next \
                       registry and reports only that registry's error.";
const NAME_THE_IMAGE: &str =
    " The error comes from Docker Hub and does not name an image. Search for the image name to be sure.";
const NO_STORY: &str = "The pull may have succeeded, bypassed Roadstead, or used a registry that you cannot see. Failed \
                        pulls are kept for at most 7 days. Maintainers see those of their registries, and admins see \
                        all of them.";
const SURVIVED: &str = "Clients carry on if a build cache or a signature is missing, or if a retry or fallback \
                        succeeds. To see the failed requests for an image, search for its name.";
const LOST_LAYER: &str = "Clients request only the layers that a manifest lists, so the upstream has probably lost this \
                          one, for example in a garbage collection. Push the image again, or contact the registry's \
                          operator.";
const INVALID_NAME: &str = "If a host after the registry's prefix has a port, leave out the port. Otherwise, check the \
                            name for capital letters, spaces and empty variables.";

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::with_anonymous(v1::WHY, why, why_without_token)]
}

fn account(caller: &AuthenticatedPrincipal) -> String {
    caller.name().with_kind(caller.name().account)
}

/// `base` is the URL at which the caller reaches this gateway.
fn parse_query(
    common: &CommonServices,
    base: &str,
    WhyQuery { text, cause, limit }: WhyQuery,
) -> Result<StoryQuery, ApiError> {
    let (now, snapshot) = (common.clock.now(), common.snapshots.current());
    let text = text.unwrap_or_default();
    let own_host = base.split('/').nth(2).unwrap_or_default();
    let terms =
        SearchTerms::of(&text).without_host(own_host).with_prefixes(|prefix| snapshot.prefixes.get(prefix).copied());
    if terms.is_empty() && !text.trim().is_empty() {
        return Err(ApiError::field("text", "does not contain a request ID, an image name or a known client error"));
    }

    let limit = limit.map_or(STORIES_DEFAULT, |limit| usize::try_from(limit).unwrap_or(STORIES_FOUND_MAX));
    Ok(StoryQuery { terms, cause: cause.map(Into::into), now, limit, ..StoryQuery::default() })
}

/// Searches the stories (records of failed or slow pulls) that the caller may read. Also returns whether the search was
/// complete.
pub(super) async fn search(call: &DiagnosisCall, mut query: StoryQuery) -> (FoundStories, bool) {
    let caller = &call.caller;
    query.group = (!caller.role.audits_all_groups()).then_some(caller.group);
    if caller.role == Role::Reader && !query.terms.is_specific() {
        query.account = Some(account(caller));
    }

    let _slot = call.services.story_searches.take(&Some(caller.group)).await;
    call.services.stories.search(&query).await
}

async fn why(call: DiagnosisCall, query: WhyQuery) -> Result<Why, ApiError> {
    let query = parse_query(&call.common, &call.base, query)?;
    let mut why = find_cause(query, Some(&call.caller), |query| search(&call, query)).await;
    if let Some(advice) = digest_of_another_image(&call, &why).await {
        why.advice = advice;
    }
    Ok(why)
}

/// Explains a digest that was not found under the requested name, but is cached under another one.
///
/// Under a `replace` rule, tools such as Renovate pin the original name to the replacement's digest. That pair exists
/// only while the rule applies.
async fn digest_of_another_image(call: &DiagnosisCall, why: &Why) -> Option<String> {
    let story =
        why.stories.first().filter(|story| story.cause == api::Cause::NotFound && story.operation == "manifest")?;
    let digests = [story.reference.as_ref()?.parse::<Digest>().ok()?];
    let snapshot = call.snapshot();
    let registry = snapshot.registries.get(&RegistryId(story.registry_id?))?;
    let group = Some(registry.registry.group);
    let query = ImagesQuery { group, digests: digests.to_vec() };
    let images = call.common.meta.query(&query, Consistency::Local).await.ok()?;

    let other = images.tags.iter().find_map(|tag| {
        // The cache of a shared upstream would reveal what other groups pull.
        let upstream = registry.upstream(tag.entry.upstream).filter(|view| call.caller.can_see(view.upstream.group))?;
        let name = upstream.full_name(&tag.entry.repository);
        (story.name.as_deref() != Some(&name)).then_some(name)
    })?;
    Some(format!(
        "This digest belongs to {other}. It was probably pinned while a `replace` rule served that image under the \
         requested name, and the rule no longer applies to this client. Pull {other}@{} instead, or pin the tag again.",
        digests[0]
    ))
}

async fn why_without_token(call: AnonymousCall, query: WhyQuery) -> Result<Why, ApiError> {
    let query = parse_query(&call.common, &call.base, query)?;
    let terms = &query.terms;
    let needs_no_story = terms.cause_at_client().is_some() || terms.is_unauthorized() || terms.shows_no_failure();
    if !terms.is_specific() && !needs_no_story {
        return Err(ApiError::Unauthorized);
    }

    Ok(find_cause(query, None, |query| search_anonymous(&call, query)).await)
}

/// Finds the recorded failed pull that explains an error text from a user. If no recent record matches the text, any
/// recent failure of the same image is used. This is needed because a client hides the error of a failed mirror: it
/// tries the next registry, and prints only that registry's error.
async fn find_cause<F: Future<Output = (FoundStories, bool)>>(
    query: StoryQuery,
    caller: Option<&AuthenticatedPrincipal>,
    search: impl Fn(StoryQuery) -> F,
) -> Why {
    let since = query.now.before(limits::RECENT_FAILURE_AGE);
    let query = without_wrong_guess(query, since, &search).await;
    let (mut found, is_complete) = search(query.clone()).await;
    if !query.is_list() {
        prefer_last_sign_in(&mut found.stories);
    }

    if let Some(retry) = found.stories.first().filter(|_| caller.is_some())
        && let Some(attempt) = attempt_with_token(retry, &query, &search).await
    {
        let is_certain = query.terms.identify(retry);
        found.stories.insert(0, attempt);
        return Why { is_certain, ..build_answer(&SearchTerms::default(), found, is_complete, caller) };
    }

    // The user's error text may not come from Roadstead: if a mirror fails, the client tries the next registry and
    // prints only that registry's error. So recent failures of the same image are searched too.
    let is_from_hub = query.terms.is_from_docker_hub();
    let hint = if is_from_hub { NAME_THE_IMAGE } else { "" };
    let has_recent = found.stories.iter().any(|story| story.at >= since);
    if let Some(terms) = query.terms.at_mirror()
        && (is_from_hub || !has_recent)
    {
        // An error text from Docker Hub suggests that Docker tried this cache as a mirror, failed, and fell back to
        // Docker Hub. Docker sends no token to a mirror, so only anonymous pulls are searched.
        let account = is_from_hub.then(|| ANONYMOUS.to_owned());
        let recent = StoryQuery { terms: terms.clone(), account, last_failures_since: Some(since), ..query.clone() };
        let (mut found, is_complete) = search(recent).await;
        found.stories.retain(|story| !is_from_hub || story.account == ANONYMOUS);
        if !found.stories.is_empty() {
            let why = build_answer(&terms, found, is_complete, caller);
            return Why { is_certain: false, advice: why.advice + WENT_ON + hint, ..why };
        }
    }

    let other_host = found.stories.first().and_then(|story| query.terms.other_host(story));
    let doubt = other_host.map(|host| {
        format!(
            " The error names {host}, which this request did not. The failed pull may not have used Roadstead at all."
        )
    });
    let why = build_answer(&query.terms, found, is_complete, caller);
    let doubt = doubt.filter(|_| !why.stories.is_empty()).unwrap_or_default();
    Why { is_certain: why.is_certain && !is_from_hub, advice: why.advice + hint + &doubt, ..why }
}

/// Drops the guessed images of a query, unless a pull of one of them has failed `since` then.
async fn without_wrong_guess<F: Future<Output = (FoundStories, bool)>>(
    query: StoryQuery,
    since: Timestamp,
    search: impl Fn(StoryQuery) -> F,
) -> StoryQuery {
    let (Some(others), Some(guessed)) = (query.terms.without_guess(), query.terms.at_mirror()) else { return query };

    let (found, _) = search(StoryQuery { terms: guessed, last_failures_since: Some(since), ..query.clone() }).await;
    if found.stories.is_empty() { StoryQuery { terms: others, ..query } } else { query }
}

/// If the best match is a refused sign-in, replaces it with the last one of the same machine.
///
/// A search ranks requests without a token last, so that strangers cannot hide the others. But whoever has tried a
/// token and then none is looking at the second error.
fn prefer_last_sign_in(stories: &mut [story::Story]) {
    let Some(first) = stories.first().filter(|story| story.cause == Cause::SignIn) else { return };

    let is_alike = |story: &story::Story| story.cause == Cause::SignIn && story.client == first.client;
    let later = stories.iter().enumerate().filter(|(_, story)| is_alike(story) && story.at > first.at);
    if let Some((index, _)) = later.max_by_key(|(_, story)| story.at) {
        stories[..=index].rotate_right(1);
    }
}

/// If `retry` was refused for lack of a token, finds the request before it in which the same machine has sent one.
///
/// When Docker or containerd has a token in a hand-written `hosts.toml` and gets 401, it tries again anonymously. The
/// job's log then names only that second request. A client whose token is refused at the token endpoint gives up
/// instead, so a request after that belongs to another pull.
async fn attempt_with_token<F: Future<Output = (FoundStories, bool)>>(
    retry: &story::Story,
    query: &StoryQuery,
    search: impl Fn(StoryQuery) -> F,
) -> Option<story::Story> {
    if retry.cause != Cause::SignIn || retry.account != ANONYMOUS {
        return None;
    }

    let repository = retry.repository.clone()?;
    let image = ImageReference { registry: retry.registry, namespace: None, repository, reference: None };
    let of_machine = StoryQuery {
        terms: SearchTerms::of_image(image),
        client: Some(retry.client),
        cause: Some(Cause::SignIn),
        now: query.now,
        limit: STORIES_FOUND_MAX,
        ..StoryQuery::default()
    };
    let (found, _) = search(of_machine).await;

    let attempts = found.stories.into_iter().filter(|story| may_be_repeated_by(story, retry));
    attempts.min_by_key(|story| story.at.distance(retry.at))
}

fn may_be_repeated_by(attempt: &story::Story, retry: &story::Story) -> bool {
    let has_sent_token = attempt.account != ANONYMOUS && attempt.operation != "token";
    let is_same_image = retry.reference.is_none() || retry.reference == attempt.reference;
    // The clocks of two gateways may disagree about the order.
    let is_earlier = attempt.at <= retry.at || attempt.gateway != retry.gateway;
    has_sent_token && is_same_image && is_earlier && attempt.at.distance(retry.at) <= RETRY_WITHIN
}

/// Names the token of a request that was refused with 401. This is the only case in which readers learn the name
/// of another client, because whoever reads the job's log has to report which runners are broken.
fn rejected_token(story: &story::Story) -> Option<String> {
    let name = story.account.strip_prefix("token:")?;
    (story.cause == Cause::SignIn).then(|| format!("The token is `{name}`. "))
}

async fn search_anonymous(call: &AnonymousCall, query: StoryQuery) -> (FoundStories, bool) {
    let AnonymousCall { client, anonymous_pull, .. } = *call;
    let snapshot = call.common.snapshots.current();
    let is_open =
        |registry| authorization::registry_access(&snapshot, &Principal::Anonymous, registry, anonymous_pull).is_ok();
    if !query.terms.is_specific() || !snapshot.registries.keys().copied().any(is_open) {
        return (FoundStories::default(), true);
    }

    let query = StoryQuery { account: Some(ANONYMOUS.to_owned()), client: Some(client), ..query };
    let _slot = call.services.story_searches.take(&None).await;
    tokio::time::sleep(ANONYMOUS_SEARCH_PAUSE).await;
    let (FoundStories { mut stories, .. }, is_complete) = call.services.stories.search(&query).await;

    // An anonymous caller gets only the failed pulls from its own IP address, but clients behind a proxy can share that
    // address. The result is therefore also limited to registries that allow anonymous pulls.
    stories.retain(|story| story.registry.map_or(anonymous_pull.is_possible(), is_open));
    (FoundStories { stories, ..FoundStories::default() }, is_complete)
}

fn build_answer(
    terms: &SearchTerms,
    found: FoundStories,
    is_complete: bool,
    caller: Option<&AuthenticatedPrincipal>,
) -> Why {
    let FoundStories { mut stories, causes, groups } = found;
    let is_named = stories.first().is_some_and(|story| terms.names(story));
    let at_client = if is_named { None } else { terms.cause_at_client() };
    let (cause, summary) = match (at_client, stories.first()) {
        (Some(cause), _) => (Some(cause), summary_at_client(cause)),
        (None, Some(story)) => (Some(story.cause), &*story.summary),
        (None, None) if terms.is_unauthorized() => (Some(Cause::SignIn), "The client did not send a valid token."),
        (None, None) if terms.shows_no_failure() => {
            (None, "The text does not contain a known error that stopped a pull.")
        }
        (None, None) => (None, "No matching failed or slow request is visible to you."),
    };
    let detail = match (at_client, stories.first(), caller) {
        (None, Some(story), Some(caller)) => upstream_error(story, caller),
        _ => None,
    };
    let summary = match detail {
        Some(detail) => format!("{summary} {detail}"),
        None => summary.to_owned(),
    };
    let cause = cause.map(api::Cause::from);
    let without_cause = if terms.shows_no_failure() { SURVIVED } else { NO_STORY };

    if at_client.is_some() {
        stories.clear();
    }
    let is_certain = match stories.first() {
        Some(story) => terms.identify(story),
        None => at_client.is_some() || terms.is_specific(),
    };

    let count = |(cause, count): (Cause, story::search::CauseCount)| CauseCount {
        cause: cause.into(),
        requests: count.requests,
        first_at: count.first_at.into(),
    };
    let advice = match cause {
        Some(cause) => match stories.first() {
            Some(story) => not_found_advice(story)
                .or_else(|| deleted_tag_advice(story, caller))
                .unwrap_or_else(|| cause.advice(story.upstream())),
            None if cause == api::Cause::InvalidRequest => invalid_name_advice(terms),
            None => cause.advice(None),
        },
        None => without_cause.to_owned(),
    };

    let hint = stories.first().and_then(|story| rejected_token(story).or_else(|| unknown_prefix(story)));

    Why {
        cause,
        advice: hint.unwrap_or_default() + &advice,
        summary,
        is_certain,
        is_complete,
        stories: stories.into_iter().map(|story| shown(story, caller)).collect(),
        groups: groups.sorted().into_iter().map(|group| shown_group(group, caller)).collect(),
        has_more_groups: groups.is_truncated,
        last_hour: causes.into_iter().map(count).collect(),
    }
}

fn shown_group(group: &StoryGroup, caller: Option<&AuthenticatedPrincipal>) -> FailureGroup {
    FailureGroup { image: group.image(), pulls: group.pulls, latest: shown(group.latest.clone(), caller) }
}

/// The advice if an upstream has denied access or lacks a layer. Both are reported to the client as "not found".
fn not_found_advice(story: &story::Story) -> Option<String> {
    if story.cause != Cause::NotFound {
        return None;
    }

    if let Some(upstream) = story.upstream().map(shell_word) {
        return Some(format!(
            "Check the name, because many registries also deny access to images that do not exist. If it is right, the \
             image is private, and Roadstead does not use the job's own login. Let the upstream's account read it, or \
             set another account with `roadstead upstream update {upstream} --username USER --password-stdin`. Docker \
             and containerd can pull it directly after `roadstead client-config install` with a token; for other \
             clients, leave out the host with `--exclude`."
        ));
    }
    (story.operation == "blob").then(|| LOST_LAYER.to_owned())
}

/// The advice for a name that the client has refused itself.
fn invalid_name_advice(terms: &SearchTerms) -> String {
    let Some(name) = terms.name_without_port() else { return INVALID_NAME.to_owned() };
    format!("A port is not allowed in the middle of a name. Leave out the port, and pull {name} instead.")
}

/// The advice for a deleted tag, with the command that pins it to the stored image.
fn deleted_tag_advice(story: &story::Story, caller: Option<&AuthenticatedPrincipal>) -> Option<String> {
    if story.cause != Cause::TagDeleted {
        return None;
    }

    // A story has no field for a digest, so its summary carries that of the stored image.
    let digest = story.summary.split([' ', ',', '.']).find_map(|word| word.parse::<Digest>().ok())?;
    // The host of an upstream may be an internal address.
    let name = match (&story.name, caller) {
        (Some(name), Some(_)) => name.to_string(),
        _ => story.repository.as_ref()?.to_string(),
    };
    let image = shell_word(format!("{name}:{}", story.reference.as_ref()?.tag()?));
    let pin = format!("roadstead image pin {image} {digest} --registry {} --reason deleted", story.registry?.0);

    Some(api::deleted_tag_advice(&pin, story.upstream()))
}

/// The underlying error of the upstream's failure that has decided a pull, as far as the caller may read it.
fn upstream_error(story: &story::Story, caller: &AuthenticatedPrincipal) -> Option<String> {
    let step = story.steps.iter().rfind(|step| step.upstream.is_some() && step.text == story.summary)?;
    let visible = story::Step { detail: visible_detail(step, caller), ..step.clone() };
    new_detail(&visible).map(sentence)
}

fn summary_at_client(cause: Cause) -> &'static str {
    match cause {
        Cause::ClientDiskFull => "The client's disk is full.",
        Cause::ClientPlainHttp => "The client expects HTTPS, but the server speaks plain HTTP.",
        Cause::ClientPlatform => {
            "The image has no variant for the client's platform (operating system and CPU architecture)."
        }
        Cause::ClientUnpack => "The client has downloaded the image, but cannot unpack it.",
        Cause::InvalidRequest => "The client refuses the image name, so it sends no request.",
        Cause::ClientSettings => "The pull fails because of the client's own configuration.",
        _ => "The client cannot reach the server, or does not trust its certificate.",
    }
}

/// Returns a hint if a failed pull probably has a mistyped registry prefix, such as `cj/library/alpine` for
/// `ci/library/alpine`. The gateway treats an unknown prefix as part of the repository name. Such a name is recognised
/// by its second segment, which is `library` or a host name.
fn unknown_prefix(story: &story::Story) -> Option<String> {
    let (first, rest) = story.repository.as_ref()?.as_str().split_once('/')?;
    let (second, _) = rest.split_once('/')?;
    let looks_like_prefix = !first.contains('.') && (second == "library" || second.contains('.'));
    if !story.has_failed || !looks_like_prefix {
        return None;
    }
    Some(format!(
        "`{first}` was treated as part of the image name. If you meant it as a registry prefix, check its spelling. "
    ))
}

/// What the caller may read of a step besides its text: the underlying error, and the upstream's explanation.
fn visible_detail(step: &story::Step, caller: &AuthenticatedPrincipal) -> Option<String> {
    let cause = if caller.role == Role::Admin { step.detail.clone() } else { None };
    let Some(explanation) = step.explanation.as_ref().filter(|explanation| caller.may_read(explanation)) else {
        return cause;
    };

    Some(match cause {
        Some(cause) => format!("{cause}; {explanation}"),
        None => explanation.to_string(),
    })
}

/// Converts the record of a failed or slow pull to its API form, without the details and names that the caller may not
/// see.
pub(super) fn shown(mut story: story::Story, caller: Option<&AuthenticatedPrincipal>) -> Story {
    let sees_names = caller.is_none_or(|caller| caller.role > Role::Reader || account(caller) == story.account);
    for step in &mut story.steps {
        step.detail = caller.and_then(|caller| visible_detail(step, caller));
    }

    let step = |step: story::Step| Step {
        after_ms: Some(millis(step.after)),
        detail: step.detail.clone(),
        ..Step::foreseen(step)
    };
    Story {
        outline: outline(&story),
        upstream: story.upstream().map(str::to_owned),
        at: story.at.into(),
        request_id: story.request_id,
        gateway: story.gateway,
        registry_id: story.registry.map(|id| id.0),
        repository: story.repository.map(|name| name.to_string()),
        // The host of an upstream may be an internal address.
        name: if caller.is_some() { story.name.map(String::from) } else { None },
        reference: story.reference.map(|reference| reference.to_string()),
        operation: story.operation,
        who: Some(story.who).filter(|name| sees_names && !name.is_empty()),
        client: sees_names.then(|| story.client.to_string()),
        status: Some(story.status).filter(|status| *status != 0),
        failed: story.has_failed,
        cause: story.cause.into(),
        summary: story.summary,
        steps: story.steps.into_iter().map(step).collect(),
        trace_id: story.trace_id.map(|id| format!("{id:032x}")),
    }
}
