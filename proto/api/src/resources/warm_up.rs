use roadstead_proto::configuration::registry as domain;
use roadstead_proto::image_reference::{ImageReference, without_command};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::spec::{FieldError, Spec, invalid};
use crate::{Platform, Time};

/// Images to download before a client pulls them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WarmUpFields {
    /// At most 1,000 images, such as `nginx:1.27` or `quay.io/prometheus/prometheus`. A pull command stands for its image,
    /// and its `--platform` is downloaded too.
    #[schemars(length(max = WARM_UP_IMAGES_MAX), inner(length(max = WARM_UP_TEXT_MAX)))]
    pub images: Vec<String>,
    /// The platforms to download for multi-platform images. Default: `linux/amd64`.
    #[schemars(length(max = WARM_UP_PLATFORMS_MAX), inner(length(max = WARM_UP_TEXT_MAX)))]
    pub platforms: Option<Vec<String>>,
}

/// Images to download regularly.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WarmUpSpec {
    #[serde(flatten)]
    pub warm_up: WarmUpFields,
    /// Hours between runs, 1 to 720. Default: 24.
    #[schemars(range(min = 1, max = WARM_UP_HOURS_MAX))]
    pub every_hours: Option<u32>,
    /// Also downloads all tags that clients have pulled within this many days, 1 to 30.
    #[schemars(range(min = 1, max = PULLED_DAYS_MAX))]
    pub pulled_days: Option<u32>,
}

/// The images that a virtual registry downloads regularly.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ScheduledWarmUp {
    /// Image references as in a Kubernetes manifest.
    pub images: Vec<String>,
    /// The platforms to download for multi-platform images.
    pub platforms: Vec<String>,
    /// Hours between runs.
    pub every_hours: u32,
    /// Tags that were pulled within this many days are also downloaded; absent if this is disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pulled_days: Option<u32>,
    /// The most recently finished download of the scheduled images, in any region; absent until one has finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_run: Option<WarmUpRun>,
}

/// The result of one run of a scheduled warm-up, which downloads images before clients pull them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WarmUpRun {
    /// When the warm-up run finished.
    pub ended_at: Time,
    /// The number of images that could not be downloaded.
    pub failed: u64,
    /// The first 10 images that could not be downloaded.
    pub failures: Vec<WarmUpFailure>,
}

/// An image that a scheduled warm-up could not download.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WarmUpFailure {
    /// The image, as it is written in the list of images to download, or the number of images that were left out.
    pub image: String,
    /// Why the image could not be downloaded.
    pub error: String,
}

/// A progress report for an image that is downloaded ahead of pulls. The response has one report per line. The last
/// report of an image has either its `digest` and all bytes stored, or an `error`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WarmedImage {
    /// The image, as requested.
    pub image: String,
    /// The repository that the requested name resolved to; null until the image is stored.
    pub repository: Option<String>,
    /// The full name of that repository.
    pub name: Option<String>,
    /// The name of the upstream that the image comes from; null until the image is stored.
    pub upstream: Option<String>,
    /// The digest of the image's manifest; null until it is known.
    pub digest: Option<String>,
    /// The size of the image's layers and configurations, in bytes.
    pub bytes: u64,
    /// The part of `bytes` that is stored or being downloaded.
    pub stored_bytes: u64,
    /// Whether the image is stored.
    pub is_complete: bool,
    /// Why the image could not be downloaded.
    pub error: Option<String>,
}

impl WarmedImage {
    /// The final progress line for an image that could not be downloaded.
    pub fn failed(image: String, error: String) -> Self {
        Self { image, error: Some(error), ..Self::default() }
    }
}

/// The maximum number of images in one warm-up (a download of images before clients pull them).
pub const WARM_UP_IMAGES_MAX: usize = 1000;
const WARM_UP_PLATFORMS_MAX: usize = 20;
/// The maximum length of an image reference or a platform name in a warm-up request.
pub const WARM_UP_TEXT_MAX: usize = 512;
/// The default time between two scheduled warm-ups.
pub const WARM_UP_HOURS_DEFAULT: u32 = 24;
/// Longest time between two scheduled warm-ups.
const WARM_UP_HOURS_MAX: u32 = 720;
const PULLED_DAYS_MAX: u32 = 30;

/// One image of a warm-up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WantedImage {
    /// The image without any surrounding pull command, which may contain a password that must not be stored or logged.
    pub name: String,
    /// Not empty.
    pub platforms: Vec<Platform>,
}

