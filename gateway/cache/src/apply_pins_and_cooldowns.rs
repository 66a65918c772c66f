//! Applies two kinds of registry rules to manifest requests. A *pin* answers a tag with a fixed digest. A *cooldown*
//! withholds a new digest until it has been known for some time.
//!
//! [`ImageRules`](roadstead_proto::configuration::rule::ImageRules) makes the decision. This module supplies the
//! history of the tag, and fetches the selected manifest. A tag is resolved as it would be without rules, also from a
//! stale copy, so that its history stays current.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::{Denial, Permit};
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::memory::ttl_cache::Remembered;
use roadstead_base::oci::manifest;
use roadstead_base::telemetry::steps;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::{Choice, Held, Notice};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::image::tag_history::{DigestTags, SeenDigest};
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::query::DigestTagsQuery;
use roadstead_proto::{limits, trace};

use crate::fetch::error::FetchError;
use crate::resolve::{Resolved, Resolver};

/// The gateway caches which tags have pointed to a manifest, for this long. It always reads them again before it
/// refuses a pull.
const TAGS_VALIDITY: Duration = Duration::from_mins(10);
/// Before a pull by digest is refused because the image is too new, the gateway waits this long and reads the
/// manifest's tags again. A tag that was just served with this manifest may not be in the metadata yet.
const RECORD_WAIT: Duration = Duration::from_millis(500);

/// Applies the registry rules that pin a tag to a digest, or that withhold new images for a waiting period (a
/// cooldown).
pub struct PinsAndCooldowns {
    resolver: Arc<Resolver>,
    meta: Arc<dyn MetaStore>,
    snapshots: Arc<Snapshots>,
    digest_tags: Remembered<(RegistryId, RepositoryName, Digest), Arc<DigestTags>>,
}

/// The manifest for a client.
#[derive(Debug)]
pub struct Served {
    pub resolved: Resolved,
    /// Whether a rule selected this manifest instead of the tag's current manifest at the upstream. The rule either
    /// pins the tag, or withholds images that are too new.
    pub is_selected: bool,
    /// A message that tells the client how a rule has affected the pull. It is set if a rule pins the tag to a digest,
    /// or if an image is served although it is younger than a rule's minimum age.
    pub notice: Option<Notice>,
}

/// Why a client gets no manifest.
#[derive(Debug, Clone)]
pub enum ServeError {
    Fetch(FetchError),
    /// A rule leaves nothing to serve: the image is too new, or the digest that the tag is pinned to does not exist.
    Refused(Arc<Denial>),
}

impl Served {
    fn new(resolved: Resolved, choice: Option<Choice<'_>>) -> Self {
        let current = resolved.history.as_ref().and_then(|history| history.first());
        let is_selected = choice.is_some_and(|choice| current.is_none_or(|current| current.digest != choice.digest));
        Self { resolved, is_selected, notice: choice.and_then(|choice| choice.notice()).cloned() }
    }
}

impl From<FetchError> for ServeError {
    fn from(error: FetchError) -> Self {
        Self::Fetch(error)
    }
}

fn refusal(held: Held<'_>, upstream: UpstreamId) -> ServeError {
    ServeError::Refused(Arc::new(Denial::of_cooldown(held, upstream)))
}

fn pin<'a>(permit: &'a Permit, tag: &Tag) -> Option<Choice<'a>> {
    permit.rules().choose(tag, &[]).ok()?
}

fn seen(resolved: &Resolved) -> SeenDigest {
    SeenDigest { digest: resolved.manifest.digest, first_seen_at: resolved.manifest.created_at }
}

impl PinsAndCooldowns {
    pub fn new(
        resolver: Arc<Resolver>,
        meta: Arc<dyn MetaStore>,
        snapshots: Arc<Snapshots>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { resolver, meta, snapshots, digest_tags: Remembered::new(limits::NEGATIVE_ANSWERS_MAX, clock) }
    }

