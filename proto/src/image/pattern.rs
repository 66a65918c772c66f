//! Wildcard patterns: `*` matches any characters within a segment, `**` any characters at all. Segments are separated
//! by `/`.

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::iter::Sum;
use std::str::FromStr;

use crate::limits;

/// A wildcard pattern for image names, tags, CI project paths or the values of JWT claims.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Pattern {
    text: String,
    tokens: Vec<PatternToken>,
    /// Number of bytes before the first wildcard.
    start: usize,
    specificity: Specificity,
}

/// A text to match against patterns. Reuse it for several patterns.
#[derive(Debug)]
pub struct PatternInput<'a> {
    text: &'a [u8],
    /// 256 bitmaps, one for each byte value, that mark where that byte occurs in the text. They are built on first use,
    /// because most patterns are already ruled out by the characters before their first wildcard.
    positions: OnceCell<Vec<u64>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum PatternToken {
    Byte(u8),
    /// `*`
    Star,
    /// `**`
    DoubleStar,
}

/// Why a text is not a valid pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    #[error("can't be blank")]
    Blank,
    /// The pattern is longer than allowed.
    #[error("is too long (maximum is {0} characters)")]
    Long(usize),
    /// More than two consecutive stars.
    #[error("must not contain more than two consecutive *")]
    Stars,
    /// Contains a character that the matched texts cannot contain, so that it would never match.
    #[error("contains a character that is not allowed")]
    Character,
}

/// How narrow a pattern is: the greater, the narrower. The number of literal characters is compared first, then fewer
/// `**`, then fewer `*`. If pattern A matches only a subset of what pattern B matches, A never ranks below B.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Specificity {
    literal: usize,
    double_stars: Reverse<usize>,
    stars: Reverse<usize>,
}

/// Adds up the specificities of several patterns that must all match. Replacing one of the patterns by a narrower one
/// never lowers the sum.
impl Sum for Specificity {
    fn sum<I: Iterator<Item = Self>>(patterns: I) -> Self {
        let zero = Self { literal: 0, double_stars: Reverse(0), stars: Reverse(0) };
        patterns.fold(zero, |sum, pattern| Self {
            literal: sum.literal + pattern.literal,
            double_stars: Reverse(sum.double_stars.0 + pattern.double_stars.0),
            stars: Reverse(sum.stars.0 + pattern.stars.0),
        })
    }
}

impl Pattern {
    /// The pattern as written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether the pattern has no wildcards, and so matches one text only.
    pub fn is_exact(&self) -> bool {
        self.start == self.tokens.len()
    }

    pub fn specificity(&self) -> Specificity {
        self.specificity
    }

    /// Whether the pattern matches `text`.
    pub fn matches(&self, text: &str) -> bool {
        self.matches_input(&PatternInput::new(text))
    }

    /// Whether the pattern matches a prepared text. Faster than [`Pattern::matches`] if one text is matched against
    /// many patterns.
    pub fn matches_input(&self, input: &PatternInput<'_>) -> bool {
        let start = &self.text.as_bytes()[..self.start];
        let rest = &self.tokens[self.start..];
        if self.is_exact() {
            return input.text == start;
        }

        if rest == [PatternToken::DoubleStar] {
            return input.text.starts_with(start);
        }

        // The matcher keeps one bit for each position in the text. Names and tags have at most 255 bytes, so four
        // `u64`s are enough. For those sizes it gets a fixed array, which fits into registers.
        input.text.starts_with(start)
            && match input.words() {
                1 => input.is_reached(start.len(), rest, [0; 1]),
                2 => input.is_reached(start.len(), rest, [0; 2]),
                4 => input.is_reached(start.len(), rest, [0; 4]),
                words => input.is_reached(start.len(), rest, vec![0; words]),
            }
    }

