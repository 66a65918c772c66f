//! Gathers the evidence for the decision about one request.

use std::sync::{Arc, LazyLock, OnceLock};

use roadstead_access::authorization::{Candidate, Candidates, Denial};
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::telemetry::steps;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::image::tag_history::{SeenDigest, TagHistory};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::policy::{
    Admitted, Basis, Decision, Evidence, ImageRules, Lookup, ManifestTraits, Obstacle, StoredEvidence, is_on_probation,
};
use roadstead_proto::records::facts::{DigestFacts, FactsKey, FactsQuery};
use roadstead_proto::time::Timestamp;
use roadstead_proto::trace;

use super::{Admission, Served, facts, shared_history};
use crate::fetch::error::FetchError;
use crate::resolve::{Resolved, ServeError};

/// When the facts about one digest of a history are missing, those of this many are read together.
const FACTS_AT_ONCE: usize = 8;

static NO_RULES: LazyLock<ImageRules> = LazyLock::new(ImageRules::default);

/// Admits the current digest in a group that has no rules and no recalls, which needs no evidence.
pub(super) fn without_rules(digest: Digest) -> Option<(Admitted, Basis<'static>)> {
    static NO_EVIDENCE: LazyLock<StoredEvidence> = LazyLock::new(StoredEvidence::default);
    match NO_RULES.decide(&Reference::Digest(digest), &*NO_EVIDENCE) {
        Decision::Serve(admitted, basis) => Some((admitted, basis)),
        Decision::Refuse(_) | Decision::Need(_) => None,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Pull,
    /// A pull of the image that the name had before. That image has no predecessor of its own.
    Predecessor,
    /// No upstream is asked.
    Preview {
        is_predecessor: bool,
    },
}

/// One request for a manifest at one upstream, and what has been looked up for it.
pub(super) struct Inquiry<'a> {
    admission: &'a Admission,
    candidates: &'a Candidates,
    pub(super) candidate: &'a Candidate,
    pub(super) view: &'a Arc<UpstreamView>,
    pub(super) rules: &'a ImageRules,
    reference: &'a Reference,
    mode: Mode,
    /// `None` for a digest, and for a pinned tag that has not been resolved.
    history: Option<TagHistory>,
    /// The part of `history` that this upstream has recorded.
    own_history: Option<TagHistory>,
    full_name: OnceLock<FullName>,
    found: Found,
}

/// The results of an inquiry's own lookups. They are kept here, because a shared cache may drop them at any time.
#[derive(Default)]
struct Found {
    /// What the reference itself has resolved to.
    current: Option<Resolved>,
    manifests: Vec<(Digest, Arc<ManifestTraits>)>,
    facts: Vec<Arc<DigestFacts>>,
    confirmations: Vec<(Digest, bool)>,
    predecessor: Option<PredecessorEntry>,
    has_whole_history: bool,
    /// What the group's other upstreams know about the tag, once a cooldown has needed that.
    shared_history: Option<Arc<[SeenDigest]>>,
    has_unreadable_facts: bool,
    unavailable: Vec<Digest>,
    /// The first lookup that has failed. A refusal may be due to it, so the client gets this error instead.
    failure: Option<FetchError>,
}

/// The tag that the name meant before, if any.
type PredecessorEntry = Option<EntryRef>;

impl<'a> Inquiry<'a> {
    /// `None` if the candidate has no reference, or does not use `upstream`.
    pub(super) fn new(
        admission: &'a Admission,
        candidates: &'a Candidates,
        candidate: &'a Candidate,
        upstream: UpstreamId,
        history: Option<TagHistory>,
        mode: Mode,
    ) -> Option<Self> {
        let mut inquiry = Self {
            admission,
            candidates,
            candidate,
            view: candidate.permit.registry().upstream(upstream)?,
            rules: candidate.rules_at(upstream).unwrap_or(&NO_RULES),
            reference: candidate.reference.as_ref()?,
            mode,
            history: None,
            own_history: None,
            full_name: OnceLock::new(),
            found: Found::default(),
        };
        inquiry.set_history(history);
        Some(inquiry)
    }

