//! Finds the few of many [patterns](super::pattern) that can match a text, in one pass over that text.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use aho_corasick::{AhoCorasick, AhoCorasickKind};

/// Knows each pattern by one run of its literal characters, which every matching text contains.
#[derive(Debug)]
pub(crate) struct PatternIndex {
    finder: AhoCorasick,
    /// For each literal of `finder`, the positions of the patterns that are known by it.
    by_literal: Vec<Vec<usize>>,
    /// The positions of the patterns that consist of wildcards.
    without_literal: Vec<usize>,
}

fn literals(pattern: &str) -> impl Iterator<Item = &str> {
    pattern.split('*').filter(|literal| !literal.is_empty())
}

impl PatternIndex {
    pub(crate) fn new<'a>(patterns: impl Iterator<Item = &'a str> + Clone) -> Self {
        let mut uses = BTreeMap::<&str, usize>::new();
        for literal in patterns.clone().flat_map(literals) {
            *uses.entry(literal).or_default() += 1;
        }

        let mut by_literal = BTreeMap::<&str, Vec<usize>>::new();
        let mut without_literal = Vec::new();
        for (position, pattern) in patterns.enumerate() {
            match literals(pattern).min_by_key(|literal| (uses[literal], Reverse(literal.len()))) {
                Some(rarest) => by_literal.entry(rarest).or_default().push(position),
                None => without_literal.push(position),
            }
        }

        let finder = AhoCorasick::builder().kind(Some(AhoCorasickKind::ContiguousNFA)).build(by_literal.keys());
        let finder = finder.expect("a configuration is far smaller than the automaton's limits");
        Self { finder, by_literal: by_literal.into_values().collect(), without_literal }
    }

    /// The positions of the patterns that may match `text`, or a part of it. They are in no order, and may repeat.
    pub(crate) fn candidates(&self, text: &str) -> impl Iterator<Item = usize> {
        let found = self.finder.find_overlapping_iter(text).flat_map(|found| &self.by_literal[found.pattern()]);
        found.chain(&self.without_literal).copied()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::image::pattern::Pattern;

    #[test]
    fn a_text_leads_only_to_the_patterns_that_share_their_rarest_part_with_it() {
        let forms =
            |number| [format!("a.io/team-{number}/**"), format!("a.io/*/app-{number}x"), format!("**/{number}/db")];
        let patterns: Vec<_> = (0..500).flat_map(forms).collect();
        let index = PatternIndex::new(patterns.iter().map(String::as_str));

        let found: Vec<_> = index.candidates("a.io/team-7/app-31x").map(|position| &patterns[position]).collect();
        assert_eq!(found, ["a.io/team-7/**", "a.io/*/app-31x"]);
    }

    proptest! {
        #[test]
        fn no_matching_pattern_is_missed(texts in proptest::collection::vec("[ab/*]{1,6}", 0..12), text in "[ab/]{0,8}") {
            let patterns: Vec<Pattern> = texts.iter().filter_map(|text| text.parse().ok()).collect();
            let found: Vec<_> = PatternIndex::new(patterns.iter().map(Pattern::as_str)).candidates(&text).collect();
            for (position, pattern) in patterns.iter().enumerate() {
                prop_assert!(!pattern.matches(&text) || found.contains(&position), "{} matches {}", pattern, text);
            }
        }
    }
}
