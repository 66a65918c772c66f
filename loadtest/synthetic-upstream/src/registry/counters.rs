//! Counts the requests to an upstream and the bytes that it sent.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::requests::route::{Origin, key_of};

/// The kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// `GET /v2/`
    Ping,
    /// The token endpoint.
    Token,
    ManifestGet,
    ManifestHead,
    /// `GET` of a blob, at the registry.
    BlobGet,
    /// `HEAD` of a blob, at the registry.
    BlobHead,
    /// The list of tags.
    Tags,
    /// The list of referrers.
    Referrers,
    /// `GET` at the simulated CDN: of a blob, or of anything that a registry has redirected there.
    CdnGet,
    /// `HEAD` at the simulated CDN.
    CdnHead,
    /// Anything else.
    Other,
}

/// A version of HTTP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Protocol {
    /// HTTP/1.1.
    #[serde(rename = "1.1")]
    Http1,
    /// HTTP/2.
    #[serde(rename = "2")]
    Http2,
}

impl Protocol {
    /// The protocol name in the ALPN extension of TLS.
    pub(super) fn alpn(self) -> &'static [u8] {
        match self {
            Self::Http1 => b"http/1.1",
            Self::Http2 => b"h2",
        }
    }
}

/// The request headers that tests check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RecordedRequest {
    /// All `Accept` header lines, joined by commas.
    pub accept: Option<String>,
    pub accept_encoding: Option<String>,
    pub range: Option<String>,
    pub traceparent: Option<String>,
    /// The scheme of `Authorization`, never the credentials.
    pub authorization: Option<String>,
}

/// A snapshot of everything counted since the start or the last reset.
///
/// Requests are counted when they arrive, and bytes when they are handed to the connection. So once a test has received
/// a response, the counters already include it.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Counters {
    requests: BTreeMap<Kind, BTreeMap<String, u64>>,
    ranged: u64,
    statuses: BTreeMap<u16, u64>,
    bytes: BTreeMap<String, u64>,
    in_flight: BTreeMap<Kind, u64>,
    peak_in_flight: BTreeMap<Kind, u64>,
    aborted: BTreeMap<Kind, u64>,
    protocols: BTreeMap<Kind, BTreeMap<Protocol, u64>>,
    connections: u64,
    spoken: BTreeMap<Protocol, u64>,
    handshakes_failed: u64,
    client_certificates: u64,
    cdn_client_certificates: u64,
    cdn_authorizations: u64,
    last: BTreeMap<Kind, RecordedRequest>,
}

impl Counters {
    /// All requests of any kind, to the registry and to its CDN.
    pub fn total(&self) -> u64 {
        self.requests.values().flat_map(BTreeMap::values).sum()
    }

    /// Requests of one kind.
    pub fn of(&self, kind: Kind) -> u64 {
        self.requests.get(&kind).map_or(0, |by_key| by_key.values().sum())
    }

    /// The number of requests of one kind for one key. The key is `repository:tag` or `repository@digest` for manifests
    /// and blobs, the repository for tag lists, the digest for CDN requests, and the space-separated scopes for tokens.
    pub fn of_key(&self, kind: Kind, key: &str) -> u64 {
        self.requests.get(&kind).and_then(|by_key| by_key.get(key)).copied().unwrap_or(0)
    }

    /// Every key that was requested with this kind of request, such as `repository:tag`, with its number of requests.
    pub fn keys(&self, kind: Kind) -> impl Iterator<Item = (&str, u64)> {
        self.requests.get(&kind).into_iter().flatten().map(|(key, count)| (key.as_str(), *count))
    }

    /// `GET`s of one blob at the registry, through any repository; a redirected download counts once.
    pub fn blob_gets(&self, digest: &str) -> u64 {
        self.keys(Kind::BlobGet).filter(|(key, _)| is_key_of(key, digest)).map(|(_, count)| count).sum()
    }

    /// Manifest requests, `GET` and `HEAD`, for one `repository` and tag or digest.
    pub fn manifest_requests(&self, repository: &str, reference: &str) -> u64 {
        let key = key_of(repository, reference);
        self.of_key(Kind::ManifestGet, &key) + self.of_key(Kind::ManifestHead, &key)
    }

    /// Requests with a `Range` header.
    pub fn ranged(&self) -> u64 {
        self.ranged
    }

    /// The number of responses with this HTTP status.
    pub fn status(&self, status: u16) -> u64 {
        self.statuses.get(&status).copied().unwrap_or(0)
    }

    /// The number of body bytes that the registry and its CDN have sent for the manifest or blob with this digest.
    pub fn bytes_of(&self, digest: &str) -> u64 {
        self.bytes.get(digest).copied().unwrap_or(0)
    }

    /// The number of body bytes that were sent for all manifests and blobs.
    pub fn bytes(&self) -> u64 {
        self.bytes.values().sum()
    }

    /// Requests of one kind that have arrived and are not completely answered.
    pub fn in_flight(&self, kind: Kind) -> u64 {
        self.in_flight.get(&kind).copied().unwrap_or(0)
    }

    /// The most requests of one kind that were in flight at the same time.
    pub fn peak_in_flight(&self, kind: Kind) -> u64 {
        self.peak_in_flight.get(&kind).copied().unwrap_or(0)
    }

    /// Requests of one kind that ended before their last byte: the client disconnected, or a fault cut them off.
    pub fn aborted(&self, kind: Kind) -> u64 {
        self.aborted.get(&kind).copied().unwrap_or(0)
    }

