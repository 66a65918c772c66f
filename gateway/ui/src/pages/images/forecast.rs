//! What a pull of an image would get, in words.

use roadstead_api::{Cause, Effect, ExplainedUpstream, Explanation, Freshness, StoredImage, Time, Verdict};

use crate::components::Sign;
use crate::format::{DAY, LocalClock, account, bytes, list, sentence, short_id, timestamp};

/// A step of "Why this answer".
pub struct Reason {
    pub sign: Sign,
    pub title: String,
    pub text: String,
}

/// `14:02`, `14:02 tomorrow`, `14:02 yesterday`, or the day.
pub fn near_time(clock: &LocalClock, time: &Time) -> String {
    let at = timestamp(time);
    match clock.midnight(at) {
        day if day == clock.midnight(clock.now.after(DAY)) => clock.format(at, "%H:%M tomorrow"),
        day if day == clock.midnight(clock.now.before(DAY)) => clock.format(at, "%H:%M yesterday"),
        _ => clock.text(time),
    }
}

/// The images of which all layers are stored. Attestations are no images.
pub fn complete_images(explained: &Explanation) -> impl Iterator<Item = &StoredImage> {
    let images = explained.stored_images.iter().filter(|image| image.stored_blobs == image.blobs);
    images.filter(|image| image.platform.as_deref() != Some("unknown/unknown"))
}

/// The size and the platforms of the images that are stored completely; `None` without any. Only an index names platforms.
pub fn size_and_platforms(explained: &Explanation) -> Option<(String, String)> {
    let size = complete_images(explained).map(|image| image.bytes).reduce(u64::saturating_add)?;
    let platforms = complete_images(explained).filter_map(|image| image.platform.as_deref());
    let platforms: Vec<&str> = platforms.map(|name| name.strip_prefix("linux/").unwrap_or(name)).collect();
    Some((bytes(size), list(&platforms)))
}

/// The same as `46 MB for amd64 and arm64`.
pub fn size(explained: &Explanation) -> Option<String> {
    let (size, platforms) = size_and_platforms(explained)?;
    Some(if platforms.is_empty() { size } else { format!("{size} for {platforms}") })
}

/// Whether rules are expected to refuse a pull: at all upstreams, or at the only one that is known or left to have the image.
pub fn is_denied(explained: &Explanation) -> bool {
    let mut allowed = explained.upstreams.iter().filter(|upstream| upstream.verdict == Verdict::Allowed);
    explained.refused.is_some()
        || denying(explained).is_some_and(|upstream| has_delivered(upstream) || allowed.all(|other| other.not_here))
}

/// The upstream that denies the image by a rule or after it has delivered it, unless an allowed upstream has delivered it too.
fn denying(explained: &Explanation) -> Option<&ExplainedUpstream> {
    let with = |verdict| explained.upstreams.iter().filter(move |upstream| upstream.verdict == verdict);
    if explained.answered_by.is_some() || with(Verdict::Allowed).any(has_delivered) {
        return None;
    }
    let source = with(Verdict::Denied).find(|upstream| has_delivered(upstream));
    source.or_else(|| with(Verdict::Denied).find(|upstream| upstream.rule.is_some()))
}

fn has_delivered(upstream: &ExplainedUpstream) -> bool {
    upstream.cached || upstream.evicted || upstream.reserved
}

/// The headline after the name of the image, and the line below it.
pub fn headline(explained: &Explanation, clock: &LocalClock) -> (String, String) {
    if let Some(reason) = &explained.refused {
        return ("may not be pulled.".to_owned(), sentence(reason));
    }
    let by_rules = &explained.by_rules;
    if by_rules.replaces.is_some() {
        let replacement = format!("{}:{}", explained.repository, explained.reference);
        let (answer, detail) = availability(explained, clock);
        return (format!("is replaced by {replacement}."), format!("That image {answer} {detail}"));
    }
    if let Some(pin) = by_rules.selected_by.as_ref().map(|one| &one.rule).filter(|rule| rule.effect == Effect::Pin) {
        let digest = short_id(pin.digest.as_deref().unwrap_or_default());
        return (format!("is pinned to {digest}."), pin.reason.as_deref().map(sentence).unwrap_or_default());
    }
    let (answer, detail) = availability(explained, clock);
    let held = by_rules.history.first().and_then(|newest| newest.held_until.as_ref());
    let held = held.map(|until| format!(" A newer image is held until {}.", near_time(clock, until)));
    (answer, detail + &held.unwrap_or_default())
}

