//! Decides what a request counts as: a pull, a hit, a refusal by a rule, or only bytes. Every report and page shows these
//! counts. Other failures are counted by [`pull_health`](crate::pull_health).
//!
//! A pull has up to two parts that can be counted. In a *lookup*, the client asks what a name refers to: it requests a
//! tag, or sends a HEAD for a digest. In a *download*, it gets the manifest of the image. A runner that has the image
//! already makes only the lookup, and a pull by digest may make only the download.
//!
//! The two parts may reach different gateways. A gateway therefore reports both, and the metadata turns them into pulls
//! with [`Counts::distinct_pulls`]. The gateway remembers recent lookups to learn which tag a download belongs to, and
//! which request is the first of its pull. [`PullRequest`] decides which request continues which.

use std::collections::VecDeque;

use http::{Method, StatusCode};
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_proto::image::name::Tag;
use roadstead_proto::limits;
use roadstead_proto::records::statistics::Counts;

use crate::audit::record::PullRecord;
use crate::pull_request::{Likeness, PullRequest};

/// Maximum number of lookups that are remembered in order to match them with the manifest download of the same
/// pull. A small number suffices, because that download normally follows at once and removes the entry.
const LOOKUPS_MAX: usize = 256;

/// A request, with the amounts that it adds to the statistics (pulls, hits, refusals, bytes).
pub(crate) struct CountedRequest<'a> {
    pub(super) record: &'a PullRecord,
    /// `pulls` is 1 if this is the first request of a pull that this gateway has seen.
    pub(crate) counts: Counts,
    /// The tag that this request named, or that the same client resolved just before it. `None` if there is none, or if
    /// it is a signature tag.
    pub(super) tag: Option<Tag>,
}

/// Recent lookups and recent refused HEAD requests, oldest first. A client usually follows such a request
/// with a GET for the same image. Matching the two lets the statistics count them as one pull.
#[derive(Default)]
pub(crate) struct OpenLookups(VecDeque<PullRecord>);

fn has_failed(record: &PullRecord) -> bool {
    PullRequest::of_record(record).has_failed
}

/// The part that a request plays in a pull.
enum RequestKind {
    /// Only its bytes are counted.
    BytesOnly,
    Refusal,
    /// A request for a tag or a HEAD of a manifest. A download may follow.
    Lookup,
    /// The download of an image's manifest. If it names a tag, it can be the lookup as well.
    Download,
}

fn classify(record: &PullRecord) -> RequestKind {
    let outcome = &record.outcome;
    let request = PullRequest::of_record(record);

    // A 429 asks the client to wait for a check, and does not end the pull.
    if outcome.refusal.is_some() && outcome.status != StatusCode::TOO_MANY_REQUESTS {
        RequestKind::Refusal
    } else if record.is_partial || !request.is_pull() {
        RequestKind::BytesOnly
    } else if request.is_download() {
        RequestKind::Download
    } else {
        RequestKind::Lookup
    }
}

fn is_lookup(record: &PullRecord) -> bool {
    PullRequest::of_record(record).is_lookup()
}

fn is_signature_tag(tag: &Tag) -> bool {
    tag.subject().is_some()
}

/// Whether `record` belongs to the same pull as the earlier request `lookup`.
fn is_same_pull(lookup: &PullRecord, record: &PullRecord) -> bool {
    if !has_same_client(lookup, record) {
        return false;
    }

    let likeness = Likeness {
        has_same_reference: lookup.pull.reference == record.pull.reference,
        has_same_digest: lookup.outcome.digest == record.outcome.digest,
    };
    PullRequest::of_record(record).continues(PullRequest::of_record(lookup), likeness).is_some()
}

/// Whether one client has sent both requests for the same repository, at about the same time.
fn has_same_client(lookup: &PullRecord, record: &PullRecord) -> bool {
    let earlier = &lookup.pull;
    let later = &record.pull;
    record.at.distance(lookup.at) <= limits::SAME_PULL
        && earlier.client == later.client
        && earlier.registry == later.registry
        && earlier.repository == later.repository
        && earlier.principal.name().account == later.principal.name().account
}

impl OpenLookups {
    pub(crate) fn count<'a>(&mut self, record: &'a PullRecord) -> CountedRequest<'a> {
        let tag = record.pull.reference.tag().filter(|tag| !is_signature_tag(tag)).cloned();
        let mut request = CountedRequest { record, counts: Counts::default(), tag };
        if record.outcome.status < 400 {
            request.counts.served_bytes = record.bytes.saturating_add(record.outcome.redirected_bytes);
        }

        match classify(record) {
            RequestKind::BytesOnly => {}
            RequestKind::Refusal => self.count_refusal(&mut request),
            RequestKind::Lookup => {
                // A HEAD that continues a lookup leaves it open for the download.
                let lookup = self.join_or_start_pull(&mut request).filter(|_| record.pull.method == Method::HEAD);
                self.remember(lookup.unwrap_or_else(|| record.clone()));
            }
            RequestKind::Download => {
                self.join_or_start_pull(&mut request);
                request.counts.client_downloads = 1;
            }
        }
        request
    }

    /// Docker repeats a refused HEAD as a GET to get the text of the error. If it falls back to the origin, it still asks
    /// for each manifest and layer. All these requests count as one refusal.
    fn count_refusal(&mut self, request: &mut CountedRequest<'_>) {
        let record = request.record;
        let is_repeat = self.take_lookup(record).is_some();
        let is_refused_lookup = |lookup: &PullRecord| has_failed(lookup) && has_same_client(lookup, record);
        if !is_repeat && (is_lookup(record) || !self.0.iter().any(is_refused_lookup)) {
            request.counts.refused_pulls = 1;
        }
        if is_lookup(record) {
            self.remember(record.clone());
        }
    }

    /// Gives the request the tag of the lookup that it continues, and returns that lookup. If there is none, the request
    /// starts a pull.
    fn join_or_start_pull(&mut self, request: &mut CountedRequest<'_>) -> Option<PullRecord> {
        let record = request.record;
        let lookup = self.take_lookup(record);
        if let Some(lookup) = &lookup {
            request.tag = lookup.pull.reference.tag().cloned();
        } else {
            request.counts.pulls = 1;
            request.counts.hits = CacheStatus::is_hit(record.outcome.cache).into();
            request.counts.lookups = is_lookup(record).into();
        }
        lookup
    }

    /// Finds and removes the client's earlier request that belongs to the same pull as `record`, such as the HEAD of
    /// the tag before this GET.
    fn take_lookup(&mut self, record: &PullRecord) -> Option<PullRecord> {
        // A HEAD of a tag always starts a pull. It is the most frequent request, and needs no search.
        if record.pull.method == Method::HEAD && record.pull.reference.tag().is_some() {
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
