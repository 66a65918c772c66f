//! `roadstead cache list`: lists the cached tags, manifests and blobs of upstreams.

use roadstead_api::{CacheEntry, CacheEntryQuery, FullUpstream, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::exit::progress;
use roadstead_proto::image_reference::{ImageReference, without_registry};
use serde_json::json;

use crate::error::Result;
use crate::find::{self, ImageNames, Named as _};
use crate::names::Names;
use crate::output::{Column, CommandOutput, cell, rows, short_image, size};
use crate::shared_upstreams;

// The flags of `roadstead cache list`. This is not a doc comment, because clap would print a doc comment instead of the
// description of the command.
#[derive(Debug, clap::Args)]
pub struct ListFlags {
    /// Only list entries from this upstream, by ID or name
    upstream: Option<String>,
    /// Only list entries from this registry's upstreams, by ID or name
    #[arg(long)]
    registry: Option<String>,
    /// Also list layers and image configurations
    #[arg(long)]
    layers: bool,
    /// Only list entries for this image, or with this text in their path
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// List reserved tags, which are no longer cached but are not pulled from later upstreams until you delete them
    #[arg(long)]
    reserved: bool,
    /// Maximum number of entries to list
    #[arg(long, value_name = "NUMBER", default_value = "20", value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

/// A cache entry with the name of its upstream.
struct ListedEntry {
    upstream: String,
    host: String,
    entry: CacheEntry,
}

const COLUMNS: [Column<ListedEntry>; 4] = [
    ("UPSTREAM", |listed| cell(&listed.upstream)),
    ("NAME", |listed| {
        let (repository, _, reference) = parts(&listed.entry);
        short_image(&format!("{}/{repository}", listed.host), reference)
    }),
    ("KIND", |listed| cell(parts(&listed.entry).1.trim_end_matches('s'))),
    ("SIZE", |listed| match listed.entry.size {
        // The entry of a tag remains after its manifest is evicted, and then has the size 0.
        0 if listed.entry.relative_path.contains("/manifests/") => "not stored".to_owned(),
        bytes => size(bytes),
    }),
];

fn host(upstream: &FullUpstream) -> String {
    upstream.naming().map(|naming| naming.host()).unwrap_or_default()
}

/// Splits the path of an entry into the repository, `manifests` or `blobs`, and the tag or digest.
fn parts(entry: &CacheEntry) -> (&str, &str, &str) {
    let (rest, reference) = entry.relative_path.rsplit_once('/').unwrap_or_default();
    let (repository, kind) = rest.rsplit_once('/').unwrap_or_default();
    (repository, kind, reference)
}

pub(crate) async fn list(api: &Api, flags: ListFlags) -> Result {
    let ListFlags { upstream, registry, layers, search, reserved, limit } = flags;
    let mut upstreams = match &upstream {
        Some(name) => {
            let id = shared_upstreams::own_upstream(api, name).await?.id;
            vec![find::find::<FullUpstream>(api, &id.to_string()).await?.into_value()]
        }
        None => api.list("list upstreams", v1::LIST_UPSTREAMS.unfiltered()).await?.into_value(),
    };

    let is_named =
        |upstream: &FullUpstream| search.as_ref().is_some_and(|text| text.starts_with(&format!("{}/", host(upstream))));
    if upstreams.iter().any(is_named) {
        upstreams.retain(is_named);
    }

    let image_names = ImageNames::load(api).await?;
    let prefixed =
        search.as_deref().and_then(|search| image_names.parse(search)).filter(|image| image.registry.is_some());
    let below_prefix = prefixed.clone().map(|image| ImageReference { registry: None, ..image }.to_string());
    let search = below_prefix.as_deref().or(search.as_deref()).map(|search| api.without_own_host(search));

    let requested_registry = find::registry_id(api, registry).await?;
    let registry_of_prefix = prefixed.and_then(|image| image.registry).map(|id| id.0);
    if let Some(registry) = requested_registry.or(registry_of_prefix) {
        upstreams.retain(|upstream| upstream.registry_ids().any(|id| id == registry));
    }

    let search = search.map(path_part);
    let layers = layers || search.as_ref().is_some_and(|search| search.contains(':') || search.contains("/blobs/"));

    let names = Names::of_groups(api).await?.with_upstreams(api).await?;
    let find = async |query: &CacheEntryQuery, most: usize| -> Result<Vec<ListedEntry>> {
        let mut all = Vec::new();
        for source in &upstreams {
            let action = format!("list the cache entries of `{}`", names.upstream(source.id()));
            let mut entries = Vec::new();
            for number in 1.. {
                let page = match api.page(number, &action, v1::LIST_CACHE_ENTRIES.id(source.id()).fields(query)).await {
                    // The server answers 404 for the cache of another group's upstream. Such an upstream is skipped,
                    // unless the user asked for it on the command line.
                    Err(error) if error.is_not_found() && upstream.is_none() => break,
                    page => page?,
                };
                entries.extend(page.entries.iter().filter(|entry| layers || parts(entry).1 != "blobs").cloned());
                if entries.len() < most && page.next().is_none() && page.total().is_none() {
                    let name = names.upstream(source.id());
                    progress(format_args!("`{name}` has too many entries to search them all, so some may be missing."));
                }
                if entries.len() >= most || page.next().is_none() {
                    break;
                }
            }

            all.extend(entries.into_iter().map(|entry| ListedEntry {
                upstream: names.upstream(source.id()),
                host: host(source),
                entry,
            }));
            all.sort_by(|left, right| right.entry.created_at.as_str().cmp(left.entry.created_at.as_str()));
            all.truncate(most);
        }
        Ok(all)
    };

    let most = usize::try_from(limit).unwrap_or(usize::MAX);
    let in_path = if search.is_none() && !layers { Some("/manifests/".to_owned()) } else { search.clone() };
    let query = CacheEntryQuery { search: in_path, reserved: reserved.then_some(true) };
    let entries = find(&query, most).await?;

    let text = match (entries.is_empty(), reserved) {
        (false, _) => {
            // The first column is left out if the user has named the upstream.
            let columns = if upstream.is_some() { &COLUMNS[1..] } else { &COLUMNS[..] };
            rows(columns, &entries)
        }
        (true, true) => "No tags are reserved.\n".to_owned(),
        (true, false) if search.is_some() => "No matching cache entries.\n".to_owned(),
        (true, false) => "Nothing is cached.\n".to_owned(),
    };

    let mut notes = String::new();
    if entries.len() == most {
        let which = if reserved { "first" } else { "newest" };
        notes += &format!("\nShowing the {which} {limit} entries. Use --limit to see more.\n");
    }

    let reserved_tags = CacheEntryQuery { reserved: Some(true), ..query };
    if !reserved && let Some(ListedEntry { upstream, host, entry }) = find(&reserved_tags, 1).await?.first() {
        let tag = cell(format!("{host}/{}", entry.relative_path.replace("/manifests/", ":")));
        notes += &format!(
            "\nTags that `{}` served in the past, such as {tag}, are reserved for it. Use --reserved to list them.\n",
            cell(upstream)
        );
    }
    if upstream.is_none() {
        notes += &shared_upstreams::note(api).await?;
    }
    Ok(CommandOutput::new(text, entries.iter().map(|listed| json!(listed.entry)).collect())
        .with_fields_of::<CacheEntry>()
        .and(&notes))
}

/// Converts an image name into the substring to search for in the paths of entries: `alpine:3.20` becomes
/// `alpine/manifests/3.20`. Other text is searched for as it is.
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
