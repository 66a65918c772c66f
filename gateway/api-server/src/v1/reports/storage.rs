//! The space that stored images take (ST1), and what a cleanup would free (ST4).

use std::collections::HashMap;
use std::time::Duration;

use roadstead_api::{
    DeletedImage, STORAGE_USES_MAX, Storage, StorageGrouping, StorageQuery, StorageUse, Unused, UnusedQuery, v1,
};
use roadstead_proto::cache::cleanup_preview::PreviewQuery;
use roadstead_proto::cache::entry::ContentKind;
use roadstead_proto::cache::object::{self, ObjectsQuery, ReferencedObject};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::cleanup_policy::{CleanupSettings, KeepDays};
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::configuration::token::Role;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::time::Timestamp;
use tokio::time::Instant;

use crate::call::{ReportCall, find_group};
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;
use crate::v1::listed_group;

/// How long objects are counted: some million.
pub(super) const COUNT_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::with(v1::SHOW_STORAGE, show), Route::with(v1::SHOW_UNUSED, unused)]
}

async fn unused(call: ReportCall, query: UnusedQuery) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let group = match &query.group_id {
        Some(name) => find_group(&configuration, name)?.id,
        None => call.caller.group,
    };
    call.authorise(group)?;
    let policy = configuration.cleanup_policies.iter().find(|policy| policy.group == group);
    let keep = match query.days {
        Some(days) => KeepDays::new(days).map_err(|error| ApiError::field("days", error))?,
        None => policy.map_or_else(CleanupSettings::default, |policy| policy.settings).keep,
    };
    let region = call.common.region.clone();
    let query = PreviewQuery { group, keep: keep.duration(), region, at: call.common.clock.now() };
    let preview = call.common.meta.preview(query, Consistency::Local).await?;
    Reply::json(&Unused {
        days: keep.days().into(),
        entries: preview.entries,
        objects: preview.objects,
        bytes: preview.bytes,
        images: preview.images.iter().map(DeletedImage::from).collect(),
        is_complete: preview.is_complete,
    })
}

async fn show(call: ReportCall, query: StorageQuery) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let group = listed_group(&call, &configuration, query.group_id.as_ref())?;
    let grouping = query.group_by.unwrap_or(StorageGrouping::Upstream);
    let _slot = call.services.storage_counts.take(&call.caller.group).await;
    let mut counts = Counts::new(&configuration, group, grouping, call.caller.role == Role::Admin);
    let end = Instant::now() + COUNT_TIMEOUT;
    let mut after = None;
    let mut is_complete = true;
    loop {
        let query = ObjectsQuery { region: call.common.region.clone(), after, with_last_use: true };
        let page = call.common.meta.objects(&query, Consistency::Local).await?;
        page.objects.iter().for_each(|object| counts.add(object));
        after = page.next;
        if after.is_none() {
            break;
        }
        if Instant::now() >= end {
            is_complete = false;
            break;
        }
    }
    let query = object::StorageQuery { region: call.common.region.clone(), after: Revision(u64::MAX - 1) };
    let usage = call.common.meta.storage(&query, Consistency::Local).await?.usage;
    let of_admin = |bytes: u64| (call.caller.role == Role::Admin).then_some(bytes);
    Reply::json(&Storage {
        region: call.common.region.to_string(),
        used_bytes: of_admin(usage.bytes()),
        reclaimable_bytes: of_admin(usage.retired_bytes),
        limit_bytes: call.services.objects.limit().and_then(of_admin),
        is_complete,
        uses: counts.uses(),
    })
}

/// What an object is counted for. Fields are `None` if they are summed over.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct User {
    group: GroupId,
    registry: Option<RegistryId>,
    upstream: Option<UpstreamId>,
    repository: Option<RepositoryName>,
}

#[derive(Debug, Default)]
struct Count {
    objects: u64,
    bytes: u64,
    shared_bytes: u64,
    /// Of the manifests, or of the layers if there is no manifest: other images may use the same layers.
    last_used: (bool, Timestamp),
}

struct Counts {
    grouping: StorageGrouping,
    /// The upstreams that are counted, with their group and the registries that they belong to.
    upstreams: HashMap<UpstreamId, (GroupId, Vec<RegistryId>)>,
    /// Whether objects count as shared if only the upstreams of other groups use them too. Only admins may know that.
    knows_others: bool,
    users: HashMap<User, Count>,
}

impl Counts {
    fn new(
        configuration: &Configuration,
        group: Option<GroupId>,
        grouping: StorageGrouping,
        knows_others: bool,
    ) -> Self {
        let counted =
            configuration.upstreams.iter().filter(|upstream| group.is_none_or(|group| upstream.group == group));
        let registries = |id: UpstreamId| {
            let links = configuration.links.iter().filter(move |link| link.upstream == id);
            links.map(|link| link.registry).collect()
        };
        let upstreams = counted.map(|upstream| (upstream.id, (upstream.group, registries(upstream.id)))).collect();
        Self { grouping, upstreams, knows_others, users: HashMap::new() }
    }

    /// Counts an object once for each of its users.
    fn add(&mut self, object: &ReferencedObject) {
        let mut users = HashMap::new();
        let mut has_others = false;
        for (at, (upstream, repository)) in object.references.iter().enumerate() {
            let Some((group, registries)) = self.upstreams.get(upstream) else {
                has_others = self.knows_others;
                continue;
            };
            // Its own last use, not that of the object, which other groups may use too.
            let used = object.last_uses.get(at).copied().unwrap_or(object.stored.last_used);
            let mut add = |user| {
                let last_used: &mut Timestamp = users.entry(user).or_default();
                *last_used = used.max(*last_used);
            };
            let user = User { group: *group, registry: None, upstream: None, repository: None };
            match self.grouping {
                StorageGrouping::Group => add(user),
                StorageGrouping::Upstream => add(User { upstream: Some(*upstream), ..user }),
                StorageGrouping::Image => {
                    add(User { upstream: Some(*upstream), repository: Some(repository.clone()), ..user });
                }
                StorageGrouping::Registry => {
                    registries.iter().for_each(|registry| add(User { registry: Some(*registry), ..user.clone() }));
                }
            }
        }
        let is_shared = has_others || users.len() > 1;
        for (user, last_used) in users {
            let count = self.users.entry(user).or_default();
            count.objects += 1;
            count.bytes += object.stored.size;
            count.shared_bytes += if is_shared { object.stored.size } else { 0 };
            let is_manifest = object.stored.kind == ContentKind::Manifest;
            count.last_used = count.last_used.max((is_manifest, last_used));
        }
    }

    fn uses(self) -> Vec<StorageUse> {
        let mut uses: Vec<StorageUse> = self
            .users
            .into_iter()
            .map(|(user, count)| StorageUse {
                group_id: user.group.0,
                registry_id: user.registry.map(|id| id.0),
                upstream_id: user.upstream.map(|id| id.0),
                image: user.repository.map(|repository| repository.to_string()),
                objects: count.objects,
                bytes: count.bytes,
                shared_bytes: count.shared_bytes,
                last_used_at: count.last_used.1.into(),
            })
            .collect();
        let order =
            |one: &StorageUse| (std::cmp::Reverse(one.bytes), one.upstream_id, one.registry_id, one.image.clone());
        uses.sort_by_cached_key(order);
        uses.truncate(STORAGE_USES_MAX);
        uses
    }
}
