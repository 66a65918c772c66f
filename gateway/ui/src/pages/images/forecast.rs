//! Builds the section "Why this answer" of an image's page, which explains what each upstream would do in a pull.

pub use roadstead_api::forecast::{complete_images, is_denied, size, size_and_platforms};
use roadstead_api::{ExplainedUpstream, Explanation, Freshness, Time, Verdict};
use roadstead_proto::time::DAY;

use crate::components::Sign;
use crate::format::{LocalClock, sentence, timestamp};

/// One step in the section "Why this answer" of an image's page.
pub struct Reason {
    pub sign: Sign,
    pub title: String,
    pub text: String,
}

/// Formats a time as `14:02`, `14:02 tomorrow` or `14:02 yesterday`. For any other day, it gives only the date.
pub fn near_time(clock: &LocalClock, time: &Time) -> String {
    let at = timestamp(time);
    match clock.midnight(at) {
        day if day == clock.midnight(clock.now.after(DAY)) => clock.format(at, "%H:%M tomorrow"),
        day if day == clock.midnight(clock.now.before(DAY)) => clock.format(at, "%H:%M yesterday"),
        _ => clock.text(time),
    }
}

/// Explains what a pull of the image would do at each upstream, in the order in which they are asked. The list ends
/// with the upstream that provides the image.
pub fn reasons(explained: &Explanation, clock: &LocalClock) -> Vec<Reason> {
    // There is nothing to list if the registry's own rule refuses the pull: no upstream is asked, and the page's
    // headline already names the rule.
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