    /// Sets the history of the requested tag.
    ///
    /// A strict cooldown refuses a digest that the metadata has not recorded. If a tag selected such a digest, the
    /// client's next request would fail. The cooldown of a digest that appears during an outage therefore does not run.
    fn set_history(&mut self, history: Option<TagHistory>) {
        self.own_history.clone_from(&history);
        let history = history.map(|own| self.with_shared_history(own));
        if !self.is_without_leader() || !self.rules.restricts_digests() {
            self.history = history;
            return;
        }

        let outage_began = self.admission.manifests.snapshots.contact().last_current_at();
        let held = |seen: &SeenDigest| {
            if seen.first_seen_at > outage_began { SeenDigest::new(seen.digest, self.rules.now()) } else { *seen }
        };
        self.history = history.map(|history| history.iter().map(held).collect());
    }

    /// Whether a cooldown applies that no digest of `history` has outlasted, so that earlier images of the tag matter.
    fn needs_shared_history(&self, history: &[SeenDigest]) -> bool {
        self.image_tag().is_some_and(|tag| self.rules.cooldown(tag).is_some()) && is_on_probation(history, [self.rules])
    }

    fn lacks_shared_history(&self) -> bool {
        self.found.shared_history.is_none() && self.needs_shared_history(self.history())
    }

    fn with_shared_history(&mut self, own: TagHistory) -> TagHistory {
        if self.found.shared_history.is_none() && self.needs_shared_history(&own) {
            let histories = &self.admission.shared_histories;
            self.found.shared_history = histories.cached(self.candidates, self.view, &self.entry());
        }

        match self.found.shared_history.as_deref() {
            None | Some([]) => own,
            Some(others) => shared_history::extended(&own, others),
        }
    }

    async fn read_shared_history(&mut self) -> Result<(), FetchError> {
        let read = self.admission.shared_histories.read(self.candidates, self.view, &self.entry()).await;
        self.found.shared_history = Some(read.map_err(|_| FetchError::FactsUnavailable)?);
        self.set_history(self.own_history.clone());
        Ok(())
    }

    /// Whether this decision or the client's next request needs the facts that the recording of the manifest creates.
    fn depends_on_record(&self) -> bool {
        self.rules.restricts_digests() || self.image_tag().is_some_and(|tag| self.rules.judges_pin(tag))
    }

    fn is_without_leader(&self) -> bool {
        self.admission.manifests.session.is_unavailable()
    }

    pub(super) fn with_current(mut self, current: Resolved) -> Self {
        self.set_current(current);
        self
    }

    fn set_current(&mut self, current: Resolved) {
        self.found.manifests.push((current.manifest.digest, Arc::clone(&current.manifest.traits)));
        self.set_history(current.history.clone());
        self.found.current = Some(current);
    }

    /// Makes the decision do without all other images of the tag.
    pub(super) fn consider_only(&mut self, digest: Digest) {
        let others = self.history.iter().flat_map(|history| history.iter()).filter(|seen| seen.digest != digest);
        self.found.unavailable.extend(others.map(|seen| seen.digest));
    }

