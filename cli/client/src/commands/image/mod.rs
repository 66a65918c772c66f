//! `roadstead image`: the subcommands that list, explain, pre-download, recall and delete cached images.

mod delete;
pub(super) mod digests;
mod discovery;
mod explain;
mod held;
mod list;
mod recall;
pub(super) mod warm;
mod who;

use roadstead_cli_common::api::Api;

use self::discovery::without_pull_command;
use crate::consent::Consent;
use crate::error::Result;
use crate::output::CommandOutput;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the cached images, with their sizes and their pulls in 30 days
    List(list::ListFlags),
    /// List the tags in use whose newest image is not served, and why
    Held(held::HeldFlags),
    /// Explain where an image would come from, whether it is fresh, and who may pull it
    #[command(aliases = ["show", "view", "get", "describe", "inspect"])]
    Explain {
        /// The image as for `docker pull`, such as alpine:3.20, or the whole pull command
        #[arg(required = true)]
        image: Vec<String>,
        /// The registry, by number or name [default: that of the full name, else number 1, or the only one that the token sees]
        #[arg(long)]
        registry: Option<String>,
        /// The team or project whose rules apply, such as shop [default: that of the token]
        #[arg(long)]
        team: Option<String>,
    },
    #[command(about = "Download images before a client pulls them", long_about = warm::LONG_ABOUT)]
    Warm(warm::Flags),
    /// Show which teams and clients have got a digest, an image, or an image with a CVE
    Who(who::Flags),
    /// List the images that clients have pulled, as NAME:TAG@DIGEST
    Pulled(who::PulledFlags),
    #[command(about = "Stop serving digests, and show who has got them", long_about = recall::LONG_ABOUT)]
    Recall(recall::Flags),
    /// Delete images from the cache, with the layers that no other image has
    Delete {
        /// Images as for `docker pull`, such as alpine:3.20, or alpine for all tags; or IDs of entries, as `cache list --output json` shows them
        #[arg(required = true, value_name = "IMAGE|ENTRY")]
        images: Vec<String>,
        /// Only at the upstreams of this registry, by number or name [default: that of a full name, else all]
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
        Command::Recall(flags) => recall::run(api, flags, say).await,
        Command::Warm(flags) => warm::run(api, flags, say).await,
        Command::Delete { images, registry, consent } => {
            delete::delete(api, without_pull_command(&images), registry, consent, say).await
        }
    }
}
