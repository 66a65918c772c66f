//! Serialisable changes to a running synthetic upstream: the settings that a load test scenario changes, and the images
//! that scripts create.

use http::header::{HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::image::Image;
use crate::registry::{Bandwidth, Effect, Fault};

/// The most layers of a created image. No client accepts more.
const MAX_LAYERS: usize = 1000;

/// The largest image that may be created. Layers are hashed at creation, so a larger image would take too long.
const MAX_IMAGE_BYTES: u64 = 64 << 30;

/// A set of changes to a running synthetic upstream. They are applied in the order of the fields.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Change {
    /// Replaces the active faults.
    pub faults: Option<Vec<Fault>>,
    /// Replaces the quirks: the permanent faults by which a profile imitates a real registry.
    pub quirks: Option<Vec<Fault>>,
    /// How fast bodies are sent.
    pub bandwidth: Option<Bandwidth>,
    /// Resumes the requests that a `Hold` or `Hang` fault has suspended.
    pub release: bool,
    /// Whether the upstream is down. While it is, the registry and its CDN close their connections and refuse new ones.
    pub down: Option<bool>,
}

impl Change {
    /// Checks whether the change can be applied.
    ///
    /// # Errors
    ///
    /// When the status or a header of a fault cannot be sent.
    pub fn check(&self) -> Result<(), InvalidChange> {
        self.faults.iter().chain(&self.quirks).flatten().try_for_each(Fault::check)
    }
}

/// An image to create.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Recipe {
    /// The repository to push to.
    pub repository: String,
    /// The tag to push.
    pub tag: String,
    /// The seed that determines the content.
    #[serde(default)]
    pub seed: u64,
    /// The size of each layer, in bytes.
    #[serde(default)]
    pub layers: Vec<u64>,
    /// Whether layers are tar archives that can be unpacked.
    #[serde(default)]
    pub tar: bool,
}

impl Recipe {
    /// Builds the image; `untyped` leaves `mediaType` out of its manifest.
    pub fn build(&self, untyped: bool) -> Image {
        let builder = Image::builder(self.seed).layers(&self.layers);
        let builder = if self.tar { builder.tar() } else { builder };
        if untyped { builder.untyped() } else { builder }.build()
    }

    /// Checks whether the image can be created.
    ///
    /// # Errors
    ///
    /// When it has no name, or is too large.
    pub fn check(&self) -> Result<(), InvalidChange> {
        if self.repository.is_empty() || self.tag.is_empty() {
            return Err(InvalidChange::MissingName);
        }

        let sum = self.layers.iter().try_fold(0_u64, |sum, size| sum.checked_add(*size));
        let fits = self.layers.len() <= MAX_LAYERS && sum.is_some_and(|sum| sum <= MAX_IMAGE_BYTES);
        if fits {
            Ok(())
        } else {
            Err(InvalidChange::ImageTooLarge { repository: self.repository.clone(), tag: self.tag.clone() })
        }
    }
}

/// The name and the digests of an image that was created from a [`Recipe`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CreatedImage {
    /// The repository that the image was pushed to.
    pub repository: String,
    pub tag: String,
    /// The digest of the image's manifest.
    pub digest: String,
    /// The blobs of the image: its configuration, then its layers.
    pub blobs: Vec<CreatedBlob>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CreatedBlob {
    pub digest: String,
    /// The size of the blob in bytes.
    pub size: u64,
}

impl CreatedImage {
    pub(crate) fn of(recipe: &Recipe, image: &Image) -> Self {
        let blobs = image.blobs().map(|blob| CreatedBlob { digest: blob.digest().to_owned(), size: blob.size() });
        Self {
            repository: recipe.repository.clone(),
            tag: recipe.tag.clone(),
            digest: image.digest().to_owned(),
            blobs: blobs.collect(),
        }
    }
}

/// A value that the upstream cannot accept.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum InvalidChange {
    /// The status of an injected response is outside 200 to 599.
    #[error("invalid response status {0}: expected 200 to 599")]
    Status(u16),
    /// Not a redirect status.
    #[error("invalid redirect status {0}: expected 301, 302, 303, 307 or 308")]
    RedirectStatus(u16),
    /// Not a valid header name.
    #[error("`{0}` is not a valid header name")]
    HeaderName(String),
    /// Not a valid header value.
    #[error("the value `{value}` of the header `{name}` contains invalid characters")]
    HeaderValue {
        /// The name of the header with the invalid value.
        name: String,
        value: String,
    },
    /// An image without a repository or tag.
    #[error("an image needs a repository and a tag")]
    MissingName,
    /// An image that is too large to create.
    #[error("the image {repository}:{tag} is too large: at most {MAX_LAYERS} layers and {} GiB are supported", MAX_IMAGE_BYTES >> 30)]
    ImageTooLarge { repository: String, tag: String },
}

impl Fault {
    /// Checks whether the fault can be applied.
    ///
    /// # Errors
    ///
    /// When its status or one of its headers cannot be sent.
    pub fn check(&self) -> Result<(), InvalidChange> {
        match &self.effect {
            Effect::Status { status, .. } if !(200..=599).contains(status) => Err(InvalidChange::Status(*status)),
            Effect::RedirectTo { status: 301 | 302 | 303 | 307 | 308, location } => header("location", location),
            Effect::RedirectTo { status, .. } => Err(InvalidChange::RedirectStatus(*status)),
            Effect::Headers { headers } => headers.iter().try_for_each(|(name, value)| header(name, value)),
            _ => Ok(()),
        }
    }
}

fn header(name: &str, value: &str) -> Result<(), InvalidChange> {
    if name.parse::<HeaderName>().is_err() {
        return Err(InvalidChange::HeaderName(name.to_owned()));
    }
    match value.parse::<HeaderValue>() {
        Ok(_) => Ok(()),
        Err(_) => Err(InvalidChange::HeaderValue { name: name.to_owned(), value: value.to_owned() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_faults_are_rejected_with_the_reason() {
        for (text, reason) in [
            (r#"{"faults":[{"effect":{"status":{"status":99}}}]}"#, "status 99"),
            (r#"{"faults":[{"effect":{"headers":{"headers":[["a b","c"]]}}}]}"#, "`a b` is not a valid header name"),
            (r#"{"quirks":[{"effect":{"headers":{"headers":[["a","\n"]]}}}]}"#, "of the header `a`"),
            (r#"{"faults":[{"effect":{"redirect_to":{"location":"/","status":200}}}]}"#, "status 200"),
        ] {
            let message = serde_json::from_str::<Change>(text).unwrap().check().unwrap_err().to_string();
            assert!(message.contains(reason), "{text}: {message}");
        }
    }

    #[test]
    fn invalid_images_are_rejected_with_the_reason() {
        let check = |text: &str| serde_json::from_str::<Recipe>(text).unwrap().check();
        for (text, reason) in [
            (r#"{"repository":"","tag":"1"}"#, "needs a repository"),
            (r#"{"repository":"a","tag":"1","layers":[18446744073709551615]}"#, "a:1 is too large"),
        ] {
            let message = check(text).unwrap_err().to_string();
            assert!(message.contains(reason), "{text}: {message}");
        }
        assert_eq!(check(r#"{"repository":"a","tag":"1","layers":[5]}"#), Ok(()));
    }
}
