//! The properties of a request that decide its part in a pull.

use std::hash::{BuildHasher as _, Hash};
use std::time::Duration;

use http::Method;
use roadstead_api::PullLine;
use roadstead_base::memory::hasher::SeededHasher;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::time::Timestamp;

use crate::audit::record::PullRecord;

/// How quickly the requests of a pull usually follow each other.
pub(super) const PROMPTLY: Duration = Duration::from_secs(5);

/// One request, or several equal ones that share an audit record.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Request {
    pub(crate) count: u64,
    /// Whether the record has several requests, so that their times are not known.
    pub(crate) is_merged: bool,
    /// When the first and the last of the requests ended.
    pub(crate) first_at: Timestamp,
    pub(crate) last_at: Timestamp,
    /// When the first of them arrived.
    pub(crate) sent_at: Timestamp,
    /// Whether the gateway has already recognised them as retries.
    pub(crate) is_known_retry: bool,
    /// Fingerprints of the requested tag or digest, and of the digest in the response.
    pub(crate) target: u64,
    pub(crate) digest: Option<u64>,
    pub(crate) is_head: bool,
    pub(crate) is_by_tag: bool,
    pub(crate) may_fall_back: bool,
    pub(crate) content: Content,
    pub(crate) outcome: Outcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    /// The manifest of an image.
    Image,
    /// An index, or another manifest that is no image.
    Index,
    /// A manifest of either kind. Only a served GET tells which, and not in the records of Roadstead 0.1.
    Manifest,
    /// A manifest under the tag of a signature.
    Signature,
    Blob,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Served,
    /// The client was redirected to the origin.
    Direct,
    /// The client was asked to wait for a check, and retries by itself.
    Postponed,
    /// It has this status, which is 200 if the body broke off.
    Failed(u16),
    /// There is no such signature. Verifiers look for one in several places.
    Unsigned,
}

/// What the outcome of a request is derived from.
struct Response {
    status: u16,
    has_error: bool,
    is_refusal: bool,
    is_direct: bool,
}

/// Identifies the requests that can belong to one pull: those of one principal at one address, for one repository.
pub(crate) fn client_key(who: impl Hash, registry: u64, repository: &str) -> u64 {
    // A request that got no response is recorded under the name that the client wrote.
    let repository = repository.strip_prefix("library/").unwrap_or(repository);
    SeededHasher::default().hash_one((who, registry, repository))
}

impl Request {
    pub(crate) fn of_record(PullRecord { pull, outcome, at, duration, .. }: &PullRecord) -> Self {
        let is_head = pull.method == Method::HEAD;
        let is_image = (!is_head && outcome.status < 300).then_some(outcome.is_image);
        let content = Content::of(pull.operation, pull.reference.tag(), is_image);
        let response = Response {
            status: outcome.status,
            has_error: outcome.error.is_some(),
            is_refusal: outcome.refusal.is_some(),
            is_direct: outcome.is_direct(),
        };

        Self {
            count: 1,
            is_merged: false,
            first_at: *at,
            last_at: *at,
            sent_at: at.before(*duration),
            is_known_retry: false,
            target: match &pull.reference {
                Reference::Tag(tag) => tag_fingerprint(tag.as_str()),
                Reference::Digest(digest) => digest_fingerprint(digest),
            },
            digest: outcome.digest.as_ref().and_then(|digest| text_fingerprint(digest.as_bytes())),
            is_head,
            is_by_tag: pull.reference.tag().is_some(),
            may_fall_back: pull.may_fall_back,
            content,
            outcome: response.outcome(content),
        }
    }

