//! No error is sent where an answer or a copy is promised.

use http::Method;
use serde_json::Value;

use super::case::{
    Case, LOOKUP, MINUTE, SPREAD, empties_cache, is_denial, is_here, is_not_here, reroutes, stores_credentials,
};
use super::{AnswerPromise, Promise, only_if};
use crate::cluster::REQUEST_TIMEOUT;
use crate::history::{Answer, Fault, Meaning, Target};
use crate::origin::{FAILURE_REUSED, LONGEST_WAIT};
use crate::plan::{Change, RegistryChange};
use crate::settings::{Seconds, Upstream};

/// The shortest TTL with which gateways share each confirmation.
const SHARED_TTL_MIN: Seconds = 5.0 * MINUTE;

pub(super) const PROMISES: &[AnswerPromise] = &[
    Promise {
        name: "not found",
        quote: "the next upstream's response, or 404 after the last upstream … \
                The source lacks a tag, or fails | The client gets 404, the stored image or an error.",
        check: not_found,
    },
    Promise {
        name: "fault",
        quote: "Without one, 429, 502, 503 or 504 … \
                No pull fails or gets an old image because other requests have failed … \
                cannot differ, so after a fault Roadstead takes it from the next upstream that has it … \
                a public registry is not asked after a private one has failed … \
                404 with `Retry-After` if it was the last upstream … New credentials are used immediately. … \
                If a sign-in with the existing credentials succeeds … \
                the pause ends on all gateways within two seconds … \
                a client that disconnects does not cancel the download … \
                Roadstead resumes the download where it stopped",
        check: fault,
    },
    Promise {
        name: "form of errors",
        quote: "Errors are returned to clients in the format of the OCI distribution specification.",
        check: |case| {
            only_if(case.answer.status >= 400 && case.question.method == Method::GET)?;
            let error = serde_json::from_str::<Value>(&case.answer.error);
            Some(error.is_ok_and(|error| error["errors"][0]["code"].is_string()))
        },
    },
    Promise {
        name: "remaining wait",
        quote: "The namespace is then paused for `Retry-After` … All gateways leave the endpoint alone for its `Retry-After`.",
        check: remaining_wait,
    },
    Promise {
        name: "copy of a tag",
        quote: "The stored image, for as long as that lasts. … `stale` serves a deleted tag for another day … \
                An upstream that has never served the repository fails, hangs or rejects its password | \
                The source is asked as usual.",
        check: copy_of_tag,
    },
    Promise {
        name: "copy by digest",
        quote: "Content that is addressed by digest never changes, and is not revalidated. … \
                Roadstead confirms that Quay has the layer, and records the layer as cached for both upstreams",
        check: copy_by_digest,
    },
    Promise {
        name: "complete image",
        quote: "The whole image is thus available in an outage, even if the client already had some of its layers",
        check: complete_image,
    },
    Promise {
        name: "copy of a list",
        quote: "a tag list has the tags that are cached, and those of the last list that the gateway has in memory",
        check: copy_of_list,
    },
    Promise {
        name: "copy of referrers",
        quote: "the last response is served indefinitely, even after a restart",
        check: copy_of_referrers,
    },
    Promise {
        name: "hit",
        quote: "during which the tag is *fresh*, `Cache-Status` is `hit` … \
                With a TTL of five minutes or more, the gateways share each answer.",
        check: hit,
    },
    Promise {
        name: "short wait",
        quote: "The revalidation that it has sent or joined has failed, or has taken four seconds.",
        check: short_wait,
    },
];

fn is_refused(case: &Case<'_>, upstream: &Upstream) -> bool {
    case.is_within(FAILURE_REUSED, case.last_said(upstream, |said| *said == Meaning::Refused))
}

fn is_refusal(case: &Case<'_>) -> bool {
    case.answer.status == 403 && case.candidates.iter().any(|upstream| is_refused(case, upstream))
}

fn short_wait(case: &Case<'_>) -> Option<bool> {
    only_if(case.is_for_tag() && case.answer.cache_status.contains("ttl="))?;
    let (origin, _) = case.origin()?;
    let waited = case.answer.ended - case.answer.began;
    // A younger copy did not exist when the request arrived: another gateway has fetched it meanwhile.
    only_if(case.answer.age.is_none_or(|age| age >= waited.floor()))?;
    // Once an upstream has said that the tag moved, the pull waits for the new image.
    only_if(case.candidates.iter().all(|upstream| case.last_said(upstream, is_here) < case.answer.began))?;

    // Each upstream gets its full time.
    let asked = 1 + case.above(origin).count();
    Some(waited <= LONGEST_WAIT * asked as Seconds + case.tolerance)
}

fn not_found(case: &Case<'_>) -> Option<bool> {
    only_if(matches!(case.answer.status, 403 | 404) && case.answer.retry_after.is_none() && !is_refusal(case))?;
    // If a rule has excluded an upstream, the client is told so.
    let has_rule = case.settings.upstreams.iter().any(|upstream| upstream.denies == Some(case.question.repository));
    let lacks_all = case.candidates.iter().all(|upstream| case.lacks(upstream));
    let source_lacks = case.candidates.iter().any(|upstream| case.may_be_source(upstream) && case.lacks(upstream));
    let is_missing = lacks_all || source_lacks || case.is_source_excluded();
    Some(is_missing && (case.answer.status == 404 || has_rule))
}

