//! A one-word name such as `alpine` falls back to Docker Hub's official image `library/alpine`, if no upstream has the
//! short name and the registry allows the fallback.
//!
//! The official image is authorised, pulled and cached under its full name. It counts as one more upstream after the
//! last, so it never replaces a tag that an upstream has served. The metadata records which upstreams did not have the
//! short name, so that they are not asked on every pull.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::Permit;
use roadstead_proto::cache::entry::{Route, TagKey};
use roadstead_proto::cache::recheck_interval::Absence;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::metadata::query::Consistency;
use tokio_util::task::TaskTracker;

use super::fall_back_to_cached_copy::is_outage;
use super::fresh_stale_or_expired::{CachedCopies, absence};
use crate::fetch::error::FetchError;

/// Extracts the `FetchError` from a caller's error type. Returns `None` if pulling the image under another repository
/// name cannot help.
pub type CauseOf<E> = fn(&E) -> Option<FetchError>;

/// Decides whether a name of one word, such as `alpine`, means a repository of that name or Docker Hub's
/// `library/alpine`.
pub struct OfficialImages {
    pub(super) copies: Arc<CachedCopies>,
    /// If a name such as `alpine` last resolved to `library/alpine`, the upstreams are asked for the short name again
    /// from time to time. A pull waits at most this long for their answer.
    pub(super) stale_timeout: Duration,
    pub(super) tasks: TaskTracker,
}

impl OfficialImages {
    /// If a one-word name such as `alpine` is known to stand for Docker Hub's `library/alpine`, returns the
    /// authorisation to pull that repository. Does no I/O.
    pub fn in_memory(&self, permit: &Permit, reference: &Reference) -> Option<Permit> {
        let CachedCopies { metadata, clock, .. } = &*self.copies;
        match reference {
            _ if !permit.may_be_official() => None,
            Reference::Digest(digest) if self.has(permit, digest) => None,
            Reference::Digest(digest) => permit.official(None).filter(|official| self.has(official, digest)),
            Reference::Tag(tag) => {
                for view in &permit.registry().upstreams {
                    let answers = metadata.tag(view, permit.repository(), tag).get(permit.registry_id());
                    let absence = absence(permit, view, &answers).filter(|_| answers.entry.is_none())?;
                    let pause = absence.pause(view.upstream.settings.validity);
                    clock.now().age_of(absence.asked_at).filter(|age| *age < pause)?;
                }
                permit.official(Some(tag))
            }
        }
    }

    /// If the metadata shows that a one-word name such as `alpine` last stood for Docker Hub's `library/alpine`,
    /// returns the authorisation to pull that repository. No upstream is asked.
    pub async fn recorded(&self, permit: &Permit, reference: &Reference) -> Option<Permit> {
        let official = permit.official(reference.tag())?;
        let metadata = &self.copies.metadata;
        match reference {
            Reference::Digest(digest) if self.has(permit, digest) => None,
            Reference::Digest(digest) if self.has(&official, digest) => Some(official),
            Reference::Digest(digest) => {
                let found = metadata.look_up(official.registry(), official.repository(), digest).await.ok()?;
                (self.has(&official, digest) || !found.elsewhere.with_access.is_empty()).then_some(official)
            }
            Reference::Tag(tag) => {
                let tags = metadata.read_tags(permit.registry(), permit.repository(), tag).await;
                let mut others = tags.iter().map(|(view, cached)| (view, cached.get(permit.registry_id())));
                // A name such as `alpine` stands for `library/alpine` only if every upstream has answered "not found"
                // for the short name. Docker Hub needs no such answer, because it has no repositories with one-word
                // names.
                let was_absent = others.all(|(view, answers)| {
                    answers.entry.is_none() && (answers.absence.is_some() || view.upstream.settings.is_docker_hub())
                });
                was_absent.then_some(official)
            }
        }
    }