    /// The `count` requests of a stored record, which ended from `first_at` to `last_at`.
    pub(crate) fn of_line(line: &PullLine, count: u64, first_at: Timestamp, last_at: Timestamp) -> Self {
        let is_by_tag = !line.reference.contains(':');
        let tag = if is_by_tag { line.reference.parse().ok() } else { None };
        let content = Content::of(&line.operation, tag.as_ref(), line.is_image);
        let response = Response {
            status: line.status,
            has_error: line.error.is_some(),
            is_refusal: line.refusal.is_some(),
            is_direct: line.is_direct(),
        };

        Self {
            count,
            is_merged: count > 1,
            first_at,
            last_at,
            sent_at: first_at.before(Duration::from_millis(line.duration_ms)),
            is_known_retry: false,
            target: text_fingerprint(line.reference.as_bytes()).unwrap_or_else(|| tag_fingerprint(&line.reference)),
            digest: line.digest.as_ref().and_then(|digest| text_fingerprint(digest.as_bytes())),
            is_head: line.method == "HEAD",
            is_by_tag,
            // Records up to version 0.2 do not say.
            may_fall_back: line.may_fall_back.unwrap_or(true),
            content,
            outcome: response.outcome(content),
        }
    }

    /// A successful request for the same content.
    pub(crate) fn served_at(self, at: Timestamp) -> Self {
        Self { count: 1, is_merged: false, first_at: at, last_at: at, sent_at: at, outcome: Outcome::Served, ..self }
    }

    /// Whether the client asks what a name refers to: it requests a tag, or sends a HEAD for a manifest's digest. The tag
    /// of a signature only names a digest in another way.
    pub(crate) fn is_lookup(&self) -> bool {
        (self.is_by_tag || self.is_head) && !matches!(self.content, Content::Signature | Content::Blob)
    }

    /// Whether the client has received the manifest of an image.
    pub(crate) fn is_download(&self) -> bool {
        self.is_served_get() && matches!(self.content, Content::Image | Content::Manifest)
    }

    /// Whether the client may have received an index, from which it will choose a platform.
    pub(super) fn is_index(&self) -> bool {
        self.is_served_get() && matches!(self.content, Content::Index | Content::Manifest)
    }

    /// Tools use HEAD to find out whether a repository has a blob.
    pub(super) fn is_probe(&self) -> bool {
        self.is_head && self.content == Content::Blob
    }

    /// The requests of a pull come in the order of their stages.
    pub(crate) fn stage(&self) -> u8 {
        match (self.content, self.is_by_tag, self.is_head) {
            (Content::Blob, ..) => 5,
            (_, true, true) => 0,
            (_, true, false) => 1,
            (_, false, true) => 2,
            (Content::Index, ..) => 3,
            _ => 4,
        }
    }

    fn is_served_get(&self) -> bool {
        !self.is_head && self.outcome == Outcome::Served
    }
}

impl Content {
    fn of(operation: &str, tag: Option<&Tag>, is_image: Option<bool>) -> Self {
        match is_image {
            _ if operation != "manifest" => Self::Blob,
            _ if tag.is_some_and(|tag| tag.subject().is_some()) => Self::Signature,
            Some(true) => Self::Image,
            Some(false) => Self::Index,
            None => Self::Manifest,
        }
    }
}

impl Response {
    fn outcome(&self, content: Content) -> Outcome {
        match self.status {
            _ if self.is_direct => Outcome::Direct,
            ..400 if !self.has_error => Outcome::Served,
            429 if self.is_refusal => Outcome::Postponed,
            403 | 404 if content == Content::Signature && !self.is_refusal => Outcome::Unsigned,
            status => Outcome::Failed(status),
        }
    }
}

fn tag_fingerprint(tag: &str) -> u64 {
    SeededHasher::default().hash_one(tag)
}

/// The first eight bytes of the hash. They are only compared among the requests of one client.
fn digest_fingerprint(digest: &Digest) -> u64 {
    let hash: &[u8] = match digest {
        Digest::Sha256(hash) => hash,
        Digest::Sha512(hash) => hash,
    };
    hash.first_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// [`digest_fingerprint`] of a digest's text, without parsing all of it. `None` for a tag.
fn text_fingerprint(text: &[u8]) -> Option<u64> {
    let colon = text.iter().position(|byte| *byte == b':')?;
    let digits = text.get(colon + 1..colon + 17)?;
    u64::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}
