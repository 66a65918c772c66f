//! Finds the failed requests that belong to one pull, so that the pull counts once.
//!
//! Docker repeats a refused HEAD as a GET to get the text of the error. containerd retries some errors. An engine that
//! falls back to the origin still asks Roadstead first for every manifest and layer of the image.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use parking_lot::Mutex;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::limits;
use roadstead_proto::records::story::{Cause, Story};
use roadstead_proto::time::Monotonic;

use super::definition::Ending;

/// The most clients and repositories with a failed pull that are remembered.
const OPEN_PULLS_MAX: u64 = 2_000;
/// The most requests that are remembered of one pull. An image has at most 127 layers.
const REQUESTS_MAX: usize = 128;
/// How long a failed request is remembered. The client may need that long to get the image from the origin.
const OPEN_FOR: Duration = Duration::from_mins(5);
/// An engine retries a request at once. After this time, the same request is another pull.
const RETRIED_WITHIN: Duration = Duration::from_secs(1);

/// The part that a failed request plays in its pull.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    /// It stands for the pull.
    First,
    /// Its pull has been counted, but the client may report the error of this request.
    Further,
    /// The client is only looking for another way to get what it was refused, so the request is of no interest.
    Aftermath,
}

/// A failed request.
pub(super) struct Request<'a> {
    pub(super) story: &'a Story,
    pub(super) ending: &'a Ending,
    /// Whether the request would be a sign of an outage if it were a pull of its own.
    pub(super) is_symptom: bool,
    pub(super) at: Monotonic,
}

impl Request<'_> {
    /// Whether the request asks what a name refers to, which is how most pulls begin. A signature's tag only names a
    /// digest in another way.
    fn is_lookup(&self) -> bool {
        match self.story.reference.as_ref().and_then(Reference::tag) {
            Some(tag) => tag.subject().is_none(),
            None => self.story.operation == "manifest" && self.ending.method == Method::HEAD,
        }
    }

    /// How often containerd repeats the request.
    fn retries(&self) -> u8 {
        match self.story.status {
            408 | 429 => 5,
            500 | 503 | 504 => 1,
            _ => 0,
        }
    }

    fn attempt(&self) -> Attempt {
        Attempt {
            reference: self.story.reference.clone(),
            is_blob: self.story.operation == "blob",
            is_head: self.ending.method == Method::HEAD,
            is_lookup: self.is_lookup(),
            is_symptom: self.is_symptom,
            may_fall_back: self.ending.may_fall_back,
            cause: self.story.cause,
            retries_left: self.retries(),
            at: self.at,
        }
    }
}

/// What is remembered of a failed request.
struct Attempt {
    reference: Option<Reference>,
    is_blob: bool,
    is_head: bool,
    is_lookup: bool,
    is_symptom: bool,
    may_fall_back: bool,
    cause: Cause,
    retries_left: u8,
    at: Monotonic,
}

impl Attempt {
    fn has_target_of(&self, other: &Self) -> bool {
        self.reference == other.reference && self.is_blob == other.is_blob
    }

    /// Whether the failure of `later` can follow from this one.
    fn explains(&self, later: &Self) -> bool {
        later.cause == self.cause || later.cause.is_not_found()
    }

    /// Whether the client has sent `later` only because this request has failed. It is pulling the image from the
    /// origin, or it looks for a manifest among the blobs, as containerd does.
    fn leads_to(&self, later: &Self) -> bool {
        let is_fallback = self.is_lookup && later.may_fall_back;
        let is_manifest_as_blob = !self.is_blob && later.is_blob && self.reference == later.reference;
        (is_fallback || is_manifest_as_blob) && self.explains(later) && later.at.since(self.at) <= OPEN_FOR
    }
}

/// The recent failed requests of one client for one repository, the oldest first.
#[derive(Default)]
struct Attempts(Vec<Attempt>);

