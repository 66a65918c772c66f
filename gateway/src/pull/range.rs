//! Parses `Range` (RFC 9110 §14): the parts of a body that a client requests.

use std::ops::Range;

use http::header::{IF_RANGE, RANGE};
use http::{HeaderMap, HeaderValue};

/// The part of a body that a `Range` header selects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selection {
    /// The whole body: there is no header, or its unit is not bytes.
    Whole,
    Part(Range<u64>),
    /// Several parts that do not overlap. Up to `UNORDERED_PARTS_MAX` parts keep the order of the request; more are
    /// sorted.
    Parts(Vec<Range<u64>>),
}

/// The maximum number of ranges in one request. Podman requests up to this many at once from a zstd:chunked layer.
pub const PARTS_MAX: usize = 1024;
/// If a request has more ranges than this, they are sent in ascending order, as RFC 9110 §15.3.7.2 allows. Jumping back
/// and forth would read the same parts of the blob many times.
const UNORDERED_PARTS_MAX: usize = 16;

/// The ranges are malformed, too many, overlap, or lie outside the body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unsatisfiable;

/// Returns the request's `Range` header, if it applies. It does not apply if `If-Range` differs from `etag`: the
/// client's partial copy is then of other content, so it needs the whole body (RFC 9110 §13.1.5).
pub(super) fn requested<'a>(headers: &'a HeaderMap, etag: &HeaderValue) -> Option<&'a str> {
    let value = headers.get(RANGE)?;
    if headers.get(IF_RANGE).is_some_and(|validator| validator != etag) {
        return None;
    }

    Some(value.to_str().unwrap_or("bytes"))
}

/// Parses a `Range` header for a body of `size` bytes. A malformed byte range is an error. If the whole body were sent
/// instead, a client that resumes a download might append it to its partial copy.
pub fn select(value: Option<&str>, size: u64) -> Result<Selection, Unsatisfiable> {
    let Some(value) = value else { return Ok(Selection::Whole) };
    let Some((unit, ranges)) = value.split_once('=') else {
        let is_bytes = value.trim_start().get(..5).is_some_and(|unit| unit.eq_ignore_ascii_case("bytes"));
        return if is_bytes { Err(Unsatisfiable) } else { Ok(Selection::Whole) };
    };
    if !unit.trim().eq_ignore_ascii_case("bytes") {
        return Ok(Selection::Whole);
    }

    let mut parts = Vec::new();
    for (position, range) in ranges.split(',').map(str::trim).enumerate() {
        if position == PARTS_MAX {
            return Err(Unsatisfiable);
        }
        // Empty elements of a list are ignored (RFC 9110 §5.6.1.2).
        if !range.is_empty() {
            parts.extend(parse_range(range, size)?);
        }
    }

    if has_overlap(&parts) {
        return Err(Unsatisfiable);
    }
    if parts.len() > UNORDERED_PARTS_MAX {
        parts.sort_unstable_by_key(|part| part.start);
    }

    match parts.len() {
        0 => Err(Unsatisfiable),
        1 => Ok(Selection::Part(parts.remove(0))),
        _ => Ok(Selection::Parts(parts)),
    }
}

/// Parses one range of the header to a half-open range. `None` if it lies outside the body.
fn parse_range(text: &str, size: u64) -> Result<Option<Range<u64>>, Unsatisfiable> {
    let (first, last) = text.split_once('-').ok_or(Unsatisfiable)?;
    let range = match (number(first)?, number(last)?) {
        (None, None) => return Err(Unsatisfiable),
        (None, Some(length)) => size.saturating_sub(length)..size,
        (Some(first), Some(last)) if last < first => return Err(Unsatisfiable),
        (Some(first), Some(last)) => first..last.saturating_add(1).min(size),
        (Some(first), None) => first..size,
    };
    Ok((!range.is_empty()).then_some(range))
}

fn has_overlap(parts: &[Range<u64>]) -> bool {
    let mut sorted: Vec<&Range<u64>> = parts.iter().collect();
    sorted.sort_unstable_by_key(|part| part.start);
    sorted.windows(2).any(|pair| pair[0].end > pair[1].start)
}

