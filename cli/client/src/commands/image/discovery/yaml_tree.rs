//! Parses YAML into a tree in which aliases and merge keys are resolved. An alias shares the node of its anchor, so
//! nested aliases cannot exhaust the memory.
//!
//! The parser has to accept the same files as Compose, kubectl and Helm, including many that the YAML specification
//! forbids. Those tools use go-yaml, a port of libyaml, so this module uses a Rust port of libyaml.

use std::collections::{HashMap, HashSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use libyaml_safer::{EventData, Parser};

/// Maximum nesting depth, including the depth that aliases add. The tree is searched recursively, so this bounds the
/// stack.
const DEPTH_MAX: usize = 200;
/// Maximum number of mapping entries that the merge keys (`<<`) of one file may copy. It bounds the memory use.
const MERGED_MAX: usize = 1_000_000;
/// Character sequences that are replaced before parsing, each with its replacement. Compose, kubectl and Helm accept
/// these sequences, but the libyaml parser used here rejects them. They never occur in an image name, so the
/// replacement does not affect the images that are found.
const ONLY_IN_GO: [(&str, &str); 4] = [("\\'", "/'"), (":,", "_,"), (":]", "_]"), (":}", "_}")];

#[derive(Default)]
pub(super) struct Node {
    /// The text of a scalar. Empty for null, mappings and sequences.
    pub(super) text: String,
    /// The entries of a mapping, or the items of a sequence. The items of a sequence have empty keys.
    pub(super) entries: Vec<(String, Rc<Node>)>,
    depth: usize,
}

impl Node {
    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        self.entries.iter().find(|(name, _)| name == key).map(|(_, value)| &**value)
    }

    /// The text of the scalar at `key`. Empty if the key is missing.
    pub(super) fn text_of(&self, key: &str) -> &str {
        self.get(key).map_or("", |value| &value.text)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.text.is_empty() && self.entries.is_empty()
    }

    fn scalar(text: &str) -> Self {
        let text = if matches!(text, "~" | "null") { "" } else { text.trim() };
        Self { text: text.to_owned(), ..Self::default() }
    }

    fn collection(entries: Vec<(String, Rc<Self>)>) -> Self {
        let depth = entries.iter().map(|(_, value)| value.depth + 1).max().unwrap_or_default();
        Self { text: String::new(), entries, depth }
    }
}

/// Parses each YAML document of a file separately, so that an error in one document does not hide the later ones.
/// Returns the text and the parse result of each document.
pub(super) fn documents(text: &str) -> Vec<(String, Result<Rc<Node>, String>)> {
    let mut reader = Reader::default();
    let parse = |document: String| {
        // libyaml's parser panics at a comma directly after a YAML tag (`!tag,`), so panics are caught.
        let root = catch_unwind(AssertUnwindSafe(|| reader.parse(&document)));
        (document, root.unwrap_or_else(|_| Err("the parser failed".to_owned())))
    };
    split(text).into_iter().map(parse).collect()
}

fn split(text: &str) -> Vec<String> {
    // Like kubectl, this accepts several JSON objects in a row, which is what jq prints. Each becomes a document.
    let objects = serde_json::Deserializer::from_str(text).into_iter::<serde_json::Value>();
    if let Ok(documents) = objects.map(|object| object.map(|object| object.to_string())).collect() {
        return documents;
    }

    let text = ONLY_IN_GO.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
    let mut documents = Vec::new();
    let mut document = String::new();
    for line in text.lines() {
        let marker = line.split([' ', '\t']).next().unwrap_or_default();
        if matches!(marker, "---" | "...") && !document.is_empty() {
            documents.push(std::mem::take(&mut document));
        }

        // libyaml refuses a tab before a comment, and in an empty line.
        let (indent, content) = line.split_at(line.len() - line.trim_start().len());
        let is_blank = indent.contains('\t') && (content.is_empty() || content.starts_with('#'));
        if !is_blank && !matches!(marker, "..." | "%YAML") {
            document.push_str(line);
        }
        document.push('\n');
    }
    documents.push(document);
    documents
}