    /// Runs `attempt` for the repository that a name such as `alpine` stands for: `alpine` itself, or Docker Hub's
    /// `library/alpine`. Afterwards `permit` authorises the repository that was used. `reference` is `None` when the
    /// tags are listed.
    pub async fn pull<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        permit: &mut Permit,
        reference: Option<&Reference>,
        attempt: impl Fn(Permit) -> F,
        cause_of: CauseOf<E>,
    ) -> Result<T, E> {
        let Some(named) = reference else { return self.in_order(permit, None, attempt, cause_of).await };
        let mut known = self.in_memory(permit, named);
        if known.is_none()
            && let Some(official) = self.recorded(permit, named).await
        {
            if let Some(tag) = named.tag().filter(|_| self.in_memory(permit, named).is_none()) {
                // Ask the upstreams again for the one-word name, such as `alpine`. If they fail or are slow, their
                // earlier "not found" still applies, and `library/alpine` is served.
                match tokio::time::timeout(self.stale_timeout, attempt(permit.clone())).await {
                    Ok(Ok(found)) => return Ok(found),
                    Ok(Err(error)) => match cause_of(&error) {
                        Some(FetchError::NotFound) => return self.after_miss(permit, Some(tag), error, attempt).await,
                        Some(cause) if is_outage(&cause) => {}
                        _ => return Err(error),
                    },
                    Err(_) => {}
                }
                // If `library/alpine` is not cached either, there is no copy to fall back on. In that case, ask the
                // upstreams for `alpine` again, now with the full timeout. A slow mirror of Docker Hub may have the
                // image under that short name.
                if self.copies.read(&official, tag).await.copy.is_none() {
                    return self.in_order(permit, reference, attempt, cause_of).await;
                }
                self.note_absence(permit, tag, |_| 1);
            }
            known = Some(official);
        }
        let Some(official) = known else { return self.in_order(permit, reference, attempt, cause_of).await };
        *permit = official;
        attempt(permit.clone()).await
    }

    /// Runs `attempt` for the name as written, such as `alpine`, and then for `library/alpine` if the first is not
    /// found. Unlike `pull`, this never skips the first attempt. Afterwards `permit` authorises the repository that was
    /// used.
    pub async fn in_order<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        permit: &mut Permit,
        reference: Option<&Reference>,
        attempt: impl Fn(Permit) -> F,
        cause_of: CauseOf<E>,
    ) -> Result<T, E> {
        let error = match attempt(permit.clone()).await {
            Ok(found) => return Ok(found),
            Err(error) => error,
        };
        match (cause_of(&error), reference) {
            (_, Some(Reference::Digest(digest))) if self.has(permit, digest) => Err(error),
            (Some(FetchError::NotFound), _) => {
                self.after_miss(permit, reference.and_then(Reference::tag), error, attempt).await
            }
            // An upstream has failed for a short name such as `alpine`. A request by digest can safely try
            // `library/alpine` instead, because a digest names the same bytes everywhere. If that fails too, the first
            // error is reported, because the failed upstream may have the content.
            (Some(ref cause @ FetchError::Upstream { ref upstream, .. }), Some(Reference::Digest(_)))
                if cause.is_fault() =>
            {
                let is_elsewhere = |official: &Permit| {
                    official.registry().upstreams.iter().any(|hub| hub.upstream.settings.name != *upstream)
                };
                let Some(official) = permit.official(None).filter(is_elsewhere) else { return Err(error) };
                attempt(official.clone()).await.inspect(|_| *permit = official).or(Err(error))
            }
            _ => Err(error),
        }
    }

    /// Tries Docker Hub's `library/alpine` after every upstream has answered "not found" for a one-word name such as
    /// `alpine`. Returns `not_found` instead if an upstream may have served the tag under the short name before,
    /// because `library/alpine` could be a different image.
    async fn after_miss<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        permit: &mut Permit,
        tag: Option<&Tag>,
        not_found: E,
        attempt: impl Fn(Permit) -> F,
    ) -> Result<T, E> {
        let Some(official) = permit.official(tag) else { return Err(not_found) };
        let metadata = Arc::clone(&self.copies.metadata);
        // A name such as `alpine` may fall back to `library/alpine` only if no upstream has ever served the tag under
        // the short name. The lookup of the short name has already checked this for all upstreams but the last. Check
        // the last one now.
        if let Some((tag, view)) = tag.zip(permit.registry().upstreams.last()) {
            let last = (Arc::clone(view), metadata.tag(view, permit.repository(), tag));
            let is_read = metadata.read_tag(&last, permit.repository(), tag, Consistency::Local).await.is_ok();
            let answers = last.1.get(permit.registry_id());
            if answers.entry.is_some() || !(is_read || answers.absence.is_some() || official.allows(view.upstream.id)) {
                return Err(not_found);
            }
        }
        let word = std::mem::replace(permit, official);
        let found = attempt(permit.clone()).await?;
        if let Some((tag, hub)) = tag.zip(permit.registry().upstreams.first())
            && self.in_memory(&word, &Reference::Tag(tag.clone())).is_none()
        {
            let not_here = self.note_absence(&word, tag, |times| times.saturating_add(1));
            let key = TagKey { registry: word.registry_id(), repository: word.repository().clone(), tag: tag.clone() };
            let route = Route { upstream: hub.upstream.id, not_here, routing: word.registry().registry.routing };
            self.tasks.spawn(async move { metadata.record_route(key, route).await });
        }
        Ok(found)
    }

    /// Notes that no upstream has the tag now. `count` updates the number of consecutive "not found" answers, which
    /// determines the pause before an upstream is asked again.
    fn note_absence(&self, permit: &Permit, tag: &Tag, count: fn(u32) -> u32) -> Vec<Absence> {
        let registry = &permit.registry().registry;
        let mut absences = Vec::new();
        for view in &permit.registry().upstreams {
            let cached = self.copies.metadata.tag(view, permit.repository(), tag);
            let times = count(absence(permit, view, &cached.get(registry.id)).map_or(0, |before| before.times));
            let absence = Absence { upstream: view.upstream.id, asked_at: self.copies.clock.now(), times };
            cached.set_absence(registry.id, absence, registry.routing);
            absences.push(absence);
        }
        absences
    }

    fn has(&self, permit: &Permit, digest: &Digest) -> bool {
        self.copies.metadata.knows(permit.registry(), permit.repository(), digest)
    }
}
