//! Parses and formats image platforms such as `linux/amd64`, which select the images that are downloaded in advance (a
//! warm-up).

use std::fmt;
use std::str::FromStr;

/// A platform of an image: `linux/amd64` or `linux/arm/v7`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Platform {
    pub os: String,
    pub architecture: String,
    /// The CPU variant, such as `v7`. `None` matches any variant.
    pub variant: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is no platform: write linux/amd64 or linux/arm/v7")]
pub struct PlatformError;

/// The default is `linux/amd64`, the most common platform.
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
        if let Some(variant) = &self.variant {
            write!(f, "/{variant}")?;
        }
        Ok(())
    }
}
