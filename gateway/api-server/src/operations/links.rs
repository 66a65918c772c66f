//! Creates, moves and deletes links. A link adds an upstream to a virtual registry, at a position in the lookup order.

use roadstead_api::{self as api, LinkFields, LinkPosition, SharedLinkFields};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Link, LinkId};
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;

use super::ANY_NUMBER_OF_UPSTREAMS;
use crate::call::{Call, ChangeOptions};
use crate::error::ApiError;

/// The link with this ID, if the caller is authorised for its registry.
fn find_link(call: &Call, configuration: &Configuration, id: u64) -> Result<Link, ApiError> {
    let id = LinkId(id);
    let link = configuration.links.iter().find(|link| link.id == id).ok_or(ApiError::NotFound)?;
    call.registry(configuration, link.registry.0)?;
    Ok(*link)
}

/// Adds an upstream of the registry's own group to the end of the lookup order.
pub(crate) async fn create(call: Call, fields: LinkFields) -> Result<api::Link, ApiError> {
    let across_groups = false;
    link_upstream(&call, fields, across_groups, ChangeOptions::default()).await
}

/// Links an upstream that may belong to another group than the registry. Only an admin is authorised for both groups.
pub(crate) async fn share(call: Call, fields: SharedLinkFields) -> Result<api::Link, ApiError> {
    let open_shared_upstreams = fields.open_shared_upstreams.unwrap_or_default();
    let across_groups = true;
    link_upstream(&call, fields.common, across_groups, ChangeOptions { rules: None, open_shared_upstreams }).await
}

/// With `across_groups`, the upstream may belong to another group than the registry.
async fn link_upstream(
    call: &Call,
    fields: LinkFields,
    across_groups: bool,
    options: ChangeOptions,
) -> Result<api::Link, ApiError> {
    let configuration = call.configuration().await?;
    let registry = call.registry(&configuration, fields.registry_id)?;
    let upstream = call.upstream(&configuration, fields.upstream_id)?;

    let at_most = ANY_NUMBER_OF_UPSTREAMS;
    let command = Command::Link { registry: registry.id, upstream: upstream.id, at_most, across_groups };
    let (outcome, _) = call.change_with(command, options).await?;
    let Outcome::Linked { link, position } = outcome else { return Err(ApiError::unexpected(&outcome)) };
    Ok(api::Link::from(Link { id: link, registry: registry.id, upstream: upstream.id, position }))
}

pub(crate) async fn move_link(
    call: Call,
    id: u64,
    LinkPosition { position }: LinkPosition,
) -> Result<api::Link, ApiError> {
    let link = find_link(&call, &*call.configuration().await?, id)?;

    // A position past the end means the last one. A position below 1 becomes 0, which is refused.
    let position = u32::try_from(position.max(0)).unwrap_or(u32::MAX);
    let (outcome, _) = call.change(Command::MoveLink { id: link.id, position }).await?;
    let Outcome::Linked { position, .. } = outcome else { return Err(ApiError::unexpected(&outcome)) };
    Ok(api::Link::from(Link { position, ..link }))
}

pub(crate) async fn delete(call: Call, id: u64) -> Result<(), ApiError> {
    let link = find_link(&call, &*call.configuration().await?, id)?;
    call.execute(Command::Unlink(link.id)).await
}
