//! Adds, removes and moves upstreams in a registry's lookup order: the order in which a pull tries them.

use roadstead_api::{
    FullRegistry, FullUpstream, Link, LinkFields, LinkPosition, SharedLinkFields, Upstream, UpstreamPosition, v1,
};
use roadstead_cli_common::api::{Api, Received};
use roadstead_proto::image::name::split_host;
use roadstead_proto::text::{abbreviated, shell_word};
use serde::Serialize;
use serde_json::{Value, json};

use crate::consent::Acceptance;
use crate::error::{ClientError, Result};
use crate::find::{Named as _, ResolvedObject, find, identify};
use crate::names::{self, GROUP, NamedColumn, Names};
use crate::output::{CommandOutput, cell, optional, rows};
use crate::upstream_failure;

/// Says which image names an upstream serves, if they have to include its host.
pub(super) fn host_note(upstream: &FullUpstream, pull_prefix: &str) -> Option<String> {
    let naming = upstream.naming().filter(|naming| naming.needs_host())?;
    let owns = format!("roadstead upstream update {} --owns 'NAMESPACE/**'", shell_word(upstream.name()));

    // An image name has no port. Without it, a host such as `registry:5000` would be read as an account at Docker Hub.
    let address = naming.host() + "/";
    let (host, path) = address.split_once('/')?;
    let start = format!("{}/{path}", host.split(':').next()?);
    if split_host(&start).is_none() {
        return Some(format!("\nIts host cannot be part of an image name, so list the names that it serves: {owns}\n"));
    }

    let mut note = format!("\nIt serves the image names that begin with {pull_prefix}/{start}.\n");
    if !naming.is_public() {
        note += &format!("To omit the host, list its names: {owns}\n");
    }
    Some(note)
}

/// Adds an upstream to a registry, as the last one.
pub(super) async fn add(
    api: &Api,
    upstream: &str,
    registry: Option<&str>,
    open_shared_upstreams: bool,
    acceptance: &Acceptance,
) -> Result {
    let (upstream, registry, before) = find_upstream_and_registry(api, upstream, registry).await?;
    let action = format!("add upstream {upstream} to registry {registry}");
    let common = LinkFields { registry_id: registry.id, upstream_id: upstream.id };
    let fields = SharedLinkFields { common, open_shared_upstreams: open_shared_upstreams.then_some(true) };
    let created = acceptance.call(api, action, v1::CREATE_LINK.fields(&fields)).await?;
    let output = position_output(&upstream, &registry, created);

    let upstream: Received<FullUpstream> = find(api, &upstream.id.to_string()).await?;
    let mut notes = String::new();
    if let Some(name) = upstream.stands_for.as_ref().map(shell_word) {
        let command = format!("roadstead upstream update {} --stands-for {name}", upstream.id());
        notes =
            format!("It stands for {name}. Other groups use this setting only if an admin has set it: `{command}`.\n");
    }
    if !upstream.owns.is_empty() {
        notes += &format!("It owns {}, so later upstreams are not asked for these names.\n", upstream.owns.join(", "));
    }
    // Anonymous pulls can be enabled for this registry or for the whole server. Local ones never use an account.
    if before.is_public || (!before.needs_token && upstream.account().is_none()) {
        let with_account = if upstream.account().is_some() { ", using its credentials" } else { "" };
        notes += &format!("Clients without a token can now pull its images through this registry{with_account}.\n");
    }
    let output = if before.group() == upstream.group() { output } else { output.and(&notes) };
    Ok(match host_note(&upstream, &before.pull_prefix) {
        Some(note) => output.and(note.trim_start()),
        None => output,
    })
}

/// Removes an upstream from a registry.
pub(super) async fn remove(api: &Api, upstream: &str, registry: Option<&str>, acceptance: &Acceptance) -> Result {
    let (upstream, registry, before) = find_upstream_and_registry(api, upstream, registry).await?;
    let id = link_id(&upstream, &before)?;

    let action = format!("remove upstream {upstream} from registry {registry}");
    acceptance.call(api, action, v1::DELETE_LINK.id(id)).await?;

    let undo =
        format!("roadstead upstream link {} --registry {}", shell_word(&upstream.name), shell_word(&registry.name));
    let text = format!(
        "Removed upstream {upstream} from registry {registry}.\nTo add it again, in the last position, run: {undo}\n"
    );
    Ok(CommandOutput::new(text, json!({"registry_id": registry.id, "upstream_id": upstream.id, "position": null})))
}

/// Moves an upstream in the lookup order of a registry.
pub(super) async fn move_to(
    api: &Api,
    upstream: &str,
    position: i64,
    registry: Option<&str>,
    acceptance: &Acceptance,
) -> Result {
    let (upstream, registry, before) = find_upstream_and_registry(api, upstream, registry).await?;
    let id = link_id(&upstream, &before)?;
    let action = format!("move upstream {upstream} in registry {registry}");
    let fields = LinkPosition { position };
    let moved = acceptance.call(api, action, v1::MOVE_LINK.id(id).fields(&fields)).await?;
    Ok(position_output(&upstream, &registry, moved))
}