    /// Answers a manifest request from memory. `None` if that needs I/O, or if a rule withholds the manifest because it
    /// is too new.
    pub fn in_memory(&self, permit: &Permit, reference: &Reference) -> Option<Served> {
        let rules = permit.rules();
        match reference {
            Reference::Tag(tag) if let Some(pin) = pin(permit, tag) => {
                Some(Served::new(self.resolver.digest_in_memory(permit, &pin.digest)?, Some(pin)))
            }
            Reference::Tag(tag) => {
                let mut choice = None;
                let resolved = self.resolver.tag_in_memory(permit, tag, |entry| {
                    choice = rules.choose(tag, &entry.history).ok()?;
                    Some(choice.map_or(entry.digest, |choice| choice.digest))
                })?;
                Some(Served::new(resolved, choice))
            }
            Reference::Digest(digest) => {
                let resolved = self.resolver.digest_in_memory(permit, digest)?;
                let mut notice = None;
                if rules.may_hold(resolved.manifest.created_at) {
                    let tags = self.digest_tags.get(&(permit.registry_id(), permit.repository().clone(), *digest))?;
                    notice = rules.choose_digest(seen(&resolved), &tags).ok()?.cloned();
                }
                Some(Served { resolved, is_selected: false, notice })
            }
        }
    }

    /// Answers a manifest request, and asks the metadata and the upstreams if necessary. If a rule pins the tag to a
    /// digest, only that digest is fetched.
    pub async fn manifest(&self, permit: &Permit, reference: &Reference) -> Result<Served, ServeError> {
        if let Some(pin) = reference.tag().and_then(|tag| pin(permit, tag)) {
            if let Some(unpinned) = Box::pin(self.without_foreign_pin(permit, reference)).await {
                return Box::pin(self.manifest(&unpinned, reference)).await;
            }
            trace::step(|| steps::chosen(pin.rule, pin.digest));
            return match self.resolver.manifest(permit, &Reference::Digest(pin.digest)).await {
                // The pinned digest does not exist, so the pull is refused. A one-word name such as `alpine` keeps the
                // `NotFound` error instead, which makes the caller try `library/alpine`.
                Err(FetchError::NotFound) if !permit.may_be_official() => {
                    Err(ServeError::Refused(Arc::new(Denial::of_pin(pin.rule))))
                }
                resolved => Ok(Served::new(resolved?, Some(pin))),
            };
        }
        self.select(permit, reference, self.resolver.manifest(permit, reference).await?).await
    }

    /// Returns `permit` without the rule that pins this tag to a digest, if that rule seems to be meant for another
    /// upstream. Returns `None` in all other cases.
    ///
    /// A rule names no upstream, so it also matches unrelated images of the same name. It is ignored if the tag has
    /// pointed to the pinned digest at other upstreams, but never at one that this request uses.
    pub async fn without_foreign_pin(&self, permit: &Permit, reference: &Reference) -> Option<Permit> {
        let tag = reference.tag()?;
        let pin = pin(permit, tag)?;
        let repository: RepositoryName = pin.rule.rule.image.as_str().parse().ok()?;
        let registry = Arc::clone(self.snapshots.current().registries.get(&permit.registry_id())?);
        let mut is_elsewhere = false;
        for upstream in registry.upstreams.iter().map(|view| view.upstream.id) {
            let entry = self.meta.tag_entry(upstream, &repository, tag, Consistency::Local).await.ok()?;
            if entry.is_some_and(|entry| entry.history.iter().any(|seen| seen.digest == pin.digest)) {
                if permit.allows(upstream) && repository == *permit.repository() {
                    return None;
                }
                is_elsewhere = true;
            }
        }
        is_elsewhere.then(|| permit.without(pin.rule))
    }

    /// Applies the rules to the current manifest of a reference.
    pub async fn select(
        &self,
        permit: &Permit,
        reference: &Reference,
        current: Resolved,
    ) -> Result<Served, ServeError> {
        match reference {
            _ if permit.rules().is_empty() => Ok(Served::new(current, None)),
            // Boxed, so that the futures of pulls without rules stay small.
            Reference::Tag(tag) => Box::pin(self.select_of_tag(permit, tag, current)).await,
            Reference::Digest(_) => {
                let notice = Box::pin(self.check_digest(permit, &current)).await?;
                Ok(Served { resolved: current, is_selected: false, notice })
            }
        }
    }

