//! `roadstead image warm`: finds the images in its arguments and has the server download them.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::ensure;
use roadstead_api::{FullRegistry, Platform, WARM_UP_IMAGES_MAX, WarmUpFields, WarmedImage, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::exit::progress;
use serde_json::json;

use super::discovery::ImageList;
use crate::error::Result;
use crate::find::ImageNames;
use crate::output::{Column, CommandOutput, ProgressLine, cell, optional, rows, size};

pub(crate) const LONG_ABOUT: &str = "\
Download images before a client pulls them

Each name is resolved in the same way as a pull from the registry, and each tag is revalidated with its upstream.
You can also pass files: lists with one image per line, Compose files, Kubernetes manifests, GitLab CI and GitHub
Actions pipelines, and Dockerfiles. Directories are searched for such files, and - reads standard input. To download
images on a schedule, use `roadstead cache warm-up`.";

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Images, or files and directories that refer to images
    #[arg(value_name = "IMAGE|FILE", required = true)]
    images: Vec<String>,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, clap::Args)]
pub struct Target {
    /// The registry, by ID or name [default: the one in the image name, then `all`, or the token's only registry]
    #[arg(long)]
    registry: Option<String>,
    /// The platform to download for multi-platform images; can be repeated [default: the one that a file asks for, or linux/amd64]
    #[arg(long = "platform", value_name = "PLATFORM")]
    platforms: Vec<String>,
}

/// The images that the arguments of a command name.
pub struct FoundImages {
    pub registry: FullRegistry,
    /// The images, with one entry for each combination of platforms that they need.
    pub requests: Vec<WarmUpFields>,
    /// The platforms of `--platform`.
    pub platforms: Option<Vec<String>>,
    /// The names and files that could not be read, each with the reason.
    pub unreadable: Vec<(String, String)>,
    has_skipped: bool,
}

impl Target {
    /// Finds the images in `arguments`, and the registry to download them through. Prints what it skips.
    pub async fn find(self, api: &Api, arguments: &[String]) -> Result<FoundImages> {
        let ImageList { images, platforms, skipped, unreadable } = ImageList::of(arguments);
        for (text, reason) in &skipped {
            progress(format_args!("{} is skipped: {}", cell(text), cell(reason)));
        }

        let (registry, names) = ImageNames::load(api).await?.in_registry(self.registry, &images).await?;

        // Several spellings may have become the same name.
        let mut needed: HashMap<&String, BTreeSet<String>> = HashMap::new();
        for (image, name) in images.iter().zip(&names) {
            let default = self.platforms.is_empty().then(|| Platform::default().to_string());
            let of_files = platforms[image].iter().filter_map(|platform| platform.clone().or(default.clone()));
            needed.entry(name).or_default().extend(of_files.chain(self.platforms.iter().cloned()));
        }

        let mut by_platforms: BTreeMap<_, Vec<String>> = BTreeMap::new();
        for name in &names {
            if let Some(platforms) = needed.remove(name) {
                by_platforms.entry(platforms).or_default().push(name.clone());
            }
        }
        let is_unspecified = self.platforms.is_empty() && platforms.values().flatten().all(Option::is_none);
        let request = |(platforms, images)| WarmUpFields {
            images,
            platforms: (!is_unspecified).then(|| Vec::from_iter(platforms)),
        };

        Ok(FoundImages {
            registry: registry.into_value(),
            requests: by_platforms.into_iter().map(request).collect(),
            platforms: (!self.platforms.is_empty()).then_some(self.platforms),
            unreadable,
            has_skipped: !skipped.is_empty(),
        })
    }
}

pub async fn run(api: &Api, flags: Flags, say: impl Fn(CommandOutput)) -> Result<()> {
    let FoundImages { registry, requests, unreadable, has_skipped, .. } = flags.target.find(api, &flags.images).await?;
    let number = image_count(&requests) + unreadable.len();

    let mut results = download(api, registry.common.id, &requests).await?;
    let failed = number - results.iter().filter(|image| image.is_complete).count();
    results.extend(unreadable.into_iter().map(|(image, reason)| WarmedImage::failed(image, reason)));

    let mut table = format!("{}\nRegistry: {}\n", rows(&COLUMNS, &results), cell(&registry.common.name));
    if has_skipped {
        table.push_str("The list may be incomplete. See the messages above for what was skipped.\n");
    }
    say(CommandOutput::new(table, json!(results)));

    ensure!(failed == 0, "{failed} of {number} images could not be downloaded");
    Ok(())
}

pub(crate) fn image_count(requests: &[WarmUpFields]) -> usize {
    requests.iter().map(|request| request.images.len()).sum()
}

/// Asks the server to download the images into its cache, and shows the progress. Returns the outcome for each image.
async fn download(api: &Api, registry: u64, requests: &[WarmUpFields]) -> Result<Vec<WarmedImage>> {
    let mut results: Vec<WarmedImage> = Vec::new();
    let progress = ProgressLine::new();
    let number = image_count(requests);
    let parts = requests.iter().flat_map(|request| {
        let parts = request.images.chunks(WARM_UP_IMAGES_MAX);
        parts.map(|images| WarmUpFields { images: images.to_vec(), platforms: request.platforms.clone() })
    });
    for fields in parts {
        let mut positions = HashMap::new();
        let lines = api.lines("download the images", v1::WARM_UP.id(registry).fields(&fields), |line: WarmedImage| {
            progress.show(
                line.stored_bytes,
                line.bytes,
                format!("{}/{number} {}", results.len() + 1, cell(&line.image)),
            );
            if line.is_complete || line.error.is_some() {
                // The server reports an image a second time if it was evicted from the cache while the other images
                // were downloaded. The later result replaces the first.
                let position = *positions.entry(line.image.clone()).or_insert(results.len());
                match results.get_mut(position) {
                    Some(result) => *result = line,
                    None => results.push(line),
                }
            }
        });
        lines.await?;
    }
    progress.end();
    Ok(results)
}

const COLUMNS: [Column<WarmedImage>; 3] = [
    ("IMAGE", |image| cell(&image.image)),
    ("SIZE", |image| size(image.bytes)),
    ("RESULT", |image| {
        if let Some(error) = &image.error {
            return cell(error);
        }

        let [digest, name, upstream] =
            [&image.digest, &image.name, &image.upstream].map(|text| optional(text.as_ref()));
        format!("{name} from {upstream}\n  {digest}")
    }),
];
