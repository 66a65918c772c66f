//! Turns an [`Explanation`] into sentences that say what a pull of the image would get. The web interface and the
//! command `image explain` both show them.
//!
//! The server does not send these sentences, because they contain times, which each client formats in its own time
//! zone.

use roadstead_proto::cache::object::DEFAULT_GROUP;
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::text::{self, account, list, sentence, short_id};

use crate::{
    Cause, CheckState, DigestDecision, Eligibility, ExplainedUpstream, Explanation, Freshness, RepositorySource,
    StoredImage, TagDigest, TagState, Time,
};

/// The images whose blobs are all in the cache. Attestation manifests, which have the platform `unknown/unknown`, are
/// left out.
pub fn complete_images(explained: &Explanation) -> impl Iterator<Item = &StoredImage> {
    explained.stored_images.iter().filter(|image| is_complete(image))
}

fn is_complete(image: &StoredImage) -> bool {
    image.stored_blobs == image.blobs && image.platform.as_deref() != Some("unknown/unknown")
}

/// Returns two texts about the images that are completely cached: their total size, and their platforms. `None` if no
/// image is completely cached. The second text is empty if the image has no multi-platform index.
pub fn size_and_platforms(explained: &Explanation) -> Option<(String, String)> {
    let size = complete_images(explained).map(|image| image.bytes).reduce(u64::saturating_add)?;
    let platforms = complete_images(explained).filter_map(|image| image.platform.as_deref());
    let platforms: Vec<&str> = platforms.map(|name| name.strip_prefix("linux/").unwrap_or(name)).collect();
    Some((text::size(size), list(&platforms)))
}

/// The size and the platforms as one text, such as `46 MB for amd64 and arm64`.
pub fn size(explained: &Explanation) -> Option<String> {
    let (size, platforms) = size_and_platforms(explained)?;
    Some(if platforms.is_empty() { size } else { format!("{size} for {platforms}") })
}

/// Whether a pull of the image is expected to be refused by a rule.
///
/// This is certain if `explained.refused` is set. It is also expected if one upstream's filters deny the image and the
/// other upstreams are unlikely to have it. That is the case if only denying upstreams have delivered the image so far,
/// or if all permitted upstreams have reported it as missing.
pub fn is_denied(explained: &Explanation) -> bool {
    if explained.refused.is_some() {
        return true;
    }

    let Some(denying) = denying_upstream(explained) else { return false };
    let mut allowed = explained.upstreams.iter().filter(|upstream| upstream.eligibility == Eligibility::Allowed);
    has_delivered(denying) || allowed.all(|other| other.not_here)
}

/// Whether pulls fail although a copy is cached, because the upstream no longer has the tag.
pub fn is_gone(explained: &Explanation) -> bool {
    let source = find_upstream(explained, explained.answered_by);
    explained.freshness == Freshness::Expired && source.is_some_and(|source| source.not_here)
}

/// Whether a pull is known to need a download, because no platform of the image is completely cached.
fn needs_download(explained: &Explanation) -> bool {
    let may_have_copy = |upstream: &ExplainedUpstream| {
        upstream.eligibility == Eligibility::Allowed && (upstream.cached || upstream.hidden)
    };
    is_partly_cached(&explained.stored_images)
        || (explained.answered_by.is_none() && !explained.upstreams.iter().any(may_have_copy))
}

/// Whether manifests are cached, but none of them with all its blobs.
pub fn is_partly_cached(images: &[StoredImage]) -> bool {
    !images.is_empty() && !images.iter().any(is_complete)
}

/// Says why pulls fail although the rules allow a known digest. `None` unless it is missing from the cache, and cannot be
/// downloaded.
pub fn download_failure(explained: &Explanation) -> Option<String> {
    let digest = explained.digest.as_deref().filter(|_| needs_download(explained))?;
    let short = short_id(digest);

    let source = find_upstream(explained, explained.asked_first.or(explained.answered_by));
    if let Some(ExplainedUpstream { name, failure: Some(failure), .. }) = source {
        let cached = if is_partly_cached(&explained.stored_images) { "only partly" } else { "not" };
        return Some(format!("{short} is {cached} cached, and “{name}” is failing. {}", sentence(&failure.cause)));
    }

    // A pull whose pinned digest no upstream has is refused in the name of the pin.
    let story = explained.last_failure.as_ref().filter(|_| explained.pin().is_some())?;
    let is_missing = story.cause == Cause::Rule && story.summary.contains(digest);
    is_missing.then(|| format!("{short} is not cached, and the last pull did not find it at any upstream."))
}