    /// Parses a pattern of at most `max` characters. Its literal characters have to be `allowed`.
    pub(crate) fn parse(text: &str, max: usize, allowed: impl Fn(char) -> bool) -> Result<Self, PatternError> {
        if text.is_empty() {
            return Err(PatternError::Blank);
        }
        if text.chars().count() > max {
            return Err(PatternError::Long(max));
        }
        if text.contains("***") {
            return Err(PatternError::Stars);
        }
        if !text.chars().all(|char| char == '*' || allowed(char)) {
            return Err(PatternError::Character);
        }

        let mut tokens = Vec::with_capacity(text.len());
        for byte in text.bytes() {
            match (byte, tokens.last_mut()) {
                (b'*', Some(last @ PatternToken::Star)) => *last = PatternToken::DoubleStar,
                (b'*', _) => tokens.push(PatternToken::Star),
                (byte, _) => tokens.push(PatternToken::Byte(byte)),
            }
        }

        let count = |kind: PatternToken| tokens.iter().filter(|token| **token == kind).count();
        let double_stars = count(PatternToken::DoubleStar);
        let stars = count(PatternToken::Star);
        let literal = tokens.len() - double_stars - stars;
        Ok(Self {
            text: text.to_owned(),
            start: tokens.iter().take_while(|token| matches!(token, PatternToken::Byte(_))).count(),
            specificity: Specificity { literal, double_stars: Reverse(double_stars), stars: Reverse(stars) },
            tokens,
        })
    }
}

impl<'a> PatternInput<'a> {
    pub fn new(text: &'a str) -> Self {
        Self { text: text.as_bytes(), positions: OnceCell::new() }
    }

    /// How many `u64`s hold one bit for each position in the text, including its end. A result of 3 is rounded up to 4,
    /// so that the matcher is only compiled for arrays of 1, 2 and 4 words.
    fn words(&self) -> usize {
        match self.text.len() / 64 + 1 {
            3 => 4,
            words => words,
        }
    }

    /// A bitmap of `words` 64-bit words, with a bit set for each position at which the text has `byte`.
    fn positions(&self, byte: u8, words: usize) -> &[u64] {
        let positions = self.positions.get_or_init(|| {
            let mut positions = vec![0; 256 * words];
            for (at, byte) in self.text.iter().enumerate() {
                positions[usize::from(*byte) * words + at / 64] |= 1 << (at % 64);
            }
            positions
        });
        &positions[usize::from(byte) * words..][..words]
    }

    /// Whether the pattern `tokens` matches the text from position `from` to its end. `reached` is a zeroed scratch
    /// bitmap with one bit for each text position.
    ///
    /// A set bit means that the tokens so far match the text up to that position. Each token updates all bits at once,
    /// so it takes only nanoseconds. A backtracking matcher is a hundred times slower on hostile patterns.
    fn is_reached(&self, from: usize, tokens: &[PatternToken], mut reached: impl AsMut<[u64]>) -> bool {
        let reached = reached.as_mut();
        let words = reached.len();
        reached[from / 64] = 1 << (from % 64);

        for token in tokens {
            match token {
                PatternToken::Byte(byte) => match_byte(reached, self.positions(*byte, words)),
                PatternToken::Star => match_star(reached, self.positions(b'/', words)),
                PatternToken::DoubleStar => match_double_star(reached),
            }
            if reached.iter().all(|word| *word == 0) {
                return false;
            }
        }

        let end = self.text.len();
        reached[end / 64] >> (end % 64) & 1 == 1
    }
}

/// Matches one literal byte of a pattern. Both arguments are bitmaps of text positions: `reached` marks where the match
/// so far can end, and `positions` marks where the byte occurs. `reached` becomes their intersection, shifted by one
/// position.
fn match_byte(reached: &mut [u64], positions: &[u64]) {
    let mut carry = 0;
    for (word, positions) in reached.iter_mut().zip(positions) {
        let matching = *word & positions;
        *word = matching << 1 | carry;
        carry = matching >> 63;
    }
}