    pub(super) fn decide(&self) -> Decision<'a> {
        self.rules.decide(self.reference, self)
    }

    /// Decides, and fetches the selected manifest. If that fails, the next acceptable digest is tried.
    pub(super) async fn serve(&mut self) -> Result<Served, ServeError> {
        // The client's next request may reach another gateway, which must know how the client got this manifest.
        if self.depends_on_record() {
            self.admission.manifests.recorder.running.until_written(&self.looked_up_entry()).await;
        }

        loop {
            let (admitted, basis) = match self.conclude().await? {
                Decision::Serve(admitted, basis) => (admitted, basis),
                Decision::Refuse(obstacle) => {
                    let denial = Denial::of_obstacle(obstacle, self.view.upstream.id);
                    return Err(denial.map_or_else(|| FetchError::NotFound.into(), ServeError::from));
                }
                Decision::Need(_) => unreachable!("`conclude` does all lookups"),
            };

            let digest = admitted.digest();
            if basis.is_selected() {
                trace::step(|| steps::chosen(basis.reason(), digest));
            }
            match self.fetch(digest).await {
                Ok(selected) => {
                    self.note_served(digest, basis);
                    return Ok(Served::new(selected, &admitted, basis));
                }
                Err(error) if self.found.unavailable.contains(&digest) => return Err(error.into()),
                Err(error) => self.give_up(digest, error),
            }
        }
    }

    /// Decides, with all the lookups that this takes.
    ///
    /// # Errors
    /// If a lookup has failed, and no digest can be served without it.
    pub(super) async fn conclude(&mut self) -> Result<Decision<'a>, FetchError> {
        let mut has_reread = false;
        loop {
            match self.decide() {
                Decision::Need(lookup) => self.look_up(lookup).await?,
                Decision::Refuse(obstacle) => {
                    if let Some(failure) = self.found.failure.take() {
                        return Err(failure);
                    }
                    let Some(digest) = self.depends_on_facts_of(obstacle) else {
                        return Ok(Decision::Refuse(obstacle));
                    };
                    if has_reread {
                        // Only the leader can confirm that the facts behind a refusal are current.
                        return if self.is_without_leader() {
                            Err(FetchError::FactsUnavailable)
                        } else {
                            Ok(Decision::Refuse(obstacle))
                        };
                    }
                    self.reread_facts(digest).await?;
                    has_reread = true;
                }
                served @ Decision::Serve(..) => return Ok(served),
            }
        }
    }

    /// Looks up one piece of evidence. A digest whose lookup fails is given up.
    pub(super) async fn look_up(&mut self, lookup: Lookup) -> Result<(), FetchError> {
        match lookup {
            Lookup::History => self.read_history().await?,
            Lookup::Predecessor => self.read_predecessor().await?,
            Lookup::Confirmation(digest) => self.confirm(digest).await,
            Lookup::Facts(digest) | Lookup::Manifest(digest) if self.found.unavailable.contains(&digest) => {
                return Err(self.found.failure.take().unwrap_or(FetchError::NotFound));
            }
            Lookup::Facts(digest) => {
                let older = self.history().iter().map(|seen| seen.digest).skip_while(|newer| *newer != digest).skip(1);
                let digests: Vec<_> = [digest].into_iter().chain(older).take(FACTS_AT_ONCE).collect();
                if let Err(error) = self.read_facts(digests.clone(), Consistency::Local).await {
                    self.found.has_unreadable_facts = true;
                    for unknown in digests {
                        if self.facts(unknown).is_err() {
                            self.give_up(unknown, error.clone());
                        }
                    }
                }
            }
            Lookup::Manifest(digest) => match self.read_traits(digest).await {
                Ok(traits) => self.found.manifests.push((digest, traits)),
                Err(error) => self.give_up(digest, error),
            },
        }
        Ok(())
    }

    fn give_up(&mut self, digest: Digest, error: FetchError) {
        self.found.unavailable.push(digest);
        if !matches!(error, FetchError::NotFound) {
            self.found.failure.get_or_insert(error);
        }
    }

    /// The manifest with this digest, with the cache status of the tag that has led to it.
    async fn fetch(&self, digest: Digest) -> Result<Resolved, FetchError> {
        let current = self.found.current.as_ref().ok_or(FetchError::NotFound)?;
        if current.manifest.digest == digest {
            return Ok(current.clone());
        }

        let selected = self.admission.resolver.manifest(&self.candidate.permit, &Reference::Digest(digest)).await?;
        let is_stale = matches!(current.status, CacheStatus::Stale { .. });
        let status = if is_stale || selected.status == CacheStatus::Hit { current.status } else { selected.status };
        Ok(Resolved { status, age: current.age, history: current.history.clone(), ..selected })
    }

    async fn read_traits(&self, digest: Digest) -> Result<Arc<ManifestTraits>, FetchError> {
        if !self.is_preview() {
            return Ok(self.fetch(digest).await?.manifest.traits);
        }

        let cached = self.admission.manifests.cached(&self.candidate.permit, self.view, &digest).await;
        Ok(cached.map(|manifest| manifest.traits).unwrap_or_default())
    }

    async fn read_facts(&mut self, digests: Vec<Digest>, consistency: Consistency) -> Result<(), FetchError> {
        let query = facts::query(&self.candidates.registry, self.view, self.candidate.permit.repository(), digests);
        let read = self.admission.facts.read(FactsQuery { with_lineage: true, ..query }, consistency).await;

        // The new facts come first, so that they hide older ones.
        self.found.facts.splice(..0, read.map_err(|_| FetchError::FactsUnavailable)?);
        Ok(())
    }

    /// The digest whose facts have led to a refusal, if any have.
    fn depends_on_facts_of(&self, obstacle: Obstacle<'_>) -> Option<Digest> {
        match obstacle {
            Obstacle::Recalled(_)
            | Obstacle::Unaccepted { .. }
            | Obstacle::UnconfirmedSinceHold
            | Obstacle::Unavailable => None,
            Obstacle::Unchecked { digest, .. } => Some(digest),
            _ if let Some(pin) = self.candidate.pin() => Some(pin.digest),
            Obstacle::Held { .. } | Obstacle::Unconfirmed(_) if self.image_tag().is_some() => None,
            Obstacle::NoAllowedTag(_) | Obstacle::Held { .. } | Obstacle::Unconfirmed(_) => {
                self.reference.digest().copied().or(self.history().first().map(|current| current.digest))
            }
        }
    }

    /// Reads the facts behind a refusal again, because another gateway may just have served this image.
    async fn reread_facts(&mut self, digest: Digest) -> Result<(), FetchError> {
        let digests = [digest].into_iter().chain(self.indexes(digest)).collect();
        let consistency = if self.is_without_leader() { Consistency::Local } else { Consistency::Linearizable };
        self.read_facts(digests, consistency).await
    }

    async fn read_history(&mut self) -> Result<(), FetchError> {
        let permit = &self.candidate.permit;
        let tag = self.reference.tag().ok_or(FetchError::NotFound)?;
        match &self.history {
            // The tag is pinned, but to an index that lists a recalled manifest, or to an image in the company's cooldown.
            None => {
                let current = self.admission.resolver.manifest(permit, self.reference).await?;
                self.set_current(current);
                self.history.get_or_insert_default();
            }
            Some(history) if history.is_empty() => return Err(FetchError::NotFound),
            Some(_) if self.lacks_shared_history() => self.read_shared_history().await?,
            Some(_) => {
                let metadata = &self.admission.manifests.metadata;
                let upstream = (Arc::clone(self.view), metadata.tag(self.view, permit.repository(), tag));
                let read = metadata.read_tag(&upstream, permit.repository(), tag, Consistency::Local).await;
                if read.is_err() && self.fails_closed(tag) {
                    return Err(FetchError::FactsUnavailable);
                }

                if let Some(entry) = upstream.1.entry() {
                    self.set_history(Some(entry.history));
                }
                self.found.has_whole_history = true;
            }
        }
        Ok(())
    }

    /// Whether a tag is refused if its history cannot be read. One under no cooldown or check is served during an outage.
    fn fails_closed(&self, tag: &Tag) -> bool {
        self.rules.cooldown(tag).is_some() || self.rules.required(Some(tag), self.rules.now()).next().is_some()
    }

    async fn confirm(&mut self, digest: Digest) {
        let is_confirmed = self.is_preview()
            || self.admission.confirmations.confirm(&self.candidate.permit, self.view, self.image_tag(), digest).await;
        if !is_confirmed {
            trace::step(|| steps::held_is_unconfirmed(digest));
        } else if !self.is_preview() {
            self.admission.facts.confirm(&self.facts_key(digest), self.rules.now());
        }
        self.found.confirmations.push((digest, is_confirmed));
    }

    pub(super) fn has_assumed_confirmation(&self) -> bool {
        self.is_preview() && !self.found.confirmations.is_empty()
    }

    /// Whether the name could mean another image, and no digest at this upstream has outlasted its cooldowns yet.
    fn may_have_taken_over(&self) -> bool {
        let is_predecessor = matches!(self.mode, Mode::Predecessor | Mode::Preview { is_predecessor: true });
        !is_predecessor
            && self.candidates.rules().nth(1).is_some()
            && is_on_probation(self.history(), self.candidates.rules())
    }

    async fn read_predecessor(&mut self) -> Result<(), FetchError> {
        // The route names the right predecessor only once this tag has been recorded.
        self.admission.manifests.recorder.running.until_written(&self.entry()).await;
        let read = self.admission.predecessors.read(self.candidates, &self.entry(), self.history()).await;
        let has_cooldown = self.image_tag().is_some_and(|tag| self.rules.cooldown(tag).is_some());
        self.found.predecessor = match read {
            Ok(entry) => Some(entry),
            Err(_) if has_cooldown => return Err(FetchError::FactsUnavailable),
            // An image under no cooldown is served during an outage of the metadata.
            Err(_) => Some(None),
        };
        Ok(())
    }

    fn predecessor_entry(&self) -> Result<PredecessorEntry, Lookup> {
        if !self.may_have_taken_over() {
            return Ok(None);
        }

        let cached = || self.admission.predecessors.cached(self.candidates, &self.entry());
        self.found.predecessor.clone().or_else(cached).ok_or(Lookup::Predecessor)
    }

    /// The candidate that had the name before, if the client may still pull it.
    pub(super) async fn previous_candidate(&mut self) -> Option<Candidate> {
        self.image_tag()?;
        if self.predecessor_entry().is_err() {
            self.read_predecessor().await.ok()?;
        }

        let entry = self.predecessor_entry().ok()??;
        let previous = self.candidates.at(entry.upstream, &entry.repository)?;
        previous.denial_at(entry.upstream).is_none().then_some(previous)
    }

    /// Whether a request that memory could answer must take the slow path, because the manifest is still being recorded
    /// or the tag's newer image has not been queued for its checks.
    pub(super) fn must_wait(&self, basis: Basis<'_>) -> bool {
        if self.depends_on_record() && self.admission.manifests.recorder.running.contains(&self.looked_up_entry()) {
            return true;
        }
        matches!(basis.fallback(), Some(Obstacle::Unchecked { .. })) && !self.admission.checks.has_reviewed(self)
    }

    /// Prepares for the client's request by digest. If the tag has fallen back because of a recall, also asks the upstream
    /// for a corrected image in the background.
    pub(super) fn note_served(&self, digest: Digest, basis: Basis<'_>) {
        if let Some(tag) = self.image_tag()
            && self.rules.denial_of_other_tags().is_some()
            && self.tag(digest).as_ref() != Some(tag)
        {
            self.admission.resolved_tags.insert(self.facts_key(digest), tag.clone());
        }

        if let Some(Obstacle::Recalled(_) | Obstacle::Unaccepted { .. }) = basis.fallback() {
            drop(self.admission.revalidations.begin_if_due(self));
        }
    }

    /// Asks the upstream for the tag again, unless that has just been done. Returns its new image, if it has one.
    pub(super) async fn revalidate(&self) -> Option<Resolved> {
        let resolved = self.admission.revalidations.run_if_due(self).await?;
        (resolved.manifest.digest != self.history().first()?.digest).then_some(resolved)
    }

    /// When the upstream last answered for the tag. The history has only the answers that were recorded.
    pub(super) fn checked_at(&self) -> Option<Timestamp> {
        let recorded = self.history().first()?.last_seen_at;
        let cached =
            self.admission.manifests.metadata.tag(self.view, self.candidate.permit.repository(), self.image_tag()?);
        Some(cached.entry().map_or(recorded, |entry| entry.checked_at))
    }

    /// The requested tag, unless it is a signature tag.
    pub(super) fn image_tag(&self) -> Option<&'a Tag> {
        self.reference.tag().filter(|tag| tag.subject().is_none())
    }

    /// The cache entry of the requested tag or digest.
    pub(super) fn entry(&self) -> EntryRef {
        self.candidate.permit.entry(self.view.upstream.id, self.reference.clone())
    }

    /// Like [`Self::entry`], but the pinned digest for a pinned tag.
    fn looked_up_entry(&self) -> EntryRef {
        let reference = self.candidate.manifest().unwrap_or_else(|| self.reference.clone());
        self.candidate.permit.entry(self.view.upstream.id, reference)
    }

    fn facts_key(&self, digest: Digest) -> FactsKey {
        let permit = &self.candidate.permit;
        let name = self.full_name.get_or_init(|| self.view.full_name(permit.repository()));
        FactsKey { group: permit.group(), name: name.clone(), digest }
    }
}

