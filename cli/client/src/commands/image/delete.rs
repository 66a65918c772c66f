//! `roadstead image delete`: removes images from the server's cache.

use std::collections::BTreeSet;

use anyhow::bail;
use roadstead_api::entry_id::{entry_id, entry_of_id};
use roadstead_api::{CacheEntry, CacheEntryQuery, ExplanationQuery, FullUpstream, KnownImage, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::exit::progress;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::image_reference::ImageReference;
use serde_json::json;

use super::lookup;
use crate::consent::Acceptance;
use crate::error::{ClientError, Result};
use crate::find::{self, ImageNames, Named as _};
use crate::names::{self, Names};
use crate::output::CommandOutput;
use crate::shared_upstreams;

/// The most entries whose deletion is previewed, so that the request stays small. The server still refuses to delete a
/// later one that belongs to a pinned image.
const PREVIEWED_MAX: usize = 500;

pub(crate) async fn delete(
    api: &Api,
    images: &[String],
    registry: Option<String>,
    acceptance: &Acceptance,
    say: impl Fn(CommandOutput),
) -> Result<()> {
    let registry = find::registry_id(api, registry).await?;
    let image_names = ImageNames::load(api).await?;
    let names = images.iter().map(|image| api.without_own_host(image)).filter(|name| entry_of_id(name).is_none());
    let without_tag = names.filter(|name| image_names.parse(name).is_some_and(|image| image.reference.is_none()));
    let consequences = without_tag.map(|name| {
        format!("All cached tags of {name} will be deleted, including any that its upstream no longer has.")
    });

    // All names are resolved first, so that a wrong one or a pinned image stops the command before it deletes anything.
    let mut found = Vec::new();
    for image in images.iter().map(|image| api.without_own_host(image)) {
        found.push((image, entries_of(api, &image_names, registry, image).await?));
    }
    let all = found.iter().flat_map(|(_, entries)| entries).take(PREVIEWED_MAX);
    let steps = all.map(|entry| v1::DELETE_CACHE_ENTRY.id(entry.clone()).into()).collect();
    let api = &api.accepting(acceptance.ask_about_all(api, consequences.collect(), "delete the images", steps).await?);

    let mut deleted = Vec::new();
    let mut missing = Vec::new();
    let mut ended = Ok(());
    for (image, entries) in found {
        let before = deleted.len();
        ended = delete_entries(api, &format!("delete {image}"), entries, &mut deleted).await;
        if ended.is_err() {
            break;
        }
        if deleted.len() == before {
            missing.push(image);
        }
    }

    if !deleted.is_empty() {
        let names = Names::of_groups(api).await?.with_upstreams(api).await?;
        let upstreams = names::all::<FullUpstream>(api).await?;
        let line = |EntryRef { upstream, repository, reference }| {
            let naming = upstreams.iter().find(|candidate| candidate.id() == upstream.0).and_then(FullUpstream::naming);
            let host = naming.map(|naming| naming.host() + "/").unwrap_or_default();
            let tag = reference.tag().map(|tag| format!(":{tag}")).unwrap_or_default();
            format!("{host}{repository}{tag} of upstream {}\n", names.upstream(upstream.0))
        };
        let lines: BTreeSet<String> = deleted.iter().filter_map(|id| entry_of_id(id)).map(line).collect();
        let text = format!("{}Deleted cache entries: {}.\n", String::from_iter(lines), deleted.len());
        say(CommandOutput::new(text, json!({ "deleted": deleted })));
    }
    ended?;

    let note = shared_upstreams::note(api).await?;
    if !note.is_empty() {
        progress(format_args!("{}", note.trim()));
    }

    if missing.is_empty() {
        return Ok(());
    }
    let missing = missing.join(", ");
    if note.is_empty() {
        bail!("not cached: {missing}; run `roadstead image list` to see the cached images");
    }
    bail!("not cached from any upstream that the token may manage: {missing}")
}

/// The IDs of the cache entries to delete for `name`, which is an image name or the ID of an entry.
///
/// An image is deleted from all virtual registries, unless one is selected by `selected` or by a registry prefix in
/// `name`. The server may also remove dependent entries, such as layers.
async fn entries_of(api: &Api, names: &ImageNames<'_>, selected: Option<u64>, name: &str) -> Result<Vec<String>> {
    let action = format!("delete {name}");
    if entry_of_id(name).is_some() {
        return Ok(vec![name.to_owned()]);
    }
    let image = names.parse(name).ok_or_else(|| ClientError::NoImage(name.to_owned()))?;

    // The image name is resolved in all registries before anything is deleted. Registries share upstreams, so a
    // deletion in one registry could change the result of the lookup in the next.
    let named = [selected, image.registry.map(|id| id.0)];
    let mut known = lookup::history(api, &ImageReference { registry: None, ..image.clone() }, None).await?;
    known.retain(|found| named.iter().flatten().all(|id| *id == found.registry_id));

    let mut places = BTreeSet::new();
    for of_registry in known.chunk_by(|left, right| left.registry_id == right.registry_id) {
        let repository = meant_repository(api, &action, &image, of_registry).await?;
        let meant = of_registry.iter().filter(|found| found.repository == repository);
        places.extend(meant.map(|found| (UpstreamId(found.upstream_id), &found.repository)));
    }

    let mut entries = Vec::new();
    for (upstream, repository) in places {
        let Ok(repository) = repository.parse() else { continue };
        entries.extend(entry_ids(api, &action, upstream, &repository, image.reference.as_ref()).await?);
    }
    Ok(entries)
}

/// The repository that a name means in one registry, which has the `known` images under it. A short name may have
/// several. It means the one that a pull gets, or would get without a rule, so that a repeated command deletes no other.
async fn meant_repository(api: &Api, action: &str, image: &ImageReference, known: &[KnownImage]) -> Result<String> {
    let first = &known[0];
    let query = ExplanationQuery { registry_id: first.registry_id, image: image.to_string(), team: None };
    let pull = api.call(action, v1::EXPLAIN.fields(&query)).await?.into_value();

    let name = match pull.replaced() {
        Some((original, _)) => original,
        None if pull.refused.is_some() => pull.name.as_str(),
        None => return Ok(pull.repository.clone()),
    };
    Ok(known.iter().find(|found| found.name == name).unwrap_or(first).repository.clone())
}

/// Returns the IDs of an image's cache entries at one upstream. If `reference` is `None`, lists all entries of the
/// repository. Otherwise computes the one ID for that tag or digest, without checking that the entry exists.
async fn entry_ids(
    api: &Api,
    action: &str,
    upstream: UpstreamId,
    repository: &RepositoryName,
    reference: Option<&Reference>,
) -> Result<Vec<String>> {
    if let Some(reference) = reference.cloned() {
        return Ok(vec![entry_id(&EntryRef { upstream, repository: repository.clone(), reference })]);
    }

    let is_of_image = |entry: &&CacheEntry| {
        let rest = entry.relative_path.strip_prefix(repository.as_str());
        rest.is_some_and(|rest| rest.starts_with("/manifests/") || rest.starts_with("/blobs/"))
    };
    let mut ids = Vec::new();
    // Two queries are needed, because the server lists "reserved" tags separately. A reserved tag is no longer cached,
    // but the server remembers its upstream, so that a lower-priority upstream cannot supply the tag instead.
    for reserved in [false, true] {
        let query = CacheEntryQuery { search: Some(format!("/{repository}/")), reserved: Some(reserved) };
        let found = match api.list(action, v1::LIST_CACHE_ENTRIES.id(upstream.0).fields(&query)).await {
            Err(error) if error.is_not_found() => continue,
            found => found?,
        };
        ids.extend(found.iter().filter(is_of_image).map(|entry| entry.id.clone()));
    }
    Ok(ids)
}

async fn delete_entries(api: &Api, action: &str, entries: Vec<String>, deleted: &mut Vec<String>) -> Result<()> {
    for entry in entries {
        match api.call(action, v1::DELETE_CACHE_ENTRY.id(entry.clone())).await {
            Ok(_) => deleted.push(entry),
            // A 404 is ignored: the entry is not cached, was already deleted along with its image, or belongs to
            // another group.
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
