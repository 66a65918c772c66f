//! Decides what a pull of a tag gets. [`decide`] is a pure function of the plan, of what each upstream has answered, and
//! of the time. [`tag`](super::tag) calls it in a loop, and sends the requests that it asks for.
//!
//! A stored image is served unconfirmed only if the upstream has failed for this pull, or has not answered it in time.

use std::time::Duration;

use roadstead_access::authorization::Standing;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_proto::configuration::upstream::{OnError, UpstreamSettings};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::time::Timestamp;
use roadstead_upstream::error::MissKind;

use super::freshness::Stored;
use crate::fetch::error::FetchError;

/// One upstream of a plan, and what is known about the tag there.
#[derive(Debug, Clone)]
pub(super) struct Step<'a> {
    pub(super) settings: &'a UpstreamSettings,
    pub(super) standing: Standing,
    pub(super) stored: Stored,
    /// When the upstream last answered for the stored tag.
    pub(super) checked_at: Option<Timestamp>,
    /// Whether the registry has served the tag from this upstream.
    pub(super) was_served: bool,
    /// Whether it did so before the name's source was forgotten. The tag may then have moved to a later upstream.
    pub(super) is_forgotten: bool,
    /// Whether the registry has served the tag from a later upstream, because this one lacked it.
    pub(super) was_passed: bool,
    /// When that last happened, unless the registry or this upstream's answer has changed since.
    pub(super) passed_at: Option<Timestamp>,
    /// What the upstream has answered for this pull.
    pub(super) reply: Option<Reply>,
}

#[derive(Debug, Clone)]
pub(super) enum Reply {
    Found(CacheStatus),
    /// The tag names another image than the stored one, whose manifest has not arrived yet.
    Moved,
    Missed(MissKind),
    /// Also if the pull has stopped waiting.
    Failed(FetchError),
}

#[derive(Debug, Clone)]
pub(super) enum Decision {
    Serve { position: usize, status: CacheStatus },
    Ask { position: usize, wait: Wait },
    Fail { position: usize, error: FetchError },
}

/// How long a pull waits for an upstream. The request goes on in any case, and its answer is stored. Unless
/// the wait is `Full`, an upstream that is failing gets only a second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// Long enough for a request and its repeats. The pull can do without the answer.
    Brief,
    /// Half of the time that a client has, so that the next upstream or the image of a deleted tag gets the rest.
    Half,
    Full,
}

/// The reason in `Cache-Status` for a tag that is served although its upstream denies access to the repository.
const UNAUTHORIZED: &str = "unauthorized";

impl Step<'_> {
    fn is_asked(&self) -> bool {
        self.standing != Standing::Former || self.was_served
    }

    /// Whether the tag is expected further down, so that a fault of this upstream does not matter.
    fn is_dispensable(&self) -> bool {
        self.standing == Standing::Challenger || (self.was_passed && self.stored.is_nothing())
    }

    /// Whether the tag is expected at this upstream, unless an earlier one has it.
    pub(super) fn is_expected(&self) -> bool {
        self.is_asked() && !self.is_dispensable()
    }

    /// Whether the operator says that the next upstream has the same images.
    fn is_mirror(&self) -> bool {
        self.settings.on_error == OnError::Next
    }

    /// Whether the next upstream is preferred to the stored image. A mirror that never recovers would otherwise freeze it.
    fn yields_to_next(&self) -> bool {
        self.is_mirror()
            && matches!(self.stored, Stored::Image { is_recent: false } | Stored::Gone { is_recent: false, .. })
    }
}

fn asked<'s, 'a>(steps: &'s [Step<'a>]) -> impl Iterator<Item = (usize, &'s Step<'a>)> {
    steps.iter().enumerate().filter(|(_, step)| step.is_asked())
}

fn unconfirmed(position: usize, reason: &'static str) -> Decision {
    Decision::Serve { position, status: CacheStatus::Stale { reason, by: Duration::ZERO } }
}

