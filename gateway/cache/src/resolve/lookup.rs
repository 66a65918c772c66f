//! The state of one pull's lookup of a tag: the upstreams of its plan, with what is stored for each and what each has
//! answered. It reads that from memory and the metadata, and records which upstream has served the tag.
//!
//! That record is the tag's *route*. It also says when the earlier upstreams were last asked, so that the TTL covers
//! them at every gateway and after a restart.

use std::sync::Arc;

use futures::future::join_all;
use roadstead_access::authorization::{Candidate, Candidates, Permit, Standing};
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::{Absence, EntryRef, Route, TagEntry, TagKey};
use roadstead_proto::configuration::upstream::OnError;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::time::Timestamp;
use smallvec::SmallVec;

use super::decision::{Reply, Step};
use super::freshness::{Stored, is_in_doubt, recording_interval, shares_confirmations};
use crate::fetch::manifests::{Manifest, Manifests};
use crate::metadata_cache::{CachedTag, TagAnswers};

pub(super) type Steps<'a> = SmallVec<[Step<'a>; 1]>;

pub(super) struct Lookup<'a> {
    manifests: &'a Manifests,
    pub(super) targets: SmallVec<[Target<'a>; 1]>,
    /// The permit and the tag under which the route is recorded. `None` if the name has a host, or is a signature.
    route: Option<(&'a Permit, &'a Tag)>,
    lacks_source: bool,
    /// Whether the upstreams are asked even if their last answers are fresh.
    pub(super) is_forced: bool,
}

/// The tag at one upstream of the plan.
pub(super) struct Target<'a> {
    pub(super) permit: &'a Permit,
    pub(super) view: &'a Arc<UpstreamView>,
    pub(super) tag: &'a Tag,
    /// The position of its candidate.
    pub(super) candidate: usize,
    pub(super) is_pinned: bool,
    pub(super) cached: CachedTag,
    /// The state of `cached` for the next decision.
    pub(super) answers: TagAnswers,
    /// The manifest of the entry in `answers`. `None` if it is not stored, or has not been loaded.
    pub(super) manifest: Option<Manifest>,
    /// The upstream's reply for this pull, and when it was asked.
    pub(super) reply: Option<(Reply, Timestamp)>,
}

impl<'a> Target<'a> {
    fn all(manifests: &'a Manifests, permit: &'a Permit, tag: &'a Tag) -> impl Iterator<Item = Self> {
        permit.registry().upstreams.iter().map(move |view| {
            let cached = manifests.metadata.tag(view, permit.repository(), tag);
            let answers = cached.get(permit.registry_id());
            Self { permit, view, tag, candidate: 0, is_pinned: false, cached, answers, manifest: None, reply: None }
        })
    }

    pub(super) fn entry_ref(&self) -> EntryRef {
        self.permit.entry(self.view.upstream.id, Reference::Tag(self.tag.clone()))
    }

    /// The stored entry, unless the upstream's cache has been emptied since.
    pub(super) fn entry(&self) -> Option<&TagEntry> {
        self.answers.entry.as_ref().filter(|entry| entry.upstream_epoch == self.view.upstream.epoch)
    }

    fn standing(&self) -> Standing {
        self.permit.standing(self.view.upstream.id)
    }

    /// The record that a later upstream has served the tag, unless the registry or this upstream's answer has changed since.
    pub(super) fn absence(&self) -> Option<Absence> {
        let (absence, routing) = self.answers.absence?;
        let may_have_entry =
            self.standing() == Standing::Challenger || self.view.upstream.settings.on_error == OnError::Next;
        let is_outdated = |entry: &TagEntry| !may_have_entry || (entry.exists() && entry.checked_at > absence.asked_at);
        (routing >= self.permit.routing() && !self.answers.entry.as_ref().is_some_and(is_outdated)).then_some(absence)
    }
}

