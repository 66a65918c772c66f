//! Finds the pull that a request belongs to, among the recent pulls of one client from one repository.
//!
//! A pull begins with a lookup or a download. It may go on with the manifest that a HEAD has named, with a platform of
//! an index, and with layers. It has failed as long as one of these requests has, unless a retry of it succeeds.

use std::collections::VecDeque;
use std::time::Duration;

use roadstead_proto::limits::SAME_PULL;
use roadstead_proto::time::Timestamp;

use super::failure::Failure;
use super::request::{Content, Outcome, PROMPTLY, Request};

/// How long after its first request a pull can get further ones. A client may need that long for its retries, or to get
/// the image from the origin.
pub(crate) const PULL_SPAN: Duration = Duration::from_mins(5);
/// The most pulls that are remembered. The requests of a pull follow each other too quickly for that many others of the
/// same client to begin between them.
const PULLS_MAX: usize = 256;
/// The most failures that are remembered of one pull.
const FAILURES_MAX: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    /// The requests are no pull so far, such as those for a signature, or for an index by its digest.
    NoPull,
    Served,
    /// The client was sent to the origin.
    Direct,
    Failed,
}

/// What a request has done to `count` pulls.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Step {
    pub(crate) count: u64,
    /// `None` if it has begun them.
    pub(crate) before: Option<State>,
    pub(crate) after: State,
    pub(crate) is_retry: bool,
    /// Whether the client is only looking for another way to get what it was refused.
    pub(crate) is_aftermath: bool,
}

/// One pull, or several equal ones.
#[derive(Clone)]
struct OpenPull<T> {
    value: T,
    count: u64,
    began_at: Timestamp,
    /// The target of its first request.
    name: u64,
    /// The latest request for a manifest that has succeeded, or else its first request.
    last: Request,
    /// The end of `last`, or later if the pull was [passed over](OpenPulls::pass_over).
    waits_since: Timestamp,
    /// What it is, apart from its failures.
    progress: State,
    is_signature: bool,
    has_begun_with_head: bool,
    has_platform: bool,
    failures: Vec<Failure>,
}

/// How a request belongs to a pull.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Link {
    Manifest(Evidence),
    /// It is the first failure of this layer.
    Layer,
    /// It is another attempt at the failure with this index.
    Retry(usize),
    /// It is a GET in place of the failed HEAD with this index.
    Repeat(usize),
    Aftermath,
    /// It tells nothing new.
    Trailing,
}

/// Why a request for a manifest continues a pull, from the weakest reason to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    /// It gets an image after a HEAD for something else, as a client does that already has the index.
    Presumed,
    /// It gets or checks another manifest after an index.
    Platform,
    /// It gets or checks the manifest that a HEAD has named.
    SameManifest,
}

/// The recent pulls of one client from one repository. The caller keeps a `T` with each.
pub(crate) struct OpenPulls<T> {
    /// The oldest first.
    pulls: VecDeque<OpenPull<T>>,
    /// How many of them wait for a manifest after a HEAD, wait for a platform, and have failures. Most requests need no
    /// search because of these.
    waiting: [usize; 3],
}

impl<T> Default for OpenPulls<T> {
    fn default() -> Self {
        Self { pulls: VecDeque::new(), waiting: [0; 3] }
    }
}

impl<T: Clone> OpenPulls<T> {
    /// Adds a request to its pulls, or begins one with the value `new`. Reports each effect to `report`, which is not
    /// called for a request that belongs to no pull.
    pub(crate) fn add(&mut self, request: &Request, new: impl FnOnce() -> T, mut report: impl FnMut(&mut T, Step)) {
        while self.pulls.front().is_some_and(|pull| !pull.is_open_for(request)) {
            self.remove(0);
        }

        let mut left = request.count;
        while left > 0
            && let Some((index, link)) = self.find(request)
        {
            if link == Link::Manifest(Evidence::Platform) {
                self.pass_over(index, request);
            }

            // A pull makes each request once, except for those that cannot change it.
            let is_failed_retry = request.is_known_retry && request.outcome != Outcome::Served;
            let takes_all = is_failed_retry || matches!(link, Link::Aftermath | Link::Trailing);
            let (index, mut pull) = self.take(index, if takes_all { u64::MAX } else { left });
            left -= if takes_all { left } else { pull.count };

            let before = Some(pull.state());
            pull.follow(request, link);
            let is_retry = matches!(link, Link::Retry(_));
            let is_aftermath = link == Link::Aftermath;
            let step = Step { count: pull.count, before, after: pull.state(), is_retry, is_aftermath };
            report(&mut pull.value, step);
            self.insert(index, pull);
        }

        let is_served_layer = request.content == Content::Blob && request.outcome == Outcome::Served;
        if left == 0 || is_served_layer || request.is_probe() || request.outcome == Outcome::Unsigned {
            return;
        }

        let mut pull = OpenPull::new(request, left, new());
        let step = Step { count: left, before: None, after: pull.state(), is_retry: false, is_aftermath: false };
        report(&mut pull.value, step);
        if self.pulls.len() >= PULLS_MAX {
            self.remove(0);
        }
        self.insert(self.pulls.len(), pull);
    }

