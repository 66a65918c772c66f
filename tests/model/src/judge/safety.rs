//! No answer is wrong, too old or forbidden.

use http::Method;

use super::case::{
    Case, FAULT_CACHED, LOOKUP, MINUTE, NEVER, NOT_HERE_CACHED, SPREAD, empties_cache, is_denial, is_here, is_not_here,
};
use super::{AnswerPromise, Promise, only_if};
use crate::history::{Answer, Fault, Meaning, Statement, Target};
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
        quote: "a pull that needs the missing part fails with 404. \
                Roadstead then revalidates the tag on the next pull, without waiting for the TTL. \
                It does this at most once a minute.",
        check: deleted_image,
    },
    Promise {
        name: "denied copy",
        quote: "a cached copy of the tag is no longer served … no other upstream is asked, and no cached copy is served",
        check: denied_copy,
    },
    Promise {
        name: "no going back",
        quote: "Two seconds later, none of them serves the earlier image, \
                unless the upstream fails before the new one is stored completely.",
        check: no_going_back,
    },
    Promise {
        name: "order",
        quote: "After \"not here\", Roadstead tries the registry's next upstream. After a fault it does not … \
                Roadstead asks the higher upstreams again on the next pull of each tag … \
                If a background request to a higher upstream fails or is refused, \
                that upstream's previous response still applies.",
        check: order,
    },
    Promise {
        name: "delivered name",
        quote: "Once an upstream has served a tag, Roadstead does not pull that tag from a lower upstream \
                as long as its cache entry exists … \
                If there is no such copy, Roadstead serves the next upstream's copy … \
                It still chooses between their cached copies in the same way",
        check: delivered_name,
    },
    Promise {
        name: "higher upstream",
        quote: "keeps asking the higher upstreams in the background while clients pull the tag: after 5 seconds, \
                and then at intervals that double … \
                As soon as a higher upstream has the tag, its image is served.",
        check: higher_upstream,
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

fn tag_source<'a>(case: &Case<'a>) -> Option<(&'a Upstream, Seconds)> {
    only_if(case.is_for_tag())?;
    case.source()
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
    let (source, confirmed) = tag_source(case)?;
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
    Some((case.lookup_fails(source) || is_rejected) && may_be_stale)
}

fn age(case: &Case<'_>) -> Option<bool> {
    let age = case.answer.age?;
    let (source, confirmed) = case.source()?;
    let answered = if is_stale(case.answer) { case.last_said(source, |_| true) } else { confirmed };
    Some(case.is_within(age + 1.0, answered) && !case.is_for_digest())
}

fn deleted_image(case: &Case<'_>) -> Option<bool> {
    let (source, confirmed) = tag_source(case)?;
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
    let (source, confirmed) = tag_source(case)?;
    // The reason of a denial is in the body, which the response to HEAD does not have.
    let denies = |said: &Statement| is_denial(&said.meaning) && said.target.is_some() && said.method == Method::GET;
    // A denial counts after a sign-in has shown that it is about the image.
    let denies = |said: &Statement| denies(said) && case.failing_until(source, said.at + case.tolerance) < said.at;
    Some(!case.statements(source).any(|said| denies(said) && said.at > confirmed && !case.is_within(SPREAD, said.at)))
}

fn no_going_back(case: &Case<'_>) -> Option<bool> {
    let (source, confirmed) = tag_source(case)?;
    // The scenario `defaults` knows which images are complete, and judges these answers.
    only_if(!is_stale(case.answer) || case.answer.cache_status.ends_with("not-found"))?;
    Some(
        case.deliveries(source)
            .take_while(|(earlier, _)| earlier.ended > confirmed)
            .all(|(_, said)| said.at <= confirmed),
    )
}

