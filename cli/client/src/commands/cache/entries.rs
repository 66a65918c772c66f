//! `roadstead cache list` and `roadstead cache delete`.

use std::collections::BTreeSet;

use roadstead_api::entry_id::{entry_id, entry_of_id};
use roadstead_api::{CacheEntry, CacheEntryQuery, ExplanationQuery, FullRegistry, FullUpstream, v1, v4};
use roadstead_cli_common::api::{Api, ApiError};
use roadstead_cli_common::exit::progress;
use roadstead_cli_common::text_forms::UNKNOWN;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::image::reference::{ImageReference, without_registry};
use serde_json::json;

use crate::error::ClientError;
use crate::find::{self, ImageNames, Named as _};
use crate::names::Names;
use crate::output::{Column, CommandOutput, cell, rows, short_image, size, time_or};
use crate::shared_upstreams;

// Not a doc comment: clap would print it instead of the description of the command.
#[derive(Debug, clap::Args)]
pub struct ListFlags {
    /// Only those of this upstream, by number or name
    upstream: Option<String>,
    /// Only those of the upstreams of this registry, by number or name
    #[arg(long, value_name = "REGISTRY")]
    registry: Option<String>,
    /// Also list layers and configurations
    #[arg(long)]
    layers: bool,
    /// Only entries of this image, or with this text in their path
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// List the reserved tags: they are no longer cached, and are not pulled from lower upstreams until they are deleted
    #[arg(long)]
    reserved: bool,
    /// Most entries to list
    #[arg(long, value_name = "NUMBER", default_value = "20", value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

/// A cache entry with the name of its upstream.
struct ListedEntry {
    upstream: String,
    entry: CacheEntry,
}

const COLUMNS: [Column<ListedEntry>; 6] = [
    ("UPSTREAM", |listed| cell(&listed.upstream)),
    ("NAME", |listed| {
        let (repository, _, reference) = parts(&listed.entry);
        short_image(repository, reference)
    }),
    ("KIND", |listed| cell(parts(&listed.entry).1.trim_end_matches('s'))),
    ("SIZE", |listed| match listed.entry.size {
        // A tag outlasts the eviction of its manifest.
        0 if listed.entry.relative_path.contains("/manifests/") => "not stored".to_owned(),
        bytes => size(bytes),
    }),
    ("DOWNLOADS", |listed| cell(listed.entry.downloads_count)),
    ("PULLED", |listed| time_or(listed.entry.downloaded_at.as_ref(), UNKNOWN)),
];

/// The repository, `manifests` or `blobs`, and the tag or digest.
fn parts(entry: &CacheEntry) -> (&str, &str, &str) {
    let (rest, reference) = entry.relative_path.rsplit_once('/').unwrap_or_default();
    let (repository, kind) = rest.rsplit_once('/').unwrap_or_default();
    (repository, kind, reference)
}

async fn registry_id(api: &Api, name: Option<String>) -> Result<Option<u64>, ClientError> {
    let Some(name) = name else { return Ok(None) };
    Ok(Some(find::find::<FullRegistry>(api, &name).await?.id()))
}

pub(crate) async fn list(api: &Api, flags: ListFlags) -> Result<CommandOutput, ClientError> {
    let ListFlags { upstream, registry, layers, search, reserved, limit } = flags;
    let mut upstreams = match &upstream {
        Some(name) => {
            let id = shared_upstreams::own_upstream(api, name).await?.id;
            vec![find::find::<FullUpstream>(api, &id.to_string()).await?.into_value()]
        }
        None => api.list("list upstreams", v1::LIST_UPSTREAMS.unfiltered()).await?.into_value(),
    };
    let image_names = ImageNames::load(api).await?;
    let prefixed =
        search.as_deref().and_then(|search| image_names.parse(search)).filter(|image| image.registry.is_some());
    let below_prefix = prefixed.clone().map(|image| ImageReference { registry: None, ..image }.to_string());
    let search = below_prefix.as_deref().or(search.as_deref()).map(|search| api.without_own_host(search));
    if let Some(registry) = registry_id(api, registry).await?.or_else(|| Some(prefixed?.registry?.0)) {
        upstreams.retain(|upstream| upstream.registry_upstreams.iter().any(|link| link.registry_id == registry));
    }
    let search = search.map(path_part);
    let layers = layers || search.as_ref().is_some_and(|search| search.contains(':') || search.contains("/blobs/"));
    let names = Names::of_groups(api).await?.with_upstreams(api).await?;
    let find = async |reserved: bool, most: usize| -> Result<Vec<ListedEntry>, ClientError> {
        let search = search.clone().or_else(|| (!layers).then(|| "/manifests/".to_owned()));
        let query = CacheEntryQuery { search, reserved: reserved.then_some(true) };
        let mut all = Vec::new();
        for one in &upstreams {
            let action = format!("list the cache entries of `{}`", names.upstream(one.id()));
            let mut entries = Vec::new();
            for number in 1.. {
                let page = match api.page(number, &action, v4::LIST_CACHE_ENTRIES.id(one.id()).fields(&query)).await {
                    // Only its owner sees what is cached of a shared upstream.
                    Err(error) if error.is_not_found() && upstream.is_none() => break,
                    page => page?,
                };
                entries.extend(page.entries.iter().filter(|entry| layers || parts(entry).1 != "blobs").cloned());
                if entries.len() >= most || page.next().is_none() {
                    break;
                }
            }
            all.extend(entries.into_iter().map(|entry| ListedEntry { upstream: names.upstream(one.id()), entry }));
            all.sort_by(|one, other| other.entry.created_at.as_str().cmp(one.entry.created_at.as_str()));
            all.truncate(most);
        }
        Ok(all)
    };
    let most = usize::try_from(limit).unwrap_or(usize::MAX);
    let entries = find(reserved, most).await?;
    let mut text = match (entries.is_empty(), reserved) {
        (false, _) => rows(&COLUMNS[usize::from(upstream.is_some())..], &entries),
        (true, true) => "No tag is reserved.\n".to_owned(),
        (true, false) if search.is_some() => "Nothing like that is cached.\n".to_owned(),
        (true, false) => "Nothing is cached.\n".to_owned(),
    };
    if entries.len() == most {
        let which = if reserved { "first" } else { "newest" };
        text += &format!("\nThe list has the {which} {limit} entries; --limit shows more.\n");
    }
    if !reserved && let Some(ListedEntry { upstream, entry }) = find(true, 1).await?.first() {
        let tag = cell(entry.relative_path.replace("/manifests/", ":"));
        text += &format!(
            "\nTags that `{}` delivered before are reserved for it, such as {tag}; --reserved lists them.\n",
            cell(upstream)
        );
    }
    if upstream.is_none() {
        text += &shared_upstreams::note(api).await?;
    }
    Ok(CommandOutput::new(text, entries.iter().map(|listed| json!(listed.entry)).collect()))
}

/// The part of an entry's path that a search for an image means. Any other text is searched as it is.
fn path_part(search: &str) -> String {
    let is_part = ["sha256:", "sha512:", "/blobs/", "/manifests/"];
    let is_part = is_part.iter().any(|part| search.contains(part)) && !search.contains('@');
    match search.parse::<ImageReference>() {
        Ok(ImageReference { repository, reference: Some(reference), .. }) if !is_part => {
            format!("{repository}/manifests/{reference}")
        }
        Ok(ImageReference { repository, .. }) if !is_part => repository.to_string(),
        _ => without_registry(search).to_owned(),
    }
}

pub(crate) async fn delete(
    api: &Api,
    images: &[String],
    registry: Option<String>,
    say: impl Fn(CommandOutput),
) -> Result<(), ClientError> {
    let registry = registry_id(api, registry).await?;
    let image_names = ImageNames::load(api).await?;
    let mut deleted = Vec::new();
    let mut missing = Vec::new();
    let mut ended = Ok(());
    for image in images.iter().map(|image| api.without_own_host(image)) {
        let before = deleted.len();
        ended = delete_image(api, &image_names, registry, image, &mut deleted).await;
        if ended.is_err() {
            break;
        }
        if deleted.len() == before {
            let word = image_names.parse(image).filter(|image| image.namespace.is_none());
            let hint =
                word.and_then(|word| word.repository.official()).map(|full| format!(" (that of Docker Hub is {full})"));
            missing.push(format!("{image}{}", hint.unwrap_or_default()));
        }
    }
    if !deleted.is_empty() {
        let names = Names::of_groups(api).await?.with_upstreams(api).await?;
        let line = |EntryRef { upstream, repository, reference }| {
            let tag = reference.tag().map(|tag| format!(":{tag}")).unwrap_or_default();
            format!("{repository}{tag} of upstream {}\n", names.upstream(upstream.0))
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
    let not_cached = if note.is_empty() { ClientError::NotCached } else { ClientError::NotCachedInGroup };
    if missing.is_empty() { Ok(()) } else { Err(not_cached(missing.join(", "))) }
}

/// Deletes an entry, or the image that a pull of the name gets from each registry, or from the selected one or that of its prefix. Adds the IDs of the
/// deleted entries to `deleted`, without those that went with them.
async fn delete_image(
    api: &Api,
    names: &ImageNames<'_>,
    selected: Option<u64>,
    name: &str,
    deleted: &mut Vec<String>,
) -> Result<(), ClientError> {
    let action = format!("delete {name}");
    if entry_of_id(name).is_some() {
        return delete_entries(api, &action, vec![name.to_owned()], deleted).await;
    }
    let image = names.parse(name).ok_or_else(|| ClientError::NoImage(name.to_owned()))?;
    // All are found first: registries share upstreams, and a deletion can change what the name means.
    let mut places = BTreeSet::new();
    let named = [selected, image.registry.map(|id| id.0)];
    for registry in names.registries.iter().filter(|registry| named.iter().flatten().all(|id| *id == registry.id())) {
        let query = ExplanationQuery { registry_id: registry.id(), image: image.to_string(), team: None };
        let explained = match api.call(&action, v1::EXPLAIN.fields(&query)).await {
            // No upstream of this registry serves the host.
            Err(ApiError::Refused { .. }) => continue,
            explained => explained?,
        };
        // A rule may replace the repository and the tag.
        let served = (explained.repository.clone(), explained.reference.clone());
        places.extend(explained.upstreams.iter().map(|upstream| (UpstreamId(upstream.id), served.clone())));
    }
    for (upstream, (repository, reference)) in places {
        let (Ok(repository), Ok(reference)) = (repository.parse(), reference.parse()) else { continue };
        let reference = image.reference.is_some().then_some(&reference);
        let entries = entries(api, &action, upstream, &repository, reference).await?;
        delete_entries(api, &action, entries, deleted).await?;
    }
    Ok(())
}

/// The IDs of the entries that an image may have at an upstream: one, or all of a repository.
async fn entries(
    api: &Api,
    action: &str,
    upstream: UpstreamId,
    repository: &RepositoryName,
    reference: Option<&Reference>,
) -> Result<Vec<String>, ClientError> {
    if let Some(reference) = reference.cloned() {
        return Ok(vec![entry_id(&EntryRef { upstream, repository: repository.clone(), reference })]);
    }
    let mut entries = entries_of(api, action, upstream.0, repository, false).await?;
    entries.extend(entries_of(api, action, upstream.0, repository, true).await?);
    Ok(entries)
}

async fn delete_entries(
    api: &Api,
    action: &str,
    entries: Vec<String>,
    deleted: &mut Vec<String>,
) -> Result<(), ClientError> {
    for entry in entries {
        match api.call(action, v4::DELETE_CACHE_ENTRY.id(entry.clone())).await {
            Ok(_) => deleted.push(entry),
            // It is not cached, went with its image, or belongs to another group.
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// The IDs of all entries of a repository, or of its reserved tags.
async fn entries_of(
    api: &Api,
    action: &str,
    upstream: u64,
    repository: &RepositoryName,
    reserved: bool,
) -> Result<Vec<String>, ClientError> {
    let query = CacheEntryQuery { search: Some(format!("/{repository}/")), reserved: Some(reserved) };
    let found = match api.list(action, v4::LIST_CACHE_ENTRIES.id(upstream).fields(&query)).await {
        Err(error) if error.is_not_found() => return Ok(Vec::new()),
        found => found?,
    };
    let is_of_image = |entry: &&CacheEntry| {
        let rest = entry.relative_path.strip_prefix(repository.as_str());
        rest.is_some_and(|rest| rest.starts_with("/manifests/") || rest.starts_with("/blobs/"))
    };
    Ok(found.iter().filter(is_of_image).map(|entry| entry.id.clone()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_for_an_image_is_a_search_for_its_path() {
        for (search, part) in [
            ("nginx:1.27", "nginx/manifests/1.27"),
            ("docker.io/nginx", "library/nginx"),
            ("docker pull quay.io/team/app:1", "team/app/manifests/1"),
            ("sha256:ab12", "sha256:ab12"),
            ("team/app/blobs/", "team/app/blobs/"),
        ] {
            assert_eq!(path_part(search), part);
        }
    }
}