impl Attempts {
    fn add(&mut self, new: Attempt) -> Part {
        self.0.retain(|earlier| new.at.since(earlier.at) <= OPEN_FOR);
        if self.absorb_repeat(&new) {
            return Part::Further;
        }

        let part = if new.is_lookup { Part::First } else { self.part_of_content(&new) };
        if part == Part::First {
            self.0.retain(|earlier| earlier.is_lookup);
        }
        if self.0.len() == REQUESTS_MAX {
            self.0.remove(0);
        }
        self.0.push(new);
        part
    }

    /// Whether `new` only repeats an earlier request, as a GET or as a retry. It then takes that request's place.
    fn absorb_repeat(&mut self, new: &Attempt) -> bool {
        let mut same_target = self.0.iter_mut().rev().filter(|earlier| earlier.has_target_of(new));
        let repeated = same_target.find(|earlier| {
            let is_get_after_head = earlier.is_head && !new.is_head;
            let may_retry = earlier.is_head == new.is_head && earlier.retries_left > 0;
            let age = new.at.since(earlier.at);
            (is_get_after_head && age <= limits::SAME_PULL) || (may_retry && age <= RETRIED_WITHIN)
        });
        let Some(earlier) = repeated else { return false };

        earlier.retries_left = if earlier.is_head == new.is_head { earlier.retries_left - 1 } else { 0 };
        earlier.is_head = new.is_head;
        earlier.at = new.at;
        true
    }

    /// The part of a request by digest. If the same digest has failed before, the image is being pulled again. Many
    /// machines can share an address, so those pulls must count.
    fn part_of_content(&self, new: &Attempt) -> Part {
        if self.0.iter().any(|earlier| earlier.leads_to(new)) {
            return Part::Aftermath;
        }

        let is_pulled_again = self.0.iter().any(|earlier| earlier.has_target_of(new));
        // A harmless failure, such as that of a build cache, must not hide a symptom.
        let is_explained = self.0.iter().any(|earlier| earlier.explains(new) && earlier.is_symptom >= new.is_symptom);
        if is_explained && !is_pulled_again { Part::Further } else { Part::First }
    }
}

/// The failed pulls that may send further requests.
pub(super) struct OpenPulls(Cache<(IpAddr, RepositoryName), Arc<Mutex<Attempts>>>);

impl Default for OpenPulls {
    fn default() -> Self {
        Self(Cache::new(OPEN_PULLS_MAX))
    }
}

impl OpenPulls {
    /// Adds a failed request to its pull, or opens a pull for it.
    pub(super) fn add(&self, request: &Request<'_>) -> Part {
        let Some(repository) = request.story.repository.clone() else { return Part::First };
        self.0.get_or_default(&(request.story.client, repository)).lock().add(request.attempt())
    }

    /// Whether a request that is no pull of its own is the aftermath of an open one.
    pub(super) fn is_aftermath(&self, request: &Request<'_>) -> bool {
        let Some(repository) = request.story.repository.clone() else { return false };
        let Some(attempts) = self.0.get(&(request.story.client, repository)) else { return false };

        let probe = request.attempt();
        attempts.lock().0.iter().any(|earlier| earlier.leads_to(&probe))
    }

