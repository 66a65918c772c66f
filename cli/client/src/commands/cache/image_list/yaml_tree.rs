//! YAML with its aliases and merge keys resolved. An alias shares the node of its anchor, so nested aliases cannot fill the memory.

use std::collections::HashMap;
use std::rc::Rc;

use saphyr_parser::{Event, Parser, ScanError};

const DEPTH_MAX: usize = 200;

#[derive(Default)]
pub(super) struct Node {
    /// Empty unless it is a scalar other than null.
    pub(super) text: String,
    /// The entries of a mapping, or with empty keys the items of a sequence.
    pub(super) entries: Vec<(String, Rc<Node>)>,
}

impl Node {
    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        self.entries.iter().find(|(name, _)| name == key).map(|(_, value)| &**value)
    }

    fn mapping(keys_and_values: &[Rc<Self>]) -> Self {
        let entries = keys_and_values.chunks_exact(2).map(|pair| (pair[0].text.clone(), Rc::clone(&pair[1])));
        let (merged, entries): (Vec<_>, _) = entries.partition(|(key, _)| key == "<<");
        let mut node = Self { entries, ..Self::default() };
        for entry in merged.iter().flat_map(|(_, value)| &value.entries) {
            let of_list = entry.0.is_empty().then_some(&entry.1.entries[..]);
            for entry in of_list.unwrap_or(std::slice::from_ref(entry)) {
                if node.get(&entry.0).is_none() {
                    node.entries.push(entry.clone());
                }
            }
        }
        node
    }
}

/// Splits a stream of YAML documents, so that an error in one does not hide the later ones.
pub(super) fn documents(text: &str) -> Vec<&str> {
    let is_marker = |at: &usize| text[at + "\n---".len()..].chars().next().is_none_or(char::is_whitespace);
    let mut bounds = vec![0];
    bounds.extend(text.match_indices("\n---").map(|(at, _)| at).filter(is_marker).map(|at| at + 1));
    bounds.push(text.len());
    bounds.windows(2).map(|bounds| &text[bounds[0]..bounds[1]]).collect()
}

/// Parses one document. Tags, such as `!reset` of compose, are ignored; a `!reference` of GitLab is empty.
pub(super) fn parse(document: &str) -> Result<Rc<Node>, ScanError> {
    let mut anchors: HashMap<usize, Rc<Node>> = HashMap::new();
    // The anchor, whether it is a reference, and the children of each collection that has not ended.
    let mut open: Vec<(usize, bool, Vec<Rc<Node>>)> = Vec::new();
    let mut root = Rc::default();
    for event in Parser::new_from_str(document) {
        let (event, span) = event?;
        let (anchor, node) = match event {
            _ if open.len() > DEPTH_MAX => return Err(ScanError::new_str(span.start, "it is nested too deeply")),
            Event::MappingStart(anchor, tag) | Event::SequenceStart(anchor, tag) => {
                open.push((anchor, tag.is_some_and(|tag| tag.suffix == "reference"), Vec::new()));
                continue;
            }
            Event::MappingEnd | Event::SequenceEnd => {
                let (anchor, is_reference, children) = open.pop().unwrap_or_default();
                let items = children.iter().filter(|_| !is_reference).map(|item| (String::new(), Rc::clone(item)));
                let sequence = || Node { entries: items.collect(), ..Node::default() };
                (anchor, Rc::new(if event == Event::MappingEnd { Node::mapping(&children) } else { sequence() }))
            }
            Event::Scalar(text, _, anchor, _) => {
                let text = if matches!(&*text, "~" | "null") { "" } else { text.trim() };
                (anchor, Rc::new(Node { text: text.to_owned(), ..Node::default() }))
            }
            Event::Alias(anchor) => (anchor, anchors.get(&anchor).cloned().unwrap_or_default()),
            _ => continue,
        };
        anchors.insert(anchor, Rc::clone(&node));
        match open.last_mut() {
            Some((.., children)) => children.push(node),
            None => root = node,
        }
    }
    Ok(root)
}
