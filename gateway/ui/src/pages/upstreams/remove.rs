//! Removes an upstream from a registry, purges its cache, or deletes it.

use axum::extract::Path;
use roadstead_api::{GroupName, StorageQuery, Upstream, v1};

use super::address;
use crate::components::Question;
use crate::error::{PageError, Result};
use crate::format;
use crate::visit::Visit;

pub async fn remove(visit: Visit, Path(id): Path<u64>) -> Result {
    let upstream = visit.upstream(id).await?;
    let name = &upstream.common.name;
    let registry = visit.changeable_registry(visit.form.parsed("registry").ok_or_else(PageError::not_found)?).await?;
    let link = registry.link_to(id).ok_or_else(PageError::not_found)?;

    let undo = if visit.is_foreign(&upstream) {
        "It belongs to another group, so only an admin can add it again."
    } else {
        "Its settings and cache are kept, so you can add it again later."
    };
    let question = Question::new(
        format!("Remove “{name}” from “{}”?", registry.common.name),
        format!("Pulls from this registry will fail for images that only this upstream has. {undo}"),
        address(id),
    )
    .must_type(name);
    let notice = format!("Removed “{name}” from the registry.");
    visit
        .ask_and_call(question, v1::DELETE_LINK.id(link.id), &format!("/ui/registries/{}", registry.common.id), &notice)
        .await
}

/// Reads an upstream, and fails unless the visitor may change it. Also returns a warning if registries of other groups
/// use the upstream, or else an empty text.
async fn changeable_upstream(visit: &Visit, id: u64) -> Result<(Upstream, &'static str)> {
    let upstream = visit.upstream(id).await?;
    visit.check_may_change(upstream.common.group_id)?;

    let registries = visit.registries().await?;
    let is_own = |id| {
        registries
            .iter()
            .any(|registry| registry.common.id == id && registry.common.group_id == upstream.common.group_id)
    };
    let is_shared = upstream.registry_upstreams.iter().any(|link| !is_own(link.registry_id));
    let warning = if is_shared { " Other groups use this upstream too, and their pulls are affected." } else { "" };
    Ok((upstream.common, warning))
}

pub async fn purge(visit: Visit, Path(id): Path<u64>) -> Result {
    let (upstream, others) = changeable_upstream(&visit, id).await?;

    let query = StorageQuery { group_id: Some(GroupName::Id(upstream.group_id)), group_by: None };
    let storage = visit.api.call(v1::SHOW_STORAGE.fields(&query)).await;
    let used = storage.ok().and_then(|storage| storage.uses.into_iter().find(|used| used.upstream_id == Some(id)));
    let freed = used.map(|used| format!("This frees {}.", format::bytes(used.bytes.saturating_sub(used.shared_bytes))));

    let question = Question::new(
        format!("Purge the cache of “{}”?", upstream.name),
        format!("The images are downloaded again on their next pull.{others}"),
        address(id),
    )
    .with_figures(freed);
    let notice = format!("Purged the cache of “{}”.", upstream.name);
    visit.ask_and_call(question, v1::PURGE_UPSTREAM.id(id), &address(id), &notice).await
}

pub async fn delete(visit: Visit, Path(id): Path<u64>) -> Result {
    let (upstream, others) = changeable_upstream(&visit, id).await?;
    let question = Question::new(
        format!("Delete “{}”?", upstream.name),
        format!(
            "This deletes the upstream’s credentials, filters and cached images. Pulls will fail for images that \
             only this upstream has, and none is created automatically for its host.{others}"
        ),
        address(id),
    )
    .must_type(&upstream.name);
    let notice = format!("Deleted “{}”.", upstream.name);
    visit.ask_and_call(question, v1::DELETE_UPSTREAM.id(id), "/ui/upstreams", &notice).await
}
