//! Tests of `Content-Range`.

use proptest::prelude::*;

use super::*;

#[test]
fn content_ranges() {
    assert_eq!(
        (whole_size("bytes 0-0/10"), whole_size("bytes */0"), whole_size("bytes 0-0/*")),
        (Some(10), Some(0), None)
    );
    assert_eq!(parse_content_range("bytes 5-9/10"), Some((5, Some(10))));
    assert_eq!(parse_content_range("bytes 5-9/*"), Some((5, None)));

    for text in [
        "",
        "bytes",
        "bytes */10",
        "items 1-2/3",
        "bytes x-2/3",
        "bytes 1-x/3",
        "bytes +1-2/3",
        "bytes 2-1/3",
        "bytes 1-3/3",
        "bytes 1-2/",
        "bytes 1-2/x",
    ] {
        assert_eq!(parse_content_range(text), None, "{text}");
    }
}

proptest! {
    #[test]
    fn valid_content_ranges_are_parsed(first: u64, length in 1_u64..9, remaining in 0_u64..9, has_size: bool) {
        let Some(size) = first.checked_add(length).and_then(|end| end.checked_add(remaining)) else { return Ok(()) };
        let last = first + length - 1;
        let size_text = if has_size { size.to_string() } else { "*".to_owned() };
        let text = format!("bytes {first}-{last}/{size_text}");
        prop_assert_eq!(parse_content_range(&text), Some((first, has_size.then_some(size))));
        prop_assert_eq!(whole_size(&text), has_size.then_some(size));
    }

    /// Every accepted range is valid.
    #[test]
    fn parsed_ranges_lie_within_the_size(text in "bytes [0-9+]{1,3}-[0-9]{0,3}/([0-9+]{1,3}|\\*)|[bytes 0-9*/-]{0,20}") {
        if let Some((first, size)) = parse_content_range(&text) {
            let last: u64 = text.split(['-', '/']).nth(1).expect("a last byte").parse().expect("a number");
            prop_assert!(first <= last && size.is_none_or(|size| last < size), "{}", text);
            prop_assert!(!text.contains('+'));
        }
    }
}