/// Says what stands between a pinned tag and its image. `None` if that is cached.
pub fn pin_caveat(explained: &Explanation) -> Option<String> {
    if let Some(failure) = download_failure(explained) {
        return Some(format!("Pulls fail, because {failure}"));
    }
    needs_download(explained).then(|| "That image is not cached, so pulls fail unless an upstream has it.".to_owned())
}

/// The upstream whose rules deny the image, preferably one that has delivered the image before. `None` if a pull would
/// be answered from the cache, or if an upstream that allows the image has delivered it.
fn denying_upstream(explained: &Explanation) -> Option<&ExplainedUpstream> {
    let with = |eligibility| explained.upstreams.iter().filter(move |upstream| upstream.eligibility == eligibility);
    if explained.answered_by.is_some() || with(Eligibility::Allowed).any(has_delivered) {
        return None;
    }

    let source = with(Eligibility::Denied).find(|upstream| has_delivered(upstream));
    source.or_else(|| with(Eligibility::Denied).find(|upstream| upstream.rule.is_some()))
}

fn has_delivered(upstream: &ExplainedUpstream) -> bool {
    upstream.cached || upstream.evicted || upstream.reserved
}

/// Describes the predicted outcome of a pull as a headline and a detailed text. The headline is meant to follow the
/// image's name, as in "alpine:3.20 is not cached." `time` formats a time for the user.
pub fn headline(explained: &Explanation, time: &dyn Fn(&Time) -> String) -> (String, String) {
    if let Some(reason) = &explained.refused {
        return ("may not be pulled.".to_owned(), sentence(reason));
    }

    let by_rules = &explained.by_rules;
    if by_rules.replaces.is_some() {
        let replacement = format!("{}:{}", explained.name, explained.reference);
        let (answer, detail) = availability(explained, time);
        return (format!("is replaced by {replacement}."), format!("That image {answer} {detail}"));
    }

    if let Some(pin) = explained.pin() {
        let digest = short_id(pin.digest.as_deref().unwrap_or_default());
        let by = pin.group.as_ref().map(|group| format!(" by group `{group}`")).unwrap_or_default();
        let detail: Vec<_> = pin.reason.as_deref().map(sentence).into_iter().chain(pin_caveat(explained)).collect();
        return (format!("is pinned to {digest}{by}."), detail.join(" "));
    }

    let (answer, mut detail) = availability(explained, time);
    let recall = by_rules.recall.as_ref().map(|recall| recall_sentence(recall, &format!("at {}", time(&recall.at))));
    for reason in recall.into_iter().chain(delay_sentence(explained, time)) {
        detail.push(' ');
        detail.push_str(&reason);
    }

    (answer, detail)
}

/// What keeps a digest of the tag's history from being served. `None` if nothing does.
pub fn obstacle(explained: &Explanation, seen: &TagDigest) -> Option<TagState> {
    if seen.is_recalled() {
        return Some(TagState::Recalled);
    }
    if seen.awaits_acceptance {
        return Some(TagState::WaitingForAcceptance);
    }

    let Some(check) = &seen.missing_check else { return seen.cooldown_until.as_ref().map(|_| TagState::InCooldown) };
    let result = explained.by_rules.checks.iter().find(|result| result.digest == seen.digest && result.check == *check);
    let has_failed = result.is_some_and(|result| result.state == CheckState::Failed);
    Some(if has_failed { TagState::FailedCheck } else { TagState::WaitingForCheck })
}

/// Whether a hold, check or cooldown of the company keeps a digest from the tag, so that no other group can release it.
pub fn has_inherited_obstacle(explained: &Explanation, seen: &TagDigest) -> bool {
    match (obstacle(explained, seen), &seen.missing_check) {
        (Some(TagState::WaitingForAcceptance), _) => explained.by_rules.is_held_for_all_groups,
        (Some(TagState::InCooldown), _) => {
            explained.by_rules.selected_by.as_ref().is_some_and(|by| by.rule.group.is_some())
        }
        (_, check) => check.iter().any(|check| check.parse::<CheckName>().is_ok_and(|check| check.is_inherited())),
    }
}

/// Says who recalled a digest, when and why. `when` is a phrase such as `4 minutes ago`.
pub fn recall_sentence(recall: &DigestDecision, when: &str) -> String {
    let digest = short_id(&recall.digest);
    let by = match &recall.cause {
        Some(index) => format!("together with {}", short_id(index)),
        None => format!("by {}", account(&recall.author)),
    };
    let reason = recall.reason.as_ref().map(|reason| format!(": “{reason}”")).unwrap_or_default();
    format!("{digest} was recalled {by} {when}{reason}.")
}

