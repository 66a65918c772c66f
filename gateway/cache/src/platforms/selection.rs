//! Selects the entries of an image index that match a client's platform.

use roadstead_api::Platform;
use roadstead_base::oci::manifest::{EntryPlatform, IndexEntry};
use roadstead_proto::image::digest::Digest;

/// The CPU variant that is assumed if an index entry states none.
pub(crate) fn usual_variant(architecture: &str) -> Option<&'static str> {
    match architecture {
        "arm64" => Some("v8"),
        "arm" => Some("v7"),
        _ => None,
    }
}

/// The platform of an index entry that is an image, and not an attestation.
pub(crate) fn platform_of(entry: &IndexEntry) -> Option<Platform> {
    let EntryPlatform { os, architecture, variant } = entry.platform.clone()?;
    entry.subject.is_none().then_some(Platform { os, architecture, variant })
}

fn includes(wanted: &Platform, stated: &EntryPlatform) -> bool {
    let usual = usual_variant(&stated.architecture);
    let is_variant = wanted.variant.is_none() || wanted.variant.as_deref() == stated.variant.as_deref().or(usual);
    wanted.os == stated.os && wanted.architecture == stated.architecture && is_variant
}

/// The entries of an index that a client of the wanted platform may pull. As in containerd, entries without a platform
/// count only if no entry states the wanted platform.
pub(crate) fn select(wanted: &Platform, entries: &[IndexEntry]) -> Vec<Digest> {
    let mut matching = Vec::new();
    let mut without_platform = Vec::new();
    for entry in entries {
        match &entry.platform {
            Some(stated) if includes(wanted, stated) => matching.push(entry.digest),
            Some(_) => {}
            None => without_platform.push(entry.digest),
        }
    }

    if matching.is_empty() { without_platform } else { matching }
}

/// The attestations that an index lists for the `selected` entries.
pub(crate) fn attestations(selected: &[Digest], entries: &[IndexEntry]) -> Vec<Digest> {
    let is_attestation = |entry: &&IndexEntry| entry.subject.is_some_and(|subject| selected.contains(&subject));
    entries.iter().filter(is_attestation).map(|entry| entry.digest).collect()
}

#[cfg(test)]
mod tests {
    use roadstead_api::PlatformError;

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
            assert_eq!(includes(&parsed, &manifest(architecture, variant)), expected, "{platform}");
        }

        for text in ["", "amd64", "linux/", "a/b/c/d", "linux//amd64", "linux/amd 64"] {
            assert_eq!(text.parse::<Platform>(), Err(PlatformError), "{text}");
        }
    }
}
