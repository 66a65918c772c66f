//! No answer is wrong, too old or forbidden.

use http::Method;

use super::case::{
    Case, MINUTE, NEVER, NOT_HERE_CACHED, SPREAD, empties_cache, is_denial, is_here, is_not_here, is_public,
};
use super::{AnswerPromise, Promise, only_if};
use crate::history::{Answer, Meaning, Question, Statement, Target};
use crate::origin::FAILURE_REUSED;
use crate::plan::{Change, SignIn};
use crate::settings::{Seconds, Upstream};

pub(super) const PROMISES: &[AnswerPromise] = &[
    Promise {
        name: "token",
        quote: "every pull needs a token",
        check: |case| (case.answer.status != 0).then_some(case.question.has_token != (case.answer.status == 401)),
    },
    Promise {
        name: "allowed source",
        quote: "Roadstead tries the upstreams that are not … in order. … asks only this upstream for these images",
        check: allowed_source,
    },
    Promise {
        name: "damaged blob",
        quote: "Roadstead holds back the last 64 KiB until it has verified the digest. \
                If the digest does not match, the connection is aborted and nothing is stored.",
        check: |case| case.answer.is_damaged.then(|| case.was_damaged() && case.answer.cache_status != "hit"),
    },
    Promise {
        name: "fresh",
        quote: "An answer is reused for the upstream's *TTL* … \
                The stored image, for as long as that lasts. … \
                The stored image for a day from the first rejection … \
                `stale` serves a deleted tag for another day … \
                It is served again if the upstream then fails",
        check: fresh,
    },
    Promise {
        name: "age",
        quote: "The `Age` header is the number of seconds since the upstream last confirmed the tag's digest, \
                or since its first 404.",
        check: age,
    },
    Promise {
        name: "deleted image",
        quote: "a pull fails with 404 if it needs an uncached part of the old image, and the upstream has deleted that. \
                The next pull then revalidates the tag, at most once a minute.",
        check: deleted_image,
    },
    Promise {
        name: "denied copy",
        quote: "or the account may no longer read it | An error, at once. … no other upstream is asked, and no cached copy is served",
        check: denied_copy,
    },
    Promise {
        name: "no going back",
        quote: "otherwise serves the earlier image two seconds after one of them has seen the new one",
        check: no_going_back,
    },
    Promise {
        name: "order",
        quote: "After \"not here\", Roadstead tries the registry's next upstream. After a fault it does not … \
                The first host that serves the name, after every earlier upstream has said \"not here\", \
                becomes the repository's **source**",
        check: order,
    },
    Promise {
        name: "source",
        quote: "From then on, no other public host is asked for the repository's tags … \
                An official image that any other source lacks goes on to Docker Hub, and only there. … \
                The cache is purged, cleaned up or evicted, or entries are deleted | The source stays.",
        check: source_stays,
    },
    Promise {
        name: "takeover",
        quote: "An earlier upstream that is not public starts to serve the name | It becomes the source when the TTL ends",
        check: takeover,
    },
    Promise {
        name: "tag list",
        quote: "A tag list is cached for its upstream's TTL, but at most a minute. … \
                the complete, sorted list of the first upstream that has the repository",
        check: tag_list,
    },
    Promise {
        name: "referrers",
        quote: "cached for at most a minute … `referrers` returns the list of the upstream that supplied the image. … \
                If an upstream's referrers API responds with 401, 403 … Roadstead keeps the list that it has stored.",
        check: referrers,
    },
];

fn is_stale(answer: &Answer) -> bool {
    answer.cache_status.contains("ttl=")
}

fn tag_origin<'a>(case: &Case<'a>) -> Option<(&'a Upstream, Seconds)> {
    only_if(case.is_for_tag())?;
    case.origin()
}

/// The bytes are right, and an upstream that the settings allow has had them under this name since its cache was emptied.
fn allowed_source(case: &Case<'_>) -> Option<bool> {
    only_if((200..400).contains(&case.answer.status) && !case.answer.is_damaged)?;
    let Some(content) = case.answer.content.clone().map(Meaning::Here) else { return Some(false) };
    // The size of a blob is also known from the manifest that names it.
    let is_size = case.is_for_digest() && case.question.method == Method::HEAD;
    // In an outage, a list also has the stored tags.
    only_if(!(case.question.target == Target::Tags && is_stale(case.answer)))?;
    only_if(!is_size && !matches!(case.question.target, Target::Referrers(_)))?;
    Some(case.candidates.iter().any(|upstream| {
        case.last_said(upstream, |said| *said == content) > case.last_change(upstream, empties_cache).start
    }))
}