fn fault(case: &Case<'_>) -> Option<bool> {
    let Answer { status, retry_after, .. } = *case.answer;
    only_if(!matches!(status, 200..=399 | 401 | 403 | 404) || retry_after.is_some())?;
    let fails = case.candidates.iter().any(|upstream| case.fails(upstream));
    // The upstream has stated a wrong size.
    only_if(!(status == 416 && case.was_damaged()))?;
    if status == 0 {
        let has_hung = case.answer.ended - case.answer.began >= REQUEST_TIMEOUT.as_secs_f64();
        // The headers of a blob may be sent before its upstream fails, or no longer has it.
        let is_withdrawn = |upstream: &&Upstream| case.last_said(upstream, |said| !is_here(said)) >= case.answer.began;
        let has_cause = fails || case.was_damaged() || case.candidates.iter().any(is_withdrawn);
        return Some(has_cause && !has_hung && matches!(case.question.target, Target::Blob(_)));
    }
    let ends_lookup = |upstream: &Upstream| {
        (case.fails(upstream) && !upstream.skips_faults && !case.is_for_digest()) || case.may_be_source(upstream)
    };
    // A request may join a lookup that has passed an upstream before.
    let is_passed = |upstream: &Upstream| {
        case.failed_within(LOOKUP, upstream)
            || case.is_within(MINUTE, case.last_said(upstream, is_not_here))
            || case.is_spared(upstream)
    };
    let passed: Vec<_> = case.candidates.iter().take_while(|upstream| is_passed(upstream)).collect();
    let is_unavoidable = passed.len() == case.candidates.len()
        || passed.iter().any(|upstream| ends_lookup(upstream))
        || matches!(case.question.target, Target::Referrers(_));
    Some(fails && is_unavoidable && matches!(status, 404 | 429 | 502..=504) && retry_after.is_some())
}

fn remaining_wait(case: &Case<'_>) -> Option<bool> {
    let remaining = case.answer.retry_after.filter(|wait| case.answer.status == 429 && *wait > 1.0)?;
    let mut faults = case.candidates.iter().flat_map(|upstream| case.faults(upstream));
    // The header is rounded up.
    Some(
        faults
            .any(|(at, fault)| matches!(fault, Fault::RateLimited(wait) if case.is_within(wait + 1.0 - remaining, at))),
    )
}

fn copy_of_tag(case: &Case<'_>) -> Option<bool> {
    only_if(case.is_for_tag() && case.is_error() && !is_refusal(case))?;
    let served = case.served_before(case.answer.began - SPREAD).next()?;
    let said = case.confirmation(served)?;
    let holder = case.candidates.iter().find(|upstream| upstream.number == said.upstream)?;
    let confirmed = case.deliveries(holder).next()?.1.at;
    only_if(served.began > case.last_step(|step| reroutes(step.change) || case.deletes_entry(step.change)).end)?;
    // Another upstream may have taken the repository over.
    only_if(case.above(holder).all(|higher| !case.may_be_source(higher)))?;

    let serves_deleted = holder.serves_deleted && case.last_change(holder, stores_credentials).end < confirmed;
    let ends_copy = |said: &Meaning| is_denial(said) || (is_not_here(said) && !serves_deleted);
    let deleted = case.last_change(holder, |change| empties_cache(change) || case.deletes_entry(change)).end;
    // A gateway counts from the start of the lookup.
    let is_too_old = case.answer.ended > confirmed - LOOKUP + holder.ttl + holder.stale_if_error;
    Some(is_too_old || deleted > confirmed || case.last_said(holder, ends_copy) > confirmed)
}

/// Content that a client got as a part of an upstream's image stays available, whatever happens to other upstreams.
fn copy_by_digest(case: &Case<'_>) -> Option<bool> {
    only_if(case.is_for_digest() && case.answer.status != 0 && case.answer.cache_status != "hit")?;
    let is_cached = |upstream: &Upstream, earlier: &Answer| {
        let deleted = case.last_change(upstream, |change| empties_cache(change) || case.deletes_entry(change)).end;
        let manifest = match earlier.question.target {
            Target::Manifest(manifest) => Some(manifest),
            _ => earlier.question.parent,
        };
        let has_sent_manifest = case.history.statements.iter().any(|said| {
            said.registry == upstream.registry
                && (deleted..earlier.ended).contains(&said.at)
                && matches!(&said.meaning, Meaning::Here(sent) if sent == manifest.as_slice())
        });
        // If the client got the copy of another upstream, this one is asked in the background, at most once a minute.
        let meanwhile = earlier.began - SPREAD..earlier.ended + SPREAD;
        has_sent_manifest
            && !case.is_spared(upstream)
            && case.failing_until(upstream, meanwhile.end) < meanwhile.start - MINUTE
            && case.last_step(|step| step.began < meanwhile.end).end < meanwhile.start
            && case.statements(upstream).all(|said| is_here(&said.meaning) || said.at > meanwhile.end)
    };
    let mut pulls = case.earlier().filter(|Answer { question, content, .. }| {
        question.target == case.question.target && question.method == Method::GET && content.is_some()
    });
    Some(!pulls.any(|earlier| case.candidates.iter().any(|upstream| is_cached(upstream, earlier))))
}

