//! Whose errors can make a pull fail.
//!
//! A registry refuses many requests in normal operation, so the status code is not enough. An error counts if a client
//! that Roadstead is meant to serve got it or an incomplete response, or gave up waiting for one.

use std::time::Duration;

use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::records::story::{Cause, Story};

/// A client that hangs up after the gateway has sent no content for this long has timed out, and was not cancelled.
/// Envoy gives up after 15 seconds, and containerd after 30.
pub(crate) const CLIENT_LEFT_WAITING: Duration = Duration::from_secs(10);

/// What the definition needs to know about a request, besides its [`Story`].
#[derive(Debug, Clone)]
pub(crate) struct Ending {
    pub(crate) client: Client,
    /// Whether the client closed the connection although the gateway was neither failing nor keeping it waiting.
    pub(crate) is_cancelled: bool,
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

/// Whether the request has failed in the course of a pull. [`crate::pulls`] decides what that does to the pull.
pub(crate) fn is_failure_in_pull(story: &Story, ending: &Ending) -> bool {
    let is_list = matches!(story.operation.as_str(), "tags" | "referrers");
    if !story.has_failed || ending.is_cancelled || is_list {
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

#[cfg(test)]
mod tests {
    use roadstead_proto::time::Timestamp;

    use super::*;

    fn story(status: u16, cause: Cause) -> Story {
        Story { status, cause, ..Story::sample("a", Timestamp(0)) }
    }

    fn by(client: Client) -> Ending {
        Ending { client, is_cancelled: false, is_listed: false, upstreams: Upstreams::default() }
    }

    #[test]
    fn an_error_counts_if_its_client_is_meant_to_be_served() {
        for (status, cause, client, expected) in [
            (502, Cause::UpstreamUnavailable, Client::Identified, true),
            (200, Cause::DamagedContent, Client::Identified, true),
            (404, Cause::NotFound, Client::Identified, true),
            (403, Cause::Rule, Client::Identified, true),
            (403, Cause::CheckPending, Client::Identified, true),
            (429, Cause::RateLimit, Client::Identified, true),
            (401, Cause::SignIn, Client::Identified, false),
            (401, Cause::SignIn, Client::LockedOut, true),
            (401, Cause::SignIn, Client::Unidentified, false),
            (429, Cause::Overload, Client::Unidentified, false),
            (503, Cause::Gateway, Client::Unidentified, true),
            (502, Cause::UpstreamUnavailable, Client::Worker, false),
        ] {
            assert_eq!(
                is_failure_in_pull(&story(status, cause), &by(client)),
                expected,
                "{status} {cause:?} {client:?}"
            );
        }
    }

    #[test]
    fn lists_and_cancelled_requests_do_not_count() {
        let ending = by(Client::Identified);
        let list = Story { operation: "referrers".to_owned(), ..story(404, Cause::NotFound) };

        assert!(!is_failure_in_pull(&list, &ending));
        assert!(is_failure_in_pull(&story(0, Cause::Slow), &ending));
        assert!(!is_failure_in_pull(&story(0, Cause::Slow), &Ending { is_cancelled: true, ..ending }));
    }
}
