//! Computes how a body is split into the parts of a multipart upload. Does no I/O.
//!
//! S3 and GCS accept at most 10,000 parts, and a part is held in memory until it is written. So parts are as small as
//! the size of the body permits. Cloudflare R2 requires parts of equal size, so they are equal where that is possible.
//!
//! | size of the body | parts |
//! |---|---|
//! | up to 78 GiB | 8 MiB |
//! | up to 625 GiB | a 10,000th of the body, at most 64 MiB |
//! | more | 1,000 of 64 MiB, then a 9,000th of the rest: a size that is only claimed must not take more memory |
//! | unknown | 1,000 of 8 MiB, 500 of 16 MiB, 500 of 32 MiB, then 64 MiB: 531 GiB in all |

use std::ops::Range;

/// Size of the smallest parts for a bucket, in bytes. S3 requires 5 MiB, and each part costs a request.
pub const BUCKET_PART_BYTES: u64 = 8 << 20;
/// Most parts of one upload (S3, GCS; Azure takes 50,000).
const PARTS_MAX: u64 = 10_000;

/// The byte range of the upload part that contains byte `at`. `smallest` is the minimum part size, and `size` is the
/// size of the body, if it is known. The range of the last part may extend beyond the body.
pub fn part_at(smallest: u64, size: Option<u64>, at: u64) -> Range<u64> {
    let large = 8 * smallest;
    // `runs` lists the first parts as (number of parts, size of each). `rest` is the size of all later parts.
    let (runs, rest): (&[(u64, u64)], u64) = match size {
        Some(size) if size <= PARTS_MAX * large => (&[], size.div_ceil(PARTS_MAX).max(smallest)),
        Some(size) => (&[(1000, large)], (size - 1000 * large).div_ceil(PARTS_MAX - 1000)),
        None => (&[(1000, smallest), (500, 2 * smallest), (500, 4 * smallest)], large),
    };

    let mut start = 0;
    let mut length = rest;
    for (count, bytes) in runs {
        if at < start + count * bytes {
            length = *bytes;
            break;
        }
        start += count * bytes;
    }

    let start = at - (at - start) % length;
    start..start + length
}

#[cfg(test)]
mod tests {
    use roadstead_proto::limits::{BLOB_MAX_BYTES, UNSIZED_BLOB_MAX_BYTES};

    use super::*;

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    /// The sizes of the parts of `length` bytes.
    fn parts(size: Option<u64>, length: u64) -> Vec<u64> {
        let mut at = 0;
        let mut sizes = Vec::new();
        while at < length {
            let part = part_at(BUCKET_PART_BYTES, size, at);
            assert_eq!((part.start, part_at(BUCKET_PART_BYTES, size, part.end - 1)), (at, part.clone()));
            sizes.push(part.end - part.start);
            at = part.end;
        }
        sizes
    }

    #[test]
    fn every_blob_fits_into_the_parts_of_one_upload() {
        for (size, length, first, last) in [
            (Some(20 * MIB), 20 * MIB, 8, 8),
            (Some(80_000 * MIB), 80_000 * MIB, 8, 8),
            (Some(80_000 * MIB + 1), 80_000 * MIB + 1, 8, 8),
            (Some(200 * GIB), 200 * GIB, 20, 20),
            (Some(625 * GIB), 625 * GIB, 64, 64),
            (Some(625 * GIB + 1), 625 * GIB + 1, 64, 64),
            (Some(BLOB_MAX_BYTES), BLOB_MAX_BYTES, 64, 575),
            (None, 7 * GIB, 8, 8),
            (None, UNSIZED_BLOB_MAX_BYTES, 8, 64),
        ] {
            let parts = parts(size, length);
            assert!(parts.len() as u64 <= PARTS_MAX, "{length}: {} parts", parts.len());
            assert_eq!((parts[0] / MIB, parts[parts.len() - 1] / MIB), (first, last), "{length}");
        }
    }
}
