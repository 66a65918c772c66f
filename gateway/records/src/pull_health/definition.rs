//! What a failed pull is.
//!
//! A registry refuses many requests in normal operation, so the status code is not enough. A pull has failed if a client
//! that Roadstead is meant to serve got an error or an incomplete response, or gave up waiting for one.

use std::time::Duration;

use http::{Method, StatusCode};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::name::Reference;
use roadstead_proto::records::story::{Cause, Story};

/// A client that hangs up after the gateway has sent no content for this long has timed out, and was not cancelled.
/// Envoy gives up after 15 seconds, and containerd after 30.
pub(crate) const CLIENT_LEFT_WAITING: Duration = Duration::from_secs(10);

/// What the definition needs to know about a request, besides its [`Story`].
#[derive(Debug, Clone)]
pub(crate) struct Ending {
    pub(crate) client: Client,
    pub(crate) method: Method,
    /// Whether the client closed the connection although the gateway was neither failing nor keeping it waiting.
    pub(crate) is_cancelled: bool,
    /// Whether the client may go on to pull from the origin.
    pub(crate) may_fall_back: bool,
    /// Whether an index that was served lists the requested manifest.
    pub(crate) is_listed: bool,
    pub(crate) upstreams: Upstreams,
}

/// The upstreams of a request's registry, by what they had to do with the request.
#[derive(Debug, Clone, Default)]
pub(crate) struct Upstreams {
    pub(crate) linked: Vec<UpstreamId>,
    /// Those that may serve the requested name.
    pub(crate) eligible: Vec<UpstreamId>,
    /// Those that have denied access to it.
    pub(crate) denying: Vec<UpstreamId>,
    /// Those that serve the registry that the client has named. `None` if it has named none.
    pub(crate) of_named_host: Option<Vec<UpstreamId>>,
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
    if !story.has_failed || ending.is_cancelled || is_list || is_probe(story, ending) {
        return false;
    }

    // Verifiers look for a signature in several places.
    let tag = story.reference.as_ref().and_then(Reference::tag);
    if story.cause.is_not_found() && tag.is_some_and(|tag| tag.subject().is_some()) {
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

/// Tools use HEAD to find out whether a repository has a blob.
pub(super) fn is_probe(story: &Story, ending: &Ending) -> bool {
    story.operation == "blob" && ending.method == Method::HEAD
}

pub(super) fn is_client_error(story: &Story) -> bool {
    (400..500).contains(&story.status)
}

#[cfg(test)]
mod tests {
    use roadstead_proto::time::Timestamp;

    use super::*;

    fn story(status: u16, cause: Cause) -> Story {
        Story { status, cause, ..Story::sample("a", Timestamp(0)) }
    }

    fn by(client: Client) -> Ending {
        Ending {
            client,
            method: Method::GET,
            is_cancelled: false,
            may_fall_back: false,
            is_listed: false,
            upstreams: Upstreams::default(),
        }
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
    fn lists_probes_missing_signatures_and_cancelled_pulls_are_not_failed_pulls() {
        let ending = by(Client::Identified);
        let signature = format!("sha256-{}.sig", "a".repeat(64)).parse().ok().map(Reference::Tag);
        let missing = story(404, Cause::NotFound);

        assert!(!is_failed_pull(&Story { operation: "referrers".to_owned(), ..missing.clone() }, &ending));
        assert!(!is_failed_pull(&Story { reference: signature.clone(), ..missing }, &ending));
        assert!(is_failed_pull(&Story { reference: signature, ..story(502, Cause::UpstreamUnavailable) }, &ending));

        let blob = Story { operation: "blob".to_owned(), ..story(502, Cause::UpstreamUnavailable) };
        assert!(is_failed_pull(&blob, &ending));
        assert!(!is_failed_pull(&blob, &Ending { method: Method::HEAD, ..ending.clone() }));

        assert!(is_failed_pull(&story(0, Cause::Slow), &ending));
        assert!(!is_failed_pull(&story(0, Cause::Slow), &Ending { is_cancelled: true, ..ending }));
    }
}