    pub(crate) fn len(&self) -> usize {
        self.pulls.len()
    }

    /// Whether there is good evidence that the request belongs to one of the pulls.
    pub(crate) fn expects(&self, request: &Request) -> bool {
        self.find(request).is_some_and(|(_, link)| link != Link::Manifest(Evidence::Presumed))
    }

    fn find(&self, request: &Request) -> Option<(usize, Link)> {
        match (request.outcome, request.content) {
            (Outcome::Unsigned, _) => None,
            (Outcome::Direct, _) => self.find_direct(request),
            (Outcome::Served, Content::Blob) => self.find_recovered(request),
            (Outcome::Served, _) => self.find_repeated(request).or_else(|| self.find_by_manifest(request)),
            _ if request.is_probe() => self.find_aftermath(request),
            (_, Content::Blob) => self.find_repeated(request).or_else(|| self.find_by_layer(request)),
            _ => self
                .find_repeated(request)
                .or_else(|| self.find_by_manifest(request))
                .or_else(|| self.find_aftermath(request)),
        }
    }

    /// The pulls that can get `request`, with their indexes, the newest first.
    fn candidates(&self, request: &Request) -> impl Iterator<Item = (usize, &OpenPull<T>)> {
        self.pulls.iter().enumerate().rev().filter(|(_, pull)| pull.is_open_for(request))
    }

    fn has_failures(&self) -> bool {
        let [.., failed] = self.waiting;
        failed > 0
    }

    fn find_repeated(&self, request: &Request) -> Option<(usize, Link)> {
        if !self.has_failures() {
            return None;
        }
        self.find_retried(request).or_else(|| self.find_failed_head(request))
    }

    fn find_retried(&self, request: &Request) -> Option<(usize, Link)> {
        for (index, pull) in self.candidates(request) {
            // A newer pull asks for the same layers.
            if request.content == Content::Blob && !request.is_known_retry && pull.state() == State::Served {
                return None;
            }

            if let Some(number) = pull.failures.iter().position(|failure| failure.is_retried_by(request)) {
                return Some((index, Link::Retry(number)));
            }
            if pull.failures.iter().any(|failure| failure.hides_retries_like(request)) {
                return None;
            }
        }
        None
    }

    fn find_failed_head(&self, request: &Request) -> Option<(usize, Link)> {
        let mut found: Option<(usize, Link)> = None;
        for (index, pull) in self.candidates(request) {
            if let Some(number) = pull.failures.iter().position(|failure| failure.is_repeated_as_get(request))
                && found.is_none_or(|(newer, _)| pull.goes_before(&self.pulls[newer], request))
            {
                found = Some((index, Link::Repeat(number)));
            }
        }
        found
    }

    fn find_by_manifest(&self, request: &Request) -> Option<(usize, Link)> {
        let [after_head, after_index, _] = self.waiting;
        let may_follow_head = after_head > 0 && !(request.is_head && request.is_by_tag);
        let is_other_index = request.content == Content::Index && request.outcome == Outcome::Served;
        let may_follow_index = after_index > 0 && !request.is_by_tag && !is_other_index;
        if !may_follow_head && !may_follow_index {
            return None;
        }

        // The requests of a merged record are equal, so they continue the pulls that have led to this manifest before.
        let has_led_here = |(_, pull): &(usize, &OpenPull<T>)| pull.has_platform && pull.last.target == request.target;
        let example = if request.is_merged { self.candidates(request).find(has_led_here) } else { None };
        let likely_name = example.map(|(_, pull)| pull.name);

        let mut best: Option<((Evidence, bool, bool), usize)> = None;
        let waiting = self.candidates(request).filter(|(_, pull)| pull.awaits_manifest());
        let mut heads_left = after_head;
        for (index, pull) in waiting.take(after_head + after_index) {
            // No pull that waits for a platform has better evidence.
            if heads_left == 0 && matches!(best, Some(((Evidence::SameManifest, ..), _))) {
                break;
            }
            heads_left -= usize::from(pull.last.is_head);

            let Some(evidence) = pull.evidence_for(request) else { continue };
            // Engines that begin with a HEAD may get an attestation, which looks like an index, before the platform.
            let rank = (evidence, Some(pull.name) == likely_name, pull.has_begun_with_head);
            let is_better = best.is_none_or(|(best_rank, best_index)| {
                rank > best_rank || (rank == best_rank && pull.goes_before(&self.pulls[best_index], request))
            });
            if is_better {
                best = Some((rank, index));
            }
        }
        best.map(|((evidence, ..), index)| (index, Link::Manifest(evidence)))
    }

