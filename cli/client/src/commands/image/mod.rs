//! `roadstead image`: inspects images, decides which of them clients get, and downloads or deletes them.

mod accept;
mod authority;
mod decisions;
mod delete;
mod digests;
mod discovery;
mod explain;
mod forget_source;
mod list;
mod lookup;
mod recall;
mod release;
mod tag;
pub(super) mod warm;
mod who;
mod withheld;

use roadstead_cli_common::api::Api;
use roadstead_cli_common::arguments::Format;

use self::discovery::without_pull_command;
use crate::consent::Acceptance;
use crate::error::Result;
use crate::output::CommandOutput;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List cached images with their sizes and their pulls in the last 30 days
    List(list::ListFlags),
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
    /// List the digests that a tag has pointed to, and show which one is served
    History(tag::Image),
    /// Show who has pulled a digest, an image, or any image with a given CVE
    Who(who::Flags),
    /// List the images that clients have pulled, as NAME:TAG@DIGEST
    Pulled(who::PulledFlags),
    #[command(about = "Block a compromised image; also lists and undoes recalls", long_about = recall::LONG_ABOUT)]
    Recall(recall::Flags),
    #[command(about = "Let a repository get new images again after a recall", long_about = accept::LONG_ABOUT)]
    Accept(accept::Flags),
    /// Roll a tag back to its previous digest, or pin it to the digest that you name
    ///
    /// Without a digest, this command rolls the tag back: clients get the image before the one that is served now. To
    /// keep the current image instead, pass its digest from `roadstead image history`. A pin applies to all of the
    /// group's registries.
    Pin(tag::PinFlags),
    /// Remove a tag's pin
    Unpin(tag::Image),
    /// List the tags in use whose newest image is not served, and why
    Withheld(withheld::WithheldFlags),
    /// Serve an image that waits for a cooldown, check or acceptance; also lists and undoes releases
    Release(release::Flags),
    #[command(about = "Download images before a client pulls them", long_about = warm::LONG_ABOUT)]
    Warm(warm::Flags),
    /// Delete images from the cache, along with any layers that no other image uses
    Delete {
        /// Images such as alpine:3.20 (or alpine for all tags), or entry IDs from `cache list --output json`
        #[arg(required = true, value_name = "IMAGE|ENTRY")]
        images: Vec<String>,
        /// Only delete from this registry's upstreams, by ID or name [default: the registry in the image name, or all]
        #[arg(long)]
        registry: Option<String>,
        #[command(flatten)]
        acceptance: Acceptance,
    },
    #[command(about = "Forget which host serves a name without a host", long_about = forget_source::LONG_ABOUT)]
    ForgetSource(forget_source::Flags),
}

pub async fn run(api: &Api, command: Command, format: Format, say: impl Fn(CommandOutput)) -> Result<()> {
    match command {
        Command::List(flags) => list::list(api, flags).await.map(say),
        Command::Withheld(flags) => withheld::list(api, flags).await.map(say),
        Command::Explain { image, registry, team } => explain::run(api, image.join(" "), registry, team).await.map(say),
        Command::Who(flags) => who::run(api, flags, format, say).await,
        Command::Pulled(flags) => who::pulled(api, flags, say).await,
        Command::History(image) => tag::history(api, image).await.map(say),
        Command::Pin(flags) => tag::pin(api, flags).await.map(say),
        Command::Unpin(image) => tag::unpin(api, image).await.map(say),
        Command::Release(flags) => release::run(api, flags, say).await,
        Command::Accept(flags) => accept::run(api, flags, say).await,
        Command::Recall(flags) => recall::run(api, flags, say).await,
        Command::ForgetSource(flags) => forget_source::run(api, flags).await.map(say),
        Command::Warm(flags) => warm::run(api, flags, say).await,
        Command::Delete { images, registry, acceptance } => {
            delete::delete(api, without_pull_command(&images), registry, &acceptance, say).await
        }
    }
}