    /// Connections that the registry and its CDN accepted.
    pub fn connections(&self) -> u64 {
        self.connections
    }

    /// Connections to the registry or its CDN that negotiated this version of HTTP.
    pub fn connections_of(&self, protocol: Protocol) -> u64 {
        self.spoken.get(&protocol).copied().unwrap_or(0)
    }

    /// Requests of one kind that used this version of HTTP.
    pub fn of_protocol(&self, kind: Kind, protocol: Protocol) -> u64 {
        self.protocols.get(&kind).and_then(|by_protocol| by_protocol.get(&protocol)).copied().unwrap_or(0)
    }

    /// Connections that failed in the TLS handshake: the client trusts another authority, or its certificate was
    /// rejected.
    pub fn handshakes_failed(&self) -> u64 {
        self.handshakes_failed
    }

    /// Connections to the registry whose client presented a valid certificate.
    pub fn client_certificates(&self) -> u64 {
        self.client_certificates
    }

    /// The number of connections to the simulated CDN whose client presented a certificate. Zero for a correct client.
    pub fn cdn_client_certificates(&self) -> u64 {
        self.cdn_client_certificates
    }

    /// The number of requests to the simulated CDN with an `Authorization` header. Zero for a correct client.
    pub fn cdn_authorizations(&self) -> u64 {
        self.cdn_authorizations
    }

    pub fn last(&self, kind: Kind) -> Option<&RecordedRequest> {
        self.last.get(&kind)
    }
}

fn is_key_of(key: &str, digest: &str) -> bool {
    key.rsplit_once('@').is_some_and(|(_, key_digest)| key_digest == digest)
}

/// The request counters that the server updates while it runs. Tests can wait for them to change.
#[derive(Clone, Debug, Default)]
pub(super) struct LiveCounters(watch::Sender<Counters>);

impl LiveCounters {
    pub(super) fn snapshot(&self) -> Counters {
        self.0.borrow().clone()
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Counters> {
        self.0.subscribe()
    }

    /// Resets all counters to zero. The number of requests in flight is kept, because it is decremented when they end.
    pub(super) fn reset(&self) {
        self.0.send_modify(|counters| {
            let in_flight = std::mem::take(&mut counters.in_flight);
            *counters = Counters { peak_in_flight: in_flight.clone(), in_flight, ..Counters::default() };
        });
    }

    pub(super) fn connected(&self, origin: Origin) {
        if origin == Origin::Control {
            return;
        }
        self.0.send_modify(|counters| counters.connections += 1);
    }

    pub(super) fn handshake_failed(&self) {
        self.0.send_modify(|counters| counters.handshakes_failed += 1);
    }

    /// Counts the protocol of a connection, before its first request.
    pub(super) fn negotiated(&self, origin: Origin, protocol: Protocol) {
        if origin == Origin::Control {
            return;
        }
        self.0.send_modify(|counters| *counters.spoken.entry(protocol).or_default() += 1);
    }

    pub(super) fn client_certificate_presented(&self, origin: Origin) {
        self.0.send_modify(|counters| match origin {
            Origin::Registry => counters.client_certificates += 1,
            Origin::Cdn => counters.cdn_client_certificates += 1,
            Origin::Control => {}
        });
    }

    /// Counts the arrival of a request. The request counts as in flight until the returned value is finished or
    /// dropped.
    pub(super) fn begin_request(
        &self,
        kind: Kind,
        protocol: Protocol,
        key: String,
        recorded: RecordedRequest,
    ) -> CountedRequest {
        self.0.send_modify(|counters| {
            *counters.protocols.entry(kind).or_default().entry(protocol).or_default() += 1;
            *counters.requests.entry(kind).or_default().entry(key).or_default() += 1;
            counters.ranged += u64::from(recorded.range.is_some());
            if matches!(kind, Kind::CdnGet | Kind::CdnHead) && recorded.authorization.is_some() {
                counters.cdn_authorizations += 1;
            }
            counters.last.insert(kind, recorded);

            let in_flight_now = counters.in_flight.entry(kind).or_default();
            *in_flight_now += 1;
            let peak = counters.peak_in_flight.entry(kind).or_default();
            *peak = (*peak).max(*in_flight_now);
        });
        CountedRequest { counters: self.clone(), kind, open: true }
    }
}

/// One request in flight.
#[derive(Debug)]
pub(super) struct CountedRequest {
    counters: LiveCounters,
    kind: Kind,
    open: bool,
}

impl CountedRequest {
    pub(super) fn answered(&self, status: u16) {
        self.counters.0.send_modify(|counters| *counters.statuses.entry(status).or_default() += 1);
    }

    pub(super) fn sent(&self, digest: &str, bytes: u64) {
        self.counters.0.send_modify(|counters| match counters.bytes.get_mut(digest) {
            Some(sum) => *sum += bytes,
            None => {
                counters.bytes.insert(digest.to_owned(), bytes);
            }
        });
    }

    /// Marks the answer as sent. A request that is dropped without this call counts as aborted.
    pub(super) fn finish(&mut self) {
        self.end(false);
    }

    fn end(&mut self, is_aborted: bool) {
        if !std::mem::replace(&mut self.open, false) {
            return;
        }

        self.counters.0.send_modify(|counters| {
            if let Some(count) = counters.in_flight.get_mut(&self.kind) {
                *count = count.saturating_sub(1);
            }
            if is_aborted {
                *counters.aborted.entry(self.kind).or_default() += 1;
            }
        });
    }
}

impl Drop for CountedRequest {
    fn drop(&mut self) {
        self.end(true);
    }
}
