//! Changes to a running upstream, as data. The HTTP API and scenario files use the same types.

use std::time::Duration;

use http::header::{HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::image::Image;
use crate::registry::{Auth, Bandwidth, Effect, Fault, RateLimit, Redirect};

/// No client accepts an image with more layers.
const MAX_LAYERS: usize = 1000;

/// Layers are hashed when they are created. A larger image would take too long.
const MAX_IMAGE_BYTES: u64 = 64 << 30;

/// Any number of changes, applied in the order of the fields.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Change {
    /// Resets all counters to zero.
    pub reset_counters: bool,
    /// Replaces the active faults.
    pub faults: Option<Vec<Fault>>,
    /// Adds to the active faults.
    pub add_faults: Vec<Fault>,
    /// Replaces the quirks of the registry.
    pub quirks: Option<Vec<Fault>>,
    /// How fast bodies are sent.
    pub bandwidth: Option<Bandwidth>,
    /// Whether and how blobs are redirected.
    pub redirect: Option<RedirectSetting>,
    /// How clients authenticate.
    pub auth: Option<Auth>,
    /// Replaces the active rate limits.
    pub rates: Option<Vec<RateLimit>>,
    /// Images to create and push.
    pub images: Vec<Recipe>,
    /// Tags to point at manifests that their repositories have.
    pub tags: Vec<Retag>,
    /// Tags, manifests and blobs to remove.
    pub remove: Vec<Removal>,
    /// Invalidates all redirect addresses issued so far.
    pub expire_redirects: bool,
    /// Revokes all tokens issued so far.
    pub revoke_tokens: bool,
    /// Releases the requests that a fault holds or hangs.
    pub release: bool,
    /// Whether the upstream is down.
    pub down: Option<Down>,
}

impl Change {
    /// Checks whether all changes can be applied, as far as that is known in advance.
    ///
    /// # Errors
    ///
    /// When the upstream cannot accept a value.
    pub fn check(&self) -> Result<(), InvalidChange> {
        let lists = [self.faults.as_deref(), Some(&*self.add_faults), self.quirks.as_deref()];
        lists.into_iter().flatten().flatten().try_for_each(Fault::check)?;
        if let Some(RedirectSetting::Custom(redirect)) = &self.redirect {
            redirect.check()?;
        }
        if self.rates.iter().flatten().any(|limit| limit.window_seconds == 0) {
            return Err(InvalidChange::Window);
        }
        self.images.iter().try_for_each(Recipe::check)
    }
}

/// Whether blobs are redirected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(untagged, expecting = "expected true, false or an object of `status` and `heads`")]
pub enum RedirectSetting {
    /// `false` disables redirects, `true` enables the default ones.
    Enabled(bool),
    /// Redirects with these settings.
    Custom(Redirect),
}

impl RedirectSetting {
    pub(crate) fn redirect(self) -> Option<Redirect> {
        match self {
            RedirectSetting::Enabled(on) => on.then(Redirect::default),
            RedirectSetting::Custom(redirect) => Some(redirect),
        }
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

    fn check(&self) -> Result<(), InvalidChange> {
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

/// The result of a [`Recipe`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CreatedImage {
    /// The repository that it was pushed to.
    pub repository: String,
    pub tag: String,
    /// The digest of its manifest.
    pub digest: String,
    /// Its configuration, then its layers.
    pub blobs: Vec<CreatedBlob>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CreatedBlob {
    pub digest: String,
    /// Its size in bytes.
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

/// A tag to point at another manifest.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Retag {
    pub repository: String,
    pub tag: String,
    /// The digest of a manifest that the repository has.
    pub digest: String,
}

/// A tag, manifest or blob to remove.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Removal {
    pub repository: String,
    /// A tag, or the digest of a manifest or blob.
    pub reference: String,
}

/// Whether the upstream is down. While it is, both origins close their connections and refuse new ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "RawDown")]
pub enum Down {
    /// Down until [`Down::Up`]. Written `true`.
    UntilUp,
    /// Down for this time. Written as a duration such as `"2s"` or `"150ms"`.
    For(Duration),
    /// Up. Written `false`.
    Up,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected true, false or a duration such as \"2s\"")]
enum RawDown {
    Switch(bool),
    For(String),
}

impl TryFrom<RawDown> for Down {
    type Error = String;