impl<'a> Lookup<'a> {
    pub(super) fn of_permit(manifests: &'a Manifests, permit: &'a Permit, tag: &'a Tag) -> Self {
        let route = (!permit.registry().is_narrowed && tag.subject().is_none()).then_some((permit, tag));
        Self {
            manifests,
            targets: Target::all(manifests, permit, tag).collect(),
            route,
            lacks_source: false,
            is_forced: false,
        }
    }

    /// The lookup of the tag that `candidates` are for.
    pub(super) fn of_plan(manifests: &'a Manifests, candidates: &'a Candidates) -> Self {
        let mut targets = SmallVec::new();
        for (position, candidate) in candidates.all().iter().enumerate() {
            let is_pinned = candidate.pin().is_some();
            let of_candidate =
                candidate.tag().into_iter().flat_map(|tag| Target::all(manifests, &candidate.permit, tag));
            targets.extend(of_candidate.map(|target| Target { candidate: position, is_pinned, ..target }));
        }

        let first: &Candidate = &candidates.all()[0];
        let route = first.tag().filter(|_| !first.permit.registry().is_narrowed).map(|tag| (&first.permit, tag));
        Self { manifests, targets, route, lacks_source: candidates.lacks_source, is_forced: false }
    }

    /// The input of the decision. A manifest that has not been loaded counts as not stored, unless `is_assumed`.
    pub(super) fn steps(&self, is_assumed: bool, now: Timestamp) -> Steps<'a> {
        self.targets.iter().map(|target| self.step(target, is_assumed, now)).collect()
    }

    fn step(&self, target: &Target<'a>, is_assumed: bool, now: Timestamp) -> Step<'a> {
        let Target { permit, view, tag, answers, .. } = target;
        let stored = match &answers.entry {
            _ if target.is_pinned => Stored::Pinned,
            None if tag.subject().is_some() && target.cached.is_missing(view.upstream.epoch) => Stored::Missing,
            None if answers.is_read => Stored::Nothing,
            None => Stored::Unread,
            Some(entry) => match Stored::of(view, tag, entry, now) {
                Stored::Missing => Stored::Missing,
                _ if target.manifest.is_none() && !is_assumed => Stored::Lost,
                Stored::Fresh if self.is_forced || is_in_doubt(self.manifests, permit, view, entry, now) => {
                    Stored::Image { is_recent: true }
                }
                stored => stored,
            },
        };

        Step {
            settings: &view.upstream.settings,
            standing: target.standing(),
            stored,
            checked_at: answers.entry.as_ref().map(|entry| entry.checked_at),
            // The repository of a later candidate may have been served under its own name.
            was_served: answers.served.is_some() && (target.candidate == 0 || target.standing() == Standing::Former),
            is_forgotten: self.lacks_source && answers.served.is_some_and(|routing| routing < permit.routing()),
            was_passed: answers.absence.is_some(),
            passed_at: target.absence().filter(|_| !self.is_forced).map(|absence| absence.asked_at),
            reply: target.reply.as_ref().map(|(reply, _)| reply.clone()),
        }
    }

    /// Whether serving the tag from `position` needs neither a read nor a write of its route.
    pub(super) fn has_route_to(&self, position: usize) -> bool {
        let Some((permit, _)) = self.route else { return true };
        self.targets[position].answers.served == Some(permit.routing())
            && self.targets[..position].iter().all(|target| target.answers.is_read)
    }

    /// Whether the metadata has nothing to add. A tag that this gateway keeps revalidating on its own then never waits
    /// for the nodes.
    pub(super) fn is_known(&self, now: Timestamp) -> bool {
        let is_served = |target: &Target<'_>| target.answers.entry.is_some() && target.absence().is_none();
        let Some(position) = self.targets.iter().position(is_served) else { return false };
        let Target { view, tag, answers, .. } = &self.targets[position];

        // Another gateway may have recorded a later confirmation, from which `stale_if_error` counts.
        let interval = recording_interval(&view.upstream.settings);
        let is_recent = answers.entry.as_ref().is_some_and(|entry| now.since(entry.checked_at) < interval);
        is_recent && answers.is_read && self.has_route_to(position) && !shares_confirmations(view, tag)
    }

    /// Returns the work that reads the entries and the route from the metadata into memory.
    pub(super) fn reader(&self, manifests: Arc<Manifests>) -> impl Future<Output = ()> + use<> {
        let own = |target: &Target<'_>| (target.entry_ref(), target.cached.clone());
        let targets: Vec<_> = self.targets.iter().map(own).collect();
        let route = self.route.map(|(permit, tag)| (permit.clone(), tag.clone()));

        async move {
            let metadata = &manifests.metadata;
            let reads = targets.iter().map(|(entry, cached)| metadata.read_entry(entry, cached, Consistency::Local));
            let read_route = async {
                let (permit, tag) = route.as_ref()?;
                Some((permit, metadata.route(permit, tag, Consistency::Local).await?))
            };
            let (reads, route) = tokio::join!(join_all(reads), read_route);
            let Some((permit, route)) = route else { return };

            // An upstream may have gained the tag since the route was recorded, which only its entry shows.
            for ((entry, cached), read) in targets.iter().zip(reads) {
                if read.is_ok() {
                    cached.apply_route(permit, entry, &route, manifests.clock.now());
                }
            }
        }
    }

    /// Takes over what has changed in memory, and loads the manifests that are not loaded yet.
    pub(super) async fn refresh(&mut self, is_first: bool) {
        for target in self.targets.iter_mut().filter(|target| !target.is_pinned) {
            // The manifest of a reply belongs to the entry that came with it.
            if matches!(target.reply, Some((Reply::Found(_), _))) {
                continue;
            }

            let before = target.entry().map(|entry| entry.digest);
            target.answers = target.cached.get(target.permit.registry_id());
            let digest = target.entry().map(|entry| entry.digest);
            if is_first || digest != before {
                target.manifest = match digest {
                    Some(digest) => self.manifests.cached(target.permit, target.view, &digest).await,
                    None => None,
                };
            }
        }
    }

    /// Whether the upstream's answer at `position` is recorded together with the route, which saves a write.
    pub(super) fn carries_route(&self, position: usize) -> bool {
        self.route.is_some() && self.targets[position].candidate == 0
    }

    /// Notes that the tag is served from `position`. Returns the route, if that has to be recorded.
    pub(super) fn note_route(&self, position: usize) -> Option<(TagKey, Route)> {
        let served = &self.targets[position];
        let (registry, routing) = (served.permit.registry_id(), served.permit.routing());

        let mut not_here = Vec::new();
        let mut is_news = false;
        for target in &self.targets[..position] {
            match &target.reply {
                // The fault of any other upstream has not let the search go on.
                Some((Reply::Failed(_), _)) if !target.may_be_passed() => {}
                Some((_, asked_at)) => {
                    let absence = Absence { upstream: target.view.upstream.id, asked_at: *asked_at, times: 1 };
                    target.cached.set_absence(registry, absence, routing);
                    not_here.push(absence);
                    // Other gateways have no use for the time of an answer that expires in a moment.
                    is_news |= target.answers.absence.is_none() || shares_confirmations(served.view, served.tag);
                }
                None => not_here.extend(target.absence()),
            }
        }

        let (permit, tag) = self.route?;
        let is_new = served.cached.set_served(&permit.registry().registry);
        let is_recorded = self.carries_route(position) && matches!(served.reply, Some((Reply::Found(_), _)));

        let key = TagKey { registry, repository: permit.repository().clone(), tag: tag.clone() };
        (is_new || (is_news && !is_recorded))
            .then(|| (key, Route { served: served.entry_ref(), previous: None, not_here, routing }))
    }
}

impl Target<'_> {
    /// Whether the search goes on when this upstream fails.
    fn may_be_passed(&self) -> bool {
        self.standing() == Standing::Challenger
            || self.view.upstream.settings.on_error == OnError::Next
            || self.answers.absence.is_some()
    }
}
