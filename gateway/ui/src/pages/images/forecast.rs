//! Builds the section "Upstreams" of an image's page, which explains what each upstream would do in a pull.

use roadstead_api::forecast::is_partly_cached;
pub use roadstead_api::forecast::{complete_images, is_denied, size, size_and_platforms};
use roadstead_api::{Eligibility, ExplainedUpstream, Explanation, Freshness, Time};
use roadstead_proto::time::DAY;

use crate::components::Sign;
use crate::format::{LocalClock, counted, sentence, timestamp};

/// One step in the section "Upstreams" of an image's page.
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

/// Formats a past time to follow a verb: `just now`, `4 minutes ago`, `at 14:02` or `on 3 November`.
pub fn past_time(clock: &LocalClock, time: &Time) -> String {
    let at = timestamp(time);
    match clock.now.since(at).as_secs() / 60 {
        0 => "just now".to_owned(),
        minutes @ 1..60 => format!("{} ago", counted(minutes, "minute")),
        _ if clock.midnight(at) == clock.midnight(clock.now) => format!("at {}", clock.text(time)),
        _ => format!("on {}", clock.text(time)),
    }
}

/// Explains what a pull of the image would do at each upstream, in the order in which they are asked. The list ends
/// with the upstream that provides the image, and those that the repository's source leaves out. No step is marked as a success, because these steps say nothing about
/// recalls or checks.
pub fn reasons(explained: &Explanation, clock: &LocalClock) -> Vec<Reason> {
    // There is nothing to list if the registry's own rule refuses the pull: no upstream is asked, and the page's
    // summary already names the rule.
    if explained.refused.is_some()
        && explained.upstreams.iter().all(|upstream| upstream.eligibility != Eligibility::Denied)
    {
        return Vec::new();
    }

    let last = explained.upstreams.iter().position(|upstream| Some(upstream.id) == explained.answered_by);
    let mut reasons = Vec::new();
    for (position, upstream) in explained.upstreams.iter().enumerate() {
        if last.is_none_or(|last| position <= last) || upstream.eligibility == Eligibility::NotSource {
            reasons.push(reason(explained, upstream, clock));
        }
    }

    if explained.freshness == Freshness::Fresh {
        let text = match &explained.fresh_until {
            _ if is_partly_cached(&explained.stored_images) => "Has the manifest, but not all layers.".to_owned(),
            _ if explained.by_rules.recall.is_some() && explained.pin().is_none() => {
                "Answers pulls. Because of the recall, the upstream is also asked for a corrected image.".to_owned()
            }
            Some(until) => format!("Answers pulls without contacting the upstream until {}.", near_time(clock, until)),
            None => "Answers pulls without contacting the upstream.".to_owned(),
        };
        reasons.push(Reason { sign: Sign::Dot, title: "Cache".to_owned(), text });
    }

    reasons
}

fn reason(explained: &Explanation, upstream: &ExplainedUpstream, clock: &LocalClock) -> Reason {
    let is_fresh = explained.freshness == Freshness::Fresh;
    let plain = |sign, text: &str| (sign, text.to_owned());
    let (sign, text) = match (upstream.eligibility, &upstream.rule, &upstream.failure) {
        (Eligibility::Denied, Some(deciding), _) => {
            (Sign::No, format!("The filter “{}” denies this image.", deciding.rule))
        }
        (Eligibility::Denied, None, _) => plain(Sign::No, "No filter allows this image."),
        (Eligibility::NotOwner, ..) => {
            plain(Sign::No, "Skipped, because it owns only other names, or another upstream owns this one.")
        }
        (Eligibility::NotSource, ..) => plain(Sign::No, "Skipped, because the repository has another source."),
        (_, _, Some(failure)) if !is_fresh || is_partly_cached(&explained.stored_images) => {
            (Sign::Warn, format!("Requests are failing. {}", sentence(&failure.cause)))
        }
        _ if Some(upstream.id) == explained.answered_by && upstream.not_here => {
            plain(Sign::No, "The cached copy came from this upstream, which no longer serves the tag.")
        }
        _ if Some(upstream.id) == explained.answered_by => {
            let checked =
                explained.checked_at.as_ref().map(|at| format!(" Last revalidated: {}.", near_time(clock, at)));
            (Sign::Dot, format!("The cached copy came from this upstream.{}", checked.unwrap_or_default()))
        }
        _ if upstream.not_here => plain(Sign::No, "Does not have this image."),
        _ if is_fresh => plain(Sign::Dot, "Skipped while the cached copy is fresh."),
        _ if upstream.reserved => plain(Sign::Waiting, "Served this tag before, so later upstreams are skipped."),
        _ if upstream.evicted => plain(Sign::Waiting, "Served this tag before, but the image is no longer cached."),
        _ if Some(upstream.id) == explained.asked_first => {
            plain(Sign::Waiting, "The next pull tries this upstream first.")
        }
        _ => plain(Sign::Waiting, "Tried if no earlier upstream has the image."),
    };

    Reason { sign, title: upstream.name.clone(), text }
}
