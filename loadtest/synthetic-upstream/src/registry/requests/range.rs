//! Parses the `Range` header of a blob request. Does no I/O.

use std::ops::Range;

/// What a `Range` header asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RequestedRange {
    /// The whole blob: there is no header, or it is invalid and therefore ignored.
    Whole,
    /// This range of bytes.
    Part(Range<u64>),
    /// The header lists several ranges. Some real registries reject such a request with 400.
    Multiple,
    /// A range outside the blob.
    Unsatisfiable,
}

pub(super) fn parse(header: Option<&str>, len: u64) -> RequestedRange {
    let Some(spec) = header.and_then(|header| header.strip_prefix("bytes=")) else {
        return RequestedRange::Whole;
    };
    if spec.contains(',') {
        return RequestedRange::Multiple;
    }
    let Some((first, last)) = spec.split_once('-') else {
        return RequestedRange::Whole;
    };

    let range = match (first.parse::<u64>(), last.parse::<u64>()) {
        (Ok(first), Ok(last)) if first <= last => first..last.saturating_add(1).min(len),
        (Ok(first), Err(_)) if last.is_empty() => first..len,
        (Err(_), Ok(count)) if first.is_empty() => len.saturating_sub(count)..len,
        _ => return RequestedRange::Whole,
    };
    if range.is_empty() { RequestedRange::Unsatisfiable } else { RequestedRange::Part(range) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_headers_are_parsed() {
        let table = [
            (None, RequestedRange::Whole),
            (Some("bytes=0-0"), RequestedRange::Part(0..1)),
            (Some("bytes=2-5"), RequestedRange::Part(2..6)),
            (Some("bytes=2-"), RequestedRange::Part(2..10)),
            (Some("bytes=2-99"), RequestedRange::Part(2..10)),
            (Some("bytes=-3"), RequestedRange::Part(7..10)),
            (Some("bytes=-99"), RequestedRange::Part(0..10)),
            (Some("bytes=-0"), RequestedRange::Unsatisfiable),
            (Some("bytes=10-"), RequestedRange::Unsatisfiable),
            (Some("bytes=0-18446744073709551615"), RequestedRange::Part(0..10)),
            (Some("bytes=0-1,4-5"), RequestedRange::Multiple),
            (Some("bytes=5-2"), RequestedRange::Whole),
            (Some("bytes=x-y"), RequestedRange::Whole),
            (Some("lines=0-1"), RequestedRange::Whole),
        ];

        for (header, expected) in table {
            assert_eq!(parse(header, 10), expected, "{header:?}");
        }
    }
}
