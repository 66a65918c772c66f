//! Platforms of images, and which entries of an index a client of a platform pulls.

use std::fmt;
use std::str::FromStr;

use roadstead_proto::domain::digest::Digest;

use crate::manifest::{EntryPlatform, IndexEntry};

/// A platform of an image: `linux/amd64` or `linux/arm/v7`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Platform {
    os: String,
    architecture: String,
    /// `None` for any variant.
    variant: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is no platform: write linux/amd64 or linux/arm/v7")]
pub struct PlatformError;

/// The platform of most fleets.
impl Default for Platform {
    fn default() -> Self {
        Self { os: "linux".to_owned(), architecture: "amd64".to_owned(), variant: None }
    }
}

impl FromStr for Platform {
    type Err = PlatformError;

    fn from_str(text: &str) -> Result<Self, PlatformError> {
        let is_valid = |part: &&str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let parts: Vec<&str> = text.split('/').filter(is_valid).collect();
        let (os, architecture, variant) = match parts[..] {
            [os, architecture] => (os, architecture, None),
            [os, architecture, variant] => (os, architecture, Some(variant.to_owned())),
            _ => return Err(PlatformError),
        };
        let is_whole = text.split('/').count() == parts.len();
        let platform = Self { os: os.to_owned(), architecture: architecture.to_owned(), variant };
        if is_whole { Ok(platform) } else { Err(PlatformError) }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        self.variant.iter().try_for_each(|variant| write!(f, "/{variant}"))
    }
}

impl Platform {
    fn includes(&self, stated: &EntryPlatform) -> bool {
        // An index may omit the variant that clients expect for an architecture.
        let usual = match stated.architecture.as_str() {
            "arm64" => Some("v8"),
            "arm" => Some("v7"),
            _ => None,
        };
        let is_variant = self.variant.is_none() || self.variant.as_deref() == stated.variant.as_deref().or(usual);
        self.os == stated.os && self.architecture == stated.architecture && is_variant
    }

    /// The entries of an index that a client of this platform may pull. Those without a platform count only if no entry states
    /// this one, as for containerd.
    pub(super) fn select(&self, entries: &[IndexEntry]) -> Vec<Digest> {
        let digests = |is_selected: &dyn Fn(Option<&EntryPlatform>) -> bool| -> Vec<Digest> {
            entries.iter().filter(|entry| is_selected(entry.platform.as_ref())).map(|entry| entry.digest).collect()
        };
        let stated = digests(&|platform| platform.is_some_and(|platform| self.includes(platform)));
        if stated.is_empty() { digests(&|platform| platform.is_none()) } else { stated }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_platform_without_a_variant_includes_all_variants() {
        let manifest = |architecture: &str, variant: Option<&str>| EntryPlatform {
            os: "linux".to_owned(),
            architecture: architecture.to_owned(),
            variant: variant.map(str::to_owned),
        };
        for (platform, architecture, variant, expected) in [
            ("linux/amd64", "amd64", None, true),
            ("linux/arm", "arm", Some("v7"), true),
            ("linux/arm/v6", "arm", Some("v7"), false),
            ("linux/arm64/v8", "arm64", None, true),
            ("linux/arm/v7", "arm", None, true),
            ("linux/arm/v6", "arm", None, false),
            ("windows/amd64", "amd64", None, false),
        ] {
            let parsed: Platform = platform.parse().unwrap();
            assert_eq!(parsed.to_string(), platform);
            assert_eq!(parsed.includes(&manifest(architecture, variant)), expected, "{platform}");
        }
        for text in ["", "amd64", "linux/", "a/b/c/d", "linux//amd64", "linux/amd 64"] {
            assert_eq!(text.parse::<Platform>(), Err(PlatformError), "{text}");
        }
    }
}
