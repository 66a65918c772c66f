//! What a failed pull is.
//!
//! A registry refuses many requests in normal operation, so the status code is not enough. A pull has failed if a client
//! that Roadstead is meant to serve got an error or an incomplete response, or gave up waiting for one.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

use http::{Method, StatusCode};
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::limits;
use roadstead_proto::records::story::{Cause, Story};
use roadstead_proto::time::Monotonic;

/// A client that hangs up after the gateway has sent no content for this long has timed out, and was not cancelled.
/// Envoy gives up after 15 seconds, and containerd after 30.
pub(crate) const CLIENT_LEFT_WAITING: Duration = Duration::from_secs(10);
/// The most failed requests of one kind that are remembered. Few are enough, because the next request follows at once.
const REMEMBERED_MAX: usize = 256;

/// What the definition needs to know about a request, besides its [`Story`].
#[derive(Debug, Clone)]
pub(crate) struct Ending {
    pub(crate) client: Client,
    pub(crate) method: Method,
    /// Whether the client closed the connection although the gateway was neither failing nor keeping it waiting.
    pub(crate) is_cancelled: bool,
}

/// Who has sent a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Client {
    /// It has valid credentials, or none.
    Identified,
    /// It was refused, but is no stranger: its token has recently stopped working, or it is a job that its provider
    /// confirms and no sign-in rule allows.
    LockedOut,
    /// Its credentials are wrong, or could not be verified.
    Unidentified,
    /// It runs a check, whose result reports what could not be pulled.
    Worker,
}

pub(super) fn is_failed_pull(story: &Story, ending: &Ending) -> bool {
    let is_list = matches!(story.operation.as_str(), "tags" | "referrers");
    if !story.has_failed || ending.is_cancelled || is_list {
        return false;
    }

    // Verifiers look for a signature in several places.
    let tag = story.reference.as_ref().and_then(Reference::tag);
    if story.cause == Cause::NotFound && tag.is_some_and(|tag| tag.subject().is_some()) {
        return false;
    }

    // The client is asked to wait for a running check, and retries by itself.
    if story.cause == Cause::CheckPending && story.status == StatusCode::TOO_MANY_REQUESTS {
        return false;
    }

    match ending.client {
        Client::LockedOut => true,
        // Any other refused sign-in is a challenge, or that of a stranger.
        Client::Identified => story.cause != Cause::SignIn,
        // If credentials cannot be verified, genuine clients look like strangers.
        Client::Unidentified => !is_client_error(story),
        Client::Worker => false,
    }
}

pub(super) fn is_client_error(story: &Story) -> bool {
    (400..500).contains(&story.status)
}

/// The recent HEAD requests that have failed. Docker repeats each of them as a GET to get the text of the error, and
/// the two are one failed pull.
#[derive(Default)]
pub(super) struct FailedHeads(VecDeque<(Target, Monotonic)>);

#[derive(PartialEq, Eq)]
struct Target {
    client: IpAddr,
    repository: Option<RepositoryName>,
    reference: Option<Reference>,
}

impl Target {
    fn of(story: &Story) -> Self {
        Self { client: story.client, repository: story.repository.clone(), reference: story.reference.clone() }
    }
}

impl FailedHeads {
    /// Whether a failed request repeats a HEAD that has been counted.
    pub(super) fn is_repeat(&mut self, story: &Story, ending: &Ending, now: Monotonic) -> bool {
        let target = Target::of(story);
        while self.0.pop_front_if(|(_, at)| now.since(*at) > limits::SAME_PULL).is_some() {}

        if ending.method == Method::HEAD {
            if self.0.len() == REMEMBERED_MAX {
                self.0.pop_front();
            }
            self.0.push_back((target, now));
            return false;
        }

        let head = self.0.iter().rposition(|(earlier, _)| *earlier == target);
        head.and_then(|position| self.0.remove(position)).is_some()
    }
}

/// The recent requests for manifests that were refused. containerd then asks for the same digest as a blob, and the
/// 404 for that request would hide the refusal.
#[derive(Default)]
pub(super) struct RefusedManifests(VecDeque<(Target, Monotonic)>);