impl<'a> Evidence<'a> for Inquiry<'a> {
    fn history(&self) -> &[SeenDigest] {
        self.history.as_deref().unwrap_or_default()
    }

    fn has_whole_history(&self) -> bool {
        let Some(tag) = self.reference.tag() else { return true };
        let cached = || self.admission.manifests.metadata.tag(self.view, self.candidate.permit.repository(), tag);
        if self.lacks_shared_history() {
            return false;
        }

        self.found.has_whole_history
            || self.is_preview()
            || cached().is_whole_history(self.own_history.as_deref().unwrap_or_default())
            || (self.is_without_leader() && !self.fails_closed(tag))
    }

    fn facts(&self, digest: Digest) -> Result<Arc<DigestFacts>, Lookup> {
        let own = self.found.facts.iter().find(|facts| facts.digest == digest).cloned();
        own.or_else(|| self.admission.facts.get(&self.facts_key(digest))).ok_or(Lookup::Facts(digest))
    }

    fn manifest(&self, digest: Digest) -> Result<Arc<ManifestTraits>, Lookup> {
        let own = self.found.manifests.iter().find(|(found, _)| *found == digest).map(|(_, traits)| Arc::clone(traits));
        own.or_else(|| self.admission.manifests.memory.traits(&digest)).ok_or(Lookup::Manifest(digest))
    }

    /// Pulls are not announced, so the facts in memory are trusted only if they know of one, or cannot be read again.
    fn was_served_as(&self, tag: &Tag, digest: Digest) -> Result<bool, Lookup> {
        let was_served = self.facts(digest)?.was_served_as(tag);
        let has_read = self.found.facts.iter().any(|facts| facts.digest == digest);
        if was_served || has_read || self.found.has_unreadable_facts || self.is_without_leader() {
            return Ok(was_served);
        }
        Err(Lookup::Facts(digest))
    }

    fn indexes(&self, digest: Digest) -> Vec<Digest> {
        self.admission.manifests.metadata.indexes(self.view, self.candidate.permit.repository(), digest)
    }

    fn tag(&self, digest: Digest) -> Option<Tag> {
        self.admission.resolved_tags.get(&self.facts_key(digest))
    }

    fn is_confirmed(&self, digest: Digest) -> Result<bool, Lookup> {
        if let Some((_, is_confirmed)) = self.found.confirmations.iter().find(|(asked, _)| *asked == digest) {
            return Ok(*is_confirmed);
        }
        if self.admission.confirmations.has_failed(&self.candidate.permit, self.view, self.image_tag(), digest) {
            return Ok(false);
        }
        Err(Lookup::Confirmation(digest))
    }

    fn predecessor(&self) -> Result<Option<&'a ImageRules>, Lookup> {
        let Some(entry) = self.predecessor_entry()? else { return Ok(None) };
        let candidates = self.candidates.all().iter().filter(|other| *other.permit.repository() == entry.repository);
        let mut allowed = candidates.filter(|other| other.denial_at(entry.upstream).is_none());
        Ok(allowed.find_map(|other| other.rules_at(entry.upstream)))
    }

    fn is_unavailable(&self, digest: Digest) -> bool {
        self.found.unavailable.contains(&digest)
    }

    fn is_preview(&self) -> bool {
        matches!(self.mode, Mode::Preview { .. })
    }
}