/// The next thing to do for the tag of an image. `digest_at` gives the image that is stored for a step.
pub(super) fn decide(steps: &[Step<'_>], digest_at: impl Fn(usize) -> Option<Digest>, now: Timestamp) -> Decision {
    if let Some(position) = fresh(steps, now) {
        return Decision::Serve { position, status: CacheStatus::Hit };
    }

    // The fault of a mirror. It counts unless a later upstream has the tag.
    let mut skipped = None;
    for (position, step) in asked(steps) {
        let has_next = steps[position + 1..].iter().any(Step::is_asked);
        let hit = Decision::Serve { position, status: CacheStatus::Hit };

        match (&step.reply, step.stored) {
            (None, Stored::Pinned) => return hit,
            (None, Stored::Fresh) if !is_outranked(steps, position) => return hit,
            (None, _) => return Decision::Ask { position, wait: wait_for(steps, position, has_next) },
            (Some(Reply::Moved), _) => return Decision::Ask { position, wait: Wait::Full },
            (Some(Reply::Found(status)), _) => return Decision::Serve { position, status: *status },

            (Some(_), _) if step.standing == Standing::Challenger => {}
            (Some(Reply::Missed(_)), Stored::Nothing | Stored::Missing) => {}
            (Some(Reply::Missed(_)), _) if step.is_forgotten && has_next => {}
            (Some(Reply::Failed(error)), _) if step.is_forgotten && has_next && error.is_lasting_rejection() => {}
            (Some(Reply::Missed(kind)), stored) if kind.is_rejection() && stored.is_usable() => {
                return unconfirmed(position, UNAUTHORIZED);
            }
            (Some(Reply::Missed(_)), Stored::Gone { is_served: true, .. }) => {
                return unconfirmed(position, CacheStatus::NOT_FOUND);
            }
            // A later request has found the tag again.
            (Some(Reply::Missed(_)), Stored::Fresh) => return hit,
            // The search ends at an upstream that has served the tag, so that no later one can take it over.
            (Some(Reply::Missed(_)), stored) => {
                let upstream = step.settings.name.clone();
                let error = match digest_at(position) {
                    Some(digest) => FetchError::Deleted { upstream, digest: Box::new(digest) },
                    None if !has_next => FetchError::NotFound,
                    None if stored == Stored::Unread => FetchError::Unconfirmed { upstream },
                    None => FetchError::Withdrawn { upstream },
                };
                let (position, error) = skipped.unwrap_or((position, error));
                return despite(steps, position, error);
            }

            (Some(Reply::Failed(error)), stored)
                if error.is_outage() && stored.is_usable() && !step.yields_to_next() =>
            {
                return unconfirmed(position, error.reason());
            }
            (Some(Reply::Failed(error)), _) if error.is_outage() && step.is_dispensable() && has_next => {}
            (Some(Reply::Failed(error)), _) if error.is_fault() && step.is_mirror() => {
                skipped.get_or_insert_with(|| (position, error.clone()));
            }
            (Some(Reply::Failed(error)), _) => return despite(steps, position, error.clone()),
        }
    }

    let (position, error) = skipped.unwrap_or((steps.len().saturating_sub(1), FetchError::NotFound));
    despite(steps, position, error)
}

/// The step that serves the tag without any request. Its TTL also covers the earlier upstreams' "not here".
pub(super) fn fresh(steps: &[Step<'_>], now: Timestamp) -> Option<usize> {
    if steps.iter().any(|step| step.reply.is_some()) {
        return None;
    }

    let mut oldest = Duration::ZERO;
    for (position, step) in asked(steps) {
        let ttl = step.settings.ttl;
        match (step.passed_at, step.stored) {
            (_, Stored::Pinned) => return Some(position),
            (Some(passed_at), _) => oldest = oldest.max(now.age_of(passed_at)?),
            (None, Stored::Fresh) => return (oldest < ttl || ttl.is_zero()).then_some(position),
            (None, _) => return None,
        }
    }
    None
}

/// Whether a mirror that fails now has confirmed the tag more recently than the upstream at `position`.
fn is_outranked(steps: &[Step<'_>], position: usize) -> bool {
    let mut earlier = steps[..position].iter().filter(|step| step.standing == Standing::InOrder);
    earlier.any(|step| step.checked_at > steps[position].checked_at)
}

fn wait_for(steps: &[Step<'_>], position: usize, has_next: bool) -> Wait {
    let step = &steps[position];
    // A deleted tag comes back only if its upstream fails, and not if that is merely slow to repeat its answer.
    let stored = stored_image(steps);
    let has_image = stored.is_some_and(|at| !matches!(steps[at].stored, Stored::Gone { is_served: false, .. }));

    if has_image || (step.is_dispensable() && has_next) {
        Wait::Brief
    } else if stored == Some(position) || (step.is_mirror() && has_next) {
        Wait::Half
    } else {
        Wait::Full
    }
}

/// Ends a lookup in which the upstream at `position` has led to `error`.
fn despite(steps: &[Step<'_>], position: usize, error: FetchError) -> Decision {
    match stored_image(steps) {
        Some(stored) if error.is_outage() => unconfirmed(stored, error.reason()),
        _ => Decision::Fail { position, error },
    }
}

/// The step whose image a pull gets in an outage: that of the first upstream that has had the tag.
pub(super) fn stored_image(steps: &[Step<'_>]) -> Option<usize> {
    let mut found: Option<usize> = None;
    for (position, step) in asked(steps).filter(|(_, step)| step.standing != Standing::Challenger) {
        if step.stored.is_usable() && !step.yields_to_next() {
            found = Some(position);
            break;
        }
        if step.stored.is_usable() && found.is_none_or(|other| steps[other].checked_at < step.checked_at) {
            found = Some(position);
        }
        if !step.stored.is_nothing() && !step.is_mirror() {
            break;
        }
    }

    // Any client can make an upstream cache a name, by naming its host. Such a copy must not stand in for the image of an
    // earlier upstream that cannot be asked.
    let is_passed = |step: &Step<'_>| {
        let lacks_it = matches!(step.reply, Some(Reply::Missed(_))) && step.stored != Stored::Unread;
        !step.is_asked() || step.is_dispensable() || step.is_mirror() || lacks_it
    };
    found.filter(|&position| steps[position].was_served || steps[..position].iter().all(is_passed))
}

/// Like [`decide`], for the tag of a signature or of a list of referrers. Its name contains the image's digest, so it cannot
/// be taken over. In an outage the last answer is repeated, even if that was "not found", and otherwise the pull fails. An
/// outage therefore cannot make an image look unsigned.
pub(super) fn decide_signature(steps: &[Step<'_>]) -> Decision {
    let last_answer = |position, error: FetchError| {
        let stored = steps.iter().position(|step| step.stored.is_usable());
        match stored {
            Some(stored) if error.is_outage() => unconfirmed(stored, error.reason()),
            None if error.is_outage() && steps.iter().any(|step| step.stored == Stored::Missing) => {
                Decision::Fail { position, error: FetchError::NotFound }
            }
            _ => Decision::Fail { position, error },
        }
    };
    let has_answer = steps.iter().any(|step| step.stored.is_usable() || step.stored == Stored::Missing);

    let mut skipped = None;
    for (position, step) in asked(steps) {
        let is_challenger = step.standing == Standing::Challenger;
        match (&step.reply, step.stored) {
            (None, Stored::Fresh) => return Decision::Serve { position, status: CacheStatus::Hit },
            (None, _) if has_answer || is_challenger => {
                return Decision::Ask { position, wait: Wait::Brief };
            }
            (None | Some(Reply::Moved), _) => return Decision::Ask { position, wait: Wait::Full },
            (Some(Reply::Found(status)), _) => return Decision::Serve { position, status: *status },
            (Some(Reply::Missed(kind)), stored) if kind.is_rejection() && stored.is_usable() => {
                return unconfirmed(position, UNAUTHORIZED);
            }
            (Some(Reply::Missed(_)), _) => {}
            (Some(Reply::Failed(_)), _) if is_challenger => {}
            (Some(Reply::Failed(error)), stored) if error.is_fault() && step.is_mirror() && !stored.is_usable() => {
                skipped.get_or_insert_with(|| (position, error.clone()));
            }
            (Some(Reply::Failed(error)), _) => return last_answer(position, error.clone()),
        }
    }

    let (position, error) = skipped.unwrap_or((0, FetchError::NotFound));
    last_answer(position, error)
}

#[cfg(test)]
#[path = "decision_tests.rs"]
mod tests;