impl WarmUpFields {
    /// Checks the number and length of all texts, and parses the platforms that are given for all images.
    fn given_platforms(&self) -> Result<Vec<Platform>, FieldError> {
        let platforms = self.platforms.as_deref().unwrap_or_default();
        if self.images.len() > WARM_UP_IMAGES_MAX {
            return Err(invalid("images")(format!("must have at most {WARM_UP_IMAGES_MAX} entries")));
        }
        if self.images.iter().chain(platforms).any(|text| text.len() > WARM_UP_TEXT_MAX) {
            return Err(invalid("images")(format!("must have at most {WARM_UP_TEXT_MAX} characters")));
        }
        if platforms.len() > WARM_UP_PLATFORMS_MAX {
            return Err(invalid("platforms")(format!("must have at most {WARM_UP_PLATFORMS_MAX} entries")));
        }

        let parse = |text: &String| text.parse().map_err(|error| invalid("platforms")(format!("{text:?} {error}")));
        platforms.iter().map(parse).collect()
    }

    /// Validates the fields, and returns each image with the platforms to download.
    pub fn wanted(&self) -> Result<Vec<WantedImage>, FieldError> {
        let given = self.given_platforms()?;

        let mut wanted = Vec::new();
        for text in &self.images {
            let name = without_command(text).to_owned();
            let of_command = Platform::of_command(text)
                .map_err(|error| invalid("images")(format!("has a command for {name:?} whose platform {error}")))?;

            let mut platforms = given.clone();
            platforms.extend(of_command.filter(|platform| !given.contains(platform)));
            if platforms.is_empty() {
                platforms.push(Platform::default());
            }
            wanted.push(WantedImage { name, platforms });
        }
        Ok(wanted)
    }
}

impl WarmUpSpec {
    /// Validates the fields, and converts them to the download schedule that is stored with a virtual registry.
    pub fn scheduled(&self) -> Result<domain::WarmUp, FieldError> {
        // A schedule has one list of platforms for all its images.
        let mut platforms = self.warm_up.given_platforms()?;
        let mut images = Vec::new();
        for wanted in self.warm_up.wanted()? {
            images.push(wanted.name);
            for platform in wanted.platforms {
                if !platforms.contains(&platform) {
                    platforms.push(platform);
                }
            }
        }
        if platforms.is_empty() {
            platforms.push(Platform::default());
        }
        if platforms.len() > WARM_UP_PLATFORMS_MAX {
            return Err(invalid("platforms")(format!("must have at most {WARM_UP_PLATFORMS_MAX} entries")));
        }

        let platforms = platforms.iter().map(ToString::to_string).collect();
        if let Some(image) = images.iter().find(|image| image.parse::<ImageReference>().is_err()) {
            return Err(invalid("images")(format!("{image:?} is not a valid image reference")));
        }

        let every_hours = self.every_hours.unwrap_or(WARM_UP_HOURS_DEFAULT);
        if !(1..=WARM_UP_HOURS_MAX).contains(&every_hours) {
            return Err(invalid("every_hours")(format!("must be 1 to {WARM_UP_HOURS_MAX}")));
        }
        if self.pulled_days.is_some_and(|days| !(1..=PULLED_DAYS_MAX).contains(&days)) {
            return Err(invalid("pulled_days")(format!("must be 1 to {PULLED_DAYS_MAX}")));
        }

        Ok(domain::WarmUp { images, platforms, every_hours, pulled_days: self.pulled_days, last_run: None })
    }
}

impl Spec for WarmUpSpec {
    fn example() -> Value {
        json!({ "images": [] })
    }

    fn stored(&self) -> Result<Value, FieldError> {
        Ok(json!(ScheduledWarmUp::from(&self.scheduled()?)))
    }
}

impl ScheduledWarmUp {
    pub fn is_empty(&self) -> bool {
        self.images.is_empty() && self.pulled_days.is_none()
    }
}

impl From<ScheduledWarmUp> for WarmUpSpec {
    fn from(ScheduledWarmUp { images, platforms, every_hours, pulled_days, .. }: ScheduledWarmUp) -> Self {
        Self {
            warm_up: WarmUpFields { images, platforms: Some(platforms) },
            every_hours: Some(every_hours),
            pulled_days,
        }
    }
}

impl From<&domain::WarmUp> for ScheduledWarmUp {
    fn from(warm_up: &domain::WarmUp) -> Self {
        let domain::WarmUp { images, platforms, every_hours, pulled_days, last_run } = warm_up.clone();
        let last_run = last_run.map(|run| WarmUpRun {
            ended_at: run.ended_at.into(),
            failed: run.failed,
            failures: run
                .images
                .into_iter()
                .zip(run.errors)
                .map(|(image, error)| WarmUpFailure { image, error })
                .collect(),
        });

        Self { images, platforms, every_hours, pulled_days, last_run }
    }
}
