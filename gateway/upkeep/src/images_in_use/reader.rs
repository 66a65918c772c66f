//! Reads the images that a group has in use from the metadata, one repository at a time.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::{Arc, OnceLock};

use roadstead_cache::admission::facts;
use roadstead_metadata::snapshot::{RegistryView, Snapshot, UpstreamView};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::policy::{ImageRules, StoredEvidence, is_on_probation};
use roadstead_proto::records::checks::{CheckRun, ChecksQuery};
use roadstead_proto::records::facts::{ImageInUse, InUseQuery, Takeover};
use roadstead_proto::time::Timestamp;

use super::repository::{Repository, SuccessorTag};

/// The most digests in one query.
const BATCH: usize = 200;

/// Iterates over the repositories that a group has in use. It holds at most one page of images and one repository.
pub struct RepositoryReader<'a> {
    meta: &'a dyn MetaStore,
    registries: Vec<&'a RegistryView>,
    query: InUseQuery,
    unread: VecDeque<ImageInUse>,
    has_more_pages: bool,
    /// The group's rules for all clients and names.
    all_rules: OnceLock<ImageRules>,
}

/// The images in use under one full name.
pub struct ListedRepository {
    /// The full name, such as `docker.io/library/python`.
    pub name: FullName,
    pub images: Vec<ImageInUse>,
}

/// The virtual registries of a group, ordered by ID.
pub fn registries_of(snapshot: &Snapshot, group: GroupId) -> Vec<&RegistryView> {
    let mut registries: Vec<_> = snapshot.registries.values().map(Arc::as_ref).collect();
    registries.retain(|view| view.registry.group == group);
    registries.sort_by_key(|view| view.registry.id);
    registries
}

impl<'a> RepositoryReader<'a> {
    /// Reads the repository with the full name `name`, or all. Images that none of `registries` serves are skipped.
    pub fn new(
        meta: &'a dyn MetaStore,
        registries: Vec<&'a RegistryView>,
        group: GroupId,
        name: Option<FullName>,
        now: Timestamp,
    ) -> Self {
        let query = InUseQuery { group, name, now, with_platforms: true, after: None };
        Self { meta, registries, query, unread: VecDeque::new(), has_more_pages: true, all_rules: OnceLock::new() }
    }

    /// Lists the images of the next repository. Returns `None` after the last one.
    ///
    /// # Errors
    /// If the metadata is unavailable.
    pub async fn next_repository(&mut self) -> Result<Option<ListedRepository>, MetaError> {
        let mut current: Option<ListedRepository> = None;
        while let Some(image) = self.next_image().await? {
            let Some((_, upstream)) = self.source(&image) else { continue };
            let name = upstream.full_name(&image.repository);

            // Images are listed by name, and those of one name may continue on the next page.
            let listed = current.get_or_insert_with(|| ListedRepository { name: name.clone(), images: Vec::new() });
            if listed.name != name {
                self.unread.push_front(image);
                break;
            }
            listed.images.push(image);
        }
        Ok(current)
    }

    async fn next_image(&mut self) -> Result<Option<ImageInUse>, MetaError> {
        while self.unread.is_empty() && self.has_more_pages {
            let page = self.meta.query(&self.query, Consistency::Local).await?;
            self.unread = page.images.into();
            self.has_more_pages = page.next.is_some();
            self.query.after = page.next;
        }
        Ok(self.unread.pop_front())
    }

    /// The first registry through which clients can pull an image, with its upstream.
    fn source(&self, image: &ImageInUse) -> Option<(&'a RegistryView, &'a Arc<UpstreamView>)> {
        self.registries.iter().find_map(|&registry| Some((registry, registry.upstream(image.upstream)?)))
    }

    /// Reads the facts and check runs of a repository's digests. This takes at least two queries.
    ///
    /// # Errors
    /// If the metadata is unavailable.
    pub async fn read<'l>(&self, listed: &'l ListedRepository) -> Result<Option<Repository<'l>>, MetaError> {
        let images = &listed.images;
        let Some(first) = images.first() else { return Ok(None) };
        let Some((registry, upstream)) = self.source(first) else { return Ok(None) };
        let name = listed.name.clone();
        let meta = self.meta;

        let histories = images.iter().flat_map(|image| &image.tag_entries).flat_map(|tag| tag.entry.history.iter());
        let digests: BTreeSet<_> =
            images.iter().map(|image| image.facts.digest).chain(histories.map(|seen| seen.digest)).collect();
        let digests = Vec::from_iter(digests);

        let mut all_facts = Vec::new();
        let mut runs = HashMap::<Digest, Vec<CheckRun>>::new();
        for batch in digests.chunks(BATCH) {
            let mut query = facts::query(registry, upstream, &first.repository, batch.to_vec());
            query.with_platforms = true;
            all_facts.extend(meta.query(&query, Consistency::Local).await?.facts);

            let query = ChecksQuery { group: self.query.group, digests: batch.to_vec() };
            for run in meta.query(&query, Consistency::Local).await?.runs {
                if run.name == name {
                    runs.entry(run.digest).or_default().push(run);
                }
            }
        }

        // An index that has been evicted no longer lists its platforms, but those in use remember it.
        let mut platforms_in_use = HashMap::<Digest, Vec<Digest>>::new();
        for image in images {
            for index in &image.facts.indexes {
                platforms_in_use.entry(*index).or_default().push(image.facts.digest);
            }
        }
        for index in all_facts.iter_mut().filter(|facts| facts.platforms.is_empty()) {
            index.platforms = platforms_in_use.remove(&index.digest).unwrap_or_default();
        }

        Ok(Some(Repository {
            name,
            path: &first.repository,
            images: images.iter().map(|image| (image.facts.digest, image)).collect(),
            evidence: StoredEvidence::new(all_facts),
            runs,
            successors: self.read_successors(images).await?,
        }))
    }

    /// Reads the evidence about the tags that are taking over the names of `images`.
    async fn read_successors<'l>(&self, images: &'l [ImageInUse]) -> Result<Vec<SuccessorTag<'l>>, MetaError> {
        let mut successors: Vec<SuccessorTag<'l>> = Vec::new();
        for takeover in images.iter().flat_map(|image| &image.tag_entries).flat_map(|tag| &tag.takeovers) {
            let Takeover { registry, successor, history } = takeover;
            let Some(registry) = self.registries.iter().find(|view| view.registry.id == *registry) else { continue };
            let (Some(view), Some(newest)) = (registry.upstream(successor.upstream), history.first()) else { continue };
            // Most takeovers have ended long ago, and need no further queries.
            let all_rules =
                self.all_rules.get_or_init(|| registry.policy.for_all_clients(self.query.now).of_any_name());
            if !is_on_probation(history, [all_rules]) || successors.iter().any(|known| known.takeover == takeover) {
                continue;
            }

            let name = view.full_name(&successor.repository);
            let evidence = facts::tag_evidence(self.meta, registry, view, &successor.repository, history).await?;
            let query = ChecksQuery { group: self.query.group, digests: vec![newest.digest] };
            let mut newest_runs = self.meta.query(&query, Consistency::Local).await?.runs;
            newest_runs.retain(|run| run.name == name);
            successors.push(SuccessorTag { takeover, name, evidence, newest_runs });
        }
        Ok(successors)
    }
}