fn number(text: &str) -> Result<Option<u64>, Unsatisfiable> {
    if text.is_empty() {
        return Ok(None);
    }
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(Unsatisfiable);
    }

    // A number that overflows `u64` is treated as `u64::MAX`, which is beyond the end of every body. As the end of a
    // range it means "to the end". As the start of a range it selects nothing.
    Ok(Some(text.parse().unwrap_or(u64::MAX)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn ranges_of_a_body_of_ten_bytes() {
        use Selection::{Part, Parts, Whole};

        for (value, expected) in [
            ("bytes=0-", Ok(Part(0..10))),
            ("bytes=3-5", Ok(Part(3..6))),
            ("Bytes = 3-5", Ok(Part(3..6))),
            ("bytes=9-9", Ok(Part(9..10))),
            ("bytes=5-99999", Ok(Part(5..10))),
            ("bytes=-4", Ok(Part(6..10))),
            ("bytes=-40", Ok(Part(0..10))),
            ("bytes=0-1,3-4", Ok(Parts(vec![0..2, 3..5]))),
            ("bytes=-1, 0-0 ,2-4", Ok(Parts(vec![9..10, 0..1, 2..5]))),
            ("bytes=0-1,2-2", Ok(Parts(vec![0..2, 2..3]))),
            ("bytes=20-30,3-4", Ok(Part(3..5))),
            ("items=0-1", Ok(Whole)),
            ("nonsense", Ok(Whole)),
            ("bytes=0-1,1-2", Err(Unsatisfiable)),
            ("bytes=0-,0-", Err(Unsatisfiable)),
            ("bytes=20-30,40-", Err(Unsatisfiable)),
            ("bytes=0-1,", Ok(Part(0..2))),
            ("bytes=,0-1, ,3-4", Ok(Parts(vec![0..2, 3..5]))),
            ("bytes=,", Err(Unsatisfiable)),
            ("bytes=0-1,x", Err(Unsatisfiable)),
            ("bytes=10-", Err(Unsatisfiable)),
            ("bytes=-0", Err(Unsatisfiable)),
            ("bytes=5-2", Err(Unsatisfiable)),
            ("bytes=-", Err(Unsatisfiable)),
            ("bytes=", Err(Unsatisfiable)),
            ("bytes", Err(Unsatisfiable)),
            ("bytes=a-b", Err(Unsatisfiable)),
            ("bytes=+1-2", Err(Unsatisfiable)),
            ("bytes=99999999999999999999-", Err(Unsatisfiable)),
            ("bytes=2-99999999999999999999", Ok(Part(2..10))),
            ("bytes=-99999999999999999999", Ok(Part(0..10))),
            ("Bytes", Err(Unsatisfiable)),
        ] {
            assert_eq!(select(Some(value), 10), expected, "{value}");
        }

        assert_eq!(select(None, 10), Ok(Whole));
        assert_eq!(select(Some("bytes=-1"), 0), Err(Unsatisfiable));
    }

    #[test]
    fn many_parts_are_sent_in_ascending_order() {
        let select = |count: u64| {
            let ranges: Vec<_> = (0..count).rev().map(|at| format!("{0}-{0}", 2 * at)).collect();
            select(Some(&format!("bytes={}", ranges.join(","))), 10_000)
        };
        let parts = |at: &mut dyn Iterator<Item = u64>| Ok(Selection::Parts(at.map(|at| 2 * at..2 * at + 1).collect()));
        assert_eq!(select(16), parts(&mut (0..16).rev()));
        assert_eq!(select(17), parts(&mut (0..17)));
    }

    #[test]
    fn the_number_of_ranges_is_limited() {
        let parts = |count: usize| (0..count).map(|index| format!("{0}-{0}", 2 * index)).collect::<Vec<_>>().join(",");
        let selected = select(Some(&format!("bytes={}", parts(PARTS_MAX))), u64::MAX);
        assert!(matches!(selected, Ok(Selection::Parts(parts)) if parts.len() == PARTS_MAX));
        assert_eq!(select(Some(&format!("bytes={}", parts(PARTS_MAX + 1))), u64::MAX), Err(Unsatisfiable));
    }

    /// The positions of the selected bytes, found by testing each one.
    fn expected_positions(first: Option<u128>, last: Option<u128>, size: u64) -> Vec<u64> {
        let is_selected = |position: &u64| match (first, last) {
            (Some(first), Some(last)) => (first..=last).contains(&u128::from(*position)),
            (Some(first), None) => u128::from(*position) >= first,
            (None, Some(length)) => u128::from(size - position) <= length,
            (None, None) => false,
        };
        (0..size).filter(is_selected).collect()
    }

    fn position() -> impl Strategy<Value = Option<u128>> {
        proptest::option::of(prop_oneof![8 => 0..60_u128, 1 => any::<u64>().prop_map(u128::from), 1 => any::<u128>()])
    }

    proptest! {
        #[test]
        fn a_range_selects_exactly_its_bytes(first in position(), last in position(), size in 0u64..50) {
            let text = |number: Option<u128>| number.map(|number| number.to_string()).unwrap_or_default();
            let value = format!("bytes={}-{}", text(first), text(last));
            let expected = expected_positions(first, last, size);
            match select(Some(&value), size) {
                Ok(Selection::Part(range)) => prop_assert_eq!(range.collect::<Vec<_>>(), expected, "{}", value),
                Ok(other) => prop_assert!(false, "{} selects one part, not {:?}", value, other),
                Err(Unsatisfiable) => prop_assert!(expected.is_empty(), "{}", value),
            }
        }

        /// A request cannot make the gateway send a byte twice.
        #[test]
        fn no_byte_is_sent_twice(value in "bytes=([0-9]{0,2}-[0-9]{0,2},){0,5}[0-9]{0,2}-[0-9]{0,2}", size in 0u64..100) {
            let parts = match select(Some(&value), size) {
                Ok(Selection::Parts(parts)) => parts,
                Ok(Selection::Part(part)) => vec![part],
                Ok(Selection::Whole) => return Err(TestCaseError::fail(format!("{value} must not select the whole body"))),
                Err(Unsatisfiable) => return Ok(()),
            };
            let mut sent: Vec<u64> = parts.into_iter().flatten().collect();
            let count = sent.len();
            sent.sort_unstable();
            sent.dedup();
            prop_assert_eq!(sent.len(), count);
            prop_assert!(sent.last().is_some_and(|last| *last < size), "{}", value);
        }

        /// A malformed byte range never selects the whole body.
        #[test]
        fn a_malformed_range_never_selects_the_whole_body(ranges in "[0-9a-z+, -]{0,8}", unit in "[bB][yY][tT][eE][sS] ?") {
            prop_assert_ne!(select(Some(&format!("{unit}={ranges}")), 10), Ok(Selection::Whole), "{}={}", unit, ranges);
        }

        #[test]
        fn never_panics(value in "\\PC{0,40}", size: u64) {
            let _ = select(Some(&value), size);
        }
    }
}
