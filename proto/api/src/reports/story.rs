use roadstead_proto::limits;
use roadstead_proto::records::story as domain;
use roadstead_proto::records::story::search::STORIES_FOUND_MAX;
use roadstead_proto::text::shell_word;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// A query for the reason why a pull failed or was slow.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct WhyQuery {
    /// The error message that a client printed, a request ID, or an image as for `docker pull`. Without it, the
    /// failures of the last 7 days are listed in `groups`.
    #[schemars(length(max = limits::REQUEST_TARGET_MAX))]
    pub text: Option<String>,
    /// Filter by cause.
    pub cause: Option<Cause>,
    /// The maximum number of requests, and of groups, to return. Default: 20.
    #[schemars(range(min = 1, max = STORIES_FOUND_MAX))]
    pub limit: Option<u64>,
}

/// Why a pull failed or was slow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Why {
    /// The cause of the failure or delay; null if none was found.
    pub cause: Option<Cause>,
    /// Why the pull failed or was slow, followed by the upstream's error if the caller may read it.
    pub summary: String,
    /// What to do next.
    pub advice: String,
    /// Whether the query's text clearly identifies the first request in `stories`: by its ID, or by an image or digest
    /// that matches no other request. If false, that record may belong to a different pull.
    pub is_certain: bool,
    /// False if the metadata nodes have no quorum. The newest failure records of other gateways are then missing.
    pub is_complete: bool,
    /// The records of the failed or slow requests that match the query, newest first. `cause` is taken from the first
    /// one.
    pub stories: Vec<Story>,
    /// If the query has no text: the failed pulls by image and cause, newest first, followed by the requests that do not
    /// count as failed pulls. Otherwise empty.
    pub groups: Vec<FailureGroup>,
    /// Whether `limit` has left out some groups.
    pub has_more_groups: bool,
    /// The number of failed pulls in the last hour, for each cause. All records that the caller may read are
    /// counted.
    pub last_hour: Vec<CauseCount>,
}

/// The recorded requests for one image that failed or were slow for the same cause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailureGroup {
    /// The image. It has no tag if the requests were by digest, as for layers. Null for sign-ins that name no image.
    pub image: Option<String>,
    /// The number of failed pulls. 0 if the requests do not count as such: slow requests, those of unknown clients, and
    /// lookups of signatures.
    pub pulls: u64,
    /// The latest failed pull, or else the latest request. It has the group's cause.
    pub latest: Story,
}

/// The failed pulls with one cause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CauseCount {
    /// The cause of failure that the counted pulls have in common.
    pub cause: Cause,
    /// The number of pulls that failed with this cause. Only one request of each pull is counted.
    pub requests: u64,
    /// When the first request failed with this cause.
    pub first_at: Time,
}

/// What happened to a request that failed, was slow or encountered a fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Story {
    /// When the request ended.
    pub at: Time,
    /// The request ID, which also appears in the gateway's log lines for this pull.
    pub request_id: String,
    /// The gateway that served the request.
    pub gateway: String,
    /// The virtual registry; null if the request names none.
    pub registry_id: Option<u64>,
    /// The repository; null for a sign-in that names none.
    pub repository: Option<String>,
    /// The full name of the repository. Null if it could refer to images at several hosts, or if the caller has no
    /// token.
    pub name: Option<String>,
    /// The tag or digest; null for a sign-in or a list of tags.
    pub reference: Option<String>,
    /// `manifest`, `blob`, `tags`, `referrers` or `token`.
    pub operation: String,
    /// Who sent the request, such as `token:ci`. Null if that is unknown, or if the caller has only the reader role and
    /// did not send the request.
    pub who: Option<String>,
    /// The IP address of the client; null if the caller has only the reader role and did not send the request.
    pub client: Option<String>,
    /// HTTP status of the response; null if none was sent.
    pub status: Option<u16>,
    /// Whether the client did not get what it requested.
    pub failed: bool,
    /// Why the request failed, was slow or encountered a fault.
    pub cause: Cause,
    /// The description of the one step in `steps` that explains the request's outcome.
    pub summary: String,
    /// The name of the upstream that has failed or denied access, or whose rule denies the pull; otherwise null.
    pub upstream: Option<String>,
    /// What happened, in order.
    pub steps: Vec<Step>,
    /// The steps, summarised in at most five stages: access, choice of upstreams, cache, upstream requests, and the
    /// response.
    pub outline: Vec<Stage>,
    /// The ID of the request's OpenTelemetry trace; null if traces are not exported.
    pub trace_id: Option<String>,
}

