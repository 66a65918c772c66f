//! Parses and formats the `--protected-image` setting, which exempts images from cache eviction. Examples:
//! `group platform/ci base/**`, `upstream docker-hub library/alpine:3.*`.

use std::fmt;

use roadstead_proto::cache::object;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProtectedImages(pub object::ProtectedImages);

serde_as_text!(ProtectedImages);

impl std::str::FromStr for ProtectedImages {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        text.parse().map(Self).map_err(|error| {
            format!(
                "`{text}` is not a valid image pattern ({error}); write it as `group platform/ci base/**` or \
                 `upstream docker-hub library/python:3.*`"
            )
        })
    }
}

impl fmt::Display for ProtectedImages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_names_the_owner_of_its_images() {
        for (text, read) in [
            ("group platform/ci base/**", "group platform/ci base/**"),
            ("group 7 base/**:1.*", "group 7 base/**:1.*"),
            ("upstream my hub  library/python:3.*", "upstream my hub library/python:3.*"),
            ("base/**", "group default base/**"),
        ] {
            let images: ProtectedImages = text.parse().unwrap();
            assert_eq!(images.to_string(), read);
            assert_eq!(read.parse(), Ok(images));
        }
        for text in ["", "group base/**", "team a base/**", "group ../a base/**", "upstream base/**", "group a b c"] {
            assert!(text.parse::<ProtectedImages>().is_err(), "{text}");
        }
    }
}
