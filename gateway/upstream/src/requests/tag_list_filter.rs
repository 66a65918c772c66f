//! Removes the unused parts of a tag list while it arrives.
//!
//! Google's registries do not paginate, and add an object that describes every manifest of the repository. It takes
//! about 260 bytes per manifest, which is many times more than the tags. Dropping it on arrival lets such a list be
//! much larger than the memory for buffered responses.

/// Empties the objects that are nested in a JSON document: `{"a":{"b":1},"c":[2]}` becomes `{"a":{},"c":[2]}`. The
/// removed text is not validated.
#[derive(Default)]
pub(super) struct TagListFilter {
    /// The number of open objects.
    depth: usize,
    position: Position,
}

#[derive(Default, Clone, Copy)]
enum Position {
    #[default]
    OutsideStrings,
    InString,
    AfterBackslash,
}

impl TagListFilter {
    /// Returns the bytes to keep from the next chunk of the document.
    pub(super) fn apply(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut kept = Vec::new();
        for &byte in chunk {
            let depth_before = self.depth;
            match (self.position, byte) {
                (Position::OutsideStrings, b'{') => self.depth += 1,
                (Position::OutsideStrings, b'}') => self.depth = self.depth.saturating_sub(1),
                (Position::OutsideStrings, b'"') | (Position::AfterBackslash, _) => self.position = Position::InString,
                (Position::InString, b'"') => self.position = Position::OutsideStrings,
                (Position::InString, b'\\') => self.position = Position::AfterBackslash,
                _ => {}
            }

            if depth_before <= 1 || self.depth <= 1 {
                kept.push(byte);
            }
        }
        kept
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    proptest! {
        #[test]
        fn only_nested_objects_are_emptied(text in r#"[{}"\\a\[\]]{0,8}"#, chunk_size in 1..20_usize) {
            let list = json!({ "a": { &text: { "tag": [text], "b": {} } }, "name": text, "tags": [text, "1"] });

            let mut filter = TagListFilter::default();
            let kept: Vec<u8> = list.to_string().as_bytes().chunks(chunk_size).flat_map(|chunk| filter.apply(chunk)).collect();

            let expected = json!({ "a": {}, "name": text, "tags": [text, "1"] });
            prop_assert_eq!(serde_json::from_slice::<Value>(&kept).ok(), Some(expected));
        }
    }
}
