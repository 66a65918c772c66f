//! Random text for tokens, keys and names.

use std::io;

use roadstead_proto::image::digest::encode_hex;

/// Returns `length` random bytes from the operating system, in hexadecimal.
pub(crate) fn hex(length: usize) -> io::Result<String> {
    let mut bytes = vec![0_u8; length];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(encode_hex(&bytes))
}
