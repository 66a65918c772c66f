//! Serves the manifest that the rules of a registry select: the pinned one, or one that is old enough for a cooldown.
//!
//! [`ImageRules`](roadstead_proto::configuration::rule::ImageRules) decides. This module gets the history that it decides on, and the
//! manifest that it has selected. A tag is resolved as without rules, also from a stale copy, so that its history stays current.

pub mod replacements;

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::{Denial, Permit};
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::memory::ttl_cache::Remembered;
use roadstead_base::metadata::configuration_watch::Snapshots;
use roadstead_base::oci::manifest;
use roadstead_base::telemetry::steps;
use roadstead_proto::cache::tag_history::{DigestTags, DigestTagsQuery, SeenDigest};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::{Choice, Held, Notice};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::{limits, trace};

use crate::fetch::error::FetchError;
use crate::resolve::{Resolved, Resolver};

/// How long the tags of a manifest are remembered. They are read again before a refusal.
const TAGS_VALIDITY: Duration = Duration::from_secs(600);
/// The same if it has none. A tag that points to it meanwhile holds it that much later.
const NO_TAGS_VALIDITY: Duration = Duration::from_secs(10);
/// How long a refusal waits for the record of a tag that was just served with this manifest.
const RECORD_WAIT: Duration = Duration::from_millis(500);

/// Applies pins and cooldowns.
pub struct Steering {
    resolver: Arc<Resolver>,
    meta: Arc<dyn MetaStore>,
    snapshots: Arc<Snapshots>,
    digest_tags: Remembered<(RegistryId, RepositoryName, Digest), Arc<DigestTags>>,
}

/// The manifest for a client.
#[derive(Debug)]
pub struct Served {
    pub resolved: Resolved,
    /// Whether a rule has selected it for a tag that may point to another one.
    pub is_selected: bool,
    /// Of a pin, or of a cooldown that serves a young image.
    pub notice: Option<Notice>,
}

/// Why a client gets no manifest.
#[derive(Debug, Clone)]
pub enum ServeError {
    Fetch(FetchError),
    /// A cooldown or a pin leaves nothing to serve.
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

impl Steering {
    pub fn new(
        resolver: Arc<Resolver>,
        meta: Arc<dyn MetaStore>,
        snapshots: Arc<Snapshots>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { resolver, meta, snapshots, digest_tags: Remembered::new(limits::NEGATIVE_ANSWERS_MAX, clock) }
    }

    /// Answers without waiting. `None` if that is not possible, or if the manifest is held.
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

    /// Answers with requests to the metadata and the upstreams, if necessary. A pinned tag is not looked up.
    pub async fn manifest(&self, permit: &Permit, reference: &Reference) -> Result<Served, ServeError> {
        if let Some(pin) = reference.tag().and_then(|tag| pin(permit, tag)) {
            if let Some(unpinned) = Box::pin(self.without_foreign_pin(permit, reference)).await {
                return Box::pin(self.manifest(&unpinned, reference)).await;
            }
            trace::step(|| steps::chosen(pin.rule, pin.digest));
            return match self.resolver.manifest(permit, &Reference::Digest(pin.digest)).await {
                // The name may still mean the official image.
                Err(FetchError::NotFound) if !permit.may_be_official() => {
                    Err(ServeError::Refused(Arc::new(Denial::of_pin(pin.rule))))
                }
                resolved => Ok(Served::new(resolved?, Some(pin))),
            };
        }
        self.select(permit, reference, self.resolver.manifest(permit, reference).await?).await
    }

    /// A pin names no host. It is about another image of the same name if the tag has had its digest only at upstreams that this
    /// request does not lead to. Returns the permit without such a pin.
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

    /// A digest that is neither cached nor at the upstream any more is passed over for an older one, and never for a young one.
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

    /// Refuses a manifest that a cooldown holds. Signatures and attestations are not held.
    async fn check_digest(&self, permit: &Permit, resolved: &Resolved) -> Result<Option<Notice>, ServeError> {
        let (rules, served) = (permit.rules(), &resolved.manifest);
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
        // The tag of a manifest that has just arrived may not be recorded yet.
        let age = permit.rules().now().since(manifest.first_seen_at);
        let validity =
            if tags.tags.iter().any(|one| one.tag.is_some()) { TAGS_VALIDITY } else { NO_TAGS_VALIDITY.min(age) };
        self.digest_tags.insert((permit.registry_id(), query.repository, query.digest), Arc::clone(&tags), validity);
        Some(tags)
    }
}
