//! Finds the tags in use that do not simply serve their newest digest.
//!
//! A status changes with time, and one rule can change it for every tag, so it is not stored in the metadata. Each
//! gateway computes the statuses of a group when they are requested, and caches the result.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use roadstead_metadata::snapshot::{RegistryView, Snapshot};
use roadstead_proto::configuration::decision::DecisionKind;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::metadata::query::{Consistency, ImagesQuery};
use roadstead_proto::metadata::{MetaStore, MetaStoreExt as _};
use roadstead_proto::policy::{Audience, StoredEvidence, TagState, TagStatus};
use roadstead_proto::records::checks::CheckRun;
use roadstead_proto::records::facts::{ImageInUse, TagInUse};
use roadstead_proto::time::Timestamp;
use roadstead_upkeep::images_in_use::reader::{ListedRepository, RepositoryReader, registries_of};
use roadstead_upkeep::images_in_use::{HeldTakeover, Repository};
use tokio::task::coop::consume_budget;

use crate::error::ApiError;
use crate::report_cache::{ComputedReport, CountSource, ReportCache};
use crate::services::common::CommonServices;

/// Reading stops once a group has this many rows, to bound the memory of one result.
const ROWS_MAX: usize = 50_000;
/// The most digests in one query.
const BATCH: usize = 200;

/// The tags that a group has in use and whose state is not [`TagState::Serving`] for all clients.
pub struct TagStatuses {
    /// Ordered by state, the most serious first, and then by name and tag.
    pub(crate) tags: Vec<TagRow>,
    /// The most serious state of each repository's tags, by their [general](Outcome::general) statuses. Repositories that
    /// serve all their tags are left out.
    pub(crate) repositories: HashMap<(RepositoryName, UpstreamId), RepositoryStatus>,
    pub(crate) computed_at: Timestamp,
    /// False if reading stopped at [`ROWS_MAX`].
    pub(crate) is_complete: bool,
}

/// The status of one tag of one upstream, in all the registries where it has that status.
#[derive(Debug, Clone)]
pub(crate) struct TagRow {
    /// Not empty, and ordered by ID.
    pub(crate) registries: Vec<RegistryId>,
    pub(crate) upstream: UpstreamId,
    /// The full name, such as `docker.io/library/python`.
    pub(crate) name: FullName,
    pub(crate) tag: Tag,
    /// The status for some clients. If teams get different images, the tag has a row for each.
    pub(crate) status: TagStatus,
    /// Whether a rule for particular teams matches the image, so that other clients may see another status.
    pub(crate) depends_on_team: bool,
}

/// The most serious state among the tags of a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RepositoryStatus {
    pub(crate) state: TagState,
    /// The number of tags in that state.
    pub(crate) tags: u64,
    /// Whether pulls of at least one of those tags fail.
    pub(crate) refuses_pulls: bool,
}

/// What the clients of one registry get for a tag. It leaves out those that get the newest digest or a replacement.
struct Outcome {
    /// The status for a client that no rule names. If the tag is reserved for some teams, it is the most serious of theirs.
    general: Option<TagStatus>,
    /// One status for each combination of a state and a served digest.
    distinct: Vec<TagStatus>,
}

/// How recent the statuses must be.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Recency {
    /// They reflect the current configuration.
    Current,
    /// They may be some minutes old if they are expensive to compute. This is for requests that an open page repeats.
    Polled,
}

impl TagStatuses {
    /// Returns the statuses of a group from `cache`, or computes them. The caller must have authorised the group.
    ///
    /// The computation has its own task, so it still fills the cache if the caller stops waiting.
    pub(crate) async fn of_group(
        cache: &ReportCache<GroupId, Self>,
        common: &Arc<CommonServices>,
        group: GroupId,
        recency: Recency,
    ) -> Result<Arc<Self>, ApiError> {
        let cache = cache.clone();
        let common = Arc::clone(common);
        let task = tokio::spawn(async move {
            let snapshot = common.snapshots.current();
            // The revision also changes when a rule or recall is added through another gateway.
            let source = CountSource { changes: snapshot.revision.0, entries: Vec::new() };
            let end = common.draining.clone().cancelled_owned();
            let groups = snapshot.groups.len();
            let compute = move || Self::compute(common, snapshot, group);
            match recency {
                Recency::Current => cache.get(group, source, group, compute, end).await,
                Recency::Polled => cache.poll(group, groups, source, group, compute, end).await,
            }
        });
        task.await.map_err(ApiError::internal)?
    }