    /// The request for a layer does not name its image, so it belongs to the newest pull that can have sent it.
    fn find_by_layer(&self, request: &Request) -> Option<(usize, Link)> {
        // The pull for which this layer has already failed.
        let mut repeating = None;
        // Docker gets the attestations of an image between its manifest and its layers.
        let mut of_artifact = None;

        let latest_start = request.sent_at.after(request.last_at.since(request.first_at) + PROMPTLY);
        for (index, pull) in self.candidates(request).filter(|(_, pull)| pull.began_at <= latest_start) {
            if pull.leads_to(request) {
                return Some((index, Link::Aftermath));
            }

            let has_manifest = pull.last.outcome == Outcome::Served;
            if pull.failures.iter().any(|failure| failure.has_target_of(request)) {
                // Without the manifests, which another gateway has served, a retry looks like the next pull.
                if !has_manifest && repeating.is_none() {
                    return None;
                }
                repeating = repeating.or(Some(index));
            } else if has_manifest && pull.state() == State::NoPull && !pull.is_signature {
                of_artifact = of_artifact.or(Some(index));
            } else if has_manifest || pull.failures.iter().any(Failure::is_of_layer) {
                // Docker waits five seconds before it retries a layer. A quicker repeat is from a concurrent pull.
                if repeating.is_none() || request.sent_at.since(pull.last.last_at) < PROMPTLY {
                    return Some((index, Link::Layer));
                }
            }
        }
        repeating.map(|index| (index, Link::Trailing)).or(of_artifact.map(|index| (index, Link::Layer)))
    }

    /// A layer that is served after it has failed is a retry, unless the client has begun another pull meanwhile.
    fn find_recovered(&self, request: &Request) -> Option<(usize, Link)> {
        if !self.has_failures() {
            return None;
        }

        let (index, number) = self.candidates(request).find_map(|(index, pull)| {
            let number = pull.failures.iter().position(|failure| failure.has_target_of(request))?;
            Some((index, number))
        })?;
        let failure = &self.pulls[index].failures[number];
        let is_overtaken = self.candidates(request).any(|(other, pull)| {
            pull.last.last_at > failure.at() || (other > index && pull.last.last_at == failure.at())
        });
        (failure.is_temporary() && failure.at() <= request.first_at && !is_overtaken)
            .then_some((index, Link::Retry(number)))
    }

    fn find_aftermath(&self, request: &Request) -> Option<(usize, Link)> {
        let (index, _) = self.candidates(request).find(|(_, pull)| pull.leads_to(request))?;
        Some((index, Link::Aftermath))
    }

    /// The origin's responses are not known, so all requests by digest belong to the latest lookup.
    fn find_direct(&self, request: &Request) -> Option<(usize, Link)> {
        let (index, pull) = self.candidates(request).find(|(_, pull)| pull.progress == State::Direct)?;
        if request.sent_at.since(pull.last.last_at) > SAME_PULL {
            return None;
        }

        if pull.last.is_head && !request.is_head && pull.last.target == request.target {
            return Some((index, Link::Manifest(Evidence::SameManifest)));
        }
        (!request.is_lookup()).then_some((index, Link::Trailing))
    }

    /// The pull at `index` gets a platform that may have been that of an earlier one. That one then needs the next platform
    /// instead, so it waits as long as the pull at `index` would have.
    fn pass_over(&mut self, index: usize, request: &Request) {
        let [_, after_index, _] = self.waiting;
        if after_index == 1 {
            return;
        }

        let taken_at = self.pulls[index].last.last_at;
        for pull in self.pulls.range_mut(..index) {
            if request.sent_at.since(pull.waits_since) <= PROMPTLY
                && pull.awaits_manifest()
                && pull.evidence_for(request) == Some(Evidence::Platform)
            {
                pull.waits_since = pull.waits_since.max(taken_at);
            }
        }
    }

    /// Takes out at most `count` of the pulls at `index`. Returns them with the index at which they are put back.
    fn take(&mut self, index: usize, count: u64) -> (usize, OpenPull<T>) {
        let all = &mut self.pulls[index];
        if count < all.count {
            all.count -= count;
            return (index + 1, OpenPull { count, ..all.clone() });
        }
        (index, self.remove(index))
    }

    fn remove(&mut self, index: usize) -> OpenPull<T> {
        let pull = self.pulls.remove(index).expect("callers pass the index of a pull");
        for (count, waits) in self.waiting.iter_mut().zip(pull.waits()) {
            *count -= usize::from(waits);
        }
        pull
    }

