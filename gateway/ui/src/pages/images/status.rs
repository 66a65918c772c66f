//! The badge and the sentence at the top of an image's page. Both come from one explanation, so they cannot disagree
//! with each other or with the table of digests.
//!
//! This module also decides the colour of tags, digests and check results for all pages. Red means that pulls fail.

use roadstead_api::forecast::{
    availability, complete_images, delay_sentence, download_failure, is_denied, is_gone, obstacle, pin_caveat,
    recall_sentence,
};
use roadstead_api::{CheckState, DecisionKind, Eligibility, Explanation, Freshness, TagState, Time};

use super::forecast::near_time;
use crate::components::{Badge, Sign};
use crate::format::{LocalClock, sentence, short_id, timestamp};

/// The sign for a digest in this state. Cooldowns and pins are normal operation, so they are not warnings.
fn sign_of(state: TagState) -> Sign {
    match state {
        TagState::Denied | TagState::Recalled | TagState::FailedCheck => Sign::Bad,
        TagState::WaitingForAcceptance | TagState::WaitingForCheck => Sign::Warn,
        TagState::InCooldown | TagState::Pinned => Sign::Dot,
        TagState::Serving => Sign::Well,
    }
}

/// The sign for a tag that does not serve its newest digest. While pulls get an older one, it is at most a warning.
pub fn withheld_sign(state: TagState, is_served: bool) -> Sign {
    if is_served { sign_of(state).max(Sign::Warn) } else { Sign::Bad }
}

pub fn state_badge(state: TagState) -> Badge {
    Badge::new(sign_of(state), state.label())
}

pub fn decision_badge(kind: DecisionKind) -> Badge {
    match kind {
        DecisionKind::Recalled => state_badge(TagState::Recalled),
        DecisionKind::Released => Badge::new(Sign::Dot, "Released"),
    }
}

/// The sign for the result of a check. A digest that `has_passed` the check before is still served after a failure.
pub fn check_sign(state: CheckState, has_passed: bool) -> Sign {
    match state {
        CheckState::Passed => Sign::Dot,
        CheckState::Failed if !has_passed => Sign::Bad,
        CheckState::Failed | CheckState::Accepted => Sign::Warn,
        CheckState::Waiting | CheckState::Running => Sign::Waiting,
    }
}

/// Says that something is in a state, as in "2 tags in cooldown".
pub fn in_state(subject: &str, state: TagState) -> String {
    format!("{subject} {}", state.label().to_lowercase())
}

/// The digest that pulls get. `None` if they are refused, if the tag is gone, or if the digest is not known yet.
pub fn served(explained: &Explanation) -> Option<&str> {
    permitted(explained).filter(|_| !is_gone(explained))
}

/// Like [`served`], but also the last digest of a tag that is gone, which a pin would serve again.
pub fn permitted(explained: &Explanation) -> Option<&str> {
    let digest = explained.digest.as_deref().filter(|_| !is_denied(explained))?;
    let is_recalled = explained.by_rules.history.iter().any(|seen| seen.digest == digest && seen.is_recalled());
    (!is_recalled).then_some(digest)
}

pub fn badge(explained: &Explanation) -> Badge {
    if is_denied(explained) {
        return Badge::new(Sign::Bad, explained.by_rules.refusal_state.unwrap_or(TagState::Denied).label());
    }
    if explained.by_rules.replaces.is_some() {
        return Badge::new(Sign::Dot, "Replaced");
    }
    if is_gone(explained) {
        return Badge::new(Sign::Bad, "Not found");
    }
    if download_failure(explained).is_some() {
        return Badge::new(Sign::Bad, "Pulls fail");
    }
    if explained.pin().is_some() {
        return state_badge(TagState::Pinned);
    }
    if explained.served_until.is_some() {
        return Badge::new(Sign::Warn, "Deleted at the upstream");
    }
    if let Some(state) = explained.by_rules.history.first().and_then(|newest| obstacle(explained, newest)) {
        return Badge::new(withheld_sign(state, true), in_state("Newest image", state));
    }

    let has_copy = explained.answered_by.is_some() && explained.freshness != Freshness::Expired;
    let first = explained.upstreams.iter().find(|upstream| Some(upstream.id) == explained.asked_first);
    if first.is_some_and(|upstream| upstream.failure.is_some()) {
        return Badge::new(if has_copy { Sign::Warn } else { Sign::Bad }, "Upstream failing");
    }

    let allowed = || explained.upstreams.iter().filter(|upstream| upstream.eligibility == Eligibility::Allowed);
    if has_copy {
        state_badge(TagState::Serving)
    } else if allowed().any(|upstream| upstream.cached) {
        Badge::new(Sign::Dot, "Cached")
    } else if allowed().all(|upstream| upstream.not_here) {
        Badge::new(Sign::Warn, "Not found")
    } else if allowed().any(|upstream| upstream.hidden) {
        Badge::new(Sign::Dot, "Shared upstream")
    } else {
        Badge::new(Sign::Dot, "Not cached")
    }
}