/// Says what the newest digest of the tag is waiting for. `None` if nothing delays it.
pub fn delay_sentence(explained: &Explanation, time: &dyn Fn(&Time) -> String) -> Option<String> {
    let newest = explained.by_rules.history.first()?;
    let check = newest.missing_check.as_deref().unwrap_or_default();
    let state = obstacle(explained, newest)?;
    let is_inherited = has_inherited_obstacle(explained, newest);

    let delay = match state {
        TagState::WaitingForAcceptance if is_inherited => "waits until the repository is accepted".to_owned(),
        TagState::WaitingForAcceptance => "waits until a maintainer accepts the repository".to_owned(),
        TagState::FailedCheck => format!("failed the check “{check}”"),
        TagState::WaitingForCheck => format!("is waiting for the check “{check}”"),
        TagState::InCooldown => format!("is in cooldown until {}", time(newest.cooldown_until.as_ref()?)),
        _ => return None,
    };
    let mut text = format!("The newest image, {}, {delay}.", short_id(&newest.digest));
    if is_inherited {
        text += &format!(" Group `{DEFAULT_GROUP}` requires this, so only an admin can lift it.");
    }
    Some(text)
}

/// Like [`headline`], but only about the cache and the upstreams. It leaves out the rules of the group.
pub fn availability(explained: &Explanation, time: &dyn Fn(&Time) -> String) -> (String, String) {
    if let Some(failure) = download_failure(explained) {
        return ("cannot be pulled.".to_owned(), failure);
    }

    let Some(source) = find_upstream(explained, explained.answered_by) else { return without_copy(explained, time) };
    let from = match size(explained) {
        Some(size) => format!("{size}, from “{}”.", source.name),
        None => format!("It was downloaded from “{}”.", source.name),
    };

    let is_partial = is_partly_cached(&explained.stored_images);
    let grace = match &explained.served_until {
        Some(until) => format!(" Pulls get the cached copy until {}, and fail after that.", time(until)),
        None => " Pulls get the cached copy for up to a day.".to_owned(),
    };
    let failing = find_upstream(explained, explained.asked_first).filter(|first| first.failure.is_some());
    let (answer, consequence) = match (explained.freshness, failing, &explained.fresh_until) {
        _ if is_gone(explained) => (
            format!("is no longer available at “{}”.", source.name),
            " Pulls fail, but may get the cached copy while that upstream is down.",
        ),
        (Freshness::Expired, Some(first), _) => {
            (format!("has expired, and “{}” is failing.", first.name), " The cached copy is too old to be served.")
        }
        (Freshness::Stale, Some(first), _) => (
            format!("is cached, but “{}” is failing.", first.name),
            " Pulls get the cached copy, which may be out of date.",
        ),
        (Freshness::Stale, ..) if source.not_here => {
            (format!("is cached, but “{}” no longer serves it.", source.name), grace.as_str())
        }
        _ if is_partial => ("is partly cached.".to_owned(), " The next pull will download the missing layers."),
        (Freshness::Fresh, _, Some(until)) => (format!("is cached, and its TTL lasts until {}.", time(until)), ""),
        (Freshness::Fresh, _, None) => ("is cached and does not expire.".to_owned(), ""),
        (Freshness::Stale, ..) => (
            "is cached, and the next pull will revalidate it.".to_owned(),
            " If the upstream is unavailable, the cached copy is served.",
        ),
        _ => (
            "is cached, but has expired.".to_owned(),
            " It is served only if the upstream confirms that it is still current.",
        ),
    };

    (answer, from + consequence)
}