fn availability(explained: &Explanation, clock: &LocalClock) -> (String, String) {
    let Some(source) = upstream(explained, explained.answered_by) else { return without_copy(explained, clock) };
    let from = match size(explained) {
        Some(size) => format!("{size}, from “{}”.", source.name),
        None => format!("It comes from “{}”.", source.name),
    };
    let is_partial = !explained.stored_images.is_empty() && complete_images(explained).next().is_none();
    let failing = upstream(explained, explained.asked_first).filter(|first| first.failure.is_some());
    let (answer, consequence) = match (explained.freshness, failing, &explained.fresh_until) {
        (Freshness::Expired, Some(first), _) => {
            (format!("has expired, and “{}” fails.", first.name), " The copy is too old to be served.")
        }
        (Freshness::Stale, Some(first), _) => {
            (format!("is cached, but “{}” fails.", first.name), " Pulls get the cached copy, which may be out of date.")
        }
        _ if is_partial => ("is partly cached.".to_owned(), " A pull downloads the missing layers."),
        (Freshness::Fresh, _, Some(until)) => (format!("is cached and fresh until {}.", near_time(clock, until)), ""),
        (Freshness::Fresh, _, None) => ("is cached, and stays fresh.".to_owned(), ""),
        (Freshness::Stale, ..) => {
            ("is cached, and the next pull checks it.".to_owned(), " If the upstream fails, pulls get this copy.")
        }
        _ => ("is cached, but has expired.".to_owned(), " It is served only if the upstream confirms it."),
    };
    (answer, from + consequence)
}

fn without_copy(explained: &Explanation, clock: &LocalClock) -> (String, String) {
    let allowed = || explained.upstreams.iter().filter(|upstream| upstream.verdict == Verdict::Allowed);
    let pair = |answer: &str, detail: &str| (answer.to_owned(), detail.to_owned());
    match (upstream(explained, explained.asked_first), &explained.deletion) {
        _ if allowed().next().is_none() => pair("cannot be pulled.", "The registry has no upstream for it."),
        _ if allowed().all(|upstream| upstream.not_here) => {
            match explained.upstreams.iter().find(|upstream| upstream.verdict == Verdict::Denied) {
                Some(denying) => (
                    format!("is denied at “{}”, and no other upstream has it.", denying.name),
                    denying
                        .rule
                        .as_ref()
                        .and_then(|deciding| deciding.rule.reason.as_deref())
                        .map(sentence)
                        .unwrap_or_default(),
                ),
                None => pair("was not found at any upstream.", "Check the name and the tag."),
            }
        }
        _ if let Some(denying) = denying(explained) => {
            let reason = denying.rule.as_ref().and_then(|deciding| deciding.rule.reason.as_deref());
            let reason = reason.map(|reason| sentence(reason) + " ").unwrap_or_default();
            (
                format!("is denied at “{}”.", denying.name),
                format!("{reason}A pull fails unless another upstream has an image of this name."),
            )
        }
        (Some(first), _) if allowed().any(|upstream| upstream.cached) => (
            format!("is cached, but “{}” is asked first.", first.name),
            "The first upstream that has the image decides what a pull gets.".to_owned(),
        ),
        (Some(ExplainedUpstream { name, failure: Some(failure), .. }), _) => {
            (format!("is not cached, and “{name}” fails."), sentence(&failure.cause))
        }
        _ if explained.last_failure.as_ref().is_some_and(|story| story.cause == Cause::NotFound) => {
            pair("is not cached, and a pull did not find it.", "Check the name and the tag.")
        }
        _ if allowed().any(|upstream| upstream.hidden) => pair(
            "may come from an upstream of another group.",
            "Whether it is cached there is shown about a minute after a client of your group has pulled it.",
        ),
        (_, Some(deletion)) => {
            let at = Time::parse(&deletion.at).map(|at| near_time(clock, &at.into())).unwrap_or_default();
            pair(
                "is not cached.",
                &format!("It was purged at {at} by {}. The next pull downloads it again.", account(&deletion.by)),
            )
        }
        _ => pair("is not cached.", "A pull downloads it from the first upstream that has it, if any does."),
    }
}

fn upstream(explained: &Explanation, id: Option<u64>) -> Option<&ExplainedUpstream> {
    explained.upstreams.iter().find(|upstream| Some(upstream.id) == id)
}

