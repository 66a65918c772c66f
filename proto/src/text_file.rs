//! Turns a user's file or standard input into text.
//!
//! Every file may be in UTF-8, or in UTF-16 with a byte order mark, which Windows PowerShell writes. The caller chooses
//! the [`Reader`] for its kind of file. `docs/reference/files-and-logs.md` lists their limits.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use zeroize::Zeroizing;

use crate::configuration::secret::Secret;

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;

/// Passwords, tokens and keys. Read them with [`secret`] or [`secret_in`].
const SECRET: Reader = Reader { limit: 64 * KIB, damage: Damage::Refused };
/// A server's configuration, and other settings in which every character counts.
pub const SETTINGS: Reader = Reader { limit: 16 * MIB, damage: Damage::Refused };
/// The file of `roadstead apply`, and the reports of scanners.
pub const DOCUMENT: Reader = Reader { limit: 64 * MIB, damage: Damage::Refused };
/// PEM files, and the files of container engines. Their comments may be in any encoding.
pub const COMMENTED: Reader = Reader { limit: 16 * MIB, damage: Damage::InComments };
/// Lists of images, Dockerfiles and YAML files. `kubectl get pods -A -o json` prints some 20 kB for each pod.
pub const IMAGE_SOURCE: Reader = Reader { limit: 128 * MIB, damage: Damage::InComments };
/// Logs. GitLab keeps up to 100 MB for a job, which is 200 MB in UTF-16.
pub const LOG: Reader = Reader { limit: 256 * MIB, damage: Damage::Anywhere };

/// Reads one kind of file.
#[derive(Debug, Clone, Copy)]
pub struct Reader {
    /// The size of the largest file, in bytes.
    limit: u64,
    damage: Damage,
}

/// Where a kind of file may have bytes that are not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Damage {
    Refused,
    /// Invalid bytes are replaced, and the file's parser refuses them where they matter. A binary file is refused.
    InComments,
    /// Invalid bytes are replaced, even among binary data.
    Anywhere,
}

/// Why a file is refused. The messages follow the file's name, and quote none of its content.
#[derive(Debug, thiserror::Error)]
enum TextError {
    #[error("it is larger than the limit of {} KiB; check that it is the right file", .0 / KIB)]
    LargerThanKibibytes(u64),
    #[error("it is larger than the limit of {} MiB; check that it is the right file, or pass a part of it", .0 / MIB)]
    LargerThanMebibytes(u64),
    #[error("it is a binary file, or UTF-16 without a byte order mark; save it as UTF-8 text")]
    Binary,
    #[error("its line {line} is not valid {encoding}; save it as UTF-8 text")]
    Invalid { line: usize, encoding: &'static str },
}

impl From<TextError> for io::Error {
    fn from(error: TextError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

impl Reader {
    pub fn open(self, path: impl AsRef<Path>) -> io::Result<String> {
        self.read(File::open(path)?)
    }

    /// Like [`Self::open`], but `-` means standard input.
    pub fn open_argument(self, path: &Path) -> io::Result<String> {
        if path == Path::new("-") { self.read(io::stdin()) } else { self.open(path) }
    }

    /// # Errors
    /// Those of `source`, or [`io::ErrorKind::InvalidData`] if the content is too large or is not text.
    pub fn read(self, source: impl Read) -> io::Result<String> {
        let mut bytes = Vec::new();
        let mut source = source.take(self.limit);
        source.read_to_end(&mut bytes)?;
        if source.limit() == 0 && io::copy(&mut source.into_inner().take(1), &mut io::sink())? > 0 {
            return Err(self.too_large().into());
        }
        self.decode(&bytes)
    }

    fn decode(self, bytes: &[u8]) -> io::Result<String> {
        let (text, encoding, has_invalid_bytes) = encoding_rs::UTF_8.decode(bytes);
        if self.damage != Damage::Anywhere && text.contains('\0') {
            return Err(TextError::Binary.into());
        }
        if self.damage == Damage::Refused && has_invalid_bytes {
            let line = text.lines().take_while(|line| !line.contains(char::REPLACEMENT_CHARACTER)).count() + 1;
            return Err(TextError::Invalid { line, encoding: encoding.name() }.into());
        }

        // Files that were joined with `cat` have further byte order marks.
        Ok(text.replace('\u{feff}', ""))
    }

    fn too_large(self) -> TextError {
        if self.limit < MIB {
            TextError::LargerThanKibibytes(self.limit)
        } else {
            TextError::LargerThanMebibytes(self.limit)
        }
    }
}

/// Reads a secret, without the white space around it.
pub fn secret(source: impl Read) -> io::Result<Secret> {
    let text = Zeroizing::new(SECRET.read(source)?);
    Ok(Secret::trimmed(&text))
}

/// Reads the [`secret`] in a file.
pub fn secret_in(path: impl AsRef<Path>) -> io::Result<Secret> {
    secret(File::open(path)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_the_same_in_every_encoding() {
        let marked = "\u{feff}pä ss\r\n\r\n";
        for bytes in [
            "pä ss".into(),
            "\n pä ss \n".into(),
            marked.into(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ] {
            assert_eq!(secret(&bytes[..]).unwrap().expose(), "pä ss", "{bytes:?}");
        }
    }

    #[test]
    fn invalid_bytes_are_replaced_only_where_they_may_be_harmless() {
        let latin = &b"a\n# caf\xe9\n"[..];
        let binary = &b"a\0b\0"[..];

        assert!(secret(latin).unwrap_err().to_string().starts_with("its line 2 is not valid UTF-8"));
        assert!(secret(&b"\xff\xfea\0b"[..]).unwrap_err().to_string().contains("not valid UTF-16LE"));
        assert_eq!(COMMENTED.read(latin).unwrap(), "a\n# caf\u{fffd}\n");
        assert!(COMMENTED.read(binary).unwrap_err().to_string().contains("UTF-16 without a byte order mark"));
        assert_eq!(LOG.read(binary).unwrap(), "a\0b\0");
    }

    #[test]
    fn input_beyond_the_limit_is_refused_and_not_cut() {
        let endless = || io::repeat(b'a');

        assert_eq!(secret(endless().take(64 * KIB)).unwrap().expose().len(), 64 * 1024);
        assert!(secret(endless().take(64 * KIB + 1)).unwrap_err().to_string().contains("limit of 64 KiB"));
        assert!(SETTINGS.read(endless()).unwrap_err().to_string().contains("limit of 16 MiB"));
    }
}