impl RefusedManifests {
    /// Remembers a refusal. Returns whether a request has only failed to find a refused manifest among the blobs.
    pub(super) fn is_follow_up(&mut self, story: &Story, now: Monotonic) -> bool {
        while self.0.pop_front_if(|(_, at)| now.since(*at) > limits::SAME_PULL).is_some() {}

        match (story.operation.as_str(), story.cause) {
            ("manifest", Cause::Rule | Cause::CheckPending) => {
                if self.0.len() == REMEMBERED_MAX {
                    self.0.pop_front();
                }
                self.0.push_back((Target::of(story), now));
                false
            }
            ("blob", Cause::NotFound) => {
                let target = Target::of(story);
                self.0.iter().any(|(refused, _)| *refused == target)
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::time::Timestamp;

    use super::*;

    fn story(status: u16, cause: Cause) -> Story {
        Story { status, cause, ..Story::sample("a", Timestamp(0)) }
    }

    fn by(client: Client) -> Ending {
        Ending { client, method: Method::GET, is_cancelled: false }
    }

    #[test]
    fn a_refusal_is_a_failed_pull_unless_it_is_part_of_normal_operation() {
        for (status, cause, client, expected) in [
            (502, Cause::UpstreamUnavailable, Client::Identified, true),
            (200, Cause::DamagedContent, Client::Identified, true),
            (404, Cause::NotFound, Client::Identified, true),
            (403, Cause::Rule, Client::Identified, true),
            (403, Cause::CheckPending, Client::Identified, true),
            (429, Cause::CheckPending, Client::Identified, false),
            (429, Cause::RateLimit, Client::Identified, true),
            (401, Cause::SignIn, Client::Identified, false),
            (401, Cause::SignIn, Client::LockedOut, true),
            (401, Cause::SignIn, Client::Unidentified, false),
            (429, Cause::Overload, Client::Unidentified, false),
            (503, Cause::Gateway, Client::Unidentified, true),
            (502, Cause::UpstreamUnavailable, Client::Worker, false),
        ] {
            assert_eq!(is_failed_pull(&story(status, cause), &by(client)), expected, "{status} {cause:?} {client:?}");
        }
    }

    #[test]
    fn lists_missing_signatures_and_cancelled_pulls_are_not_failed_pulls() {
        let ending = by(Client::Identified);
        let signature = format!("sha256-{}.sig", "a".repeat(64)).parse().ok().map(Reference::Tag);
        let missing = story(404, Cause::NotFound);

        assert!(!is_failed_pull(&Story { operation: "referrers".to_owned(), ..missing.clone() }, &ending));
        assert!(!is_failed_pull(&Story { reference: signature.clone(), ..missing }, &ending));
        assert!(is_failed_pull(&Story { reference: signature, ..story(502, Cause::UpstreamUnavailable) }, &ending));

        assert!(is_failed_pull(&story(0, Cause::Slow), &ending));
        assert!(!is_failed_pull(&story(0, Cause::Slow), &Ending { is_cancelled: true, ..ending }));
    }

    #[test]
    fn only_the_first_get_after_a_failed_head_is_a_repeat() {
        let mut heads = FailedHeads::default();
        let failure = story(403, Cause::Rule);
        let mut is_repeat =
            |method| heads.is_repeat(&failure, &Ending { method, ..by(Client::Identified) }, Monotonic(0));

        assert_eq!([Method::HEAD, Method::GET, Method::GET].map(&mut is_repeat), [false, true, false]);
    }

    #[test]
    fn a_missing_blob_is_a_follow_up_only_for_the_client_that_was_refused_the_manifest() {
        let mut refused = RefusedManifests::default();
        let mut is_follow_up = |story: &Story| refused.is_follow_up(story, Monotonic(0));
        let manifest = Story { operation: "manifest".to_owned(), ..story(403, Cause::Rule) };
        let blob = Story { operation: "blob".to_owned(), ..story(404, Cause::NotFound) };

        assert!(!is_follow_up(&blob));
        assert!(!is_follow_up(&manifest));
        assert!(is_follow_up(&blob));

        assert!(!is_follow_up(&Story { client: IpAddr::from([192, 0, 2, 99]), ..blob.clone() }));
        assert!(!is_follow_up(&Story { cause: Cause::Rule, ..blob }));
    }
}