/// Matches `**`. The bitmap `reached` marks the text positions where the match so far can end. `**` matches any
/// characters, so all bits after the first set bit are set too.
fn match_double_star(reached: &mut [u64]) {
    let mut has_started = false;
    for word in reached {
        let filled = if has_started { u64::MAX } else { *word | word.wrapping_neg() };
        has_started |= *word != 0;
        *word = filled;
    }
}

/// Matches `*`. The bitmap `reached` marks the text positions where the match so far can end. Each set bit is extended
/// up to the next slash in the text.
///
/// One addition does this. In `!slashes`, each path segment is a run of ones. Adding a bit inside a run flips all bits
/// from there to the slash, and the flipped bits are the new positions.
fn match_star(reached: &mut [u64], slashes: &[u64]) {
    let mut carry = false;
    for (word, slashes) in reached.iter_mut().zip(slashes) {
        let others = !slashes;
        let (sum, first) = others.overflowing_add(*word & others);
        let (sum, second) = sum.overflowing_add(u64::from(carry));
        carry = first | second;
        *word |= sum ^ others;
    }
}

/// Accepts any text without control characters, because patterns for JWT claims and project paths need any printable
/// character.
impl FromStr for Pattern {
    type Err = PatternError;

    fn from_str(text: &str) -> Result<Self, PatternError> {
        Self::parse(text, limits::PATTERN_MAX, |char| !char.is_control())
    }
}