    fn try_from(raw: RawDown) -> Result<Self, String> {
        match raw {
            RawDown::Switch(true) => Ok(Down::UntilUp),
            RawDown::Switch(false) => Ok(Down::Up),
            RawDown::For(text) => humantime::parse_duration(&text)
                .map(Down::For)
                .map_err(|error| format!("`{text}` is not a valid duration such as \"2s\": {error}")),
        }
    }
}

/// A value that the upstream cannot accept.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum InvalidChange {
    /// Not a valid status of an answer.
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
        /// The header.
        name: String,
        value: String,
    },
    /// A rate limit whose window is zero.
    #[error("window_seconds of a rate limit must be at least 1")]
    Window,
    /// An image without a repository or tag.
    #[error("an image needs a repository and a tag")]
    MissingName,
    /// An image that is too large to create.
    #[error("the image {repository}:{tag} is too large: at most {MAX_LAYERS} layers and {} GiB are supported", MAX_IMAGE_BYTES >> 30)]
    ImageTooLarge { repository: String, tag: String },
}

impl Redirect {
    /// # Errors
    ///
    /// When the status is not a redirect status.
    pub fn check(&self) -> Result<(), InvalidChange> {
        redirect_status(self.status)
    }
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
            Effect::RedirectTo { status, location } => {
                redirect_status(*status)?;
                header("location", location)
            }
            Effect::Headers { headers } => headers.iter().try_for_each(|(name, value)| header(name, value)),
            _ => Ok(()),
        }
    }
}

fn redirect_status(status: u16) -> Result<(), InvalidChange> {
    matches!(status, 301 | 302 | 303 | 307 | 308).then_some(()).ok_or(InvalidChange::RedirectStatus(status))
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

    fn parse(text: &str) -> Change {
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn settings_are_parsed_from_json() {
        let down = |text: &str| parse(text).down.unwrap();
        assert_eq!(down(r#"{"down":true}"#), Down::UntilUp);
        assert_eq!(down(r#"{"down":false}"#), Down::Up);
        assert_eq!(down(r#"{"down":"150ms"}"#), Down::For(Duration::from_millis(150)));
        let redirect = |text: &str| parse(text).redirect.unwrap().redirect();
        assert_eq!(redirect(r#"{"redirect":true}"#), Some(Redirect::default()));
        assert_eq!(redirect(r#"{"redirect":false}"#), None);
        assert_eq!(redirect(r#"{"redirect":{"status":302}}"#), Some(Redirect { status: 302, heads: false }));
    }

    #[test]
    fn parse_errors_name_the_invalid_value() {
        for (text, expected) in [
            (r#"{"fault":[]}"#, "unknown field `fault`"),
            (r#"{"down":"soon"}"#, "`soon` is not a valid duration"),
            (r#"{"down":7}"#, "expected true, false or a duration"),
            (r#"{"redirect":7}"#, "expected true, false or an object"),
            (r#"{"auth":{"token":{"lifetime":7}}}"#, "unknown field `lifetime`"),
            (r#"{"rates":[{"window":7}]}"#, "unknown field `window`"),
        ] {
            let error = serde_json::from_str::<Change>(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn invalid_changes_are_rejected_with_the_reason() {
        for (text, reason) in [
            (r#"{"faults":[{"effect":{"status":{"status":99}}}]}"#, "status 99"),
            (
                r#"{"add_faults":[{"effect":{"headers":{"headers":[["a b","c"]]}}}]}"#,
                "`a b` is not a valid header name",
            ),
            (r#"{"quirks":[{"effect":{"headers":{"headers":[["a","\n"]]}}}]}"#, "of the header `a`"),
            (r#"{"faults":[{"effect":{"redirect_to":{"location":"/","status":200}}}]}"#, "status 200"),
            (r#"{"redirect":{"status":200}}"#, "status 200"),
            (r#"{"rates":[{"window_seconds":0}]}"#, "window_seconds"),
            (r#"{"images":[{"repository":"","tag":"1"}]}"#, "needs a repository"),
            (r#"{"images":[{"repository":"a","tag":"1","layers":[18446744073709551615]}]}"#, "a:1 is too large"),
        ] {
            let message = parse(text).check().unwrap_err().to_string();
            assert!(message.contains(reason), "{text}: {message}");
        }
        assert_eq!(parse(r#"{"redirect":true,"images":[{"repository":"a","tag":"1","layers":[5]}]}"#).check(), Ok(()));
    }
}
