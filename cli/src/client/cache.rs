//! `roadstead cache`.

use roadstead_gateway::api::{
    CacheEntry, Explanation, FullUpstream, STORAGE_USES_MAX, Storage, StorageGrouping, StorageUse,
};
use roadstead_proto::domain::entry::EntryRef;
use roadstead_proto::domain::image::{Reference, RepositoryName};
use roadstead_proto::domain::registry::UpstreamId;
use roadstead_proto::state::entry_id::{entry_id, entry_of_id};
use serde_json::json;

use super::ClientError;
use super::api::{Api, Received, segment};
use super::arguments::named;
use super::explain;
use super::find::{self, Named as _, number};
use super::output::{Column, CommandOutput, cell, optional, rows, size, time, time_or};
use super::{maintenance, warm};
use crate::written::{STORE_SIZE_MIN, SizeText, UNKNOWN};

const UPSTREAMS: &str = "/api/v4/virtual_registries/container/upstreams";
const ENTRIES: &str = "/api/v4/virtual_registries/container/cache_entries";

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the cache entries of an upstream, newest first
    List {
        /// Its number or name
        upstream: String,
        /// Only entries with this text in their path, such as library/alpine
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        /// List the reserved tags: they are no longer cached, and are not pulled from lower upstreams until they are deleted
        #[arg(long)]
        reserved: bool,
        /// Maximum number of entries
        #[arg(long, value_name = "NUMBER", default_value = "100", value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Delete images from the cache, with the layers that no other image has
    Delete {
        /// Images, such as library/alpine:3.20 or library/alpine for all tags; or IDs of entries, as `cache list` shows them
        #[arg(required = true, value_name = "IMAGE|ENTRY")]
        images: Vec<String>,
    },
    /// Show the space that stored images take, the largest first
    Du {
        /// What the space is summed by: image, upstream, registry or group
        #[arg(long, value_name = "OBJECT", default_value = "image", value_parser = named(StorageGrouping::ALL, StorageGrouping::name))]
        by: StorageGrouping,
        /// Only this group, by number or path
        #[arg(long, value_name = "GROUP")]
        group: Option<String>,
    },
    /// Show the images that a cleanup policy would delete
    Unused {
        /// Entries that were not used for this number of days [default: as in the cleanup policy of the group, else 30]
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..=365))]
        days: Option<u16>,
        /// The group, by number or path [default: that of the token]
        #[arg(long, value_name = "GROUP")]
        group: Option<String>,
    },
    /// Delete what nothing refers to and, with --keep, the images that were not used for longest
    Gc {
        /// Only show what would be deleted
        #[arg(long)]
        dry_run: bool,
        /// Delete unused images until the store takes at most this size, such as 100GB; 0 deletes all that are not protected
        #[arg(long, value_name = "SIZE", value_parser = kept_size)]
        keep: Option<SizeText>,
    },
    /// Verify all stored objects, and fetch missing and damaged ones again
    Scrub,
    #[command(about = "Download images before a client pulls them", long_about = warm::LONG_ABOUT)]
    Warm(warm::Flags),
    /// Explain where an image would come from, whether it is fresh, and who may pull it
    Explain {
        /// The image, such as library/alpine:3.20, or its full name in a pull
        image: String,
        /// The registry, by number or name [default: that of the full name, else number 1, or the only one that the token sees]
        #[arg(long, value_name = "REGISTRY")]
        registry: Option<String>,
    },
}

/// Parses the size that images may keep.
fn kept_size(text: &str) -> Result<SizeText, String> {
    let size: SizeText = text.parse().map_err(|error: <SizeText as std::str::FromStr>::Err| error.to_string())?;
    if (1..STORE_SIZE_MIN).contains(&size.0) {
        return Err(format!(
            "this is only {size}; write at least {}, such as 100GB, or 0 to delete all images",
            SizeText(STORE_SIZE_MIN)
        ));
    }
    Ok(size)
}