fn without_copy(explained: &Explanation, time: &dyn Fn(&Time) -> String) -> (String, String) {
    let allowed = || explained.upstreams.iter().filter(|upstream| upstream.eligibility == Eligibility::Allowed);
    let pair = |answer: &str, detail: &str| (answer.to_owned(), detail.to_owned());

    if explained.creates_upstream {
        return pair("is not cached.", "If its host is public and serves it, the next pull will create an upstream.");
    }

    if allowed().next().is_none() {
        if let Some(RepositorySource { repository, host, is_private: true, .. }) = &explained.source {
            let detail = format!(
                "This private name comes from {host}, which the registry no longer asks for it. Restore that upstream, \
                 or run `roadstead image forget-source {repository}`."
            );
            return ("cannot be pulled.".to_owned(), detail);
        }
        return pair("cannot be pulled.", "No upstream in this registry serves this name.");
    }

    if allowed().all(|upstream| upstream.not_here) {
        let Some(denying) = explained.upstreams.iter().find(|upstream| upstream.eligibility == Eligibility::Denied)
        else {
            return pair("was not found at any upstream.", "Check the name and the tag.");
        };
        let answer = format!("is denied by a filter of “{}”, and no other upstream has it.", denying.name);
        return (answer, reason_of(denying).unwrap_or_default());
    }

    if let Some(denying) = denying_upstream(explained) {
        let reason = reason_of(denying).map(|reason| reason + " ").unwrap_or_default();
        let detail = format!("{reason}Pulls fail unless another upstream has an image with this name.");
        return (format!("is denied by a filter of “{}”.", denying.name), detail);
    }

    if let Some(first) = find_upstream(explained, explained.asked_first) {
        if allowed().any(|upstream| upstream.cached) {
            let detail = "Pulls get the image from the first upstream that has it.".to_owned();
            return (format!("is cached, but “{}” is tried first.", first.name), detail);
        }
        if let Some(failure) = &first.failure {
            return (format!("is not cached, and “{}” is failing.", first.name), sentence(&failure.cause));
        }
    }

    if explained.last_failure.as_ref().is_some_and(|story| story.cause == Cause::NotFound) {
        return pair("is not cached, and the last pull did not find it.", "Check the name and the tag.");
    }

    if allowed().any(|upstream| upstream.hidden) {
        return pair(
            "may come from another group’s upstream.",
            "Its cache status appears about a minute after a client in your group pulls it.",
        );
    }

    if let Some(deletion) = &explained.deletion {
        let at = Time::parse(&deletion.at).map(|at| time(&at.into())).unwrap_or_default();
        let detail = format!("Deleted by {} ({at}). The next pull will download it again.", account(&deletion.by));
        return ("was deleted from the cache.".to_owned(), detail);
    }

    pair("is not cached.", "The next pull will download it from the first upstream that has it.")
}

fn find_upstream(explained: &Explanation, id: Option<u64>) -> Option<&ExplainedUpstream> {
    explained.upstreams.iter().find(|upstream| Some(upstream.id) == id)
}

fn reason_of(denying: &ExplainedUpstream) -> Option<String> {
    denying.rule.as_ref()?.rule.reason.as_deref().map(sentence)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn explained(changes: &Value, of_upstream: &Value) -> Explanation {
        let mut explained = json!({
            "registry_id": 1, "image": "a:1", "repository": "a", "name": "docker.io/library/a", "reference": "1",
            "freshness": "absent", "history": [], "checks": [], "required_checks": [],
            "asked_first": 1, "stored": false, "needs_token": true, "stored_elsewhere": false, "stored_images": [], "steps": [],
            "upstreams": [{
                "id": 1, "name": "hub", "url": "", "position": 1, "eligibility": "allowed", "cached": false, "not_here": false,
                "reserved": false, "evicted": false, "hidden": false,
            }],
        });
        explained.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        explained["upstreams"][0].as_object_mut().unwrap().extend(of_upstream.as_object().unwrap().clone());
        serde_json::from_value(explained).unwrap()
    }

    #[test]
    fn the_headline_says_what_a_pull_would_get() {
        let failure = json!({ "at": "2030-01-02T08:00:00Z", "gateway": "", "cause": "", "refuses_credentials": true, "renewal_failed": false });
        let fresh = json!({ "answered_by": 1, "freshness": "fresh", "fresh_until": "2030-01-03T08:02:00Z" });
        let stale = json!({ "answered_by": 1, "freshness": "stale" });
        let expired = json!({ "answered_by": 1, "freshness": "expired" });
        let partial = json!({ "answered_by": 1, "freshness": "fresh", "stored_images": [{ "blobs": 2, "stored_blobs": 1, "bytes": 0 }] });

        for (changes, of_upstream, expected) in [
            (json!({}), json!({}), "is not cached."),
            (json!({}), json!({ "not_here": true }), "was not found at any upstream."),
            (json!({}), json!({ "failure": failure }), "is not cached, and “hub” is failing."),
            (json!({ "refused": "a rule" }), json!({ "eligibility": "denied" }), "may not be pulled."),
            (fresh, json!({}), "is cached, and its TTL lasts until 08:02."),
            (partial, json!({}), "is partly cached."),
            (stale.clone(), json!({}), "is cached, and the next pull will revalidate it."),
            (stale.clone(), json!({ "not_here": true }), "is cached, but “hub” no longer serves it."),
            (expired, json!({ "not_here": true }), "is no longer available at “hub”."),
            (stale, json!({ "failure": failure }), "is cached, but “hub” is failing."),
        ] {
            assert_eq!(
                headline(&explained(&changes, &of_upstream), &|time| time.as_str()[11..16].to_owned()).0,
                expected
            );
        }
    }
}