display_as_str!(Pattern);
debug_as_str!(Pattern);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn pattern(text: &str) -> Pattern {
        text.parse().unwrap()
    }

    #[test]
    fn one_star_stays_within_a_segment_and_two_do_not() {
        for (text, matching, other) in [
            ("library/python", &["library/python"][..], &["library/python3", "xlibrary/python", "library", ""][..]),
            ("library/*", &["library/a", "library/"], &["library/a/b", "library", "other/a"]),
            ("library/**", &["library/a", "library/a/b"], &["library"]),
            ("**", &["", "a", "a/b/c"], &[]),
            ("*", &["", "a"], &["a/b", "/"]),
            ("*/*", &["a/b", "/"], &["a", "a/b/c"]),
            ("**/python", &["a/python", "a/b/python"], &["python", "a/python/b"]),
            ("a*b*c", &["abc", "axbybzc", "abbcc"], &["ab", "acb", "a/bc"]),
            ("**a*b", &["ab", "x/y/azb", "a/ab"], &["a/b", "ab/c"]),
            ("3.1*", &["3.1", "3.11-slim"], &["3.2", "13.1"]),
            ("project_path:g/*:ref:**", &["project_path:g/p:ref:heads/main"], &["project_path:g/p/q:ref:main"]),
        ] {
            for input in matching {
                assert!(pattern(text).matches(input), "{text} matches {input}");
            }
            for input in other {
                assert!(!pattern(text).matches(input), "{text} does not match {input}");
            }
        }
    }

    #[test]
    fn invalid_patterns_are_rejected() {
        for (text, error) in [
            ("", PatternError::Blank),
            ("a***", PatternError::Stars),
            ("a\nb", PatternError::Character),
            (&"a".repeat(256), PatternError::Long(255)),
        ] {
            assert_eq!(text.parse::<Pattern>(), Err(error), "{text}");
        }
        assert!("ä".repeat(255).parse::<Pattern>().is_ok(), "the limit counts characters, not bytes");
    }

    #[test]
    fn narrower_patterns_have_a_greater_specificity() {
        for ordered in [
            &["**", "*", "a**", "a*", "a", "ab", "a*b*c", "abc*", "abcd"][..],
            &["library/**", "library/*", "library/*-slim", "library/python"],
        ] {
            for pair in ordered.windows(2) {
                assert!(pattern(pair[0]).specificity() < pattern(pair[1]).specificity(), "{pair:?}");
            }
        }
    }

    /// A direct translation of the grammar, without regard to speed.
    fn naive(pattern: &[u8], text: &[u8]) -> bool {
        let wildcard = |rest: &[u8], in_segment: bool| {
            let longest = text.iter().take_while(|byte| !in_segment || **byte != b'/').count();
            (0..=longest).any(|length| naive(rest, &text[length..]))
        };
        match pattern {
            [] => text.is_empty(),
            [b'*', b'*', rest @ ..] => wildcard(rest, false),
            [b'*', rest @ ..] => wildcard(rest, true),
            [byte, rest @ ..] => text.first() == Some(byte) && naive(rest, &text[1..]),
        }
    }

    /// The bitmap has words of 64 bits: no position may get lost at a word boundary.
    #[test]
    fn the_length_of_a_text_does_not_change_the_result() {
        for length in [1, 62, 63, 64, 65, 127, 128, 129, 191, 192, 254, 255, 256, 300, 1000] {
            let text = "a".repeat(length);
            for (written, matches) in [("*a", true), ("**a", true), ("a*", true), ("*b", false), ("*a*a*a*b", false)] {
                assert_eq!(pattern(written).matches(&text), matches, "{written} of {length}");
            }
            let slashes = format!("{text}/{text}/b");
            let last = format!("{text}/b");
            assert!(pattern("*/*/b").matches(&slashes) && !pattern("*/b").matches(&slashes), "{length}");
            assert!(pattern("**/b").matches(&slashes) && pattern("*/b").matches(&last), "{length}");
        }
    }

    /// Few distinct letters, so that a backtracking matcher would have to backtrack.
    fn pattern_text() -> impl Strategy<Value = String> {
        proptest::collection::vec(
            prop_oneof![3 => "[ab]", 1 => "/", 2 => Just("*".to_owned()), 1 => Just("**".to_owned())],
            1..9,
        )
        .prop_map(|parts| parts.concat())
        .prop_filter("more than two consecutive stars", |text| !text.contains("***"))
    }

    proptest! {
        #[test]
        fn matching_follows_the_grammar(written in pattern_text(), text in "[ab/]{0,9}") {
            prop_assert_eq!(pattern(&written).matches(&text), naive(written.as_bytes(), text.as_bytes()));
        }

        /// Texts are generated from the pattern, because random texts rarely match.
        #[test]
        fn a_text_generated_from_a_pattern_matches_it(written in pattern_text(), parts in proptest::collection::vec("[ab/]{0,3}", 9)) {
            let mut parts = parts.into_iter();
            let mut text = String::new();
            let mut rest = written.as_str();
            while let Some(char) = rest.chars().next() {
                let part = if char == '*' { parts.next().unwrap_or_default() } else { String::new() };
                if let Some(after) = rest.strip_prefix("**") {
                    text.push_str(&part);
                    rest = after;
                } else if let Some(after) = rest.strip_prefix('*') {
                    text.push_str(&part.replace('/', ""));
                    rest = after;
                } else {
                    text.push(char);
                    rest = &rest[1..];
                }
            }
            prop_assert!(pattern(&written).matches(&text), "{} matches {}", written, text);
        }

        /// Replacing a wildcard by something narrower makes the pattern more specific.
        #[test]
        fn a_narrower_wildcard_is_more_specific(
            (before, after) in ("[ab/*]{0,4}", "[ab/*]{0,4}"),
            wild in "[*]{1,2}",
            by in "[ab]?",
        ) {
            let wide = format!("{before}{wild}{after}");
            let narrow = format!("{before}{}{by}{after}", &wild[1..]);
            if let (Ok(wide), Ok(narrow)) = (wide.parse::<Pattern>(), narrow.parse::<Pattern>()) {
                prop_assert!(wide.specificity() < narrow.specificity(), "{} < {}", wide, narrow);
            }
        }
    }
}
