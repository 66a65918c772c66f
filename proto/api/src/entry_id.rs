//! The opaque ID of a cache entry. It encodes the upstream, the repository and the reference, so nothing is stored to
//! look it up.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::digest::{Algorithm, Digest};
use roadstead_proto::image::name::Reference;

pub fn entry_id(entry: &EntryRef) -> String {
    let reference = match &entry.reference {
        Reference::Tag(tag) => [b"t", tag.as_str().as_bytes(), b"\0"].concat(),
        Reference::Digest(digest) => match digest.algorithm() {
            Algorithm::Sha256 => [b"d\x01", digest.hash()].concat(),
            Algorithm::Sha512 => [b"d\x02", digest.hash()].concat(),
        },
    };

    let upstream = entry.upstream.0.to_be_bytes();
    URL_SAFE_NO_PAD.encode([&upstream, entry.repository.as_str().as_bytes(), b"\0", &reference].concat())
}

/// The entry with this ID; `None` if the ID is invalid. The entry need not exist.
pub fn entry_of_id(id: &str) -> Option<EntryRef> {
    let bytes = URL_SAFE_NO_PAD.decode(id).ok()?;
    let (upstream, rest) = bytes.split_first_chunk()?;
    let (repository, reference) = rest.split_at(rest.iter().position(|byte| *byte == 0)?);

    let reference = match reference {
        [0, b't', tag @ .., 0] => Reference::Tag(str::from_utf8(tag).ok()?.parse().ok()?),
        [0, b'd', 1, hash @ ..] => Reference::Digest(Digest::from_hash(Algorithm::Sha256, hash)?),
        [0, b'd', 2, hash @ ..] => Reference::Digest(Digest::from_hash(Algorithm::Sha512, hash)?),
        _ => return None,
    };

    let repository = str::from_utf8(repository).ok()?.parse().ok()?;
    Some(EntryRef { upstream: UpstreamId(u64::from_be_bytes(*upstream)), repository, reference })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn reference() -> impl Strategy<Value = Reference> {
        prop_oneof![
            "[a-zA-Z0-9_][a-zA-Z0-9._-]{0,10}".prop_map(|tag| Reference::Tag(tag.parse().unwrap())),
            any::<[u8; 32]>().prop_map(|hash| Reference::Digest(Digest::Sha256(hash))),
            any::<[u8; 32]>().prop_map(|hash| {
                let hash = [hash, hash].concat();
                Reference::Digest(Digest::from_hash(Algorithm::Sha512, &hash).unwrap())
            }),
        ]
    }

    proptest! {
        #[test]
        fn an_id_identifies_one_entry(
            upstream in any::<u64>(),
            name in "[a-z0-9]{1,4}(/[a-z0-9]{1,4}){0,2}",
            reference in reference(),
            (at, byte) in (any::<prop::sample::Index>(), any::<u8>()),
        ) {
            let entry = EntryRef { upstream: UpstreamId(upstream), repository: name.parse().unwrap(), reference };
            let id = entry_id(&entry);
            prop_assert!(id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_'));
            prop_assert_eq!(entry_of_id(&id), Some(entry));

            // Any other text is another entry or invalid.
            let mut other = id.clone().into_bytes();
            let at = at.index(other.len());
            other[at] = byte;
            if let Some(found) = String::from_utf8(other).ok().and_then(|other| {
                entry_of_id(&other).map(|found| (other, found))
            }) {
                prop_assert_eq!(entry_id(&found.1), found.0);
            }

            for cut in [1, id.len() / 2] {
                prop_assert_eq!(entry_of_id(&id[..id.len() - cut]).map(|found| entry_id(&found)).filter(|found| *found == id), None);
            }
            prop_assert_eq!(entry_of_id(&format!("{id}AAAA")), None);
        }
    }

    #[test]
    fn an_id_stays_the_same_between_versions() {
        let reference = Reference::Tag("1.0".parse().unwrap());
        let entry = EntryRef { upstream: UpstreamId(2), repository: "library/x".parse().unwrap(), reference };
        assert_eq!(entry_id(&entry), "AAAAAAAAAAJsaWJyYXJ5L3gAdDEuMAA");
    }

    #[test]
    fn an_invalid_id_has_no_entry() {
        for text in ["", "AAAA", "!", "latest", "AAAAAAAAAAE=", "../../etc"] {
            assert_eq!(entry_of_id(text), None, "{text}");
        }
    }
}
