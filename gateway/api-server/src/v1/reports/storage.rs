//! The space that stored images take.

use std::collections::HashMap;

use roadstead_api::{STORAGE_USES_MAX, Storage, StorageGrouping, StorageQuery, StorageUse, v1};
use roadstead_proto::cache::entry::ContentKind;
use roadstead_proto::cache::object::{ObjectsQuery, ReferencedObject};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::time::Timestamp;
use tokio::time::Instant;

use crate::call::ReportCall;
use crate::error::ApiError;
use crate::router::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::SHOW_STORAGE, show)]
}

async fn show(call: ReportCall, query: StorageQuery) -> Result<Storage, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.listed_group(&configuration, query.group_id.as_ref())?;
    let grouping = query.group_by.unwrap_or(StorageGrouping::Upstream);

    let _slot = call.services.storage_counts.take(&call.caller.group).await;
    let mut counts = Counts::new(&configuration, group, grouping, call.is_admin());
    let is_complete = for_each_object(&call, None, |object| counts.add(object)).await?;
    let usage = call.common.store_usage().await?;

    let of_admin = |bytes: u64| call.is_admin().then_some(bytes);
    Ok(Storage {
        region: call.common.region.to_string(),
        used_bytes: of_admin(usage.bytes()),
        reclaimable_bytes: of_admin(usage.retired_bytes),
        limit_bytes: call.services.objects.limit().and_then(of_admin),
        is_complete,
        uses: counts.uses(&configuration),
    })
}

/// Passes the record of each stored object of this region to `visit`, or only those of `repository`. Returns false if
/// the time limit ended the reading early.
pub(super) async fn for_each_object(
    call: &ReportCall,
    repository: Option<&RepositoryName>,
    mut visit: impl FnMut(&ReferencedObject),
) -> Result<bool, ApiError> {
    let end = Instant::now() + limits::SCAN_TIMEOUT;
    let mut query = ObjectsQuery {
        with_last_use: true,
        repository: repository.cloned(),
        ..ObjectsQuery::all(call.common.region.clone())
    };
    while Instant::now() < end {
        let page = call.common.meta.query(&query, Consistency::Local).await?;
        for object in &page.objects {
            visit(object);
        }
        query.after = page.next;
        if query.after.is_none() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The group, registry, upstream or image that a stored object is attributed to. Fields that the report does not group
/// by are `None`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct User {
    group: GroupId,
    registry: Option<RegistryId>,
    upstream: Option<UpstreamId>,
    repository: Option<RepositoryName>,
}

#[derive(Debug, Default)]
struct ComputedReport {
    objects: u64,
    bytes: u64,
    shared_bytes: u64,
    /// The last use, as `(is_from_manifest, time)`. The flag comes first, so that `max` prefers the use of a manifest
    /// to that of a layer. A layer may have been used by another image.
    last_used: (bool, Timestamp),
}

struct Counts {
    grouping: StorageGrouping,
    /// The upstreams that are counted, with their group and the registries that they belong to.
    upstreams: HashMap<UpstreamId, (GroupId, Vec<RegistryId>)>,
    /// Whether the report may reveal that other groups also use an object. True only for admins.
    knows_others: bool,
    users: HashMap<User, ComputedReport>,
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
        let registries = |id| configuration.registries_using(id).map(|registry| registry.id).collect();
        let upstreams = counted.map(|upstream| (upstream.id, (upstream.group, registries(upstream.id)))).collect();
        Self { grouping, upstreams, knows_others, users: HashMap::new() }
    }

    /// Counts an object once for each row of the report (group, registry, upstream or image) that uses it.
    fn add(&mut self, object: &ReferencedObject) {
        let mut users = HashMap::new();
        let mut has_others = false;
        for (at, (upstream, repository)) in object.references.iter().enumerate() {
            let Some((group, registries)) = self.upstreams.get(upstream) else {
                has_others = self.knows_others;
                continue;
            };

            // Takes the time at which the object was last used through this upstream and repository, if that is known.
            // The object's overall `last_used` is only a fallback, because it includes uses by other groups.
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
                    for registry in registries {
                        add(User { registry: Some(*registry), ..user.clone() });
                    }
                }
            }
        }

        let is_shared = has_others || users.len() > 1;
        for (user, last_used) in users {
            let count = self.users.entry(user).or_default();
            count.objects += 1;
            count.bytes += object.stored.size;
            if is_shared {
                count.shared_bytes += object.stored.size;
            }
            let is_manifest = object.stored.kind == ContentKind::Manifest;
            count.last_used = count.last_used.max((is_manifest, last_used));
        }
    }

    fn uses(self, configuration: &Configuration) -> Vec<StorageUse> {
        let name = |user: &User| {
            Some(configuration.upstream(user.upstream?)?.full_name(user.group, user.repository.as_ref()?).into())
        };
        let mut uses: Vec<StorageUse> = self
            .users
            .into_iter()
            .map(|(user, count)| StorageUse {
                group_id: user.group.0,
                registry_id: user.registry.map(|id| id.0),
                upstream_id: user.upstream.map(|id| id.0),
                name: name(&user),
                image: user.repository.map(|repository| repository.to_string()),
                objects: count.objects,
                bytes: count.bytes,
                shared_bytes: count.shared_bytes,
                last_used_at: count.last_used.1.into(),
            })
            .collect();

        let order =
            |row: &StorageUse| (std::cmp::Reverse(row.bytes), row.upstream_id, row.registry_id, row.image.clone());
        uses.sort_by_cached_key(order);
        uses.truncate(STORAGE_USES_MAX);
        uses
    }
}
