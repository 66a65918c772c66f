//! Decides what a request counts as: a pull, a hit, a failure, or only bytes. Every report and page shows these counts.
//!
//! A pull is a download of the manifest of an image. A client makes exactly one such download, whichever requests come
//! before it: a HEAD of the tag, a GET of the index, or none. That one request decides, so a pull counts once even if
//! its requests reach several gateways.
//!
//! That download usually names a digest. The gateway remembers recent lookups of tags to learn which tag it belongs to,
//! and whether the client has already waited for an upstream. If another gateway answered the lookup, the metadata node
//! finds the tag when it reads the statistics.

use std::collections::VecDeque;

use http::Method;
use roadstead_proto::image::name::Tag;
use roadstead_proto::limits;
use roadstead_proto::records::statistics::Counts;

use crate::audit::record::PullRecord;

/// Maximum number of tag requests that are remembered in order to match them with the manifest download of the same
/// pull. A small number suffices, because that download normally follows at once and removes the entry.
const LOOKUPS_MAX: usize = 256;

/// A request, with the amounts that it adds to the statistics (pulls, hits, failures, bytes).
pub(super) struct CountedRequest<'a> {
    pub(super) record: &'a PullRecord,
    pub(super) counts: Counts,
    /// The tag that this request named, or that the same client resolved just before it. `None` if there is none, or if
    /// it is a signature tag.
    pub(super) tag: Option<Tag>,
}

/// Recent requests for a tag and recent failed HEAD requests, oldest first. A client usually follows such a request
/// with a GET for the same image. Matching the two lets the statistics count them as one pull.
#[derive(Default)]
pub(super) struct OpenLookups(VecDeque<PullRecord>);

/// Whether a cache status counts as a hit, which means that no upstream request was needed. `copied` content came from
/// another region. A `stretched` tag had expired, but was served anyway to save the upstream's rate limit.
fn is_hit(cache: &str) -> bool {
    matches!(cache, "hit" | "stretched" | "copied")
}

fn has_failed(record: &PullRecord) -> bool {
    record.outcome.status >= 400 || record.outcome.error.is_some()
}

/// The part that a request plays in a pull.
enum RequestKind {
    /// Only its bytes are counted.
    BytesOnly,
    Failure,
    /// A request for a tag that does not download an image's manifest. That download may follow.
    TagLookup,
    /// The download of an image's manifest.
    Pull,
}

fn classify(record: &PullRecord) -> RequestKind {
    let PullRecord { pull, outcome, .. } = record;
    let is_signature = pull.reference.tag().is_some_and(is_signature_tag);

    // Interim records of a long download and requests for signatures count only as bytes. A 404 for a signature is
    // not a failed pull.
    if record.is_partial || (is_signature && (outcome.status == 404 || !has_failed(record))) {
        RequestKind::BytesOnly
    } else if has_failed(record) {
        RequestKind::Failure
    } else if pull.method == Method::GET && outcome.is_image && matches!(outcome.status, 200 | 304) {
        RequestKind::Pull
    } else if pull.reference.tag().is_some() {
        RequestKind::TagLookup
    } else {
        RequestKind::BytesOnly
    }
}

fn is_signature_tag(tag: &Tag) -> bool {
    tag.subject().is_some()
}

/// Whether the GET in `record` belongs to the same pull as the earlier request `lookup`.
fn is_same_pull(lookup: &PullRecord, record: &PullRecord) -> bool {
    let earlier = &lookup.pull;
    let later = &record.pull;
    let follows_any_tag = later.reference.digest().is_some() && !has_failed(record);
    let repeats_head = earlier.method == Method::HEAD && earlier.reference == later.reference;

    (follows_any_tag || repeats_head)
        && earlier.client == later.client
        && earlier.registry == later.registry
        && earlier.repository == later.repository
        && has_failed(lookup) == has_failed(record)
        && earlier.principal.name().account == later.principal.name().account
}

impl OpenLookups {
    pub(super) fn count<'a>(&mut self, record: &'a PullRecord) -> CountedRequest<'a> {
        let tag = record.pull.reference.tag().filter(|tag| !is_signature_tag(tag)).cloned();
        let mut request = CountedRequest { record, counts: Counts::default(), tag };
        if record.outcome.status < 400 {
            request.counts.served_bytes = record.bytes.saturating_add(record.outcome.redirected_bytes);
        }

        match classify(record) {
            RequestKind::BytesOnly => {}
            RequestKind::Failure => self.count_failure(&mut request),
            RequestKind::TagLookup => {
                let mut lookup = record.clone();
                lookup.outcome.cache = self.join_earlier_lookup(&mut request);
                self.remember(lookup);
            }
            RequestKind::Pull => {
                let cache = self.join_earlier_lookup(&mut request);
                request.counts.pulls = 1;
                request.counts.hits = is_hit(cache).into();
            }
        }
        request
    }

    /// Docker repeats a failed HEAD as a GET to get the text of the error. The two requests count as one failure.
    fn count_failure(&mut self, request: &mut CountedRequest<'_>) {
        let record = request.record;
        if self.take_lookup(record).is_none() {
            request.counts.refused_pulls = record.outcome.refusal.is_some().into();
            request.counts.failed_pulls = record.outcome.refusal.is_none().into();
        }
        if record.pull.method == Method::HEAD {
            self.remember(record.clone());
        }
    }

    /// Gives the request the tag of the lookup that it continues. If there is none, a request for a tag counts as a new
    /// lookup. Returns the cache status of the pull so far, which is a hit only if both requests were hits.
    fn join_earlier_lookup(&mut self, request: &mut CountedRequest<'_>) -> &'static str {
        let cache = request.record.outcome.cache;
        let Some(lookup) = self.take_lookup(request.record) else {
            request.counts.tag_lookups = request.tag.is_some().into();
            return cache;
        };

        request.tag = lookup.pull.reference.tag().cloned();
        if is_hit(cache) { lookup.outcome.cache } else { cache }
    }

    /// Finds and removes the client's earlier request that belongs to the same pull as `record`, such as the HEAD of
    /// the tag before this GET.
    fn take_lookup(&mut self, record: &PullRecord) -> Option<PullRecord> {
        if record.pull.method != Method::GET {
            return None;
        }

        self.forget_expired(record);
        let position = self.0.iter().rposition(|lookup| is_same_pull(lookup, record))?;
        self.0.remove(position)
    }

    /// Drops the lookups that are too old to belong to the same pull as `record`.
    fn forget_expired(&mut self, record: &PullRecord) {
        while self.0.pop_front_if(|lookup| record.at.distance(lookup.at) > limits::SAME_PULL).is_some() {}
    }

    fn remember(&mut self, lookup: PullRecord) {
        if self.0.len() == LOOKUPS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(lookup);
    }
}
