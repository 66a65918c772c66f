//! The cached copies of tags: which one a pull gets, and whether it is fresh, stale or must not be served.
//!
//! Copies belong to upstreams. Each time that a tag is served, the upstream order and the rules of the registry select
//! one copy. So changing the order or the rules loses no copy.
//!
//! A *route* is a record in the metadata. It says that a registry has served a tag, and which earlier upstreams need
//! not be asked again yet. Without routes, any client could use `?ns=` to cache a public image under a private name,
//! and that image would be served in the next outage of the private upstream.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::Permit;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::{Freshness, TagAnswer, TagEntry};
use roadstead_proto::cache::recheck_interval::Absence;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::upstream::{OnNotFound, UpstreamSettings};
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::time::Timestamp;
use roadstead_upstream::UpstreamClient;

use super::result::Resolved;
use crate::fetch::fallthrough::may_be_skipped;
use crate::fetch::manifests::{Manifest, Manifests};
use crate::metadata_cache::{CachedTag, MetadataCache, RequestKey, TagAnswers};

/// An answer that has not changed is written to the metadata at most this often.
pub(super) const UNCHANGED_RECORDED_EVERY: Duration = Duration::from_mins(5);
/// If the upstream has deleted images of a repository, the repository's tags are checked this often, even while they
/// are fresh.
const DELETED_IMAGE_CHECK_EVERY: Duration = Duration::from_mins(1);

/// A cached tag of one upstream, with the manifest that it points to.
#[derive(Debug, Clone)]
pub(super) struct CachedCopy {
    pub(super) view: Arc<UpstreamView>,
    pub(super) entry: TagEntry,
    pub(super) manifest: Manifest,
}

impl CachedCopy {
    /// Time since the upstream last confirmed that the tag names this digest. A check that did not find the tag is not
    /// a confirmation.
    fn age(&self, now: Timestamp) -> Duration {
        match self.entry.answer {
            TagAnswer::Gone { since } => now.since(since.min(self.entry.checked_at)),
            _ => now.since(self.entry.checked_at),
        }
    }

    /// Whether this copy is served while its upstream repeats its last answer. Otherwise it is only kept for outages.
    pub(super) fn is_served(&self) -> bool {
        self.entry.exists() || self.view.upstream.settings.on_not_found == OnNotFound::Stale
    }

    /// Whether the next upstream is preferred to this copy while the copy's own upstream fails. A mirror that never
    /// recovers would otherwise freeze its tags.
    pub(super) fn yields_to_next(&self, now: Timestamp) -> bool {
        may_be_skipped(&self.view) && !self.entry.is_recent(now, self.view.upstream.settings.ttl)
    }

    /// Converts this cached tag into the result that a pull gets.
    pub(super) fn resolved(self, status: CacheStatus, now: Timestamp) -> Resolved {
        let is_new = matches!(status, CacheStatus::Miss | CacheStatus::Collapsed);
        let age = if is_new { None } else { shown_age(&self.view, self.age(now)) };
        Resolved {
            manifest: self.manifest,
            upstream: self.view.upstream.id,
            status,
            age,
            history: Some(self.entry.history),
        }
    }

    /// Converts this cached tag into the result that a pull gets, marked as stale. `reason` says why the upstream could
    /// not confirm the tag.
    pub(super) fn stale(self, tag: &Tag, reason: &'static str, now: Timestamp) -> Resolved {
        let (ttl, _) = self.view.upstream.settings.lifetime(tag);
        let by = self.age(now).saturating_sub(ttl);
        self.resolved(CacheStatus::Stale { reason, by }, now)
    }
}

/// The value of the `Age` header. It is omitted if the upstream is shared from another group (tenant), because it would
/// reveal when that group pulled the tag.
pub(super) fn shown_age(view: &UpstreamView, age: Duration) -> Option<Duration> {
    view.other_group.is_none().then_some(age)
}

/// Whether the cached entry of a tag may be served at all: as fresh, or as stale while its upstream fails.
pub(crate) fn is_usable(view: &UpstreamView, tag: &Tag, entry: &TagEntry, now: Timestamp) -> bool {
    let (ttl, stale_if_error) = view.upstream.settings.lifetime(tag);
    let survives_deletion = || match view.upstream.settings.on_not_found {
        _ if tag.subject().is_some() => false,
        OnNotFound::Stale => entry.is_in_grace(now),
        // A registry that is about to fail may answer 404 first. The copy is given up only if the upstream says so again
        // after the day of grace, so that an outage which began within that day is covered for as long as it lasts.
        OnNotFound::Gone => entry.answer != TagAnswer::Withdrawn,
    };
    entry.upstream_epoch == view.upstream.epoch
        && entry.freshness(now, ttl, stale_if_error) != Freshness::Expired
        && (entry.exists() || survives_deletion())
}

