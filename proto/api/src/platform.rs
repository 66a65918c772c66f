//! Parses and formats image platforms such as `linux/amd64`, which select the images that are downloaded in advance (a
//! warm-up).

use std::fmt;
use std::str::FromStr;

/// The options with which Docker, podman and skopeo select a platform.
const PLATFORM_OPTIONS: [&str; 3] = ["--platform", "--arch", "--override-arch"];

/// A platform of an image: `linux/amd64` or `linux/arm/v7`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Platform {
    pub os: String,
    pub architecture: String,
    /// The CPU variant, such as `v7`. `None` matches any variant.
    pub variant: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is not a valid platform: write linux/amd64 or linux/arm/v7")]
pub struct PlatformError;

/// The default is `linux/amd64`, the most common platform.
impl Default for Platform {
    fn default() -> Self {
        Self { os: "linux".to_owned(), architecture: "amd64".to_owned(), variant: None }
    }
}

impl Platform {
    /// Parses a platform as Docker does, which also accepts `arm64` and `linux/aarch64`.
    pub fn of_docker(text: &str) -> Option<Self> {
        let text = text.to_lowercase().replace("x86_64", "amd64");
        let whole = if text.contains('/') { text } else { format!("linux/{text}") };
        let Self { os, architecture, variant } = whole.parse().ok()?;

        let architecture = match architecture.as_str() {
            "linux" | "windows" => return None,
            "i386" => "386".to_owned(),
            "aarch64" => "arm64".to_owned(),
            _ => architecture,
        };
        // Most indexes leave out the only common variant of arm64.
        let variant = variant.filter(|variant| architecture != "arm64" || variant != "v8");
        Some(Self { os, architecture, variant })
    }

    /// The platform that a pull command asks for. `None` if it has no such option, or if the text is only an image name.
    pub fn of_command(command: &str) -> Result<Option<Self>, PlatformError> {
        let words = command.split(|char: char| char.is_whitespace() || char == '=').filter(|word| !word.is_empty());
        let mut rest = words.skip_while(|word| !PLATFORM_OPTIONS.contains(word));
        if rest.next().is_none() {
            return Ok(None);
        }

        let value = rest.next().unwrap_or_default().trim_matches(['"', '\'']);
        Self::of_docker(value).map(Some).ok_or(PlatformError)
    }
}

impl FromStr for Platform {
    type Err = PlatformError;

    fn from_str(text: &str) -> Result<Self, PlatformError> {
        let is_valid = |part: &&str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let parts: Vec<&str> = text.split('/').collect();
        if !(2..=3).contains(&parts.len()) || !parts.iter().all(is_valid) {
            return Err(PlatformError);
        }

        let variant = parts.get(2).copied().map(str::to_owned);
        Ok(Self { os: parts[0].to_owned(), architecture: parts[1].to_owned(), variant })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pull_command_names_its_platform() {
        for (command, expected) in [
            ("nginx:1.27", None),
            ("docker pull nginx:1.27", None),
            ("docker pull --platform linux/arm64 nginx", Some("linux/arm64")),
            ("docker pull nginx --platform='linux/arm/v7'", Some("linux/arm/v7")),
            ("podman pull --arch aarch64 nginx", Some("linux/arm64")),
        ] {
            let platform = Platform::of_command(command).unwrap().map(|platform| platform.to_string());
            assert_eq!(platform.as_deref(), expected, "{command}");
        }
        assert_eq!(Platform::of_command("docker pull --platform $TARGET nginx"), Err(PlatformError));
    }
}
