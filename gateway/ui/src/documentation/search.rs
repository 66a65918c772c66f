//! Searches the manual, section by section.
//!
//! The search needs no sign-in, so its cost must not depend on the query: it looks up a limited number of terms in an
//! index that is built on first use.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::{PREFIX, anchor, markdown_files};

/// Maximum length of a query, in characters. The rest is ignored.
pub const QUERY_MAX: usize = 100;
const TERMS_MAX: usize = 8;
/// Maximum number of indexed words that one term matches as a prefix.
const COMPLETIONS_MAX: usize = 50;
const RESULTS_MAX: usize = 20;

/// The length of an excerpt in words, and how many of them precede the first match.
const EXCERPT_WORDS: usize = 36;
const LEADING_WORDS: usize = 8;

/// What a word adds to the score of a section. In the text, each occurrence adds 1, up to `TEXT_SCORE_MAX`.
const HEADING_SCORE: u32 = 12;
const PAGE_TITLE_SCORE: u32 = 4;
const TEXT_SCORE_MAX: u32 = 6;

/// Words that people type in a question, and that the answer does not have to contain.
const STOP_WORDS: [&str; 14] =
    ["a", "an", "can", "do", "does", "how", "i", "is", "my", "of", "the", "to", "what", "why"];

/// The table of contents and the list of endpoints, which mention almost every term.
const UNINDEXED: [&str; 2] = ["SUMMARY.md", "reference/endpoints.md"];

static INDEX: LazyLock<Index> = LazyLock::new(|| {
    let pages = markdown_files().filter_map(|(path, markdown)| Some((path.to_str()?, markdown)));
    Index::new(pages.filter(|(path, _)| !UNINDEXED.contains(path)))
});

/// The best matches of a query.
#[derive(Default)]
pub struct Results {
    pub hits: Vec<Hit>,
    /// The number of matching sections, including those beyond the limit.
    pub total: usize,
}

/// A section that contains all terms of the query.
pub struct Hit {
    pub link: String,
    pub page: String,
    pub heading: String,
    pub excerpt: Vec<Word>,
}

/// A word of an excerpt, with its punctuation.
pub struct Word {
    pub text: String,
    pub is_match: bool,
}

/// Searches the manual. The first call builds the index, so this belongs on a thread that may block.
pub fn search(query: &str) -> Results {
    INDEX.search(query)
}

/// A heading, and the plain text up to the next heading.
struct Section {
    path: &'static str,
    page: String,
    heading: String,
    text: String,
}

struct Index {
    sections: Vec<Section>,
    /// For each lower-case word, the position and the score of each section that contains it.
    words: BTreeMap<String, Vec<(usize, u32)>>,
}

impl Index {
    /// Indexes pages, which are given as their path and their Markdown.
    fn new(pages: impl Iterator<Item = (&'static str, &'static str)>) -> Self {
        let sections: Vec<Section> = pages.flat_map(|(path, markdown)| split_sections(path, markdown)).collect();

        let mut index = BTreeMap::<String, Vec<(usize, u32)>>::new();
        for (position, section) in sections.iter().enumerate() {
            let mut scores = BTreeMap::<String, u32>::new();
            for word in words(&section.text) {
                let score = scores.entry(word).or_default();
                *score = TEXT_SCORE_MAX.min(*score + 1);
            }
            for (title, score) in [(&section.heading, HEADING_SCORE), (&section.page, PAGE_TITLE_SCORE)] {
                for word in words(title) {
                    *scores.entry(word).or_default() += score;
                }
            }

            for (word, score) in scores {
                index.entry(word).or_default().push((position, score));
            }
        }

        Self { sections, words: index }
    }

    fn search(&self, query: &str) -> Results {
        let terms = terms(query);
        let Some((first, others)) = terms.split_first() else { return Results::default() };

        let mut scores = self.scores(first);
        for term in others {
            let more = self.scores(term);
            scores = scores
                .into_iter()
                .filter_map(|(section, score)| Some((section, score + more.get(&section)?)))
                .collect();
        }

        // Most readers operate Roadstead, so the pages for its developers come last.
        let mut ranked = Vec::from_iter(scores);
        ranked.sort_by_key(|&(section, score)| (self.sections[section].path.starts_with("developers"), Reverse(score)));

        let hits = ranked.iter().take(RESULTS_MAX).map(|&(section, _)| self.sections[section].hit(&terms));
        Results { hits: hits.collect(), total: ranked.len() }
    }

    /// The score of each section that matches `term`, by its position.
    fn scores(&self, term: &str) -> BTreeMap<usize, u32> {
        let candidates = self.words.range(term.to_owned()..).take(COMPLETIONS_MAX);

        let mut scores = BTreeMap::<usize, u32>::new();
        for (_, sections) in candidates.take_while(|(word, _)| is_match(term, word)) {
            for &(section, score) in sections {
                let best = scores.entry(section).or_default();
                *best = score.max(*best);
            }
        }
        scores
    }
}

