//! The format of a stored file of the audit log: lines of JSON, compressed with gzip. The comment in the header is an
//! HMAC of the file's name and lines, so that a file that was changed, renamed or forged in the bucket is noticed.

use std::io::{Read as _, Write as _};
use std::sync::Arc;

use aws_lc_rs::hmac;
use flate2::bufread::GzDecoder;
use flate2::{Compression, GzBuilder};
use roadstead_base::secrets::encryption::Keyring;
use roadstead_proto::image::digest::{decode_hex, encode_hex};
use roadstead_proto::limits;
use roadstead_storage::object::{IndexName, SegmentName};

use super::file_content::FileContent;

const PURPOSE: &str = "roadstead audit log v1";
/// The prefix of the HMAC in the comment of the gzip header.
const SCHEME: &str = "hmac-sha256=";
/// Most bytes of a decompressed file. This is twice the writer's limit, because the last line may exceed that limit.
pub(super) const SEGMENT_READ_MAX: u64 = 2 * limits::AUDIT_SEGMENT_BYTES;

/// Encodes and verifies files of the audit log. Cheap to clone.
#[derive(Debug, Clone)]
pub struct SegmentFormat {
    /// The current key, then those from before a key rotation.
    keys: Arc<[hmac::Key]>,
    pub(super) index_key: IndexKey,
}

/// Signs indexes. It depends on the release, which decides what a pull is, and on all secret keys, which decide which
/// files are verified. An index is thus rebuilt when either changes, and its format needs no compatibility.
#[derive(Debug, Clone)]
pub(super) struct IndexKey(Arc<hmac::Key>);

impl IndexKey {
    fn new(keyring: &Keyring) -> Self {
        let keys = keyring.derived(concat!("roadstead audit index ", env!("CARGO_PKG_VERSION")));
        Self(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, keys.as_flattened())))
    }

    pub(super) fn for_index(&self, name: IndexName) -> hmac::Key {
        file_key(&self.0, &name)
    }
}

/// Derives a separate HMAC key for each file name, so that a file fails verification if it is renamed.
fn file_key(key: &hmac::Key, name: &impl ToString) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(key, name.to_string().as_bytes()).as_ref())
}

impl SegmentFormat {
    pub fn new(keyring: &Keyring) -> Self {
        let keys = keyring.derived(PURPOSE).iter().map(|key| hmac::Key::new(hmac::HMAC_SHA256, key)).collect();
        Self { keys, index_key: IndexKey::new(keyring) }
    }

    pub(super) fn encode(&self, name: &SegmentName, lines: &[u8]) -> std::io::Result<Vec<u8>> {
        let tag = hmac::sign(&file_key(&self.keys[0], name), lines);
        let comment = format!("{SCHEME}{}", encode_hex(tag.as_ref()));

        // The fast level is used, because a higher one takes three times as long for a file that is a tenth smaller.
        let mut file = GzBuilder::new().comment(comment).write(Vec::new(), Compression::fast());
        file.write_all(lines)?;
        file.finish()
    }

    /// Decodes a file as far as it is readable.
    pub(super) fn decode(&self, name: &SegmentName, file: &[u8]) -> FileContent {
        let mut lines = Vec::new();
        let mut decoder = GzDecoder::new(file);
        let is_whole = decoder.by_ref().take(SEGMENT_READ_MAX).read_to_end(&mut lines).is_ok();

        let comment = decoder.header().and_then(|header| header.comment()).unwrap_or_default();
        let tag = std::str::from_utf8(comment).ok().and_then(|text| decode_hex(text.strip_prefix(SCHEME)?));
        // Bytes after the end of the gzip stream fail the verification: the HMAC does not cover them, but `zcat` would
        // print them.
        let is_verified = is_whole
            && decoder.get_ref().is_empty()
            && tag.is_some_and(|tag| {
                self.keys.iter().any(|key| hmac::verify(&file_key(key, name), &lines, &tag).is_ok())
            });

        FileContent { lines, is_verified }
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::day::Day;
    use roadstead_storage::object::{SegmentFolder, SegmentKind};

    use super::*;

    const LINES: &[u8] = b"{\"at\":1}\n{\"at\":2}\n";

    fn name(file: &str) -> SegmentName {
        SegmentName::new(SegmentFolder::of(SegmentKind::Pulls, Day(1).start()), file).unwrap()
    }

    #[test]
    fn only_unchanged_files_of_the_cluster_are_verified() {
        let keyring = Keyring::generate().unwrap();
        let other = Keyring::generate().unwrap();
        let format = SegmentFormat::new(&keyring);
        let name = name("gw-1-1.jsonl.gz");
        let file = format.encode(&name, LINES).unwrap();
        let decoded = format.decode(&name, &file);
        assert_eq!((&*decoded.lines, decoded.is_verified), (LINES, true));
        let rotated = Keyring::from_hex(&format!("{} {}", other.to_hex().expose(), keyring.to_hex().expose())).unwrap();
        assert!(SegmentFormat::new(&rotated).decode(&name, &file).is_verified, "the former key is still known");

        let others = SegmentFormat::new(&other).encode(&name, LINES).unwrap();
        let appended = [file.clone(), others.clone()].concat();
        let renamed = self::name("gw-1-2.jsonl.gz");
        let cut = &file[..file.len() - 9];
        let moved = SegmentName::new(SegmentFolder::of(SegmentKind::Pulls, Day(2).start()), name.file()).unwrap();
        for (name, file, text) in [
            (&name, &*others, "another key"),
            (&name, &*appended, "more lines"),
            (&renamed, &*file, "another name"),
            (&moved, &*file, "another day"),
            (&name, cut, "the end is missing"),
            (&name, LINES, "not compressed"),
        ] {
            assert!(!format.decode(name, file).is_verified, "{text}");
        }
    }

    #[test]
    fn a_small_file_does_not_fill_the_memory() {
        let format = SegmentFormat::new(&Keyring::generate().unwrap());
        let name = name("gw-1-1.jsonl.gz");
        let file = format.encode(&name, &vec![b' '; 3 * SEGMENT_READ_MAX as usize]).unwrap();
        let decoded = format.decode(&name, &file);
        assert_eq!((decoded.lines.len() as u64, decoded.is_verified), (SEGMENT_READ_MAX, false));
    }
}