/// Whether the copy of a deleted tag is still kept for outages, but is given up if the upstream repeats its "not found".
pub(super) fn is_settled_by_next_miss(view: &UpstreamView, tag: &Tag, entry: &TagEntry, now: Timestamp) -> bool {
    !entry.exists() && !entry.is_in_grace(now) && is_usable(view, tag, entry, now)
}

/// How often an unchanged answer of this upstream is written to the metadata. Other gateways count `stale_if_error` from
/// the recorded time, so the interval takes at most a tenth of that.
pub(super) fn recording_interval(settings: &UpstreamSettings) -> Duration {
    if settings.stale_if_error.is_zero() {
        return UNCHANGED_RECORDED_EVERY;
    }
    UNCHANGED_RECORDED_EVERY.min(settings.stale_if_error / 10)
}

/// Whether a tag stays fresh for so long that every confirmation is recorded. Other gateways can then use it instead of
/// asking the upstream. Otherwise each gateway revalidates on its own.
pub(super) fn shares_confirmations(view: &UpstreamView, tag: &Tag) -> bool {
    let (ttl, _) = view.upstream.settings.lifetime(tag);
    ttl.is_zero() || ttl >= recording_interval(&view.upstream.settings)
}

/// Returns the upstream's last "not found" for a tag, if that answer is still valid. A pull may then skip this
/// upstream. The answer becomes invalid when the upstream serves the tag, or when the registry's configuration changes:
/// its upstream order, its rules, or an upstream's address or password.
pub(super) fn absence(permit: &Permit, view: &UpstreamView, answers: &TagAnswers) -> Option<Absence> {
    let (absence, revision) = answers.absence?;
    let is_skipped = |entry: &TagEntry| may_be_skipped(view) && entry.checked_at < absence.asked_at;
    (revision >= permit.routing() && answers.entry.as_ref().is_none_or(is_skipped)).then_some(absence)
}

/// Whether a hold of the repository has ended since the upstream answered for a tag at `checked_at`. The upstream must then
/// be asked again, because an image that has waited is served only once it is confirmed.
pub(super) fn predates_end_of_hold(permit: &Permit, view: &UpstreamView, checked_at: Timestamp) -> bool {
    permit.registry().decisions.has_hold_ended_after(checked_at, || view.full_name(permit.repository()))
}

/// A cached tag that can be served without a request to any upstream.
pub(super) struct FreshEntry<'a> {
    pub(super) view: &'a Arc<UpstreamView>,
    pub(super) entry: TagEntry,
    /// Whether an earlier upstream in the order, which did not have the tag, is due to be asked again.
    pub(super) is_recheck_due: bool,
    /// Whether the registry has served the tag from this upstream since its upstream order or rules last changed.
    pub(super) has_route: bool,
}

/// What is known about a tag at each upstream that a pull may use.
#[derive(Debug)]
pub(super) struct TagState {
    pub(super) tag: Tag,
    /// In lookup order.
    pub(super) upstreams: Vec<(Arc<UpstreamView>, CachedTag)>,
    /// The cached manifest that may be served for the tag, fresh or stale, as of the time when this state was read.
    pub(super) copy: Option<CachedCopy>,
}

impl TagState {
    /// If this is a signature tag, finds an upstream that last answered that the signature does not exist. During an
    /// outage that answer is served again, like a stale copy.
    pub(super) fn lacks_signature(&self) -> Option<&Arc<UpstreamView>> {
        self.tag.subject()?;
        self.upstreams.iter().find(|(view, cached)| cached.is_missing(view.upstream.epoch)).map(|(view, _)| view)
    }
}

/// Reads the cached copies of tags.
pub(super) struct CachedCopies {
    pub(super) client: Arc<UpstreamClient>,
    pub(super) metadata: Arc<MetadataCache>,
    pub(super) manifests: Arc<Manifests>,
    pub(super) clock: Arc<dyn Clock>,
}