/// Finds the upstream and the registry of a command. Also returns the registry as it is before the change.
async fn find_upstream_and_registry(
    api: &Api,
    upstream: &str,
    registry: Option<&str>,
) -> Result<(ResolvedObject, ResolvedObject, FullRegistry)> {
    let upstream = identify::<FullUpstream>(api, upstream).await?;
    let before = crate::find::registry(api, registry).await?.into_value();
    let registry = identify::<FullRegistry>(api, &before.id().to_string()).await?;
    Ok((upstream, registry, before))
}

fn position_output(upstream: &ResolvedObject, registry: &ResolvedObject, link: Received<Link>) -> CommandOutput {
    let text = format!("Upstream {upstream} is now at position {} in registry {registry}.\n", link.position);
    CommandOutput::new(text, link.into_json())
}

/// Returns the ID of the API object that attaches the upstream to the registry. Requests to move or detach the upstream
/// need this ID.
fn link_id(upstream: &ResolvedObject, registry: &FullRegistry) -> Result<u64> {
    let absent = || ClientError::Absent {
        kind: FullUpstream::KIND,
        name: upstream.name.clone(),
        advice: " in that registry; see `roadstead registry show`".to_owned(),
    };
    Ok(registry.link_to(upstream.id).ok_or_else(absent)?.id)
}

/// An upstream and its position in one registry.
#[derive(Serialize)]
struct LinkedUpstream {
    #[serde(flatten)]
    common: Upstream,
    registry_upstream: UpstreamPosition,
}

/// Lists a registry's upstreams in the order in which a pull tries them, with their current failures. Returns the list
/// both as text and as JSON.
pub(crate) async fn in_lookup_order(api: &Api, registry: u64) -> Result<(String, Value)> {
    const COLUMNS: [NamedColumn<LinkedUpstream>; 6] = [
        ("ORDER", |upstream, _| cell(upstream.registry_upstream.position)),
        ("ID", |upstream, _| cell(upstream.common.id)),
        (GROUP, |upstream, names| names.group(upstream.common.group_id)),
        ("NAME", |upstream, _| cell(&upstream.common.name)),
        ("URL", |upstream, _| cell(&upstream.common.url)),
        ("USER", |upstream, _| optional(upstream.common.username.as_deref().map(abbreviated).as_ref())),
    ];

    let registry = api.call("list the registry's upstreams", v1::SHOW_REGISTRY.id(registry)).await?;
    let all = names::all::<FullUpstream>(api).await?;
    let upstreams = linked_upstreams(&registry, &all);
    let other_hosts = other_hosts(&registry, &all);
    if upstreams.is_empty() {
        let text = if other_hosts.is_empty() {
            "This registry has no upstreams, so nothing can be pulled.\n"
        } else {
            other_hosts.trim_start()
        };
        return Ok((text.to_owned(), json!(upstreams)));
    }

    let names = Names::of_groups(api).await?;
    let labels = names.labels(&all);
    let of_registry = all.iter().filter(|upstream| upstreams.iter().any(|listed| listed.common.id == upstream.id()));
    let failures =
        of_registry.filter_map(|upstream| Some((names::name(&labels, upstream.id()), upstream.failure.as_ref()?)));
    let text = rows(&names.columns(&COLUMNS), &upstreams) + &other_hosts + &upstream_failure::paragraph(failures);
    Ok((text, json!(upstreams)))
}

/// A paragraph on the hosts outside the lookup order. Empty if the registry serves none.
fn other_hosts(registry: &FullRegistry, all: &[FullUpstream]) -> String {
    let is_automatic =
        |upstream: &&FullUpstream| upstream.automatic.as_ref().is_some_and(|own| own.registry_id == registry.id());
    let automatic: Vec<_> = all.iter().filter(is_automatic).map(|upstream| cell(upstream.name())).collect();

    let mut text = String::new();
    if registry.creates_upstreams {
        text += "Any other public host gets an upstream on first use.\n";
    } else if registry.auto_upstreams {
        text += "No upstreams are created on first use, because the gateway is behind a proxy.\n";
    }
    if !automatic.is_empty() {
        text += &format!("Automatic upstreams: {}\n", automatic.join(", "));
    }
    if registry.auto_upstreams && !registry.removed_hosts.is_empty() {
        text += &format!("Removed hosts, which get none: {}\n", cell(registry.removed_hosts.join(", ")));
    }
    if text.is_empty() { text } else { format!("\n{text}") }
}

/// The upstreams among `all` that a registry uses, in lookup order.
fn linked_upstreams(registry: &FullRegistry, all: &[FullUpstream]) -> Vec<LinkedUpstream> {
    let linked = registry.registry_upstreams.iter().filter_map(|link| {
        let upstream = all.iter().find(|upstream| upstream.id() == link.upstream_id)?;
        let registry_upstream = UpstreamPosition { id: link.id, registry_id: registry.id(), position: link.position };
        Some(LinkedUpstream { common: upstream.common.clone(), registry_upstream })
    });
    linked.collect()
}
