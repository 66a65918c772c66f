//! Finds every manifest that some client could take from an index, so that a publisher cannot hide a recalled one there.
//!
//! Container engines parse JSON as Go does: they accept keys in any case, and keys that are repeated. containerd also
//! follows an inner index whose content is embedded in its descriptor, without requesting it.

use std::collections::VecDeque;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use roadstead_proto::cache::entry::{ContentKind, Descriptor};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::media_type::{DOCKER_LIST, MediaType, OCI_INDEX};
use roadstead_proto::limits;
use serde::de::{DeserializeOwned, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::bounded_list::BoundedList;

/// The most entries that are read, including those of embedded indexes. The metadata records no more.
const ENTRIES_MAX: usize = limits::DESCRIPTORS_PER_MANIFEST;
/// The most embedded indexes that are read.
const EMBEDDED_MAX: usize = 16;
/// The keys that matter here, in upper case, which is how Go compares them. No real object has one of them twice.
const KEYS: [&str; 5] = ["MANIFESTS", "DIGEST", "MEDIATYPE", "SIZE", "DATA"];
const FIELDS_MAX: usize = 2 * KEYS.len();

/// What an index lists. Empty for the manifest of a single image.
#[derive(Debug, Default)]
pub struct ListedManifests {
    /// Includes the entries of embedded indexes.
    pub manifests: Vec<Descriptor>,
    /// Those of `manifests` that clients would request as further indexes.
    pub indexes: Vec<Digest>,
    /// Whether the index has more than was read.
    pub is_truncated: bool,
}

/// The fields of a JSON object that have one of the [`KEYS`]. It stops at one more than [`FIELDS_MAX`].
#[derive(Default)]
struct Fields<'a>(Vec<(&'static str, &'a RawValue)>);

impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for Fields<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<Self, A::Error> {
        while let Some(key) = object.next_key::<&RawValue>()? {
            // Go accepts keys that are no valid Unicode, so one of those must not make the other fields unreadable.
            let key = serde_json::from_str::<String>(key.get()).unwrap_or_default().to_uppercase();
            match KEYS.into_iter().find(|known| *known == key) {
                Some(key) if self.0.len() <= FIELDS_MAX => self.0.push((key, object.next_value()?)),
                _ => drop(object.next_value::<IgnoredAny>()?),
            }
        }
        Ok(self)
    }
}

impl<'a> Fields<'a> {
    fn raw(&self, key: &'static str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(own, _)| *own == key).map(|(_, value)| value.get())
    }

    fn values<T: DeserializeOwned>(&self, key: &'static str) -> impl Iterator<Item = T> {
        self.raw(key).filter_map(|text| serde_json::from_str(text).ok())
    }
}

impl ListedManifests {
    pub fn of(bytes: &[u8]) -> Self {
        let mut listed = Self::default();
        let mut embedded = VecDeque::from(listed.add_index(bytes));
        for _ in 0..EMBEDDED_MAX {
            let Some(inner) = embedded.pop_front() else { break };
            embedded.extend(listed.add_index(&inner));
        }

        listed.is_truncated |= !embedded.is_empty();
        listed
    }

    /// Adds the entries of an index, and returns the indexes that are embedded in them.
    fn add_index(&mut self, bytes: &[u8]) -> Vec<Vec<u8>> {
        // Go replaces invalid UTF-8 too.
        let text = String::from_utf8_lossy(bytes);
        let mut embedded = Vec::new();
        for list in self.parse(&text).raw("MANIFESTS") {
            let BoundedList::<&RawValue, { ENTRIES_MAX + 1 }>(entries) = serde_json::from_str(list).unwrap_or_default();
            self.is_truncated |= entries.len() > ENTRIES_MAX;

            for entry in entries {
                if self.manifests.len() >= ENTRIES_MAX {
                    self.is_truncated = true;
                    return embedded;
                }
                let entry = self.parse(entry.get());
                embedded.extend(self.add_entry(&entry));
            }
        }
        embedded
    }