/// The upstreams in order, up to the one whose copy is served.
pub fn reasons(explained: &Explanation, clock: &LocalClock) -> Vec<Reason> {
    // The headline names a rule of the registry. No upstream has a part in that.
    if explained.refused.is_some() && explained.upstreams.iter().all(|upstream| upstream.verdict != Verdict::Denied) {
        return Vec::new();
    }
    let last = explained.upstreams.iter().position(|upstream| Some(upstream.id) == explained.answered_by);
    let upstreams = explained.upstreams.iter().take(last.map_or(usize::MAX, |last| last + 1));
    let mut reasons: Vec<Reason> = upstreams.map(|upstream| reason(explained, upstream, clock)).collect();
    if explained.freshness == Freshness::Fresh {
        let text = match &explained.fresh_until {
            Some(until) => format!("Pulls do not wait for the upstream before {}.", near_time(clock, until)),
            None => "Pulls do not wait for the upstream.".to_owned(),
        };
        reasons.push(Reason { sign: Sign::Well, title: "From the cache".to_owned(), text });
    }
    reasons
}

fn reason(explained: &Explanation, upstream: &ExplainedUpstream, clock: &LocalClock) -> Reason {
    let is_fresh = explained.freshness == Freshness::Fresh;
    let plain = |sign, text: &str| (sign, text.to_owned());
    let (sign, text) = match (upstream.verdict, &upstream.rule, &upstream.failure) {
        (Verdict::Denied, Some(deciding), _) => (Sign::No, format!("denies it by the rule “{}”.", deciding.rule)),
        (Verdict::Denied, None, _) => plain(Sign::No, "has no rule that allows it."),
        (Verdict::NotOwner, ..) => {
            plain(Sign::No, "is not asked: it owns other names, or another upstream owns this one.")
        }
        (_, _, Some(failure)) if !is_fresh => (Sign::Warn, format!("fails. {}", sentence(&failure.cause))),
        _ if Some(upstream.id) == explained.answered_by => {
            let checked = explained.checked_at.as_ref().map(|at| format!(" Last confirmed: {}.", near_time(clock, at)));
            (Sign::Well, format!("has it, and no rule forbids it.{}", checked.unwrap_or_default()))
        }
        _ if upstream.not_here => plain(Sign::No, "has no such image."),
        _ if is_fresh => plain(Sign::Dot, "is not asked while the copy is fresh."),
        _ if upstream.reserved => plain(Sign::Waiting, "delivered the tag before, so no later upstream is asked."),
        _ if upstream.evicted => plain(Sign::Waiting, "delivered the tag before. The image is no longer stored."),
        _ if Some(upstream.id) == explained.asked_first => plain(Sign::Waiting, "is asked first."),
        _ => plain(Sign::Waiting, "is asked if no upstream before it has the image."),
    };
    Reason { sign, title: upstream.name.clone(), text }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn explained(changes: &Value, of_upstream: &Value) -> Explanation {
        let mut explained = json!({
            "registry_id": 1, "image": "a:1", "repository": "a", "reference": "1", "freshness": "absent",
            "asked_first": 1, "stored": false, "needs_token": true, "stored_elsewhere": false, "stored_images": [], "steps": [],
            "upstreams": [{
                "id": 1, "name": "hub", "url": "", "position": 1, "verdict": "allowed", "cached": false, "not_here": false,
                "reserved": false, "evicted": false, "hidden": false,
            }],
        });
        explained.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        explained["upstreams"][0].as_object_mut().unwrap().extend(of_upstream.as_object().unwrap().clone());
        serde_json::from_value(explained).unwrap()
    }

    #[test]
    fn the_headline_says_what_a_pull_would_get() {
        let clock = LocalClock::new(Time::parse("2030-01-02T09:00:00Z").unwrap(), 0);
        let failure = json!({ "at": "2030-01-02T08:00:00Z", "gateway": "", "cause": "", "refuses_credentials": true });
        let fresh = json!({ "answered_by": 1, "freshness": "fresh", "fresh_until": "2030-01-03T08:02:00Z" });
        let stale = json!({ "answered_by": 1, "freshness": "stale" });
        let partial = json!({ "answered_by": 1, "freshness": "fresh", "stored_images": [{ "blobs": 2, "stored_blobs": 1, "bytes": 0 }] });
        for (changes, of_upstream, expected) in [
            (json!({}), json!({}), "is not cached."),
            (json!({}), json!({ "not_here": true }), "was not found at any upstream."),
            (json!({}), json!({ "failure": failure }), "is not cached, and “hub” fails."),
            (json!({ "refused": "a rule" }), json!({ "verdict": "denied" }), "may not be pulled."),
            (fresh, json!({}), "is cached and fresh until 08:02 tomorrow."),
            (partial, json!({}), "is partly cached."),
            (stale.clone(), json!({}), "is cached, and the next pull checks it."),
            (stale, json!({ "failure": failure }), "is cached, but “hub” fails."),
        ] {
            assert_eq!(headline(&explained(&changes, &of_upstream), &clock).0, expected);
        }
    }
}
