//! Which requests upstreams do not get.

use super::case::{LOOKUP, MINUTE, SPREAD, empties_cache, steps_between};
use super::{Promise, only_if};
use crate::cluster::GATEWAYS;
use crate::history::{Answer, Fault, History, Meaning, Statement, Target};
use crate::origin::LIMITS_IN_A_ROW;
use crate::plan::{Change, Quirk};
use crate::settings::Seconds;

/// The shortest `Retry-After` that a pull does not wait for.
const LONG_WAIT: Seconds = 5.0;

type TrafficPromise = Promise<fn(&History, &Statement, Seconds) -> Option<bool>>;

pub(super) const PROMISES: &[TrafficPromise] = &[
    Promise {
        name: "not asked",
        quote: "asks only this upstream for these images, and asks it for no other images",
        check: not_asked,
    },
    Promise {
        name: "left alone",
        quote: "It fails at once if the pull limit is used up, or if `Retry-After` is five seconds or more. \
                The namespace is then paused for `Retry-After` … \
                After three 429s in a row, revalidations pause for `Retry-After`",
        check: left_alone,
    },
    Promise {
        name: "failed sign-ins",
        quote: "Roadstead stops using that password for a minute … \
                If you change the password at the upstream, you can normally expect up to six",
        check: failed_sign_ins,
    },
    Promise {
        name: "one download",
        quote: "only one download of a blob runs at a time … all clients that need the blob stream from that download … \
                Roadstead resumes the download where it stopped",
        check: one_download,
    },
];

fn not_asked(history: &History, said: &Statement, tolerance: Seconds) -> Option<bool> {
    let repository = said.repository?;
    // A request keeps its settings while it waits for the two other upstreams.
    let steps = &history.steps[steps_between(&history.steps, said.at - 2.0 * LOOKUP - tolerance, said.at)];
    let mut allowed =
        steps.iter().flat_map(|step| [0, 1].map(|order| step.settings.candidates(order, repository))).flatten();
    Some(allowed.any(|upstream| upstream.registry == said.registry))
}

/// The statements of the same registry in the last minute, as far as the gateways must remember them.
fn remembered<'a>(
    history: &'a History,
    said: &'a Statement,
    tolerance: Seconds,
) -> impl Iterator<Item = &'a Statement> {
    let resets = |change| !matches!(change, Change::Registry(_));
    let reset = history.steps.iter().rfind(|step| step.began <= said.at && resets(step.change));
    let from = reset.map_or(0.0, |step| step.ended).max(said.at - MINUTE) + tolerance;
    let before = &history.statements[..history.statements.partition_point(|earlier| earlier.at <= said.at)];
    before.iter().rev().take_while(move |earlier| earlier.at > from).filter(|earlier| earlier.registry == said.registry)
}

/// Each gateway pauses by itself, so a request may be refused once for each gateway during a long wait, and a
/// revalidation three times.
fn left_alone(history: &History, said: &Statement, tolerance: Seconds) -> Option<bool> {
    // Running downloads of blobs are not paused.
    only_if(!matches!(said.target, None | Some(Target::Blob(_))))?;

    let mut refusals = 0;
    let mut later = said.at;
    for earlier in remembered(history, said, tolerance) {
        let Meaning::Fault(Fault::RateLimited(wait)) = earlier.meaning else { continue };
        let is_same =
            (earlier.repository, earlier.target, &earlier.method) == (said.repository, said.target, &said.method);
        // Refusals that are close together may be those of one gateway's concurrent requests.
        let is_distinct = later - earlier.at >= SPREAD + tolerance;
        if is_same && is_distinct && wait >= LONG_WAIT && said.at - earlier.at < wait - tolerance {
            refusals += 1;
            later = earlier.at;
        }
    }
    let per_gateway = if matches!(said.target, Some(Target::Tag(_))) { LIMITS_IN_A_ROW } else { 1 };
    Some(refusals < per_gateway * GATEWAYS)
}

fn failed_sign_ins(history: &History, said: &Statement, tolerance: Seconds) -> Option<bool> {
    let is_refusal = |said: &&Statement| said.meaning == Meaning::Fault(Fault::CredentialsRefused);
    only_if(is_refusal(&said))?;
    Some(remembered(history, said, tolerance).filter(is_refusal).count() <= 6 * GATEWAYS)
}

/// No registry sends a byte of a blob twice, unless something has failed, stalled or was deleted in between.
fn one_download(history: &History, said: &Statement, tolerance: Seconds) -> Option<bool> {
    let before = history.statements.iter().take_while(|earlier| !std::ptr::eq(*earlier, said));
    let overlaps =
        |earlier: &Statement| said.bytes.start.max(earlier.bytes.start) < said.bytes.end.min(earlier.bytes.end);
    only_if(!said.bytes.is_empty())?;
    let earlier = before
        .filter(|earlier| (earlier.registry, earlier.target) == (said.registry, said.target) && overlaps(earlier))
        .last()?;
    let meanwhile = earlier.at - tolerance..=said.at;
    let has_failed = history.statements.iter().any(|other| {
        let is_failure = match other.meaning {
            Meaning::Here(_) | Meaning::Nothing => false,
            Meaning::Fault(_) => other.registry == said.registry,
            _ => other.target == said.target && other.registry == said.registry,
        };
        is_failure && meanwhile.contains(&other.at)
    });
    let first_request = history.statements.iter().find(|first| first.target == said.target)?;
    let has_changed = history.steps.iter().any(|step| {
        // A download that began before the cache was emptied gets no lease any more, so each gateway finishes it alone.
        let began_before = |answer: &Answer| {
            Some(answer.question.target) == said.target && answer.began <= step.ended && answer.ended >= said.at
        };
        let has_no_lease =
            step.upstream == said.upstream && empties_cache(step.change) && history.answers.iter().any(began_before);
        let may_lose_blob = match step.change {
            Change::Registry(_) | Change::Move(_) | Change::Ttl(_) | Change::TestConnection => false,
            // Each herd begins with the deletion of its tag. That does not concern the new layer.
            Change::DeleteEntry(_) => step.ended + tolerance >= first_request.at,
            _ => true,
        };
        may_lose_blob && step.began <= said.at && (has_no_lease || step.ended + tolerance >= *meanwhile.start())
    });
    // Without ranges, an upstream can show only by the whole blob that one of its repositories has it.
    let is_proof =
        history.products[said.upstream].quirk == Some(Quirk::NoRanges) && said.repository != earlier.repository;
    // The earlier response was closed before its end, when ranges took over. After them the download goes on, and does not restart.
    let is_range = |other: &Statement| {
        let is_sent = other.method == said.method && matches!(other.meaning, Meaning::Here(_));
        is_sent && other.target == said.target && other.bytes.is_empty() && (earlier.at..said.at).contains(&other.at)
    };
    let follows_ranges = said.bytes.start > earlier.bytes.start && history.statements.iter().any(is_range);
    // Another gateway takes over a download that has made no progress for three seconds.
    let was_stalled = earlier.delay > 0.0;
    Some(has_failed || was_stalled || has_changed || is_proof || follows_ranges)
}
