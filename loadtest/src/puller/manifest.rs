//! Parses manifests and selects a platform.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::Deserialize;

/// An OCI descriptor: a manifest or blob that the pull fetches next.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Descriptor {
    pub(super) digest: String,
    pub(super) size: u64,
    platform: Option<Platform>,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

/// The platform of an image, written as `OS/ARCHITECTURE`, such as `linux/amd64`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Platform {
    os: String,
    architecture: String,
}

impl FromStr for Platform {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('/') {
            Some((os, architecture)) if !os.is_empty() && !architecture.is_empty() => {
                Ok(Self { os: os.to_owned(), architecture: architecture.to_owned() })
            }
            _ => Err(format!("`{text}` is not a valid platform: expected OS/ARCHITECTURE, for example linux/amd64")),
        }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)
    }
}

/// Why a manifest cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    /// Not JSON, or not of the expected shape.
    #[error("cannot parse the manifest: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("the response is neither an image manifest nor an index")]
    NoImage,
    /// The image index has no entry for the requested platform.
    #[error("the index has no image for the platform {0}")]
    NoSuchPlatform(Platform),
    /// Too many nested indexes.
    #[error("indexes are nested more than {0} deep")]
    TooDeep(u32),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// The document is an index. The pull continues with this entry, which was selected for the platform.
    Manifest(Descriptor),
    /// The document is an image manifest. The pull continues with its configuration blob and its layers.
    Blobs { config: Descriptor, layers: Vec<Descriptor> },
}

#[derive(Deserialize)]
struct Document {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    #[serde(default)]
    layers: Vec<Descriptor>,
}

/// Returns what to fetch after this manifest or index.
pub(super) fn next(bytes: &[u8], platform: &Platform) -> Result<Next, ManifestError> {
    let document: Document = serde_json::from_slice(bytes)?;
    let Some(manifests) = document.manifests else {
        return Ok(Next::Blobs { config: document.config.ok_or(ManifestError::NoImage)?, layers: document.layers });
    };

    // An entry without a platform may be anything, such as a nested index. Entries that state the platform take
    // precedence.
    let chosen = (manifests.iter().find(|entry| entry.platform.as_ref() == Some(platform)))
        .or_else(|| manifests.iter().find(|entry| entry.platform.is_none()));
    chosen.cloned().map(Next::Manifest).ok_or_else(|| ManifestError::NoSuchPlatform(platform.clone()))
}

/// The entry of an index that holds the attestation of `image`.
pub(super) fn attestation(index: &[u8], image: &Descriptor) -> Result<Option<Descriptor>, ManifestError> {
    let mut entries = serde_json::from_slice::<Document>(index)?.manifests.into_iter().flatten();
    Ok(entries.find(|entry| entry.annotations.get("vnd.docker.reference.digest") == Some(&image.digest)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use roadstead_synthetic::image::Image;
    use roadstead_synthetic::index::Index;

    fn linux() -> Platform {
        "linux/arm64".parse().unwrap()
    }

    #[test]
    fn a_manifest_lists_its_blobs() {
        let image = Image::builder(1).layers(&[10, 20]).build();
        let Next::Blobs { config, layers } = next(image.manifest().bytes(), &linux()).unwrap() else {
            panic!("the manifest of an image was parsed as an index");
        };
        assert!(matches!(next(b"{}", &linux()), Err(ManifestError::NoImage)));
        assert_eq!(config.digest, image.id());
        assert_eq!(layers.iter().map(|layer| layer.size).collect::<Vec<_>>(), [10, 20]);
    }

    #[test]
    fn the_image_of_the_platform_is_selected_from_an_index() {
        let index = Index::of_platforms(1, &[("linux", "amd64"), ("linux", "arm64")], &[10]);
        let Next::Manifest(chosen) = next(index.manifest().bytes(), &linux()).unwrap() else {
            panic!("an index was parsed as the manifest of an image");
        };
        assert_eq!(chosen.digest, index.images()[1].digest());
        let other = "plan9/mips".parse().unwrap();
        assert!(matches!(next(index.manifest().bytes(), &other), Err(ManifestError::NoSuchPlatform(_))));
    }

    #[test]
    fn the_attestation_of_an_image_is_found_in_its_index() {
        let index = Index::attested(Image::builder(1).platform("linux", "arm64").build());
        let bytes = index.manifest().bytes();
        let Next::Manifest(image) = next(bytes, &linux()).unwrap() else { panic!("no index") };
        assert_eq!(attestation(bytes, &image).unwrap().unwrap().digest, index.images()[1].digest());
    }

    #[test]
    fn platforms_have_two_parts() {
        assert_eq!(linux().to_string(), "linux/arm64");
        for text in ["", "linux", "/amd64", "linux/"] {
            assert!(text.parse::<Platform>().is_err(), "{text}");
        }
    }
}
