//! Faults as data: which requests they affect, how often, and how.
//!
//! Over HTTP/1.1, no fault can make a body longer than its `Content-Length`, because the client would read the extra
//! bytes as the next response.

use std::num::NonZeroU64;
use std::time::Duration;

use serde::Deserialize;

use crate::content::mix;
use crate::registry::Kind;
use crate::registry::requests::route::namespace_of;

/// A fault that the synthetic registry injects into matching requests. All matching faults take effect. If two
/// contradict each other, the first one wins.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    /// The kinds of request that match; empty matches all.
    #[serde(default)]
    pub kinds: Vec<Kind>,
    /// The namespace that matches, which is the first segment of a repository's name; `None` matches all.
    #[serde(default)]
    pub namespace: Option<String>,
    /// The repository that matches; `None` matches all.
    #[serde(default)]
    pub repository: Option<String>,
    /// The tag or digest that matches; `None` matches all.
    #[serde(default)]
    pub reference: Option<String>,
    /// How many matching requests are served normally before the fault takes effect.
    #[serde(default)]
    pub skip: u64,
    /// How many matching requests the fault affects after the skipped ones. `None` affects all of them.
    #[serde(default)]
    pub times: Option<u64>,
    /// Lets the fault strike only one in this many of those requests, on average. The choice looks random, but is the
    /// same in every run.
    #[serde(default)]
    pub one_in: Option<NonZeroU64>,
    /// What the fault does to the requests that it affects.
    pub effect: Effect,
}

/// The effect of a fault on a request.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Effect {
    /// The answer is delayed.
    Latency {
        /// Milliseconds before the headers.
        millis: u64,
    },
    /// The answer does not begin before [`Server::release`](crate::registry::Server::release).
    Hold,
    /// The connection is reset before any header is sent.
    Disconnect,
    /// The server responds with the given HTTP status instead of the regular response.
    Status {
        /// The HTTP status.
        status: u16,
        /// The code of the error body, such as `DENIED`; `None` sends a bare text body.
        #[serde(default)]
        code: Option<String>,
        /// The message of the error body, or the bare text.
        #[serde(default)]
        message: String,
    },
    /// Additional headers. They replace headers of the same name.
    Headers {
        /// Names and values of the headers.
        headers: Vec<(String, String)>,
    },
    /// The byte at this offset of the blob or manifest is flipped.
    Corrupt {
        /// The offset of the flipped byte in the whole blob. A response to a range request is corrupt only if its range
        /// includes this offset.
        at: u64,
    },
    /// The connection is closed cleanly after this many bytes of the body.
    Truncate {
        /// Bytes sent before the close.
        after: u64,
    },
    /// The connection is reset after this many bytes of the body. Bytes that the client has not read yet may be lost.
    Reset {
        /// Bytes sent before the reset.
        after: u64,
    },
    /// The body stops after this many bytes until [`Server::release`](crate::registry::Server::release).
    Hang {
        /// Bytes sent before the stop.
        after: u64,
    },
    /// `Range` is ignored: the answer is 200 with the whole body.
    IgnoreRange,
    /// `Docker-Content-Digest` is omitted.
    OmitDigest,
    /// `Content-Length` is omitted; the body is chunked.
    Chunked,
    /// A manifest whose media type is not listed in `Accept` is answered with 404, as GHCR does.
    StrictAccept,
    /// The body of this answer is limited to this bandwidth, in addition to the other limits.
    Bandwidth {
        /// Bytes per second; zero counts as one.
        bytes_per_second: u64,
    },
    /// The body continues past its end and never stops. It is chunked, because no `Content-Length` could describe it.
    Endless,
    /// A redirect instead of the regular answer: to another host, in a loop, or to an invalid address.
    RedirectTo {
        /// The value of the `Location` header. It may contain placeholders: `{registry}` and `{cdn}` are the base URLs
        /// of the registry and its CDN, `{target}` is the path and query of the request, and `{reference}` is its tag
        /// or digest. For example, `{registry}{target}` is a redirect loop, and `{cdn}/blobs/{reference}?signature=0`
        /// is an expired URL.
        location: String,
        /// The redirect status.
        #[serde(default = "temporary_redirect")]
        status: u16,
    },
    /// Expires all CDN URLs issued so far, once `after` bytes of the response body have been sent.
    ExpireRedirects {
        /// Bytes sent before the expiry.
        after: u64,
    },
    /// Expires all tokens issued so far, once `after` bytes of the response body have been sent.
    ExpireTokens {
        /// Bytes sent before the expiry.
        after: u64,
    },
    /// `Content-Length` is wrong by this many bytes. If it is too large, the connection ends early; if it is too small,
    /// the bytes beyond it are not sent.
    WrongLength {
        /// Number of bytes added; negative to subtract.
        by: i64,
    },
    /// `Content-Range` states a wrong offset, while the bytes are the requested ones.
    WrongRange {
        /// Number of bytes added to the offset; negative to subtract.
        by: i64,
    },
    /// `Docker-Content-Digest` is the digest of other content.
    WrongDigest,
    /// The server responds with status 200 and an HTML page, like a captive portal.
    Garbage,
    /// Manifests are sent without `ETag`.
    OmitEtag,
    /// The `ETag` of manifests is not their digest. `If-None-Match` is compared with that `ETag`.
    OpaqueEtag,
    /// `HEAD` of a blob gets 404 until the blob has been requested by `GET`. This imitates a Harbor proxy that has not
    /// cached the blob yet. The fault has to match both `HEAD` and `GET` requests.
    ColdHead,
}

fn temporary_redirect() -> u16 {
    307
}