    fn insert(&mut self, index: usize, pull: OpenPull<T>) {
        for (count, waits) in self.waiting.iter_mut().zip(pull.waits()) {
            *count += usize::from(waits);
        }
        self.pulls.insert(index, pull);
    }
}

impl<T> OpenPull<T> {
    fn new(request: &Request, count: u64, value: T) -> Self {
        let mut pull = Self {
            value,
            count,
            began_at: request.first_at,
            name: request.target,
            last: *request,
            waits_since: request.last_at,
            progress: State::NoPull,
            is_signature: request.content == Content::Signature,
            has_begun_with_head: request.is_head,
            has_platform: false,
            failures: Vec::new(),
        };
        pull.note(request);
        pull
    }

    fn state(&self) -> State {
        if self.failures.iter().all(Failure::is_postponed) { self.progress } else { State::Failed }
    }

    fn is_open_for(&self, request: &Request) -> bool {
        request.first_at.since(self.began_at) <= PULL_SPAN
    }

    /// See [`OpenPulls::waiting`].
    fn waits(&self) -> [bool; 3] {
        let is_going = self.failures.is_empty() && self.last.outcome == Outcome::Served;
        let awaits_platform = self.last.is_index() && !self.has_platform;
        [is_going && self.last.is_head, is_going && awaits_platform, !self.failures.is_empty()]
    }

    fn awaits_manifest(&self) -> bool {
        let [is_after_head, is_after_index, _] = self.waits();
        is_after_head || is_after_index
    }

    fn leads_to(&self, request: &Request) -> bool {
        self.failures.iter().any(|failure| failure.leads_to(request))
    }

    /// For a pull that [awaits a manifest](Self::awaits_manifest).
    fn evidence_for(&self, request: &Request) -> Option<Evidence> {
        let [is_after_head, ..] = self.waits();

        // A failure undoes a served pull, so it must be clear that the client was still pulling.
        let last = &self.last;
        let pause = request.sent_at.since(last.last_at);
        let is_served = request.outcome == Outcome::Served;
        let is_late = request.sent_at.since(self.waits_since) > SAME_PULL;
        if is_late || (!is_served && (pause > PROMPTLY || request.is_by_tag || request.is_head)) {
            return None;
        }

        if is_after_head && !request.is_head && last.target == request.target {
            return Some(Evidence::SameManifest);
        }
        // Some clients check the digest that a tag has given them, or a platform of the index that they have read.
        if request.is_by_tag || (request.is_head && !last.is_by_tag) {
            return None;
        }

        let has_same_digest = last.digest == Some(request.target);
        if is_after_head && has_same_digest {
            return Some(Evidence::SameManifest);
        }
        if is_after_head {
            return (self.progress == State::Served && request.is_download()).then_some(Evidence::Presumed);
        }

        // If the record does not say so, the manifest may be an image instead, and this request the start of another pull.
        let is_index = last.content == Content::Index || last.is_by_tag || pause <= PROMPTLY;
        let is_platform = request.is_head || (!has_same_digest && (request.is_download() || !is_served));
        (is_index && is_platform).then_some(Evidence::Platform)
    }

    /// Whether `request` continues this pull, and not a `newer` one for which it has the same evidence.
    ///
    /// Pulls of the same name that overlap are continued in the order of their waiting. As long as a client's pulls keep
    /// overlapping, the first ones would otherwise be passed over until they are too old for the last requests.
    fn goes_before(&self, newer: &Self, request: &Request) -> bool {
        let is_overlapping = request.sent_at.since(self.last.last_at) <= PROMPTLY;
        self.name == newer.name && is_overlapping && self.last.last_at < newer.last.last_at
    }

    fn follow(&mut self, request: &Request, link: Link) {
        match link {
            Link::Aftermath | Link::Trailing => {}
            Link::Layer => self.note(request),
            Link::Manifest(evidence) => {
                self.has_platform |= evidence != Evidence::SameManifest && request.is_download();
                self.note(request);
            }
            Link::Retry(number) | Link::Repeat(number) if request.outcome == Outcome::Served => {
                self.failures.remove(number);
                self.note(request);
            }
            Link::Retry(number) | Link::Repeat(number) => self.failures[number].repeat(request),
        }
    }

    fn note(&mut self, request: &Request) {
        let progress = match request.outcome {
            Outcome::Served if request.content == Content::Blob => return,
            Outcome::Served if request.is_lookup() || request.is_download() => State::Served,
            Outcome::Served | Outcome::Unsigned => State::NoPull,
            Outcome::Direct => State::Direct,
            Outcome::Postponed | Outcome::Failed(_) => {
                if self.failures.len() == FAILURES_MAX {
                    self.failures.pop();
                }
                self.failures.push(Failure::new(request));
                return;
            }
        };

        self.last = *request;
        self.waits_since = request.last_at;
        if !self.is_signature {
            self.progress = self.progress.max(progress);
        }
    }
}