/// Every blob of an image is cached soon after a client has got its manifest, whichever blobs that client has requested.
fn complete_image(case: &Case<'_>) -> Option<bool> {
    const PREFETCH: Seconds = 10.0;
    only_if(case.history.prefetches && matches!(case.question.target, Target::Blob(_)))?;
    only_if(case.answer.status != 0 && case.answer.cache_status != "hit")?;
    let manifest = Target::Manifest(case.question.parent?);
    // Broken bodies and deletions have conditions of their own below.
    let may_disturb = |change| {
        use RegistryChange::{BreakBodies, Push, PushLayer};
        !matches!(
            change,
            Change::Create | Change::DeleteEntry(_) | Change::Registry(Push(_) | PushLayer(..) | BreakBodies(_))
        )
    };
    let was_prefetched = |upstream: &Upstream, earlier: &Answer| {
        let deleted = case.last_change(upstream, |change| empties_cache(change) || case.deletes_entry(change)).end;
        let meanwhile = earlier.began - SPREAD..earlier.ended + PREFETCH;
        let has_sent_manifest = case.history.statements.iter().any(|said| {
            (said.registry, said.target) == (upstream.registry, Some(manifest))
                && (earlier.began..=earlier.ended).contains(&said.at)
                && is_here(&said.meaning)
        });
        has_sent_manifest
            && !case.is_spared(upstream)
            && deleted < meanwhile.start
            && meanwhile.end < case.answer.began
            && case.failing_until(upstream, meanwhile.end) < meanwhile.start - MINUTE
            && case.last_step(|step| may_disturb(step.change) && step.began < meanwhile.end).end < meanwhile.start
            && case.statements(upstream).all(|said| is_here(&said.meaning) || said.at > meanwhile.end)
    };
    let mut pulls = case.earlier().filter(|earlier| earlier.question.target == manifest && earlier.content.is_some());
    Some(!pulls.any(|earlier| case.candidates.iter().any(|upstream| was_prefetched(upstream, earlier))))
}

fn copy_of_list(case: &Case<'_>) -> Option<bool> {
    only_if(case.question.target == Target::Tags && case.is_error())?;
    let first = case.candidates.first()?;
    let (earlier, said) =
        case.deliveries(first).find(|(earlier, _)| earlier.question.gateway == case.question.gateway)?;
    only_if(!case.is_spared(first))?;
    only_if(earlier.began > case.unchanged_since() && !earlier.cache_status.contains("ttl="))?;
    Some(
        case.answer.ended > earlier.began + first.stale_if_error
            || case.last_said(first, |said| !is_here(said)) > said.at - MINUTE,
    )
}

fn copy_of_referrers(case: &Case<'_>) -> Option<bool> {
    only_if(matches!(case.question.target, Target::Referrers(_)) && case.is_error() && !is_refusal(case))?;
    let has_copy = |upstream: &Upstream| {
        let deleted = case.last_change(upstream, |change| empties_cache(change) || case.deletes_entry(change)).end;
        case.deliveries(upstream).next().is_some_and(|(earlier, said)| {
            earlier.content.as_ref().is_some_and(|list| !list.is_empty())
                && said.at > deleted.max(case.last_said(upstream, |said| !is_here(said)))
        })
    };
    Some(case.candidates.is_empty() || !case.candidates.iter().all(|upstream| has_copy(upstream)))
}

fn hit(case: &Case<'_>) -> Option<bool> {
    only_if(case.is_for_tag() && case.answer.cache_status != "hit" && !matches!(case.answer.status, 0 | 401))?;
    let first = case.candidates.first()?;
    let (delivery, said) = case.deliveries(first).next()?;
    only_if(delivery.question.virtual_registry == case.question.virtual_registry || !case.is_spared(first))?;
    let mut confirmed = said.at;
    // With a short TTL, each gateway has only its own confirmations.
    if first.ttl < SHARED_TTL_MIN {
        let is_own = delivery.question.gateway == case.question.gateway && delivery.cache_status.starts_with("fwd=");
        only_if(is_own && said.at >= delivery.began)?;
        confirmed = delivery.began;
    }
    only_if(confirmed > case.unchanged_since() && case.last_said(first, |said| !is_here(said)) < confirmed)?;
    // A gateway counts from the start of the lookup, which other upstreams may have delayed.
    let was_delayed =
        case.settings.upstreams.iter().any(|upstream| case.failing_until(upstream, confirmed) > confirmed);
    let was_deleted = |earlier: &Answer| earlier.question.parent.is_some() && earlier.status >= 403;
    let ttl = if case.history.answers.iter().any(was_deleted) { first.ttl.min(MINUTE) } else { first.ttl };
    Some(case.answer.ended > confirmed + ttl - if was_delayed { LOOKUP } else { case.tolerance })
}