/// A summary of the steps in one phase of a pull, such as the access check or the cache lookup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Stage {
    /// Milliseconds since the request arrived.
    pub after_ms: u64,
    /// The result of this phase of the pull, as a sentence without a full stop.
    pub fact: String,
    /// Sentences that explain the result.
    pub reasons: Vec<String>,
    /// Set if the result is a failure.
    pub cause: Option<Cause>,
}

/// One thing that happened in a pull, or that would happen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Step {
    /// Milliseconds since the request arrived; null for a step that is only predicted.
    pub after_ms: Option<u64>,
    /// What happened in this step, as one sentence.
    pub text: String,
    /// For an admin, the underlying error of a failed step, which may contain internal addresses. For an upstream's
    /// maintainers, only the upstream's own error message. Null for other callers.
    pub detail: Option<String>,
    /// Set if the step is a failure.
    pub cause: Option<Cause>,
}

impl Step {
    /// Converts a step of a predicted pull to its API form. The pull has not happened, so `after_ms` and `detail` are
    /// `None`.
    pub fn foreseen(step: domain::Step) -> Self {
        Self { after_ms: None, text: step.text, detail: None, cause: step.cause.map(Into::into) }
    }
}

names! {
    /// Why a pull failed, was slow, or had to work around a fault.
    Cause from domain::Cause {
        /// An upstream is unreachable, or responds with an error.
        UpstreamUnavailable = "upstream_unavailable",
        /// An upstream does not respond in time.
        UpstreamTimeout = "upstream_timeout",
        /// The stored credentials of an upstream do not work.
        UpstreamCredentials = "upstream_credentials",
        /// No new password for an upstream can be obtained from its cloud provider or its password file.
        UpstreamRenewal = "upstream_renewal",
        /// An upstream refuses the image, and gives a reason.
        UpstreamRefusal = "upstream_refusal",
        /// An upstream's rate limit has been reached.
        RateLimit = "rate_limit",
        /// A blob or manifest does not match its digest or its size.
        DamagedContent = "damaged_content",
        /// No upstream has the requested image.
        NotFound = "not_found",
        /// The upstream says that the tag is gone. Its last image is still stored.
        TagDeleted = "tag_deleted",
        /// A rule denies the pull.
        Rule = "rule",
        /// The image was waiting for the result of a check.
        CheckPending = "check_pending",
        /// The client has no valid token.
        SignIn = "sign_in",
        /// The request names no known registry, or is invalid.
        InvalidRequest = "invalid_request",
        /// The gateway is overloaded.
        Overload = "overload",
        /// The gateway's disk or object store is full or failing.
        Storage = "storage",
        /// The gateway stopped during the response.
        GatewayStopped = "gateway_stopped",
        /// Nothing failed, but the request was slow.
        Slow = "slow",
        /// The client's disk is full.
        ClientDiskFull = "client_disk_full",
        /// The client cannot reach the gateway.
        ClientConnection = "client_connection",
        /// The client expects HTTPS, but the server uses plain HTTP.
        ClientPlainHttp = "client_plain_http",
        /// The image has no variant for the client's platform.
        ClientPlatform = "client_platform",
        /// The client downloaded the image, but cannot unpack it.
        ClientUnpack = "client_unpack",
        /// The pull fails because of the client's command, settings or daemon.
        ClientSettings = "client_settings",
        /// Another failure in a gateway, the metadata or an identity provider. Clients read an unknown cause as this one.
        #[serde(other)]
        Gateway = "gateway",
    }
}

/// The two ways to serve the stored image of a deleted tag again. `pin` is the command that pins the tag.
pub fn deleted_tag_advice(pin: &str, upstream: Option<&str>) -> String {
    let upstream = shell_word(upstream.unwrap_or("UPSTREAM"));
    format!(
        "If the publisher has deleted the tag, a maintainer can serve the stored image again with `{pin}`. If the \
         registry has lost all its images, as in some outages, `roadstead upstream update {upstream} --on-not-found \
         stale` serves the stored ones for a day."
    )
}

impl Cause {
    /// What the user can do about this cause, with a command for the affected upstream if one is known.
    pub fn advice(self, upstream: Option<&str>) -> String {
        let advice = self.general_advice();
        match self.suggested_command(upstream) {
            Some(command) => format!("{advice} {command}"),
            None => advice.to_owned(),
        }
    }