fn order(case: &Case<'_>) -> Option<bool> {
    let (source, _) = tag_source(case)?;
    let was_served = || case.served_before(case.answer.ended).next().is_some();
    only_if(!(is_stale(case.answer) && case.lookup_fails(source) && was_served()))?;
    let virtual_registry = case.question.virtual_registry;
    let rerouted = case.last_step(|step| match step.change {
        Change::Move(_) => virtual_registry == 0,
        Change::Deny(_) | Change::NewAddress | Change::NewUser | Change::MistypePassword => {
            case.settings.orders[virtual_registry].contains(&step.upstream)
        }
        _ => false,
    });
    // A route is valid from the end of its lookup.
    let was_slow =
        case.candidates.iter().flat_map(|upstream| case.faults(upstream)).any(|(_, fault)| fault == Fault::Timeout);
    let valid = (source.ttl + if was_slow { LOOKUP } else { 0.0 }).min(case.answer.ended - rerouted.start);
    Some(case.above(source).all(|higher| {
        let not_here = case.last_said(higher, is_not_here);
        let has_route = not_here > rerouted.start - NOT_HERE_CACHED && case.answer.cache_status.starts_with("hit");
        let refusals = case.statements(higher).filter(|said| said.at > not_here && said.meaning == Meaning::Refused);
        let first_refused = refusals.last().map_or(NEVER, |said| said.at);
        case.is_within(valid + NOT_HERE_CACHED, not_here)
            || (has_route && case.is_within(valid, first_refused))
            || ((higher.skips_faults || has_route) && case.failed_within(valid, higher))
    }))
}

fn delivered_name(case: &Case<'_>) -> Option<bool> {
    let (source, _) = tag_source(case)?;
    Some(case.above(source).all(|higher| {
        let deleted = case.last_change(higher, |change| case.deletes_entry(change)).end;
        case.deliveries(higher).next().is_none_or(|(earlier, said)| {
            let is_unreachable = case.failing_until(higher, case.answer.ended) > said.at
                || (is_stale(case.answer) && case.lookup_fails(higher));
            earlier.began < deleted || (higher.skips_faults && is_unreachable) || case.is_behind_hanging_lookup(higher)
        })
    }))
}

/// No earlier pull at this gateway came after a request to a higher upstream was due.
fn higher_upstream(case: &Case<'_>) -> Option<bool> {
    let (source, _) = tag_source(case)?;
    only_if(case.above(source).all(|higher| case.faults(higher).next().is_none()))?;
    let place = |answer: &Answer| (answer.question.gateway, answer.question.virtual_registry);
    let (pull, _) = case.deliveries(source).find(|(earlier, _)| place(earlier) == place(case.answer))?;
    only_if(pull.began > case.unchanged_since() && !is_stale(pull))?;
    Some(case.above(source).all(|higher| {
        let interval = case.statements(higher).fold(5.0, |interval: Seconds, _| 2.0 * interval).min(higher.ttl);
        pull.began < case.last_said(higher, |_| true) + NOT_HERE_CACHED + interval.max(5.0) + case.tolerance
    }))
}

/// Whether a list that an upstream sent at a time may be served.
fn is_list_usable(case: &Case<'_>, upstream: &Upstream, sent: Seconds) -> bool {
    let ttl = upstream.ttl.min(MINUTE);
    case.is_within(ttl, sent) || (case.fails(upstream) && case.is_within(ttl + upstream.stale_if_error, sent))
}

fn tag_list(case: &Case<'_>) -> Option<bool> {
    only_if(case.question.target == Target::Tags)?;
    let (source, sent) = case.source()?;
    let is_passed = |higher: &Upstream| case.lacks(higher) || (higher.skips_faults && case.fails(higher));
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
        let is_forbidden = case.is_within(FAULT_CACHED, case.last_said(upstream, forbids));
        let is_not_asked = case.fails(upstream) || is_forbidden;
        case.is_within(MINUTE, sent) || (is_not_asked && sent > NEVER)
    };
    Some(if case.candidates.is_empty() {
        list.is_empty()
    } else {
        case.candidates.iter().any(|upstream| has_sent(upstream))
    })
}
