//! `roadstead cache`: lists, fills, verifies and deletes cached images.

mod cleanup_policy;
mod entries;
mod maintenance;
mod warm_up;

use roadstead_api::{GroupName, STORAGE_USES_MAX, Storage, StorageGrouping, StorageQuery, StorageUse, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::arguments::named;

use crate::consent::Consent;
use crate::error::Result;
use crate::names::{NamedColumn, Names};
use crate::output::{CommandOutput, age, cell, optional, rows, size};
use crate::shared_upstreams;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List cached tags and manifests, newest first; use `image list` for a summary by image
    List(entries::ListFlags),
    /// Show the storage that images use, largest first
    Du {
        /// What to show totals for
        #[arg(long, value_name = "OBJECT", default_value = "image", value_parser = named(StorageGrouping::ALL, StorageGrouping::name))]
        by: StorageGrouping,
        /// Only include this group, by ID or path
        #[arg(long)]
        group: Option<GroupName>,
    },
    /// Manage the images that a registry downloads on a schedule
    #[command(subcommand)]
    WarmUp(warm_up::Command),
    /// Manage when unused images are deleted
    #[command(subcommand)]
    CleanupPolicy(cleanup_policy::Command),
    /// Delete unreferenced objects
    Gc {
        /// Show what would be deleted, without deleting anything
        #[arg(long)]
        dry_run: bool,
    },
    /// Verify all stored objects, and download missing or damaged ones again
    Scrub,
    /// Take over an object store that belongs to another cluster; that cluster's images and backups will be deleted
    TakeOver(Consent),
}

pub async fn run(api: &Api, command: Command, say: impl Fn(CommandOutput)) -> Result<()> {
    let output = match command {
        Command::WarmUp(command) => return warm_up::run(api, command, say).await,
        Command::CleanupPolicy(command) => cleanup_policy::run(api, command).await?,
        Command::Gc { dry_run } => maintenance::collect_garbage(api, dry_run).await?,
        Command::Scrub => return maintenance::scrub(api, say).await,
        Command::TakeOver(consent) => {
            consent.ask([
                "If another cluster owns the object store, its images and backups will be deleted.".to_owned()
            ])?;
            api.call("take over the object store", v1::TAKE_OVER_STORAGE).await?;
            let text = "The object store belongs to this cluster now. The previous owner's images will be deleted \
                        within two days, and its backups as new ones are written.\n";
            CommandOutput::new(text, serde_json::json!({}))
        }
        Command::List(flags) => entries::list(api, flags).await?,
        Command::Du { by, group } => {
            let query = StorageQuery { group_id: group, group_by: Some(by) };
            let storage = api.call("show the storage usage", v1::SHOW_STORAGE.fields(&query)).await?;
            let names = Names::load(api).await?;
            let is_complete = storage.is_complete && storage.uses.len() < STORAGE_USES_MAX;
            let output = CommandOutput::new(storage_text(&storage, &names), storage.into_json());
            let note = shared_upstreams::note(api).await?;
            output.with_rows_at("/uses").with_fields_of::<StorageUse>().complete_if(is_complete).and(&note)
        }
    };

    say(output);
    Ok(())
}

/// Renders the storage use as a table, followed by the totals if the server reports them (only to admins).
fn storage_text(storage: &Storage, names: &Names) -> String {
    let columns: [NamedColumn<StorageUse>; 5] = [
        ("SIZE", |usage, _| size(usage.bytes)),
        ("SHARED", |usage, _| size(usage.shared_bytes)),
        ("LAST USED", |usage, _| age(&usage.last_used_at)),
        ("OF", |usage, names| match (usage.registry_id, usage.upstream_id) {
            (Some(id), _) if !names.has_groups() => format!("registry {}", names.registry(id)),
            (Some(id), _) => format!("registry {}, upstreams of {}", names.registry(id), names.group(usage.group_id)),
            (None, Some(id)) => format!("upstream {}", names.upstream(id)),
            (None, None) => format!("group {}", names.group(usage.group_id)),
        }),
        ("IMAGE", |usage, _| optional(usage.name.as_ref())),
    ];

    let mut text = if storage.uses.is_empty() {
        "Nothing is stored.\n".to_owned()
    } else {
        rows(&names.columns(&columns), &storage.uses)
    };

    if let Some(used) = storage.used_bytes {
        let limit = storage.limit_bytes.map(|limit| format!(" of {}", size(limit))).unwrap_or_default();
        let reclaimable = size(storage.reclaimable_bytes.unwrap_or_default());
        let region = cell(&storage.region);
        text.push_str(&format!(
            "\nRegion {region}: {}{limit} in use, of which {reclaimable} is about to be deleted.\n",
            size(used)
        ));
    }
    if storage.uses.len() == STORAGE_USES_MAX {
        text.push_str(&format!("\nShowing the {STORAGE_USES_MAX} largest.\n"));
    }
    if !storage.is_complete {
        text.push_str("\nThese totals are too low, because not all objects could be counted within ten seconds.\n");
    }
    text
}