    /// Notes that a client has received a manifest. Layers that fail from now on belong to that image.
    pub(super) fn close(&self, client: IpAddr, repository: &RepositoryName) {
        self.0.remove(&(client, repository.clone()));
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::image::digest::Digest;
    use roadstead_proto::time::Timestamp;

    use super::Part::{Aftermath, First, Further};
    use super::*;
    use crate::pull_health::definition::{Client, Upstreams};

    /// Adds a request such as `GET blob a 404`. A reference of one letter stands for a digest. A 404 is a symptom only
    /// with the word `lost`, and the client can fall back only with `fallback`.
    fn add(pulls: &OpenPulls, line: &str, at: Monotonic) -> Part {
        let words: Vec<_> = line.split(' ').collect();
        let reference = match words[2] {
            name if name.len() == 1 => Reference::Digest(Digest::sha256(name.as_bytes())),
            name => Reference::Tag(name.parse().unwrap()),
        };
        let status = words[3].parse().unwrap();
        let cause = match status {
            403 => Cause::Rule,
            404 => Cause::NotFound,
            _ => Cause::UpstreamUnavailable,
        };

        let operation = words[1].to_owned();
        let story = Story { operation, reference: Some(reference), status, cause, ..Story::sample("a", Timestamp(0)) };
        let ending = Ending {
            client: Client::Identified,
            method: words[0].parse().unwrap(),
            is_cancelled: false,
            may_fall_back: words.contains(&"fallback"),
            is_listed: false,
            upstreams: Upstreams::default(),
        };
        pulls.add(&Request { story: &story, ending: &ending, is_symptom: status != 404 || words.contains(&"lost"), at })
    }

    fn assert_parts(requests: &[(&str, Part)]) {
        let pulls = OpenPulls::default();
        let parts: Vec<_> = requests.iter().map(|(line, _)| (*line, add(&pulls, line, Monotonic(0)))).collect();
        assert_eq!(parts, requests);
    }

    #[test]
    fn only_the_first_get_after_a_failed_head_repeats_it() {
        assert_parts(&[
            ("HEAD manifest v1 403", First),
            ("HEAD manifest v2 403", First),
            ("GET manifest v1 403", Further),
            ("GET manifest v2 403", Further),
            ("GET manifest v1 403", First),
        ]);
    }

    #[test]
    fn a_pull_that_falls_back_to_the_origin_counts_once_each_time() {
        let referrers = format!("GET manifest sha256-{} 404 fallback", "a".repeat(64));
        let pull = [
            ("HEAD manifest v1 404 fallback", First),
            ("GET manifest a 404 fallback", Aftermath),
            (&referrers, Aftermath),
            ("GET blob b 404 fallback", Aftermath),
            ("GET blob c 404 lost fallback", Aftermath),
        ];
        assert_parts(&[pull, pull].concat());
    }

    #[test]
    fn the_layers_of_one_image_count_once_for_each_pull() {
        let pull = [("GET blob a 502", First), ("GET blob b 502", Further), ("GET blob c 502", Further)];
        assert_parts(&[pull, pull].concat());

        // Behind one address, another machine's failed lookup hides at most one of them.
        assert_parts(&[("HEAD manifest v1 502", First), ("GET blob a 502", Further), ("GET blob a 502", First)]);
    }

    #[test]
    fn each_pull_by_digest_counts() {
        let of_containerd = [("HEAD manifest a 403", First), ("GET blob a 404", Aftermath)];
        assert_parts(&[of_containerd, of_containerd].concat());
        assert_parts(&[("HEAD manifest a 404", First), ("GET blob a 404 lost", Aftermath)]);
        assert_parts(&[("GET manifest a 403", First), ("GET manifest a 403", First)]);
    }

    #[test]
    fn a_missing_build_cache_hides_neither_a_lost_layer_nor_an_error() {
        assert_parts(&[("HEAD manifest cache 404", First), ("GET blob a 404 lost", First)]);
        assert_parts(&[("HEAD manifest cache 404", First), ("GET blob a 502 fallback", First)]);
    }

    #[test]
    fn a_request_is_a_retry_only_as_often_and_as_soon_as_containerd_repeats_it() {
        let request = "HEAD manifest v1 503";
        assert_parts(&[(request, First), (request, Further), (request, First)]);
        assert_parts(&[("HEAD manifest v1 502", First), ("HEAD manifest v1 502", First)]);

        let pulls = OpenPulls::default();
        add(&pulls, request, Monotonic(0));
        assert_eq!(add(&pulls, request, Monotonic(0).after(RETRIED_WITHIN * 2)), First);
    }

    #[test]
    fn a_pull_ends_with_time_or_with_a_served_manifest() {
        let pulls = OpenPulls::default();
        let later = Monotonic(0).after(OPEN_FOR * 2);
        add(&pulls, "GET blob a 502", Monotonic(0));
        assert_eq!(add(&pulls, "GET blob b 502", later), First);

        let Story { client, repository, .. } = Story::sample("a", Timestamp(0));
        pulls.close(client, &repository.unwrap());
        assert_eq!(add(&pulls, "GET blob c 502", later), First);
    }
}
