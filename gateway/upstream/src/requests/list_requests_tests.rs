//! Tests of valid and invalid lists.

use proptest::prelude::*;

use super::*;

fn tags(body: &str) -> Option<Vec<String>> {
    Some(read_tags(body.as_bytes(), 0).ok()?.iter().map(Tag::to_string).collect())
}

#[test]
fn tags_of_a_page_are_parsed() {
    let some = |tags: &[&str]| Some(tags.iter().map(|tag| (*tag).to_owned()).collect::<Vec<_>>());
    for (body, expected) in [
        (r#"{"name":"a","tags":["1","b"]}"#, some(&["1", "b"])),
        (r#"{"tags":["\u0031","a b","../x","","1"]}"#, some(&["1", "1"])),
        (r#"{"name":"a","tags":null}"#, some(&[])),
        (r#"{"name":"a"}"#, some(&[])),
        (r#"{"tags":[7]}"#, None),
        (r#"{"tags":"1"}"#, None),
        ("<html>", None),
        ("", None),
    ] {
        assert_eq!(tags(body), expected, "{body}");
    }
}

#[test]
fn the_number_of_tags_and_pages_is_limited() {
    let body = |count: usize| format!(r#"{{"tags":["" {}]}}"#, r#","""#.repeat(count - 1));
    assert!(read_tags(body(TAGS_MAX).as_bytes(), 0).is_ok_and(|tags| tags.is_empty()));
    assert!(read_tags(body(TAGS_MAX + 1).as_bytes(), 0).is_err());
    assert!(read_tags(body(2).as_bytes(), TAGS_MAX - 1).is_err());
    // A repeated page means that the list is a loop.
    let mut visited = VisitedPages::default();
    for page in 0..LISTING_PAGES_MAX - 1 {
        assert!(visited.visit(page.to_string()).is_ok(), "{page}");
    }
    assert!(visited.visit("3".to_owned()).is_err());
    assert!(visited.visit("one more".to_owned()).is_err());
}

#[test]
fn the_dropped_parts_of_a_list_are_limited_too() {
    let mut unfiltered_bytes = UNFILTERED_TAGS_MAX_BYTES - 20;
    let mut filter = tag_page_filter(&mut unfiltered_bytes);
    assert!(filter(Bytes::from_static(br#"{"manifest":{"a":"#)).is_ok());
    assert!(filter(Bytes::from_static(b"1234")).is_err());
}

proptest! {
    /// The result has the valid tags in their order, and nothing else.
    #[test]
    fn only_valid_tags_are_kept(texts in prop::collection::vec("[a-zA-Z0-9_.-]{0,6}|\\PC{0,4}|[./]{1,3}", 0..9)) {
        let body = serde_json::json!({ "name": "a", "tags": texts }).to_string();
        let expected: Vec<String> = texts.into_iter().filter(|text| text.parse::<Tag>().is_ok()).collect();
        prop_assert_eq!(tags(&body), Some(expected));
    }

    #[test]
    fn damaged_lists_never_panic(at: prop::sample::Index, byte: u8, random in prop::collection::vec(any::<u8>(), 0..60)) {
        let mut body = br#"{"name":"library/alpine","tags":["3.20","latest",null,"\u00e9"]}"#.to_vec();
        let at = at.index(body.len());
        body[at] = byte;
        for body in [body, random] {
            if let Ok(tags) = read_tags(&body, 0) {
                prop_assert!(tags.len() <= 4);
            }
        }
    }
}