pub(super) async fn run(api: &Api, command: Command, say: impl Fn(CommandOutput)) -> Result<(), ClientError> {
    say(match command {
        Command::Warm(flags) => return warm::run(api, flags, say).await,
        Command::Unused { days, group } => maintenance::unused(api, days, group.as_deref()).await?,
        Command::Gc { dry_run, keep } => maintenance::collect_garbage(api, dry_run, keep).await?,
        Command::Scrub => return maintenance::scrub(api, say).await,
        Command::List { upstream, search, reserved, limit } => list(api, &upstream, search, reserved, limit).await?,
        Command::Delete { images } => {
            let (mut deleted, mut missing) = (Vec::new(), Vec::new());
            let mut ended = Ok(());
            for image in images {
                let before = deleted.len();
                ended = delete(api, &image, &mut deleted).await;
                if ended.is_err() {
                    break;
                }
                if deleted.len() == before {
                    missing.push(image);
                }
            }
            if !deleted.is_empty() {
                let text = format!("Deleted cache entries: {}.\n", deleted.len());
                say(CommandOutput::new(text, json!({ "deleted": deleted })));
            }
            ended?;
            return if missing.is_empty() { Ok(()) } else { Err(ClientError::NotCached(missing.join(", "))) };
        }
        Command::Du { by, group } => {
            let mut query = vec![("group_by", by.name())];
            query.extend(group.iter().map(|group| ("group_id", group.as_str())));
            let storage: Received<Storage> = api.get("show the space in use", "/api/v1/storage", &query).await?;
            CommandOutput::new(space(&storage), storage.into_json())
        }
        Command::Explain { image, registry } => {
            let (of_name, image) = parts(&image);
            let registry = find::registry(api, registry.as_deref().or(of_name)).await?;
            let query = [("registry_id", &*registry.id().to_string()), ("image", image)];
            let explanation: Received<Explanation> =
                api.get(format!("explain {image}"), "/api/v1/explain", &query).await?;
            CommandOutput::new(explain::text(&explanation), explanation.into_json())
        }
    });
    Ok(())
}

async fn list(
    api: &Api,
    name: &str,
    search: Option<String>,
    reserved: bool,
    limit: u32,
) -> Result<CommandOutput, ClientError> {
    let upstream = number::<FullUpstream>(api, name).await?;
    let path = format!("{UPSTREAMS}/{upstream}/cache_entries");
    let action = format!("list the cache entries of upstream {upstream}");
    let find = async |reserved: bool, most| -> Result<Received<Vec<CacheEntry>>, _> {
        let mut query: Vec<_> = search.iter().map(|search| ("search", search.as_str())).collect();
        query.extend(reserved.then_some(("reserved", "true")));
        api.list(&action, &path, &query, most).await
    };
    let most = usize::try_from(limit).unwrap_or(usize::MAX);
    let (entries, mut notes) = (find(reserved, most).await?, String::new());
    if entries.len() == most {
        let which = if reserved { "first" } else { "newest" };
        notes = format!("\nThe list has the {which} {limit} entries; --limit shows more.\n");
    }
    if !reserved && let Some(first) = find(true, 1).await?.first() {
        let tag = cell(first.relative_path.replace("/manifests/", ":"));
        notes +=
            &format!("\nTags that it delivered before are reserved for it, such as {tag}; --reserved lists them.\n");
    }
    let empty = if reserved { "No tag is reserved." } else { "Nothing is cached." };
    Ok(CommandOutput::list(&COLUMNS, entries, empty).and(&notes))
}