    fn add_entry(&mut self, entry: &Fields<'_>) -> Vec<Vec<u8>> {
        let types: Vec<MediaType> = entry.values::<String>("MEDIATYPE").filter_map(|text| text.parse().ok()).collect();
        let is_index = types.iter().any(|stated| matches!(stated.essence(), OCI_INDEX | DOCKER_LIST));
        let media_type = types.last().cloned().unwrap_or_else(MediaType::octet_stream);
        let size = entry.values("SIZE").last().unwrap_or_default();

        for digest in entry.values::<String>("DIGEST").filter_map(|text| text.parse().ok()) {
            self.manifests.push(Descriptor {
                digest,
                size,
                media_type: media_type.clone(),
                kind: ContentKind::Manifest,
            });
            self.indexes.extend(is_index.then_some(digest));
        }

        let data = entry.values::<String>("DATA").filter(|_| is_index);
        data.filter_map(|data| STANDARD.decode(data.replace(['\r', '\n'], "")).ok()).collect()
    }

    /// The fields of an object. There are none if `text` is something else.
    fn parse<'a>(&mut self, text: &'a str) -> Fields<'a> {
        let fields: Fields<'_> = serde_json::from_str(text).unwrap_or_default();
        self.is_truncated |= fields.0.len() > FIELDS_MAX;
        fields
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hidden() -> Digest {
        Digest::sha256(b"hidden")
    }

    fn lists_hidden(index: &str) -> bool {
        let listed = ListedManifests::of(index.replace("HIDDEN", &hidden().to_string()).as_bytes());
        listed.manifests.iter().any(|entry| entry.digest == hidden())
    }

    fn embedding(inner: &str) -> String {
        let (digest, data) = (Digest::sha256(inner.as_bytes()), STANDARD.encode(inner));
        format!(r#"{{"manifests":[{{"mediaType":"{OCI_INDEX}","digest":"{digest}","size":1,"data":"{data}"}}]}}"#)
    }

    #[test]
    fn entries_are_found_wherever_go_finds_them() {
        for index in [
            r#"{"manifests":[{"digest":"HIDDEN","size":1}]}"#,
            r#"{"Manifests":[{"DIGEST":"HIDDEN"}]}"#,
            r#"{"manife\u017fts":[{"digest":"HIDDEN"}]}"#,
            r#"{"\ud800":0,"manifests":[{"\ud800":"\ud800","digest":"HIDDEN"}]}"#,
            r#"{"manifests":[],"manifests":[{"digest":"HIDDEN"}]}"#,
            r#"{"manifests":[{"digest":"other","digest":"HIDDEN","platform":7}]}"#,
            r#"{"mediaType":7,"layers":{},"manifests":[null,{"digest":"HIDDEN"}]}"#,
        ] {
            assert!(lists_hidden(index), "{index}");
        }
        assert!(!lists_hidden(r#"{"layers":[{"digest":"HIDDEN"}],"subject":{"digest":"HIDDEN"}}"#));
    }

    #[test]
    fn embedded_indexes_are_followed_up_to_a_limit() {
        let mut index = format!(r#"{{"manifests":[{{"digest":"{}"}}]}}"#, hidden());
        for _ in 0..EMBEDDED_MAX {
            index = embedding(&index);
            assert!(lists_hidden(&index) && !ListedManifests::of(index.as_bytes()).is_truncated);
        }
        assert!(ListedManifests::of(embedding(&index).as_bytes()).is_truncated);
    }

    #[test]
    fn padding_does_not_hide_an_entry_unnoticed() {
        let index = format!(r#"{{"manifests":[{}{{"digest":"{}"}}]}}"#, "{},".repeat(ENTRIES_MAX + 1), hidden());
        assert!(ListedManifests::of(index.as_bytes()).is_truncated);
    }
}