/// Says what pulls get, and why.
pub fn summary(explained: &Explanation, clock: &LocalClock) -> String {
    let by_rules = &explained.by_rules;
    let time = |at: &Time| near_time(clock, at);
    let recall = by_rules
        .recall
        .as_ref()
        .map(|recall| recall_sentence(recall, &format!("on {}", clock.exact_text(timestamp(&recall.at)))));
    let mut sentences = Vec::new();

    if let Some(reason) = &explained.refused {
        sentences.push("Pulls are refused.".to_owned());
        if recall.is_none() || by_rules.refusal_state != Some(TagState::Recalled) {
            sentences.push(sentence(reason));
        }
        sentences.extend(recall);
        return sentences.join(" ");
    }

    if by_rules.replaces.is_some() {
        sentences.push(format!("A rule replaces this image with {}:{}.", explained.name, explained.reference));
    }

    let digest = served(explained).map(short_id);
    if let Some(pin) = explained.pin() {
        let reason = pin.reason.as_ref().map(|reason| format!(": “{reason}”")).unwrap_or_default();
        let digest = short_id(pin.digest.as_deref().unwrap_or_default());
        let cause = if pin.group.is_some() { "the company has pinned the tag" } else { "the tag is pinned" };
        match pin_caveat(explained) {
            Some(caveat) => sentences.extend([sentence(&format!("{cause} to {digest}{reason}.")), caveat]),
            None => sentences.push(format!("Serving {digest} because {cause} to it{reason}.")),
        }
        sentences.extend(recall);
        return sentences.join(" ");
    }

    let causes: Vec<String> = recall.into_iter().chain(delay_sentence(explained, &time)).collect();
    let is_complete = complete_images(explained).next().is_some();
    let first = explained.upstreams.iter().find(|upstream| Some(upstream.id) == explained.asked_first);
    let will_confirm = first.is_some_and(|upstream| upstream.failure.is_none() && !upstream.not_here);
    match digest {
        _ if let Some(failure) = download_failure(explained) => {
            sentences.push(format!("Pulls fail, because {failure}"))
        }
        None if is_complete && is_gone(explained) && by_rules.replaces.is_none() => {
            let (answer, _) = availability(explained, &time);
            sentences.push(format!("Pulls fail, because the tag {answer} Pin it to serve the cached image again."));
        }
        Some(digest) if !causes.is_empty() && explained.served_until.is_none() => {
            sentences.push(format!("Serving {digest}."))
        }
        Some(digest) if is_complete && explained.freshness == Freshness::Fresh => {
            sentences.push(format!("Serving {digest} from the cache."));
        }
        Some(digest) if is_complete && explained.freshness == Freshness::Stale && will_confirm => {
            sentences.push(format!("Serving {digest} from the cache. The next pull checks whether the tag has moved."));
        }
        _ => {
            let (answer, detail) = availability(explained, &time);
            let subject = if by_rules.replaces.is_some() { "The replacement" } else { "The image" };
            sentences.push(format!("{subject} {answer} {detail}"));
        }
    }
    sentences.extend(causes);
    sentences.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_withheld_tag_is_an_error_only_if_its_pulls_fail() {
        for (state, is_served, expected) in [
            (TagState::Recalled, true, Sign::Warn),
            (TagState::WaitingForCheck, true, Sign::Warn),
            (TagState::InCooldown, true, Sign::Dot),
            (TagState::InCooldown, false, Sign::Bad),
        ] {
            assert_eq!(withheld_sign(state, is_served), expected, "{state:?}");
        }
    }
}
