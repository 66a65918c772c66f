//! The image index that lists referrers (distribution specification, "Listing Referrers"). Does no I/O. Descriptors are
//! passed on byte for byte, including annotations and unknown fields.

use std::collections::HashSet;

use bytes::Bytes;
use roadstead_base::oci::manifest;
use roadstead_proto::image::media_type::OCI_INDEX;
use roadstead_proto::limits;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// The text is not an image index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not an image index")]
pub struct NotAnIndex;

#[derive(Deserialize)]
struct IndexOutline<'a> {
    #[serde(borrow, default)]
    manifests: Option<Vec<&'a RawValue>>,
}

/// The fields of a descriptor that are needed here.
#[derive(Deserialize)]
struct DescriptorOutline {
    digest: String,
    #[serde(rename = "artifactType", default)]
    artifact_type: Option<String>,
}

#[derive(Serialize)]
struct ImageIndex<'a> {
    #[serde(rename = "schemaVersion")]
    schema_version: u8,
    #[serde(rename = "mediaType")]
    media_type: &'a str,
    manifests: Vec<&'a RawValue>,
}

fn descriptors(bytes: &[u8]) -> Result<Vec<(DescriptorOutline, &RawValue)>, NotAnIndex> {
    let index: IndexOutline<'_> = serde_json::from_slice(bytes).map_err(|_| NotAnIndex)?;
    let outline = |raw: &RawValue| serde_json::from_str::<DescriptorOutline>(raw.get()).map_err(|_| NotAnIndex);
    index.manifests.unwrap_or_default().into_iter().map(|raw| Ok((outline(raw)?, raw))).collect()
}

/// Merges the pages of a referrers list into one image index that can be stored as a manifest. `None` if the list is
/// empty.
pub(super) fn of_pages(pages: &[Bytes]) -> Result<Option<Bytes>, NotAnIndex> {
    let index = union(pages, None)?;
    if index.len() as u64 > limits::MANIFEST_MAX_BYTES || !pages.iter().all(|page| manifest::is_document(page)) {
        return Err(NotAnIndex);
    }

    let is_empty = descriptors(&index)?.is_empty();
    Ok((!is_empty).then_some(index))
}

/// Merges the manifests of all `parts` into one index, with only the given artifact type. Each manifest appears once,
/// with its first descriptor. A single index that needs no change is returned as it is.
pub fn union(parts: &[Bytes], artifact_type: Option<&str>) -> Result<Bytes, NotAnIndex> {
    let mut seen = HashSet::new();
    let mut manifests = Vec::new();
    for part in parts {
        for (outline, raw) in descriptors(part)? {
            let is_selected = artifact_type.is_none_or(|selected| outline.artifact_type.as_deref() == Some(selected));
            if is_selected && seen.insert(outline.digest) {
                manifests.push(raw);
            }
        }
    }

    if let ([whole], None) = (parts, artifact_type) {
        return Ok(whole.clone());
    }
    let index = ImageIndex { schema_version: 2, media_type: OCI_INDEX, manifests };
    Ok(serde_json::to_vec(&index).map_err(|_| NotAnIndex)?.into())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn descriptor(byte: char, artifact_type: &str) -> String {
        let hex = byte.to_string().repeat(64);
        format!(
            r#"{{"mediaType":"application/vnd.oci.image.manifest.v1+json","digest":"sha256:{hex}",  "size":7,"artifactType":"{artifact_type}","annotations":{{"k":"v"}},"later":[1]}}"#
        )
    }

    fn index(descriptors: &[String]) -> Bytes {
        format!(r#"{{"schemaVersion":2, "manifests":[{}]}}"#, descriptors.join(",")).into()
    }

    fn text(bytes: &Bytes) -> &str {
        std::str::from_utf8(bytes).unwrap()
    }

    #[test]
    fn a_single_index_is_returned_unchanged() {
        let whole = index(&[descriptor('a', "x/sig"), descriptor('b', "x/sbom")]);
        assert_eq!(union(std::slice::from_ref(&whole), None), Ok(whole));
    }

    #[test]
    fn indexes_are_merged_and_descriptors_keep_their_bytes() {
        let a = descriptor('a', "x/sig");
        let b = descriptor('b', "x/sbom");
        let again = descriptor('a', "other");
        let joined = union(&[index(std::slice::from_ref(&a)), index(&[again, b.clone()])], None).unwrap();
        assert!(text(&joined).ends_with(&format!(r#""manifests":[{a},{b}]}}"#)), "{joined:?}");
        let empty = union(&[], None).unwrap();
        assert_eq!(
            text(&empty),
            r#"{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[]}"#
        );
    }

    #[test]
    fn other_artifact_types_are_left_out() {
        let a = descriptor('a', "x/sig");
        let b = descriptor('b', "x/sbom");
        let filtered = union(&[index(&[a, b.clone()])], Some("x/sbom")).unwrap();
        assert!(text(&filtered).ends_with(&format!(r#""manifests":[{b}]}}"#)), "{filtered:?}");
    }

    #[test]
    fn invalid_indexes_are_rejected() {
        for text in ["", "[]x", "<html>", r#"{"manifests":7}"#, r#"{"manifests":[{"size":1}]}"#] {
            assert_eq!(of_pages(&[text.into()]), Err(NotAnIndex), "{text}");
        }
        assert_eq!(of_pages(&[r#"{"schemaVersion":2,"manifests":null}"#.into()]), Ok(None));
    }

    proptest! {
        /// The union has each digest of the requested type once, with its first descriptor, in order.
        #[test]
        fn a_union_has_each_digest_once_in_order(
            parts in proptest::collection::vec(
                proptest::collection::vec(("[a-f]", prop::sample::select(vec!["x/sig", "x/sbom"])), 0..4), 0..4),
            artifact_type in proptest::option::of(prop::sample::select(vec!["x/sig", "x/none"])),
        ) {
            let all: Vec<Vec<String>> = parts.iter().map(|part| {
                part.iter().map(|(digest, kind)| descriptor(digest.chars().next().unwrap(), kind)).collect()
            }).collect();
            let mut seen = std::collections::BTreeSet::new();
            let expected: Vec<String> = parts.iter().flatten().zip(all.iter().flatten())
                .filter(|((_, kind), _)| artifact_type.is_none_or(|artifact_type| *kind == artifact_type))
                .filter(|((digest, _), _)| seen.insert(digest.clone()))
                .map(|(_, text)| text.clone()).collect();
            let indexes: Vec<Bytes> = all.iter().map(|part| index(part)).collect();

            let joined = union(&indexes, artifact_type).unwrap();
            if indexes.len() == 1 && artifact_type.is_none() {
                prop_assert_eq!(&joined, &indexes[0]);
            } else {
                let end = format!(r#""manifests":[{}]}}"#, expected.join(","));
                prop_assert!(text(&joined).ends_with(&end), "{:?}", joined);
                // Merging the result with itself changes nothing.
                prop_assert_eq!(union(&[joined.clone(), joined.clone()], artifact_type), Ok(joined));
            }
        }

        #[test]
        fn damaged_indexes_never_panic(at: prop::sample::Index, byte: u8) {
            let mut bytes = index(&[descriptor('a', "x/sig"), descriptor('b', "x/sbom")]).to_vec();
            let at = at.index(bytes.len());
            bytes[at] = byte;
            prop_assert!(descriptors(&bytes).map_or(0, |descriptors| descriptors.len()) <= 2);
            let _ = union(&[bytes.into()], Some("x/sig"));
        }

        #[test]
        fn never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = union(&[bytes.into()], Some("x"));
        }
    }
}
