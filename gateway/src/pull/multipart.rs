//! The body of a response with several parts: `multipart/byteranges` (RFC 9110 §14.6).

use std::ops::Range;

use futures::StreamExt as _;
use roadstead_cache::fetch::blob_bytes::BlobBytes;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::media_type::OCTET_STREAM;

/// A multipart boundary may have at most 70 characters (RFC 2046 §5.1.1).
const BOUNDARY_LENGTH: usize = 64;

/// The requested ranges of a blob. The header of each part is formatted only when it is sent, because a client may
/// request a thousand parts and read none.
pub(super) struct Multipart {
    /// Bytes of the whole body.
    pub(super) length: u64,
    /// The value of `Content-Type`, including the boundary.
    pub(super) media_type: String,
    boundary: String,
    size: u64,
    parts: Vec<Range<u64>>,
}

impl Multipart {
    /// Creates the multipart response body for the byte ranges `parts` of a blob of `size` bytes.
    pub(super) fn new(digest: &Digest, size: u64, parts: Vec<Range<u64>>) -> Self {
        // The boundary is taken from the blob's digest. No blob contains its own digest, so the boundary cannot occur
        // in the content.
        let hex = digest.hex();
        let boundary = hex[..hex.len().min(BOUNDARY_LENGTH)].to_owned();
        let media_type = format!("multipart/byteranges; boundary={boundary}");
        let mut body = Self { length: 0, media_type, boundary, size, parts };

        let mut length = body.closing_boundary().len() as u64;
        for (index, part) in body.parts.iter().enumerate() {
            length += body.part_header(index).len() as u64 + part.end - part.start;
        }

        body.length = length;
        body
    }

    fn part_header(&self, index: usize) -> String {
        let line_break = if index == 0 { "" } else { "\r\n" };
        let Self { boundary, size, .. } = self;
        let first = self.parts[index].start;
        let last = self.parts[index].end - 1;
        format!(
            "{line_break}--{boundary}\r\nContent-Type: {OCTET_STREAM}\r\nContent-Range: bytes {first}-{last}/{size}\r\n\r\n"
        )
    }

    fn closing_boundary(&self) -> String {
        format!("\r\n--{}--\r\n", self.boundary)
    }

    /// Interleaves the headers of the parts with their content. `bytes` is the content of all parts, concatenated.
    pub(super) fn body(self, bytes: BlobBytes) -> BlobBytes {
        let next = 0;
        let left = 0;
        let body = futures::stream::try_unfold((self, bytes, next, left), |(body, mut bytes, next, left)| async move {
            if left > 0 {
                let Some(piece) = bytes.next().await.transpose()? else { return Ok(None) };
                let left = left - piece.len() as u64;
                return Ok(Some((piece, (body, bytes, next, left))));
            }

            let (text, left) = match body.parts.get(next) {
                Some(part) => (body.part_header(next), part.end - part.start),
                None if next == body.parts.len() => (body.closing_boundary(), 0),
                None => return Ok(None),
            };
            Ok(Some((text.into(), (body, bytes, next + 1, left))))
        });
        body.boxed()
    }
}
