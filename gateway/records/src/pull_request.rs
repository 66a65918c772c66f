//! What a pull is: which requests can begin one, and which request continues which. The statistics apply this to the
//! requests as they end, and searches of the audit log apply it to the stored records.

use http::Method;
use roadstead_api::PullLine;
use roadstead_proto::image::name::Tag;

use crate::audit::record::PullRecord;

/// The properties of a request that decide its part in a pull.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PullRequest {
    pub(crate) is_head: bool,
    pub(crate) is_by_tag: bool,
    pub(crate) has_failed: bool,
    pub(crate) content: Content,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    /// The manifest of an image.
    Image,
    /// An index, or another manifest that is no image.
    Index,
    /// A manifest of either kind. The records of Roadstead 0.1 do not say which.
    Manifest,
    /// A manifest under the tag of a signature.
    Signature,
    Blob,
}

/// How a request continues an earlier one of the same client for the same repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Continuation {
    /// It gets or checks the manifest that the earlier HEAD has named.
    SameManifest,
    /// It gets or checks another manifest after an index.
    Platform,
    /// It gets an image after a HEAD for something else, as a client does that already has the index.
    Presumed,
}

/// What two requests have in common.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Likeness {
    pub(crate) has_same_reference: bool,
    /// Whether both responses name the same digest.
    pub(crate) has_same_digest: bool,
}

impl PullRequest {
    pub(crate) fn of_record(PullRecord { pull, outcome, .. }: &PullRecord) -> Self {
        Self {
            is_head: pull.method == Method::HEAD,
            is_by_tag: pull.reference.tag().is_some(),
            has_failed: outcome.status >= 400 || outcome.error.is_some(),
            content: Content::of(pull.operation, pull.reference.tag(), Some(outcome.is_image)),
        }
    }

    pub(crate) fn of_line(line: &PullLine) -> Self {
        let is_by_tag = !line.reference.contains(':');
        let tag = if is_by_tag { line.reference.parse().ok() } else { None };
        Self {
            is_head: line.method == "HEAD",
            is_by_tag,
            has_failed: line.has_failed(),
            content: Content::of(&line.operation, tag.as_ref(), line.is_image),
        }
    }

    /// Whether the client asks what a name refers to: it requests a tag, or sends a HEAD for a digest.
    pub(crate) fn is_lookup(self) -> bool {
        self.is_by_tag || self.is_head
    }

    /// Whether the client has received the manifest of an image.
    pub(crate) fn is_download(self) -> bool {
        !self.is_head && !self.has_failed && matches!(self.content, Content::Image | Content::Manifest)
    }

    /// Whether the request counts as a pull, unless it continues another request.
    pub(crate) fn is_pull(self) -> bool {
        let is_for_image = !matches!(self.content, Content::Signature | Content::Blob);
        !self.has_failed && is_for_image && (self.is_lookup() || self.is_download())
    }

    /// Whether the client has received an index, from which it will choose a platform.
    pub(crate) fn is_index(self) -> bool {
        !self.is_head && !self.has_failed && matches!(self.content, Content::Index | Content::Manifest)
    }

    /// How this request continues `earlier`, if at all.
    pub(crate) fn continues(self, earlier: Self, likeness: Likeness) -> Option<Continuation> {
        if self.has_failed != earlier.has_failed || self.content == Content::Blob {
            return None;
        }

        // Docker repeats a failed HEAD as a GET, to get the text of the error.
        if earlier.is_head && !self.is_head && likeness.has_same_reference {
            return Some(Continuation::SameManifest);
        }
        // Some clients check the digest that a tag has given them, or a platform of the index that they have read.
        if self.has_failed || self.is_by_tag || (self.is_head && !earlier.is_by_tag) {
            return None;
        }

        if earlier.is_head && likeness.has_same_digest {
            Some(Continuation::SameManifest)
        } else if earlier.is_index() && (self.is_head || self.is_download()) {
            Some(Continuation::Platform)
        } else if earlier.is_head && earlier.is_pull() && self.is_download() {
            Some(Continuation::Presumed)
        } else {
            None
        }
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