/// Deletes an entry, or an image from the caches of all upstreams, or of those of the registry in its name. Adds the IDs of the
/// deleted entries to `deleted`, without those that went with them.
async fn delete(api: &Api, image: &str, deleted: &mut Vec<String>) -> Result<(), ClientError> {
    let action = format!("delete {image}");
    for entry in entries(api, &action, image).await? {
        match api.delete(&action, &format!("{ENTRIES}/{}", segment(&entry))).await {
            Ok(()) => deleted.push(entry),
            // It is not cached, went with its image, or belongs to another group.
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// The IDs of the entries that an image may have: one for each upstream, or all of a repository.
async fn entries(api: &Api, action: &str, image: &str) -> Result<Vec<String>, ClientError> {
    if entry_of_id(image).is_some() {
        return Ok(vec![image.to_owned()]);
    }
    let (registry, name) = parts(image);
    let (name, digest) = name.split_once('@').map_or((name, None), |(name, digest)| (name, Some(digest)));
    let (repository, tag) = name.split_once(':').map_or((name, None), |(repository, tag)| (repository, Some(tag)));
    let no_image = || ClientError::NoImage(image.to_owned());
    let repository: RepositoryName = repository.parse().map_err(|_| no_image())?;
    let reference = digest.or(tag).map(str::parse::<Reference>).transpose().map_err(|_| no_image())?;
    let upstreams: Vec<u64> = if registry.is_some() {
        let registry = find::registry(api, registry).await?;
        registry.registry_upstreams.iter().map(|link| link.upstream_id).collect()
    } else {
        let all: Received<Vec<FullUpstream>> = api.list(action, FullUpstream::PATH, &[], usize::MAX).await?;
        all.iter().map(|upstream| upstream.id()).collect()
    };
    let mut entries = Vec::new();
    for upstream in upstreams {
        match &reference {
            Some(reference) => {
                let (upstream, repository) = (UpstreamId(upstream), repository.clone());
                entries.push(entry_id(&EntryRef { upstream, repository, reference: reference.clone() }));
            }
            None => {
                for reserved in [false, true] {
                    entries.extend(entries_of(api, action, upstream, &repository, reserved).await?);
                }
            }
        }
    }
    Ok(entries)
}

/// The IDs of all entries of a repository, or of its reserved tags.
async fn entries_of(
    api: &Api,
    action: &str,
    upstream: u64,
    repository: &RepositoryName,
    reserved: bool,
) -> Result<Vec<String>, ClientError> {
    let path = format!("{UPSTREAMS}/{upstream}/cache_entries");
    let query = [("search", &*format!("/{repository}/")), ("reserved", &*reserved.to_string())];
    let found: Received<Vec<CacheEntry>> = match api.list(action, &path, &query, usize::MAX).await {
        Err(error) if error.is_not_found() => return Ok(Vec::new()),
        found => found?,
    };
    let is_of_image = |entry: &&CacheEntry| {
        let rest = entry.relative_path.strip_prefix(repository.as_str());
        rest.is_some_and(|rest| rest.starts_with("/manifests/") || rest.starts_with("/blobs/"))
    };
    Ok(found.iter().filter(is_of_image).map(|entry| entry.id.clone()).collect())
}

/// Splits a name such as `HOST/virtual_registries/container/1/library/alpine` into registry and image.
fn parts(name: &str) -> (Option<&str>, &str) {
    let full = name.split_once("virtual_registries/container/").and_then(|(_, rest)| rest.split_once('/'));
    full.map_or((None, name), |(registry, image)| (Some(registry), image))
}

/// The space in use as a table, with the totals that an admin sees.
fn space(storage: &Storage) -> String {
    let columns: [Column<StorageUse>; 6] = [
        ("SIZE", |usage| size(usage.bytes)),
        ("SHARED", |usage| size(usage.shared_bytes)),
        ("OBJECTS", |usage| cell(usage.objects)),
        ("LAST USED", |usage| time(&usage.last_used_at)),
        ("OF", |usage| match (usage.registry_id, usage.upstream_id) {
            (Some(id), _) => format!("registry {id}"),
            (None, Some(id)) => format!("upstream {id}"),
            (None, None) => format!("group {}", usage.group_id),
        }),
        ("IMAGE", |usage| optional(usage.image.as_ref())),
    ];
    let mut text =
        if storage.uses.is_empty() { "Nothing is stored.\n".to_owned() } else { rows(&columns, &storage.uses) };
    if let Some(used) = storage.used_bytes {
        let limit = storage.limit_bytes.map(|limit| format!(" of {}", size(limit))).unwrap_or_default();
        let reclaimable = size(storage.reclaimable_bytes.unwrap_or_default());
        let region = cell(&storage.region);
        text.push_str(&format!(
            "\nRegion {region}: {}{limit} in use, {reclaimable} of it about to be deleted.\n",
            size(used)
        ));
    }
    if storage.uses.len() == STORAGE_USES_MAX {
        text.push_str(&format!("\nThe list has the {STORAGE_USES_MAX} largest.\n"));
    }
    if !storage.is_complete {
        text.push_str("\nThere are more objects than could be counted in ten seconds: the sums are too small.\n");
    }
    text
}

const COLUMNS: [Column<CacheEntry>; 6] = [
    ("PATH", |entry| cell(&entry.relative_path)),
    ("SIZE", |entry| size(entry.size)),
    ("PULLS", |entry| cell(entry.downloads_count)),
    ("PULLED", |entry| time_or(entry.downloaded_at.as_ref(), UNKNOWN)),
    ("CHECKED", |entry| time(&entry.upstream_checked_at)),
    ("ENTRY", |entry| cell(&entry.id)),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_name_contains_the_registry() {
        let full = "127.0.0.1:8080/virtual_registries/container/7/library/alpine:3.20";
        assert_eq!(parts(full), (Some("7"), "library/alpine:3.20"));
        assert_eq!(parts("library/alpine:3.20"), (None, "library/alpine:3.20"));
    }
}