impl CachedCopies {
    /// Reads a tag's entries from the metadata, and loads the cached manifest that may be served for it.
    pub(super) async fn read(&self, permit: &Permit, tag: &Tag) -> Arc<TagState> {
        let upstreams = match self.known_upstreams(permit, tag) {
            Some(upstreams) => upstreams,
            None => self.metadata.read_tags(permit, tag).await,
        };
        let mut state = TagState { tag: tag.clone(), upstreams, copy: None };
        state.copy = self.usable_copy(permit, &state).await;
        Arc::new(state)
    }

    /// The tag's entries in memory, if the metadata has nothing to add. A tag that this gateway keeps revalidating on its
    /// own then never waits for the nodes.
    fn known_upstreams(&self, permit: &Permit, tag: &Tag) -> Option<Vec<(Arc<UpstreamView>, CachedTag)>> {
        let registry = permit.registry();
        let in_memory =
            |view: &Arc<UpstreamView>| (Arc::clone(view), self.metadata.tag(view, permit.repository(), tag));
        let upstreams: Vec<_> = registry.upstreams.iter().map(in_memory).collect();

        let (view, cached) = upstreams.iter().find(|(_, cached)| cached.entry().is_some())?;
        let has_route = registry.is_narrowed || cached.get(permit.registry_id()).served == Some(permit.routing());
        // Another gateway may have recorded a later confirmation, from which `stale_if_error` counts.
        let is_recent =
            self.clock.now().since(cached.entry()?.checked_at) < recording_interval(&view.upstream.settings);
        let are_read = upstreams.iter().all(|(_, cached)| cached.is_read());
        let is_known = has_route && is_recent && are_read && !shares_confirmations(view, tag);
        is_known.then_some(upstreams)
    }

    /// Returns the cached copy of a tag to serve when asking the upstreams has failed.
    ///
    /// The copy may have been cached for another registry, while this registry prefers an unreachable upstream with a
    /// different image of that name. So the copy is returned only if this registry has served the tag before, or if
    /// each preferred upstream lacks the tag or may be skipped on errors. Cosign signatures are exempt from this check.
    pub(super) async fn fallback_copy(&self, permit: &Permit, state: &TagState) -> Option<CachedCopy> {
        let copy = self.usable_copy(permit, state).await?;

        let was_served = state.upstreams.iter().any(|(_, cached)| cached.get(permit.registry_id()).served.is_some());
        let may_be_passed = |(view, cached): &(Arc<UpstreamView>, CachedTag)| {
            may_be_skipped(view)
                || cached.get(permit.registry_id()).absence.is_some()
                || self.has_just_missed(permit, view, &state.tag)
        };
        let mut higher = state.upstreams.iter().take_while(|(view, _)| view.upstream.id != copy.view.upstream.id);

        // A cosign signature is safe from any upstream: its tag names the image by digest, and the client verifies it.
        (was_served || state.tag.is_of_cosign() || higher.all(may_be_passed)).then_some(copy)
    }

    /// Whether the upstream has answered "not found" for the tag so recently that the answer is still cached.
    pub(super) fn has_just_missed(&self, permit: &Permit, view: &UpstreamView, tag: &Tag) -> bool {
        let key = RequestKey::of_tag(permit.entry(view.upstream.id, Reference::Tag(tag.clone())));
        matches!(self.metadata.failures.get(view, &key), Some(Ok(_)))
    }

    /// Returns the cached copy of the tag that may be served now, fresh or stale. Only the copy of the first upstream
    /// that has ever served the tag is considered. If that upstream has `on_error = "next"`, and its copy is unusable
    /// or old, the search continues with the next upstream.
    pub(super) async fn usable_copy(&self, permit: &Permit, state: &TagState) -> Option<CachedCopy> {
        let now = self.clock.now();
        let mut old_copies = Vec::new();
        for (view, cached) in &state.upstreams {
            let Some(entry) = cached.entry() else { continue };
            if is_usable(view, &state.tag, &entry, now)
                && let Some(copy) = self.load(permit, state, view, entry).await
            {
                if !copy.yields_to_next(now) {
                    return Some(copy);
                }
                old_copies.push(copy);
            }
            if !may_be_skipped(view) {
                break;
            }
        }
        old_copies.into_iter().max_by_key(|copy| copy.entry.checked_at)
    }

