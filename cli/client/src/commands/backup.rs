//! `roadstead backup`: creates and lists the backups of the metadata in the server's object store.

use roadstead_api::{StoredBackup, v1};
use roadstead_cli_common::api::Api;

use crate::error::Result;
use crate::output::{Column, CommandOutput, cell, size, time};

pub(crate) const LONG_ABOUT: &str = "\
Create and list backups of the metadata (admins only)

Without a subcommand, this creates a backup. The server also creates one every four hours by default, and after each
recall or token revocation. A backup contains the configuration, the tokens and the cache index. It is encrypted with
the secret key and stored alongside the images. To restore one, use `roadstead serve --restore` or
`roadstead cluster restore`.";

#[derive(Debug, clap::Args)]
pub struct Flags {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the backups that can be restored, newest first
    List,
    /// Create a backup now
    Create,
}

const COLUMNS: [Column<StoredBackup>; 2] =
    [("NAME", |backup| cell(&backup.name)), ("CREATED (UTC)", |backup| time(&backup.created_at))];

pub async fn run(api: &Api, flags: Flags) -> Result {
    match flags.command {
        Some(Command::List) => {
            let backups = api.call("list the backups", v1::LIST_BACKUPS).await?;
            Ok(CommandOutput::list(&COLUMNS, backups, "No backups. Create one with `roadstead backup create`."))
        }
        Some(Command::Create) | None => create(api).await,
    }
}

async fn create(api: &Api) -> Result {
    let backup = api.call("write a backup", v1::CREATE_BACKUP).await?;
    let text = format!(
        "Wrote the backup {} ({}) to the object store, which keeps the six newest manual backups for up to a week.\n\n\
         To restore it, you need the object store and the secret key. Keep a copy of the key on another machine.\n\
         If the object store is the local disk, the backup is on that disk too, so also copy the data directory's \
         blobs/ folder to another machine.\n",
        cell(&backup.name),
        size(backup.bytes)
    );
    Ok(CommandOutput::new(text, backup.into_json()))
}
