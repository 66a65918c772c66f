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

impl OpenLookups {
    pub(super) fn count<'a>(&mut self, record: &'a PullRecord) -> CountedRequest<'a> {
        let PullRecord { pull, outcome, .. } = record;
        let is_signature = pull.reference.tag().is_some_and(|tag| tag.subject().is_some());
        let tag = if is_signature { None } else { pull.reference.tag().cloned() };
        let mut request = CountedRequest { record, counts: Counts::default(), tag };
        if outcome.status < 400 {
            request.counts.served_bytes = record.bytes.saturating_add(outcome.redirected_bytes);
        }

        // Interim records of a long download and requests for signatures count only as bytes. A 404 for a signature is
        // not a failed pull.
        if record.is_partial || (is_signature && (outcome.status == 404 || !has_failed(record))) {
            return request;
        }

        let is_pull = pull.method == Method::GET && outcome.is_image && matches!(outcome.status, 200 | 304);
        if has_failed(record) {
            // Docker repeats a failed HEAD as a GET to get the text of the error. The two requests count as one
            // failure.
            if self.take_lookup(record).is_none() {
                request.counts.refused_pulls = outcome.refusal.is_some().into();
                request.counts.failed_pulls = outcome.refusal.is_none().into();
            }
            if pull.method == Method::HEAD {
                self.remember(record.clone());
            }
        } else if is_pull || request.tag.is_some() {
            let mut cache = outcome.cache;
            match self.take_lookup(record) {
                Some(lookup) => {
                    request.tag = lookup.pull.reference.tag().cloned();
                    if is_hit(cache) {
                        cache = lookup.outcome.cache;
                    }
                }
                None => request.counts.tag_lookups = request.tag.is_some().into(),
            }

            request.counts.pulls = is_pull.into();
            request.counts.hits = (is_pull && is_hit(cache)).into();
            if !is_pull {
                let mut lookup = record.clone();
                lookup.outcome.cache = cache;
                self.remember(lookup);
            }
        }
        request
    }

    /// Finds and removes the client's earlier request that belongs to the same pull as `record`, such as the HEAD of
    /// the tag before this GET.
    fn take_lookup(&mut self, record: &PullRecord) -> Option<PullRecord> {
        let PullRecord { pull, at, .. } = record;
        if pull.method != Method::GET {
            return None;
        }

        let follows_any_tag = pull.reference.digest().is_some() && !has_failed(record);
        let is_continued = |lookup: &PullRecord| {
            let earlier = &lookup.pull;
            (follows_any_tag || (earlier.method == Method::HEAD && earlier.reference == pull.reference))
                && (earlier.client, earlier.registry, &earlier.repository)
                    == (pull.client, pull.registry, &pull.repository)
                && has_failed(lookup) == has_failed(record)
                && earlier.principal.name().account == pull.principal.name().account
        };

        while self.0.pop_front_if(|lookup| at.distance(lookup.at) > limits::SAME_PULL).is_some() {}
        let position = self.0.iter().rposition(is_continued)?;
        self.0.remove(position)
    }

    fn remember(&mut self, lookup: PullRecord) {
        if self.0.len() == LOOKUPS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(lookup);
    }
}
