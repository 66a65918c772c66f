//! Reads what a cooldown needs to know besides the history of one tag: which image the name had before another upstream
//! took it over, and which tags lead to a digest. Each is a lookup by key, and is cached.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::{Candidate, Candidates};
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::image::tag_history::{DigestTags, SeenDigest};
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::metadata::query::{Consistency, DigestTagsQuery};

use crate::metadata_cache::MetadataCache;

/// How long the results are cached. The tags of a digest are always read again before a pull is refused.
const VALIDITY: Duration = Duration::from_mins(10);

/// The registry, whether the request names a host, the requested name, and the tag or manifest that it has led to.
type Key = (RegistryId, bool, RepositoryName, EntryRef);

pub struct CooldownHistory {
    meta: Arc<dyn MetaStore>,
    metadata: Arc<MetadataCache>,
    previous: TtlCache<Key, Option<EntryRef>>,
    digest_tags: TtlCache<Key, Arc<DigestTags>>,
}

fn key(candidates: &Candidates, entry: &EntryRef) -> Key {
    let first = &candidates.all()[0].permit;
    (first.registry_id(), first.registry().is_narrowed, first.repository().clone(), entry.clone())
}

impl CooldownHistory {
    pub fn new(meta: Arc<dyn MetaStore>, metadata: Arc<MetadataCache>, clock: Arc<dyn Clock>) -> Self {
        let previous = TtlCache::new(limits::NEGATIVE_ANSWERS_MAX, Arc::clone(&clock));
        Self { meta, metadata, previous, digest_tags: TtlCache::new(limits::NEGATIVE_ANSWERS_MAX, clock) }
    }

    /// Whether the name is known not to have had another image before the tag `entry`. Does no I/O.
    pub(crate) fn is_original(&self, candidates: &Candidates, entry: &EntryRef) -> bool {
        self.previous.get(&key(candidates, entry)) == Some(None)
    }

    /// The candidate that answered the name before the tag `entry` did, whose history is `history`.
    pub async fn previous(
        &self,
        candidates: &Candidates,
        entry: &EntryRef,
        history: &[SeenDigest],
    ) -> Option<Candidate> {
        let key = key(candidates, entry);
        let mut previous = self.previous.get(&key).flatten();
        if self.previous.get(&key).is_none() {
            let requested = candidates.request.reference.as_ref()?.tag()?;
            previous = match self.by_route(candidates, requested, entry).await {
                None => self.at_same_host(candidates, entry, history).await,
                found => found,
            };
            self.previous.insert(key, previous.clone(), VALIDITY);
        }
        previous.and_then(|previous| candidates.at(previous.upstream, &previous.repository))
    }

    /// Only the registry's own record counts. Any client can make a later upstream cache the name, by naming its host.
    async fn by_route(&self, candidates: &Candidates, tag: &Tag, entry: &EntryRef) -> Option<EntryRef> {
        let route = self.metadata.route(&candidates.all()[0].permit, tag, Consistency::Local).await?;
        let previous = if route.served == *entry { route.previous? } else { route.served };
        // A replacement for one team may have left a route to another tag.
        let candidate = candidates.at(previous.upstream, &previous.repository)?;
        candidate.tag().is_none_or(|tag| previous.reference.tag() == Some(tag)).then_some(previous)
    }

    /// Finds another upstream of the same host that has known the tag for longer, such as a mirror that fails now.
    async fn at_same_host(
        &self,
        candidates: &Candidates,
        entry: &EntryRef,
        history: &[SeenDigest],
    ) -> Option<EntryRef> {
        let began = |history: &[SeenDigest]| history.iter().map(|seen| seen.first_seen_at).min();
        let host = candidates.registry.hosts.get(&*candidates.registry.upstream(entry.upstream)?.host)?;
        for view in host.upstreams.iter().filter(|view| view.upstream.id != entry.upstream) {
            let other =
                self.meta.tag_entry(view.upstream.id, &entry.repository, entry.reference.tag()?, Consistency::Local);
            if other.await.ok()?.is_some_and(|other| began(&other.history) < began(history)) {
                return Some(EntryRef { upstream: view.upstream.id, ..entry.clone() });
            }
        }
        None
    }

    /// The cached result of [`Self::read_tags`].
    pub(crate) fn tags(&self, candidates: &Candidates, manifest: &EntryRef) -> Option<Arc<DigestTags>> {
        self.digest_tags.get(&key(candidates, manifest))
    }

    /// The same, even if it has expired.
    pub(crate) fn last_tags(&self, candidates: &Candidates, manifest: &EntryRef) -> Arc<DigestTags> {
        self.digest_tags.last(&key(candidates, manifest)).map(|timed| timed.answer).unwrap_or_default()
    }

    pub(crate) fn remember(&self, candidates: &Candidates, manifest: &EntryRef, tags: Arc<DigestTags>) {
        self.digest_tags.insert(key(candidates, manifest), tags, VALIDITY);
    }

    /// The tags that have pointed to a manifest at its host. `None` if the metadata is unavailable. `age` is that of a
    /// manifest which a cooldown may still hold, or which may lack a check.
    pub async fn read_tags(
        &self,
        candidates: &Candidates,
        manifest: &EntryRef,
        age: Option<Duration>,
        consistency: Consistency,
    ) -> Option<Arc<DigestTags>> {
        let digest = *manifest.reference.digest()?;
        let host = candidates.registry.hosts.get(&*candidates.registry.upstream(manifest.upstream)?.host)?;
        let upstreams = host.upstreams.iter().map(|view| view.upstream.id).collect();
        let DigestTags { mut tags, served_at } = self.query(upstreams, manifest, digest, consistency).await?;
        // The first digest of a tag is not the first one of its name if another upstream has served the name before.
        // Then only the history at that upstream can vouch for it. A replacement takes no name over.
        let is_replacement =
            candidates.at(manifest.upstream, &manifest.repository).is_some_and(|one| one.replaced.is_some());
        let mut previous = None;
        for one in tags.iter_mut().filter(|one| one.is_first && !is_replacement) {
            let Some(tag) = &one.tag else { continue };
            let entry = EntryRef { reference: Reference::Tag(tag.clone()), ..manifest.clone() };
            if let Some(before) = self.by_route(candidates, tag, &entry).await {
                one.is_first = false;
                previous = Some(before);
            }
        }
        if let Some(previous) = previous {
            let there = self.query(vec![previous.upstream], &previous, digest, consistency).await?.tags;
            tags.extend(there.into_iter().filter(|one| one.tag.is_some()));
        }
        // A result without tags is cached only briefly, and never for longer than the manifest has been known. A tag
        // may be about to move to it.
        let age = age.filter(|_| tags.iter().all(|one| one.tag.is_none()));
        let validity = age.map_or(VALIDITY, |age| limits::NOT_HERE_TTL.min(age));
        let tags = Arc::new(DigestTags { tags, served_at });
        self.digest_tags.insert(key(candidates, manifest), Arc::clone(&tags), validity);
        Some(tags)
    }

    async fn query(
        &self,
        upstreams: Vec<UpstreamId>,
        at: &EntryRef,
        digest: Digest,
        consistency: Consistency,
    ) -> Option<DigestTags> {
        let query = DigestTagsQuery { upstreams, repository: at.repository.clone(), digest: Some(digest) };
        self.meta.digest_tags(&query, consistency).await.ok()
    }
}