fn fresh(case: &Case<'_>) -> Option<bool> {
    let (source, confirmed) = tag_origin(case)?;
    if !is_stale(case.answer) {
        let password_changed = case.last_change(source, |change| change == Change::MistypePassword).start;
        return Some(case.is_within(source.ttl, confirmed) && confirmed > password_changed);
    }
    let gone = case.last_said(source, is_not_here);
    if case.answer.cache_status.ends_with("not-found") {
        return Some(source.serves_deleted && case.is_within(NOT_HERE_CACHED, gone));
    }
    // Another lookup may replace the copy while a request waits.
    only_if(confirmed < case.answer.began)?;

    // The times are those of the tag's newest image, even if an earlier one is served in its place.
    let may_be_stale = case.is_within(source.ttl + source.stale_if_error, case.last_said(source, is_here).max(gone));
    let is_rejected = case.answer.cache_status.ends_with("unauthorized") && case.lacks(source);
    // While the pull limit is used up, a tag that has moved serves its last complete image.
    let is_out_of_budget = case.budget(source) == 0 && case.last_said(source, is_here) > confirmed;
    Some((case.lookup_fails(source) || is_rejected || is_out_of_budget) && may_be_stale)
}

fn age(case: &Case<'_>) -> Option<bool> {
    let age = case.answer.age?;
    let (source, confirmed) = case.origin()?;
    let answered = if is_stale(case.answer) { case.last_said(source, |_| true) } else { confirmed };
    Some(case.is_within(age + 1.0, answered) && !case.is_for_digest())
}

fn deleted_image(case: &Case<'_>) -> Option<bool> {
    let (source, confirmed) = tag_origin(case)?;
    only_if(!is_stale(case.answer) && case.budget(source) > 0 && !case.is_within(MINUTE, confirmed))?;
    let clears_memory = |change| empties_cache(change) || matches!(change, Change::Restart(_) | Change::DeleteEntry(_));
    let since = case.last_step(|step| clears_memory(step.change)).end.max(confirmed);
    Some(!case.earlier().take_while(|earlier| earlier.began > since).any(
        |Answer { status, question, ended, .. }| {
            *status == 404
                && (question.gateway == case.question.gateway || !case.is_within(SPREAD, *ended))
                && Some(question.parent.as_slice()) == case.answer.content.as_deref()
        },
    ))
}

fn denied_copy(case: &Case<'_>) -> Option<bool> {
    let (source, confirmed) = tag_origin(case)?;
    // The reason of a denial is in the body, which the response to HEAD does not have.
    let denies = |said: &Statement| is_denial(&said.meaning) && said.target.is_some() && said.method == Method::GET;
    // A denial counts after a sign-in has shown that it is about the image.
    let denies = |said: &Statement| denies(said) && case.failing_until(source, said.at + case.tolerance) < said.at;
    // The image is kept for an outage that follows a denial, but not after a refusal.
    let is_outage = is_stale(case.answer) && case.lookup_fails(source);
    let denies = |said: &Statement| denies(said) && (said.meaning == Meaning::Refused || !is_outage);
    Some(!case.statements(source).any(|said| denies(said) && said.at > confirmed && !case.is_within(SPREAD, said.at)))
}

fn no_going_back(case: &Case<'_>) -> Option<bool> {
    let (source, confirmed) = tag_origin(case)?;
    // The scenario `defaults` knows which images are complete, and judges these answers.
    only_if(!is_stale(case.answer) || case.answer.cache_status.ends_with("not-found"))?;
    Some(
        case.deliveries(source)
            .take_while(|(earlier, _)| earlier.ended > confirmed)
            .all(|(_, said)| said.at <= confirmed),
    )
}

/// Whether an upstream has had its turn, within the time for which the answer of a later one is reused.
fn was_passed(case: &Case<'_>, upstream: &Upstream, later: &Upstream) -> bool {
    case.is_within(later.ttl + NOT_HERE_CACHED, case.last_said(upstream, is_not_here))
}