impl Fault {
    /// A fault that affects every request.
    pub fn new(effect: Effect) -> Self {
        Self {
            kinds: Vec::new(),
            namespace: None,
            repository: None,
            reference: None,
            skip: 0,
            times: None,
            one_in: None,
            effect,
        }
    }

    /// Delays every answer by `by`.
    pub fn latency(by: Duration) -> Self {
        Self::new(Effect::Latency { millis: u64::try_from(by.as_millis()).unwrap_or(u64::MAX) })
    }

    /// Answers with another status and an error body with this code.
    pub fn status(status: u16, code: &str) -> Self {
        Self::new(Effect::Status { status, code: Some(code.into()), message: code.to_lowercase() })
    }

    /// Answers with another status and a body that is not JSON.
    pub fn bare_status(status: u16, text: &str) -> Self {
        Self::new(Effect::Status { status, code: None, message: text.into() })
    }

    /// Redirects to this location, which may contain the placeholders of [`Effect::RedirectTo`].
    pub fn redirect_to(location: &str) -> Self {
        Self::new(Effect::RedirectTo { location: location.into(), status: temporary_redirect() })
    }

    /// Limits the body to this many bytes per second.
    pub fn bandwidth(bytes_per_second: u64) -> Self {
        Self::new(Effect::Bandwidth { bytes_per_second })
    }

    /// Adds or replaces one header.
    pub fn header(name: &str, value: &str) -> Self {
        Self::new(Effect::Headers { headers: vec![(name.into(), value.into())] })
    }

    /// Answers `HEAD` of a manifest or blob with 405.
    pub fn refuse_head() -> Self {
        Self::status(405, "UNSUPPORTED").on(Kind::ManifestHead).on(Kind::BlobHead)
    }

    /// Restricts the fault to requests of this kind. Call it several times to match several kinds.
    pub fn on(mut self, kind: Kind) -> Self {
        self.kinds.push(kind);
        self
    }

    /// Affects only `GET` and `HEAD` of manifests.
    pub fn on_manifests(self) -> Self {
        self.on(Kind::ManifestGet).on(Kind::ManifestHead)
    }

    /// Affects only requests for the content of repositories, and neither `/v2/` nor the token endpoint.
    pub fn on_content(self) -> Self {
        self.on_manifests().on(Kind::BlobGet).on(Kind::BlobHead).on(Kind::Tags).on(Kind::Referrers)
    }

    /// Affects only the repositories whose name has this first segment.
    pub fn in_namespace(mut self, namespace: &str) -> Self {
        self.namespace = Some(namespace.into());
        self
    }

    /// Affects only this repository.
    pub fn in_repository(mut self, repository: &str) -> Self {
        self.repository = Some(repository.into());
        self
    }

    /// Affects only this tag or digest.
    pub fn of(mut self, reference: &str) -> Self {
        self.reference = Some(reference.into());
        self
    }

    /// Skips this many matching requests first.
    pub fn skip(mut self, requests: u64) -> Self {
        self.skip = requests;
        self
    }

    /// Affects only this many matching requests.
    pub fn times(mut self, requests: u64) -> Self {
        self.times = Some(requests);
        self
    }

    /// Whether the fault affects the matching request with this number, counted from 1. Faults with different salts
    /// choose their requests independently.
    pub(super) fn strikes(&self, request: u64, salt: u64) -> bool {
        let is_in_range = request > self.skip && self.times.is_none_or(|times| request - self.skip <= times);
        is_in_range && self.one_in.is_none_or(|one_in| mix(mix(salt + 1) ^ request) % one_in == 0)
    }

    pub(super) fn matches(&self, kind: Kind, repository: Option<&str>, reference: Option<&str>) -> bool {
        (self.kinds.is_empty() || self.kinds.contains(&kind))
            && self.namespace.as_deref().is_none_or(|expected| repository.map(namespace_of) == Some(expected))
            && self.repository.as_deref().is_none_or(|expected| repository == Some(expected))
            && self.reference.as_deref().is_none_or(|expected| reference == Some(expected))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_parsed_from_json() {
        let text = r#"{"kinds":["blob_get"],"times":2,"effect":{"reset":{"after":10}}}"#;
        let fault: Fault = serde_json::from_str(text).unwrap();
        assert_eq!(fault, Fault::new(Effect::Reset { after: 10 }).on(Kind::BlobGet).times(2));
        assert!(serde_json::from_str::<Fault>(r#"{"effect":"chunked","unknown":1}"#).is_err());
    }

    #[test]
    fn the_json_names_of_effects_do_not_change() {
        let redirect_to = Effect::RedirectTo { location: "/".into(), status: 307 };
        for (effect, text) in [
            (Effect::Bandwidth { bytes_per_second: 9 }, r#"{"bandwidth":{"bytes_per_second":9}}"#),
            (Effect::Endless, r#""endless""#),
            (redirect_to, r#"{"redirect_to":{"location":"/"}}"#),
            (Effect::ExpireRedirects { after: 9 }, r#"{"expire_redirects":{"after":9}}"#),
            (Effect::ExpireTokens { after: 9 }, r#"{"expire_tokens":{"after":9}}"#),
            (Effect::WrongLength { by: -1 }, r#"{"wrong_length":{"by":-1}}"#),
            (Effect::WrongRange { by: 1 }, r#"{"wrong_range":{"by":1}}"#),
            (Effect::WrongDigest, r#""wrong_digest""#),
            (Effect::Garbage, r#""garbage""#),
            (Effect::OmitEtag, r#""omit_etag""#),
            (Effect::OpaqueEtag, r#""opaque_etag""#),
            (Effect::ColdHead, r#""cold_head""#),
        ] {
            assert_eq!(serde_json::from_str::<Effect>(text).unwrap(), effect, "{text}");
        }
    }
}
