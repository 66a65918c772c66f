//! Reads text in the encodings that Docker and kubectl accept.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

pub(crate) fn open(path: &Path) -> io::Result<String> {
    read(File::open(path)?)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which PowerShell writes. Invalid UTF-8 is replaced instead of
/// rejected, because it may be only in a comment.
pub(crate) fn read(mut source: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    source.read_to_end(&mut bytes)?;

    let utf16 = |unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&bytes.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    match bytes[..] {
        [0xff, 0xfe, ..] => Ok(utf16(u16::from_le_bytes)),
        [0xfe, 0xff, ..] => Ok(utf16(u16::from_be_bytes)),
        _ if bytes.contains(&0) => Err(io::Error::other("it is not a text file")),
        _ => Ok(String::from_utf8_lossy(&bytes).into_owned()),
    }
}