    async fn compute(
        common: Arc<CommonServices>,
        snapshot: Arc<Snapshot>,
        group: GroupId,
    ) -> Result<ComputedReport<Self>, ApiError> {
        let now = common.clock.now();
        let registries = registries_of(&snapshot, group);
        let recalled = recalled_digests(&*common.meta, group).await?;
        let mut statuses = Self { tags: Vec::new(), repositories: HashMap::new(), computed_at: now, is_complete: true };
        let mut rows_read = 0;

        let has_policy =
            !recalled.is_empty() || registries.iter().any(|view| view.has_rules || view.policy.has_rules());
        let mut reader = RepositoryReader::new(&*common.meta, registries.clone(), group, None, now);
        while has_policy && let Some(listed) = reader.next_repository().await? {
            if statuses.tags.len() >= ROWS_MAX {
                statuses.is_complete = false;
                break;
            }

            consume_budget().await;
            rows_read += listed.images.len();
            if may_be_affected(&listed, &registries, &recalled, now)
                && let Some(repository) = reader.read(&listed).await?
            {
                statuses.add(&listed, &repository, &registries);
            }
        }

        statuses.tags.sort_by(|left, right| left.order().cmp(&right.order()));
        let rows = statuses.tags.len();
        Ok(ComputedReport { result: Arc::new(statuses), rows_read, rows, is_provisional: false })
    }

    fn add(&mut self, listed: &ListedRepository, repository: &Repository<'_>, registries: &[&RegistryView]) {
        let now = self.computed_at;
        let tags = tags_of(listed);
        let mut rows = BTreeMap::<(UpstreamId, &Tag), Vec<TagRow>>::new();
        let mut default_states = BTreeMap::<(UpstreamId, &Tag), (&RepositoryName, RepositoryStatus)>::new();

        for registry in registries {
            let id = registry.registry.id;
            let audiences_of = |name: &FullName| registry.policy.audiences(&registry.registry.name, name, now);
            let audiences = audiences_of(&listed.name);
            let depends_on_team = audiences.len() > 1;

            for (&key, &(image, in_use)) in &tags {
                let TagInUse { tag, entry, .. } = in_use;
                let Some(view) = registry.upstream(image.upstream) else { continue };
                let evidence = repository.evidence.with_history(entry.history.clone());

                let Outcome { general, distinct } = if view.policy.decide(&image.repository, Some(tag)).allowed {
                    Outcome::of(&audiences, tag, &evidence, repository.runs_of(entry.digest))
                } else {
                    let filtered = TagStatus::filtered(entry.digest);
                    Outcome { general: Some(filtered.clone()), distinct: vec![filtered] }
                };
                if let Some(status) = general {
                    let own = RepositoryStatus { state: status.state, tags: 1, refuses_pulls: status.served.is_none() };
                    let (_, worst) = default_states.entry(key).or_insert((&image.repository, own));
                    // A tag counts once, however many registries serve it.
                    *worst = RepositoryStatus { tags: 1, ..worst.merged(own) };
                }

                let mut add_row = |upstream, name: &FullName, status: TagStatus, depends_on_team| {
                    let of_tag = rows.entry((upstream, tag)).or_default();
                    match of_tag.iter_mut().find(|row| row.status == status && row.name == *name) {
                        Some(row) => row.registries.push(id),
                        None => of_tag.push(TagRow {
                            registries: vec![id],
                            upstream,
                            name: name.clone(),
                            tag: tag.clone(),
                            status,
                            depends_on_team,
                        }),
                    }
                };
                for status in distinct {
                    add_row(image.upstream, &listed.name, status, depends_on_team);
                }

                // A takeover is listed under the name of its new image, which is the one to release or recall.
                if in_use.takeovers.is_empty() {
                    continue;
                }
                let of_successors: Vec<_> = repository.successor_names(in_use).flat_map(audiences_of).collect();
                let mut held = audiences
                    .iter()
                    .chain(&of_successors)
                    .map(|audience| repository.held_takeovers(id, in_use, &audience.rules));
                let depends_on_team = depends_on_team || of_successors.iter().any(|audience| audience.team.is_some());
                for HeldTakeover { upstream, name, mut status } in
                    held.find(|held| !held.is_empty()).unwrap_or_default()
                {
                    status.reason.get_or_insert_with(|| format!("it is taking the name over from {}", listed.name));
                    add_row(upstream, name, status, depends_on_team);
                }
            }
        }

        self.tags.extend(rows.into_values().flatten());
        for ((upstream, _), (path, status)) in default_states {
            let entry = self.repositories.entry((path.clone(), upstream));
            entry.and_modify(|worst| *worst = worst.merged(status)).or_insert(status);
        }
    }
}