    /// Selects the manifest for a tag by the rules. If the selected digest is gone from both the cache and the
    /// upstream, an older digest of the tag is tried. A digest that is younger than the rule's minimum age is never
    /// used as that substitute.
    async fn select_of_tag(&self, permit: &Permit, tag: &Tag, current: Resolved) -> Result<Served, ServeError> {
        let rules = permit.rules();
        let mut history = current.history.as_deref().unwrap_or_default().to_vec();
        let mut has_passed = false;
        loop {
            let choice = match rules.choose(tag, &history).map_err(|held| refusal(held, current.upstream))? {
                Some(Choice { digest, rule, is_young: true }) if has_passed => {
                    let seen = history.iter().find(|seen| seen.digest == digest);
                    let until = seen.and_then(|seen| rules.held_until(tag, seen)).unwrap_or(rules.now());
                    return Err(refusal(Held { rule, until }, current.upstream));
                }
                Some(choice) if choice.digest != current.manifest.digest => choice,
                choice => return Ok(Served::new(current, choice)),
            };
            trace::step(|| steps::chosen(choice.rule, choice.digest));
            match self.resolver.manifest(permit, &Reference::Digest(choice.digest)).await {
                Ok(selected) => {
                    let is_stale = matches!(current.status, CacheStatus::Stale { .. });
                    let status =
                        if is_stale || selected.status == CacheStatus::Hit { current.status } else { selected.status };
                    return Ok(Served::new(
                        Resolved { status, age: current.age, history: current.history, ..selected },
                        Some(choice),
                    ));
                }
                Err(FetchError::NotFound) if pin(permit, tag).is_none() => {
                    history.retain(|seen| seen.digest != choice.digest);
                    has_passed = true;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Refuses a pull by digest if the image is younger than the minimum age that a rule demands. Signatures and
    /// attestations are exempt.
    async fn check_digest(&self, permit: &Permit, resolved: &Resolved) -> Result<Option<Notice>, ServeError> {
        let rules = permit.rules();
        let served = &resolved.manifest;
        if !rules.may_hold(served.created_at) || (!served.is_image && manifest::index_entries(&served.bytes).is_empty())
        {
            return Ok(None);
        }
        let key = (permit.registry_id(), permit.repository().clone(), served.digest);
        let mut tags = match self.digest_tags.get(&key) {
            Some(tags) => tags,
            None => self.read_tags(permit, seen(resolved)).await.unwrap_or_default(),
        };
        if rules.choose_digest(seen(resolved), &tags).is_err() {
            tokio::time::sleep(RECORD_WAIT).await;
            tags = self.read_tags(permit, seen(resolved)).await.unwrap_or(tags);
        }
        let notice = rules.choose_digest(seen(resolved), &tags).map_err(|held| refusal(held, resolved.upstream))?;
        Ok(notice.cloned())
    }

    /// The tags that have pointed to a manifest. `None` if the metadata is unavailable.
    pub async fn read_tags(&self, permit: &Permit, manifest: SeenDigest) -> Option<Arc<DigestTags>> {
        let query = DigestTagsQuery {
            upstreams: permit.registry().upstreams.iter().map(|view| view.upstream.id).collect(),
            repository: permit.repository().clone(),
            digest: manifest.digest,
        };
        let tags = Arc::new(self.meta.digest_tags(&query, Consistency::Local).await.ok()?);
        // A result without tags is cached only briefly, and never for longer than the manifest has been known. The
        // manifest may have just been fetched, and its tag may not be in the metadata yet.
        let age = permit.rules().now().since(manifest.first_seen_at);
        let validity =
            if tags.tags.iter().any(|one| one.tag.is_some()) { TAGS_VALIDITY } else { limits::NOT_HERE_TTL.min(age) };
        self.digest_tags.insert((permit.registry_id(), query.repository, query.digest), Arc::clone(&tags), validity);
        Some(tags)
    }
}
