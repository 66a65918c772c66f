//! `roadstead image`: inspects images, decides which of them clients get, and downloads or deletes them.

mod delete;
pub(super) mod digests;
mod discovery;
mod explain;
mod held;
mod list;
mod recall;
mod tag;
pub(super) mod warm;
mod who;

use roadstead_cli_common::api::Api;

use self::discovery::without_pull_command;
use crate::consent::Consent;
use crate::error::Result;
use crate::output::CommandOutput;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List cached images with their sizes and their pulls in the last 30 days
    List(list::ListFlags),
    /// List the tags in use whose newest image is not served, and why
    Held(held::HeldFlags),
    /// Explain where an image would come from, whether it is fresh, and who may pull it
    #[command(aliases = ["show", "view", "get", "describe", "inspect"])]
    Explain {
        /// The image as written for `docker pull`, such as alpine:3.20, or the whole pull command
        #[arg(required = true)]
        image: Vec<String>,
        /// The registry, by ID or name [default: the one in the image name, then `all`, or the token's only
        /// registry]
        #[arg(long)]
        registry: Option<String>,
        /// The team or project whose rules to apply, such as shop [default: the token's team]
        #[arg(long)]
        team: Option<String>,
    },
    #[command(about = "Download images before a client pulls them", long_about = warm::LONG_ABOUT)]
    Warm(warm::Flags),
    /// Show who has pulled a digest, an image, or any image with a given CVE
    Who(who::Flags),
    /// List the images that clients have pulled, as NAME:TAG@DIGEST
    Pulled(who::PulledFlags),
    #[command(about = "Block digests, and show who has pulled them", long_about = recall::LONG_ABOUT)]
    Recall(recall::Flags),
    #[command(flatten)]
    Tag(tag::Command),
    /// Delete images from the cache, along with any layers that no other image uses
    Delete {
        /// Images such as alpine:3.20 (or alpine for all tags), or entry IDs from `cache list --output json`
        #[arg(required = true, value_name = "IMAGE|ENTRY")]
        images: Vec<String>,
        /// Only delete from this registry's upstreams, by ID or name [default: the registry in the image name, or all]
        #[arg(long)]
        registry: Option<String>,
        #[command(flatten)]
        consent: Consent,
    },
}

pub async fn run(api: &Api, command: Command, say: impl Fn(CommandOutput)) -> Result<()> {
    match command {
        Command::List(flags) => list::list(api, flags).await.map(say),
        Command::Held(flags) => held::list(api, flags).await.map(say),
        Command::Explain { image, registry, team } => explain::run(api, image.join(" "), registry, team).await.map(say),
        Command::Who(flags) => who::run(api, flags).await.map(say),
        Command::Pulled(flags) => who::pulled(api, flags).await.map(say),
        Command::Tag(command) => tag::run(api, command).await.map(say),
        Command::Recall(flags) => recall::run(api, flags, say).await,
        Command::Warm(flags) => warm::run(api, flags, say).await,
        Command::Delete { images, registry, consent } => {
            delete::delete(api, without_pull_command(&images), registry, consent, say).await
        }
    }
}