impl Outcome {
    fn of(audiences: &[Audience], tag: &Tag, evidence: &StoredEvidence, newest_runs: &[CheckRun]) -> Self {
        let is_denied = |audience: &Audience| audience.of_image.denial(Some(tag)).is_some();
        let may_pull = |audience: &Audience| audience.of_image.denying_or_replacing(Some(tag)).is_none();
        // Denying a tag to all but some teams is how a private image is shared. That does not withhold it.
        let is_reserved = audiences.first().is_some_and(is_denied) && audiences.iter().any(may_pull);

        let mut outcome = Self { general: None, distinct: Vec::new() };
        for audience in audiences.iter().filter(|audience| !is_reserved || may_pull(audience)) {
            let Some(status) = audience.of_image.status(tag, evidence, newest_runs).filter(is_notable) else {
                continue;
            };
            let is_more_serious = outcome.general.as_ref().is_none_or(|general| status.state < general.state);
            if (is_reserved || audience.team.is_none()) && is_more_serious {
                outcome.general = Some(status.clone());
            }
            if outcome.distinct.iter().all(|known| (known.state, known.served) != (status.state, status.served)) {
                outcome.distinct.push(status);
            }
        }
        outcome
    }
}

impl RepositoryStatus {
    /// Keeps the more serious of two statuses, or adds them up if they have the same state.
    fn merged(self, other: Self) -> Self {
        match self.state.cmp(&other.state) {
            Ordering::Less => self,
            Ordering::Greater => other,
            Ordering::Equal => {
                Self { tags: self.tags + other.tags, refuses_pulls: self.refuses_pulls || other.refuses_pulls, ..self }
            }
        }
    }
}

impl TagRow {
    fn order(&self) -> (TagState, &str, &Tag) {
        (self.status.state, &self.name, &self.tag)
    }
}

fn is_notable(status: &TagStatus) -> bool {
    status.state != TagState::Serving
}

/// Each tag of a repository once, with one of its images. Signature tags are left out.
fn tags_of(listed: &ListedRepository) -> BTreeMap<(UpstreamId, &Tag), (&ImageInUse, &TagInUse)> {
    let mut tags = BTreeMap::new();
    for image in &listed.images {
        for cached in image.tag_entries.iter().filter(|cached| cached.tag.subject().is_none()) {
            tags.insert((image.upstream, &cached.tag), (image, cached));
        }
    }
    tags
}

/// Whether a rule, filter or recall could affect a tag of the repository. Other repositories need no further queries.
fn may_be_affected(
    listed: &ListedRepository,
    registries: &[&RegistryView],
    recalled: &HashSet<Digest>,
    now: Timestamp,
) -> bool {
    let has_rule =
        registries.first().is_some_and(|view| view.policy.for_all_clients(now).of_image(&listed.name).may_withhold());

    tags_of(listed).into_values().any(|(image, cached)| {
        let mut upstreams = registries.iter().filter_map(|registry| registry.upstream(image.upstream));
        has_rule
            || !cached.takeovers.is_empty()
            || cached.entry.history.iter().any(|seen| recalled.contains(&seen.digest))
            || upstreams.any(|view| !view.policy.decide(&image.repository, Some(&cached.tag)).allowed)
    })
}

/// The digests that are recalled in a group, and the cached indexes that list one of them.
async fn recalled_digests(meta: &dyn MetaStore, group: GroupId) -> Result<HashSet<Digest>, ApiError> {
    let decisions = meta.configuration(Consistency::Local).await?.decisions;
    let digests: Vec<Digest> = decisions
        .iter()
        .filter(|decision| decision.kind == DecisionKind::Recalled && decision.holds_in(group))
        .map(|decision| decision.digest)
        .collect();

    let mut recalled: HashSet<Digest> = digests.iter().copied().collect();
    for batch in digests.chunks(BATCH) {
        let query = ImagesQuery { group: Some(group), digests: batch.to_vec() };
        recalled.extend(meta.query(&query, Consistency::Local).await?.indexes);
    }
    Ok(recalled)
}