/// The first image of a repository comes from the first upstream that has it.
fn order(case: &Case<'_>) -> Option<bool> {
    let (origin, _) = tag_origin(case)?;
    let is_rival = |other: &Answer| {
        let Question { virtual_registry, repository, .. } = other.question;
        (virtual_registry, repository) == (case.question.virtual_registry, case.question.repository)
            && !std::ptr::eq(other, case.answer)
            && other.began <= case.answer.ended
            && other.content.is_some()
    };
    only_if(!case.history.answers.iter().any(is_rival))?;

    Some(case.above(origin).all(|higher| {
        was_passed(case, higher, origin) || (higher.skips_faults && case.failed_within(origin.ttl, higher))
    }))
}

/// An upstream starts to serve a repository that has a source only if it may take it over.
fn source_stays(case: &Case<'_>) -> Option<bool> {
    let (origin, _) = tag_origin(case)?;
    only_if(case.has_plain_order())?;

    let is_of_repository = |other: &&Answer| {
        let Question { virtual_registry, repository, .. } = other.question;
        (virtual_registry, repository) == (case.question.virtual_registry, case.question.repository)
    };
    let mut served = case.history.answers.iter().filter(is_of_repository);
    let first = served.find(|other| other.content.is_some() && case.supplier(other) == Some(origin.number))?;
    only_if(std::ptr::eq(first, case.answer))?;

    let source = case.earlier().filter(is_of_repository).find_map(|earlier| case.supplier(earlier))?;
    let is_below_source = case.above(origin).any(|higher| higher.number == source);
    Some(if is_public(origin) { is_below_source && case.is_official() } else { !is_below_source })
}

/// No tag is confirmed without a request to the earlier upstreams that are not public.
fn takeover(case: &Case<'_>) -> Option<bool> {
    let (origin, _) = tag_origin(case)?;
    only_if(case.has_plain_order() && !is_stale(case.answer))?;

    Some(case.above(origin).filter(|higher| !is_public(higher)).all(|higher| {
        let was_refused = case.is_within(origin.ttl + FAILURE_REUSED, case.last_said(higher, is_denial));
        was_passed(case, higher, origin) || was_refused || case.failed_within(origin.ttl, higher)
    }))
}

/// Whether a list that an upstream sent at a time may be served.
fn is_list_usable(case: &Case<'_>, upstream: &Upstream, sent: Seconds) -> bool {
    let ttl = upstream.ttl.min(MINUTE);
    case.is_within(ttl, sent) || (case.fails(upstream) && case.is_within(ttl + upstream.stale_if_error, sent))
}

fn tag_list(case: &Case<'_>) -> Option<bool> {
    only_if(case.question.target == Target::Tags)?;
    let (source, sent) = case.origin()?;
    let is_passed =
        |higher: &Upstream| case.lacks(higher) || case.is_spared(higher) || (higher.skips_faults && case.fails(higher));
    Some(is_list_usable(case, source, sent) && case.above(source).all(is_passed))
}

fn referrers(case: &Case<'_>) -> Option<bool> {
    only_if(matches!(case.question.target, Target::Referrers(_)))?;
    let list = case.answer.content.as_ref()?;
    let has_sent = |upstream: &Upstream| {
        let is_list = |said: &Meaning| *said == Meaning::Here(list.clone()) || (list.is_empty() && is_not_here(said));
        let sent = case.last_said(upstream, is_list);
        // A 401 or 403 withdraws no stored list. Some registries also answer so for a repository that was deleted.
        let sign_in = case.history.products[upstream.number].sign_in;
        let may_hide_missing = matches!(sign_in, SignIn::AnonymousToken | SignIn::TokenPerRepository)
            && case.answer.cache_status.ends_with("forbidden");
        let forbids = |said: &Meaning| *said == Meaning::Forbidden || (may_hide_missing && is_not_here(said));
        let is_forbidden = case.is_within(FAILURE_REUSED, case.last_said(upstream, forbids));
        let is_not_asked = case.fails(upstream) || is_forbidden;
        case.is_within(MINUTE, sent) || (is_not_asked && sent > NEVER)
    };
    let has_no_upstream = case.candidates.is_empty() || case.is_source_excluded();
    Some((has_no_upstream && list.is_empty()) || case.candidates.iter().any(|upstream| has_sent(upstream)))
}