/// Parser state that lasts for a whole file. As in go-yaml, an anchor stays valid in the later documents of the file.
#[derive(Default)]
struct Reader {
    anchors: HashMap<String, Rc<Node>>,
    merged: usize,
}

impl Reader {
    /// Parses one document. Nodes with the YAML tag `!reset` (compose) or `!reference` (GitLab) become empty. Other
    /// tags are ignored.
    fn parse(&mut self, document: &str) -> Result<Rc<Node>, String> {
        let mut parser = Parser::new();
        parser.set_input(document.as_bytes());

        // A stack of the mappings and sequences that have started but not yet ended, each with its anchor, its YAML tag
        // and its children so far.
        let mut open = Vec::new();
        let mut root = Rc::default();
        for event in parser {
            let (anchor, tag, node) = match event.map_err(|error| error.to_string())?.data {
                EventData::MappingStart { anchor, tag, .. } | EventData::SequenceStart { anchor, tag, .. } => {
                    open.push((anchor, tag, Vec::new()));
                    continue;
                }
                EventData::MappingEnd => {
                    let (anchor, tag, children) = open.pop().unwrap_or_default();
                    (anchor, tag, Rc::new(self.mapping(&children)?))
                }
                EventData::SequenceEnd => {
                    let (anchor, tag, children) = open.pop().unwrap_or_default();
                    let items = children.into_iter().map(|item| (String::new(), item));
                    (anchor, tag, Rc::new(Node::collection(items.collect())))
                }
                EventData::Scalar { anchor, tag, value, .. } => (anchor, tag, Rc::new(Node::scalar(&value))),
                EventData::Alias { anchor } => {
                    let node = self.anchors.get(&anchor).ok_or_else(|| format!("it has no anchor `{anchor}`"))?;
                    (None, None, Rc::clone(node))
                }
                _ => continue,
            };
            if open.len() + node.depth > DEPTH_MAX {
                return Err("it is nested too deeply".to_owned());
            }

            let node = if matches!(tag.as_deref(), Some("!reset" | "!reference")) { Rc::default() } else { node };
            if let Some(anchor) = anchor {
                self.anchors.insert(anchor, Rc::clone(&node));
            }
            match open.last_mut() {
                Some((.., children)) => children.push(node),
                None => root = node,
            }
        }
        Ok(root)
    }

    /// Builds a mapping and resolves its merge keys (`<<`). If a key is written twice, the last value wins. If several
    /// merged mappings have the same key, the first one wins.
    fn mapping(&mut self, keys_and_values: &[Rc<Node>]) -> Result<Node, String> {
        // YAML parses a template placeholder such as `{{ .Values.image }}` as a mapping whose key is a mapping. It is
        // turned back into text.
        if let [key, value] = keys_and_values
            && let [(placeholder, _)] = &key.entries[..]
            && value.is_empty()
        {
            return Ok(Node::scalar(&format!("{{{{ {placeholder} }}}}")));
        }

        let pairs = keys_and_values.chunks_exact(2).map(|pair| (&pair[0].text, &pair[1]));
        let (merged, own): (Vec<_>, Vec<_>) = pairs.partition(|(key, _)| *key == "<<");
        let mut keys = HashSet::new();
        let mut entries: Vec<_> = own.into_iter().rev().filter(|(key, _)| keys.insert(*key)).collect();
        entries.reverse();

        for entry in merged.iter().flat_map(|(_, value)| &value.entries) {
            let (key, item) = entry;
            let copied = if key.is_empty() { &item.entries[..] } else { std::slice::from_ref(entry) };
            self.merged += copied.len().max(1);
            if self.merged > MERGED_MAX {
                return Err("its merge keys copy too many entries".to_owned());
            }
            entries.extend(copied.iter().map(|(key, value)| (key, value)).filter(|(key, _)| keys.insert(*key)));
        }
        Ok(Node::collection(entries.into_iter().map(|(key, value)| (key.clone(), Rc::clone(value))).collect()))
    }
}