impl Section {
    fn hit(&self, terms: &[String]) -> Hit {
        let has_term = |text: &str| words(text).any(|word| terms.iter().any(|term| is_match(term, &word)));
        let all: Vec<&str> = self.text.split_whitespace().collect();
        let start = all.iter().copied().position(has_term).unwrap_or(0).saturating_sub(LEADING_WORDS);
        let end = all.len().min(start + EXCERPT_WORDS);

        let mut shown = all[start..end].to_vec();
        if start > 0 {
            shown.insert(0, "…");
        }
        if end < all.len() {
            shown.push("…");
        }

        Hit {
            link: format!("{PREFIX}{}#{}", self.path, anchor(&self.heading)),
            page: self.page.clone(),
            heading: self.heading.clone(),
            excerpt: shown.into_iter().map(|text| Word { text: text.to_owned(), is_match: has_term(text) }).collect(),
        }
    }
}

fn split_sections(path: &'static str, markdown: &str) -> Vec<Section> {
    let mut sections: Vec<Section> = Vec::new();
    let mut is_heading = false;
    for event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
        let text: &str = match &event {
            Event::Start(Tag::Heading { .. }) => {
                sections.push(Section { path, page: String::new(), heading: String::new(), text: String::new() });
                is_heading = true;
                continue;
            }
            Event::End(TagEnd::Heading(_)) => {
                is_heading = false;
                continue;
            }
            Event::Text(text) | Event::Code(text) => text,
            Event::SoftBreak | Event::HardBreak | Event::Start(Tag::Paragraph | Tag::Item | Tag::CodeBlock(_)) => " ",
            Event::End(TagEnd::TableCell | TagEnd::Paragraph) => " ",
            _ => continue,
        };

        if let Some(section) = sections.last_mut() {
            let target = if is_heading { &mut section.heading } else { &mut section.text };
            target.push_str(text);
        }
    }

    let title = sections.first().map(|section| section.heading.clone()).unwrap_or_default();
    for section in &mut sections {
        section.page.clone_from(&title);
    }
    sections
}

fn words(text: &str) -> impl Iterator<Item = String> {
    text.split(|char: char| !char.is_alphanumeric()).filter(|word| !word.is_empty()).map(str::to_lowercase)
}

/// The words of a query without their endings, so that "rotating" also finds "rotate" and "rotation".
fn terms(query: &str) -> Vec<String> {
    let query: String = query.chars().take(QUERY_MAX).collect();
    let significant = words(&query).filter(|word| !STOP_WORDS.contains(&word.as_str()));
    significant.take(TERMS_MAX).map(|word| stem(&word).to_owned()).collect()
}

fn stem(word: &str) -> &str {
    let mut stems = ["ing", "ed", "es", "s", "e"].into_iter().filter_map(|ending| word.strip_suffix(ending));
    stems.find(|stem| stem.len() >= 4).unwrap_or(word)
}

/// A term matches the words that begin with it. A very short term, such as `ci`, only matches itself.
fn is_match(term: &str, word: &str) -> bool {
    if term.len() < 3 { word == term } else { word.starts_with(term) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index() -> Index {
        let tokens = "# Tokens\n\nYou can rotate them in CI.\n\n## Rotate a `token`\n\nBoth secrets work.\n";
        let cache = "# Cache\n\n| Cited | Value |\n|---|---|\n|layers|blobs|\n";
        Index::new([("tokens.md", tokens), ("cache.md", cache)].into_iter())
    }

    #[test]
    fn sections_with_all_terms_are_found_and_headings_rank_first() {
        for (query, expected) in [
            ("How do I rotate a TOKEN?", &["tokens.md#rotate-a-token", "tokens.md#tokens"][..]),
            ("rotating secrets", &["tokens.md#rotate-a-token"]),
            ("ci", &["tokens.md#tokens"]),
            ("blob", &["cache.md#cache"]),
            ("rotate layers", &[]),
            ("** ?", &[]),
        ] {
            let hits = index().search(query).hits;
            let links: Vec<&str> = hits.iter().map(|hit| hit.link.trim_start_matches(PREFIX)).collect();
            assert_eq!(links, expected, "{query}");
        }
    }

    #[test]
    fn an_excerpt_marks_the_matching_words() {
        let hits = index().search("secret").hits;
        let words: Vec<_> = hits[0].excerpt.iter().map(|word| (word.text.as_str(), word.is_match)).collect();
        assert_eq!(words, [("Both", false), ("secrets", true), ("work.", false)]);
    }

    #[test]
    fn long_queries_and_common_words_are_limited() {
        assert_eq!(terms(&"pull ".repeat(100_000)).len(), TERMS_MAX);

        let results = search("pull");
        assert_eq!(results.hits.len(), RESULTS_MAX);
        assert!(results.total > RESULTS_MAX);
    }
}
