//! What has happened in a history: the order of the upstreams, what each host has, and what clients have got.

use std::collections::{BTreeMap, BTreeSet};

use roadstead_synthetic::image::Image;

use super::oracle::Row;
use super::origins::{Host, Origin};

pub(super) type Tag = &'static str;
pub(super) const TAGS: [Tag; 3] = ["1", "2", "3"];

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) seed: u64,
    pub(super) steps: Vec<String>,
    pub(super) order: Vec<Origin>,
    pub(super) failing: BTreeSet<Origin>,
    /// The repository that the current episode is about.
    pub(super) repository: Repository,
    pub(super) exercised: BTreeMap<Row, usize>,
}

#[derive(Default)]
pub(super) struct Repository {
    pub(super) name: String,
    /// Every image that was published, the newest last.
    pub(super) images: Vec<Publication>,
    pub(super) source: Option<Source>,
    /// The host that each tag has last come from.
    pub(super) served: BTreeMap<Tag, Host>,
    /// What has happened since a tag was last served.
    pub(super) events: BTreeSet<Event>,
    /// Whether entries have been deleted. They say which tags a former source has served.
    pub(super) has_lost_entries: bool,
    /// Whether the documentation leaves open which source the repository has now. It is then no longer requested.
    pub(super) is_undecided: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Event {
    Emptied,
    Restarted,
    Forgotten,
    Confirmed,
}

pub(super) struct Publication {
    pub(super) host: Host,
    pub(super) tag: Tag,
    pub(super) image: Image,
}

#[derive(Debug, Clone)]
pub(super) struct Source {
    pub(super) host: Host,
    pub(super) former: BTreeSet<Host>,
    /// The upstreams that were ahead of it when it became the source.
    pub(super) passed: BTreeSet<Origin>,
}

/// What a client asks for under the repository's name, without a host. A number selects one of its images.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    Tag(Tag),
    TagList,
    WarmUp(Tag),
    Manifest(usize),
    Layer(usize),
    Referrers(usize),
    Signature(usize),
}

/// A request with everything that it has led to.
#[derive(Debug)]
pub(super) struct Pull {
    pub(super) request: Request,
    pub(super) status: u16,
    /// The host whose content the client has got.
    pub(super) supplier: Option<Host>,
    /// The number of the image that a tag has resolved to.
    pub(super) image: Option<usize>,
    /// The upstreams that have been told the repository's name.
    pub(super) asked: BTreeSet<Origin>,
}

impl Repository {
    pub(super) fn is_official(&self) -> bool {
        self.name.starts_with("library/")
    }

    /// The number of the image that a tag points to at a host.
    pub(super) fn image_at(&self, host: Host, tag: Tag) -> Option<usize> {
        self.images.iter().rposition(|image| (image.host, image.tag) == (host, tag))
    }

    pub(super) fn has(&self, host: Host, request: Request) -> bool {
        match request {
            Request::Tag(tag) | Request::WarmUp(tag) => self.image_at(host, tag).is_some(),
            Request::TagList => self.images.iter().any(|image| image.host == host),
            Request::Manifest(image)
            | Request::Layer(image)
            | Request::Referrers(image)
            | Request::Signature(image) => self.images[image].host == host,
        }
    }

    pub(super) fn is_private(&self) -> bool {
        let Some(Source { host, .. }) = self.source else { return false };
        let is_official = self.is_official() && host == Host::Hub;
        !is_official && (host.has_account() || !host.is_public())
    }
}

impl Ledger {
    pub(super) fn upstreams_of(&self, host: Host) -> Vec<Origin> {
        self.order.iter().copied().filter(|origin| origin.host() == host).collect()
    }

    /// The upstreams before the first one of a host.
    pub(super) fn ahead_of(&self, host: Host) -> BTreeSet<Origin> {
        self.order.iter().copied().take_while(|origin| origin.host() != host).collect()
    }

    /// Whether the source has been unlinked, or an upstream that matters has been put ahead of it. One that is not
    /// public does not matter to a public name, which it may take over anyway.
    pub(super) fn is_displaced(&self) -> bool {
        let Some(source) = &self.repository.source else { return false };
        let matters = |origin: &Origin| origin.host().is_public() || self.repository.is_private();
        self.upstreams_of(source.host).is_empty() || self.ahead_of(source.host).difference(&source.passed).any(matters)
    }

    /// The source, unless the order decides.
    pub(super) fn binding_source(&self) -> Option<&Source> {
        self.repository.source.as_ref().filter(|_| self.repository.is_private() || !self.is_displaced())
    }

    /// Records a new order. `is_confirmed` says whether a person has accepted its hazards.
    pub(super) fn reorder(&mut self, order: Vec<Origin>, is_confirmed: bool) {
        let Some(source) = self.repository.source.clone() else {
            self.order = order;
            return;
        };
        let (was_displaced, was_ahead) = (self.is_displaced(), self.ahead_of(source.host));
        self.order = order;

        // An upstream that returns to its old place ahead of the source may or may not count as new there.
        let has_returned = self.ahead_of(source.host).difference(&was_ahead).any(|ahead| source.passed.contains(ahead));
        self.repository.is_undecided |= has_returned;

        if is_confirmed && self.repository.is_private() && self.is_displaced() {
            // A change that leaves a displaced name displaced may or may not be asked about.
            self.repository.is_undecided |= was_displaced;
            self.forget_source(Event::Confirmed);
        }
    }

    pub(super) fn forget_source(&mut self, reason: Event) {
        self.repository.source = None;
        self.repository.events.insert(reason);
    }

    /// Records what a pull means for the source. `challengers` are the upstreams that may take the repository over.
    pub(super) fn record(&mut self, pull: &Pull, challengers: &[Origin]) {
        let is_challenger = |host| challengers.contains(&Origin::At(host));
        let Some(host) = pull.supplier else { return };
        if !matches!(pull.request, Request::Tag(_) | Request::TagList) {
            // Other requests may or may not count as serving the name.
            self.repository.is_undecided |= is_challenger(host);
            return;
        }

        let passed = self.ahead_of(host);
        let is_first_to_serve = passed.is_disjoint(&self.failing);
        let is_open = self.binding_source().is_none();
        // In an outage, the client may have got a stored copy, which proves nothing about the order.
        let may_be_stored = !is_first_to_serve || self.upstreams_of(host).iter().any(|at| self.failing.contains(at));
        let repository = &mut self.repository;
        if is_open || is_challenger(host) {
            repository.is_undecided |= may_be_stored;
            let mut former = BTreeSet::new();
            if let Some(before) = repository.source.take() {
                former.extend(before.former.into_iter().chain([before.host]).filter(|former| *former != host));
            }
            repository.source = Some(Source { host, former, passed });
        }

        if let Request::Tag(tag) = pull.request {
            repository.served.insert(tag, host);
            repository.events.clear();
        }
    }

    /// Fails the test with the seed and all steps, unless `holds`.
    #[track_caller]
    pub(super) fn check(&self, holds: bool, promise: &str) {
        let Self { seed, steps, order, failing, repository: Repository { source, served, .. }, .. } = self;
        assert!(
            holds,
            "{}\n\nseed {seed}: the last step breaks the promise that {promise}\n\
             order {order:?}, failing {failing:?}\n{source:?}, served {served:?}",
            steps.join("\n"),
        );
    }
}
