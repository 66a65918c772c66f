//! Decides what a request counts as: a pull, a hit, a failure, or only bytes. Every report and page shows these counts.
//!
//! A pull is a download of the manifest of an image. A client makes exactly one, whichever requests come before it: a HEAD of the
//! tag, a GET of the index, or none. The request alone decides, so a pull counts once also if its requests reach several gateways.
//!
//! That download usually names a digest. The gateway remembers recent lookups of tags to learn which tag it belongs to, and whether
//! the client has already waited for an upstream. If another gateway answered the lookup, the node finds the tag when it reads the
//! statistics.

use std::collections::VecDeque;
use std::time::Duration;

use http::Method;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::records::statistics::Counts;

use crate::audit::record::PullRecord;

/// How long after a lookup a request of the same client can continue it.
const SAME_PULL: Duration = Duration::from_secs(60);
/// Most lookups that are remembered. Only those that no pull follows stay for long.
const LOOKUPS_MAX: usize = 256;

/// A request, and what it counts as.
pub(super) struct CountedRequest<'a> {
    pub(super) record: &'a PullRecord,
    pub(super) counts: Counts,
    /// The tag that the request or its lookup has named, except that of a signature.
    pub(super) tag: Option<Tag>,
    /// The cache status of the request or, if that was a hit, of its lookup.
    pub(super) cache: &'static str,
    /// The durations of the request and its lookup together.
    pub(super) duration: Duration,
}

/// The requests that the same client may still continue: lookups of a tag, and failed HEAD requests. The newest is last.
#[derive(Default)]
pub(super) struct OpenLookups(VecDeque<PullRecord>);

/// Copies from another region and answers past their validity did not need the upstream either.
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
        let tag = pull.reference.tag().filter(|_| !is_signature).cloned();
        let mut request =
            CountedRequest { record, counts: Counts::default(), tag, cache: outcome.cache, duration: record.duration };
        if outcome.status < 400 {
            request.counts.served_bytes = record.bytes.saturating_add(outcome.redirected_bytes);
        }
        // The answer that an image has no signature is no failure.
        if record.is_partial || (is_signature && (outcome.status == 404 || !has_failed(record))) {
            return request;
        }

        let is_pull = pull.method == Method::GET && outcome.is_image && matches!(outcome.status, 200 | 304);
        if has_failed(record) {
            // Docker repeats a failed HEAD as a GET, to get the text of the error.
            if self.take_lookup(record).is_none() {
                request.counts.refused_pulls = outcome.refusal.is_some().into();
                request.counts.failed_pulls = outcome.refusal.is_none().into();
            }
            if pull.method == Method::HEAD {
                self.remember(record.clone());
            }
        } else if is_pull || request.tag.is_some() {
            match self.take_lookup(record) {
                Some(lookup) => {
                    request.tag = lookup.pull.reference.tag().cloned();
                    request.cache = if is_hit(outcome.cache) { lookup.outcome.cache } else { outcome.cache };
                    request.duration += lookup.duration;
                }
                None => request.counts.tag_lookups = request.tag.is_some().into(),
            }
            request.counts.pulls = is_pull.into();
            request.counts.hits = (is_pull && is_hit(request.cache)).into();
            if !is_pull {
                self.remember(request.whole_pull());
            }
        }
        request
    }

    /// Removes the newest lookup that `record` continues.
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
        while self.0.pop_front_if(|lookup| at.distance(lookup.at) > SAME_PULL).is_some() {}
        self.0.remove(self.0.iter().rposition(is_continued)?)
    }

    fn remember(&mut self, lookup: PullRecord) {
        if self.0.len() == LOOKUPS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(lookup);
    }
}

impl CountedRequest<'_> {
    /// The record of the request, with the tag, the cache status and the duration that include its lookup.
    pub(super) fn whole_pull(&self) -> PullRecord {
        let mut record = PullRecord { duration: self.duration, ..self.record.clone() };
        record.outcome.cache = self.cache;
        if let Some(tag) = &self.tag {
            record.pull.reference = Reference::Tag(tag.clone());
        }
        record
    }
}