    /// A sentence with the command that checks or repairs the affected upstream, if there is one.
    fn suggested_command(self, upstream: Option<&str>) -> Option<String> {
        match (self, upstream.map(shell_word)) {
            (Self::UpstreamUnavailable | Self::UpstreamTimeout, Some(name)) => Some(format!(
                "If it keeps failing, the upstream may be misconfigured or blocked. Its maintainers can find out with \
                 `roadstead upstream test {name}`."
            )),
            (Self::UpstreamCredentials, Some(name)) => {
                Some(format!("To do that, run `roadstead upstream update {name} --password-stdin`."))
            }
            (Self::Rule, Some(name)) => Some(format!("`roadstead upstream filter list {name}` shows its filters.")),
            _ => None,
        }
    }

    /// What the user can do about this cause, without a command that names a particular upstream or registry.
    pub fn general_advice(self) -> &'static str {
        match self {
            Self::UpstreamRenewal => {
                "Nothing is wrong with the client or its token. An operator needs to fix the upstream's keys, role or \
                 password file. The gateway then retries automatically."
            }
            Self::UpstreamUnavailable | Self::UpstreamTimeout => {
                "Nothing is wrong with the client or its token. Retry the pull later."
            }
            Self::UpstreamCredentials => {
                "Nothing is wrong with the client or its token. An admin, or a maintainer of the upstream, has to replace its password."
            }
            Self::UpstreamRefusal => {
                "A retry is unlikely to help. Contact a maintainer of the upstream or its operator, or use a different \
                 image."
            }
            Self::RateLimit => "Retry the pull later. `roadstead usage pull-limit` shows who has used up the limit.",
            Self::DamagedContent => {
                "The damaged content was not cached. Retry the pull. If it fails again, the upstream or a proxy in \
                 front of it has a damaged copy."
            }
            Self::NotFound => {
                "Check the registry's prefix, the name and the tag. A private image is also reported as not found, \
                 because Roadstead does not use the job's own login. Add an upstream with an account that can read \
                 it. Docker and containerd can pull it directly after `roadstead client-config install` with a token; \
                 for other clients, leave out its host with `--exclude`."
            }
            Self::TagDeleted => {
                "The last image of the tag is still stored. `roadstead image pin` serves it again. If the registry has \
                 lost all its images, run `roadstead upstream update UPSTREAM --on-not-found stale` instead."
            }
            Self::Rule => {
                "If the reason does not say what to do, use a different image, or contact whoever has blocked this one."
            }
            Self::CheckPending => {
                "Retry the pull: the image is served as soon as it passes the check. `roadstead check status` shows \
                 whether workers are keeping up."
            }
            Self::SignIn => {
                "On a runner, run `roadstead client-config install` with the runner's current token. Elsewhere, run \
                 `docker login` with a valid token. An admin can create one."
            }
            Self::InvalidRequest => {
                "Check the image name. `roadstead registry show NAME` shows a registry's prefix and upstreams."
            }
            Self::Overload => {
                "Retry the pull later. If this keeps happening, an operator needs to raise the limit or add gateways."
            }
            Self::Storage => {
                "An operator needs to check the gateway's disk and the object store: see `roadstead cache du`."
            }
            Self::GatewayStopped => {
                "Retry the pull. A longer `--drain-timeout` gives downloads more time to finish before a gateway stops."
            }
            Self::Gateway => {
                "Retry the pull. If it fails again, an operator can investigate with `roadstead cluster status` and \
                 the gateway's log."
            }
            Self::Slow => {
                "The timing of each step shows where the delay was. A slow transfer can also be caused by the client's \
                 network."
            }
            Self::ClientDiskFull => "Free up disk space on the client, for example with `docker system prune`.",
            Self::ClientPlainHttp => {
                "Pass `--tls-verify=false` to podman, buildah or skopeo, or add the server to docker's \
                 `insecure-registries`. `roadstead client-config` prints the settings. Neither is needed if the server \
                 has a TLS certificate."
            }
            Self::ClientPlatform => {
                "Pull a tag that supports this platform, or select another platform with `--platform`. If the \
                 publisher added the platform recently, a cooldown may still be serving the earlier index: check with \
                 `roadstead image history`, and end the cooldown with `roadstead image release`."
            }
            Self::ClientUnpack => {
                "See the client's error message for the reason. Check its storage driver and version, and for a \
                 rootless client the ranges in `/etc/subuid`."
            }
            Self::ClientSettings => {
                "See the client's error message for the reason. Check the image name, and the client's daemon, \
                 credential helper and policies."
            }
            Self::ClientConnection => {
                "Run `roadstead doctor` on the client machine to check the address and the certificate."
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_from_a_newer_server_can_be_read_but_not_requested() {
        assert_eq!(serde_json::from_str::<Cause>(r#""added_later""#).unwrap(), Cause::Gateway);
        assert!("added_later".parse::<Cause>().is_err());
    }
}