    /// The upstream whose `stale_if_error` is all that keeps a stored copy of the tag from being served in an outage.
    pub(super) async fn too_old_at<'a>(&self, permit: &Permit, state: &'a TagState) -> Option<&'a Arc<UpstreamView>> {
        if state.copy.is_some() {
            return None;
        }

        let (view, entry) = state.upstreams.iter().find_map(|(view, cached)| Some((view, cached.entry()?)))?;
        let (ttl, stale_if_error) = view.upstream.settings.lifetime(&state.tag);
        let is_too_old = entry.upstream_epoch == view.upstream.epoch
            && entry.exists()
            && entry.freshness(self.clock.now(), ttl, stale_if_error) == Freshness::Expired;
        (is_too_old && self.load(permit, state, view, entry).await.is_some()).then_some(view)
    }

    /// Pairs a tag's entry with its manifest. `None` if the manifest is not cached.
    pub(super) async fn load(
        &self,
        permit: &Permit,
        state: &TagState,
        view: &Arc<UpstreamView>,
        entry: TagEntry,
    ) -> Option<CachedCopy> {
        let manifest = match &state.copy {
            Some(copy) if copy.view.upstream.id == view.upstream.id && copy.entry.digest == entry.digest => {
                copy.manifest.clone()
            }
            _ => self.manifests.cached(permit, view, &entry.digest).await?,
        };
        Some(CachedCopy { view: Arc::clone(view), entry, manifest })
    }

    /// The entry of the first upstream that has the tag, if it can be served without any upstream request. `answers`
    /// holds the last answers of the registry's upstreams, in their order.
    pub(super) fn fresh_entry<'a>(
        &self,
        permit: &'a Permit,
        tag: &Tag,
        answers: impl Iterator<Item = TagAnswers>,
        now: Timestamp,
    ) -> Option<FreshEntry<'a>> {
        let mut oldest = Duration::ZERO;
        let mut is_recheck_due = false;
        for (view, answers) in permit.registry().upstreams.iter().zip(answers) {
            let (ttl, _) = view.upstream.settings.lifetime(tag);
            if let Some(absence) = absence(permit, view, &answers) {
                let age = now.age_of(absence.asked_at)?;
                // The upstream's "not found" expires with its own TTL, even if the serving upstream has a longer one.
                let ttl = view.upstream.settings.ttl;
                if !ttl.is_zero() && age >= ttl {
                    return None;
                }

                oldest = oldest.max(age);
                is_recheck_due |= age >= absence.pause(ttl);
                continue;
            }

            let entry = answers.entry?;
            // A fresh entry is not enough: the earlier upstreams in the lookup order must also have answered "not
            // found" recently. Another registry may share this upstream and keep the entry fresh, without ever asking
            // those earlier upstreams.
            let were_asked = oldest < ttl || ttl.is_zero();
            if !were_asked || !self.is_fresh(permit, view, tag, &entry, now) {
                return None;
            }

            let has_route = answers.served == Some(permit.routing());
            return Some(FreshEntry { view, entry, is_recheck_due, has_route });
        }
        None
    }

    /// Whether an entry is served without a request to its upstream.
    pub(super) fn is_fresh(
        &self,
        permit: &Permit,
        view: &UpstreamView,
        tag: &Tag,
        entry: &TagEntry,
        now: Timestamp,
    ) -> bool {
        let settings = &view.upstream.settings;
        let has_new_password = settings.rotation().is_some_and(|rotation| rotation.at > entry.checked_at);
        if entry.upstream_epoch != view.upstream.epoch || has_new_password {
            return false;
        }
        if predates_end_of_hold(permit, view, entry.checked_at) {
            return false;
        }

        // If the upstream has deleted an image of this repository since the tag was checked, the tag may have moved. It
        // is then checked before its TTL ends.
        let deleted_at = self.metadata.failures.image_deleted_at(view, permit.repository());
        if deleted_at.is_some_and(|at| at >= entry.checked_at)
            && now.since(entry.checked_at) >= DELETED_IMAGE_CHECK_EVERY
            && !self.client.is_rate_budget_used_up(view)
        {
            return false;
        }

        // A tag that has disappeared upstream is never fresh, so every pull checks it again. The upstream's "not found"
        // is cached separately for a few seconds.
        if !entry.exists() {
            return false;
        }

        let (ttl, stale_if_error) = view.upstream.settings.lifetime(tag);
        entry.freshness(now, ttl, stale_if_error) == Freshness::Fresh
    }
}
