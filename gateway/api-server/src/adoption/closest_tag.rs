//! Given a tag that clients have pulled, chooses the closest tag of a hardened (security-minimised) image. That tag is
//! proposed as a replacement.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use roadstead_proto::image::name::Tag;

/// Maximum number of variants of one version (`3.13-slim`, `3.13-alpine`) that are compared. Catalogues of hardened
/// images have some tens.
const VARIANTS_MAX: usize = 200;
/// Maximum number of newer versions that are searched for a matching variant.
const VERSIONS_MAX: usize = 10;
/// Tag suffixes of images that behave differently from the plain image. A `-dev` tag is proposed only as the
/// replacement of a `-dev` tag, and a `-fips` tag only for a `-fips` tag.
const SPECIAL_VARIANTS: [&str; 2] = ["dev", "fips"];
/// Docker's official images are based on this Linux distribution, unless their tag names another one.
const DEFAULT_DISTRIBUTION: &str = "debian";

/// Returns `pulled` if `listed` has it, and otherwise the most similar listed tag that begins with the same version.
/// `listed` must be sorted.
pub(super) fn closest_tag<'a>(pulled: &Tag, listed: &'a [Tag], is_allowed: impl Fn(&Tag) -> bool) -> Option<&'a Tag> {
    let find = |text: &str| listed.binary_search_by(|tag| tag.as_str().cmp(text)).ok().map(|at| &listed[at]);
    if let Some(same) = find(pulled.as_str()).filter(|tag| is_allowed(tag)) {
        return Some(same);
    }

    let version = pulled.as_str().split('-').next()?;
    if !version.trim_start_matches('v').starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }

    let prefix = format!("{version}-");
    let from_prefix = &listed[listed.partition_point(|tag| tag.as_str() < prefix.as_str())..];
    let variants = from_prefix.iter().take_while(|tag| tag.as_str().starts_with(&prefix)).take(VARIANTS_MAX);
    let is_wanted = |word: &str| !SPECIAL_VARIANTS.contains(&word) || has_word(pulled, word);
    let candidates =
        find(version).into_iter().chain(variants).filter(|tag| words(tag).all(is_wanted) && is_allowed(tag));
    candidates.max_by_key(|tag| similarity(pulled, tag))
}

/// Returns the most similar tag of the next newer version. Versions with as many components as the pulled one are
/// preferred: `3.12` for `3.11`. `listed` must be sorted.
pub(super) fn newer_tag<'a>(pulled: &Tag, listed: &'a [Tag], is_allowed: impl Fn(&Tag) -> bool) -> Option<&'a Tag> {
    let (pulled_version, variant) = split_version(pulled);
    let own = version_numbers(pulled_version)?;
    let mut versions: Vec<&str> = listed.iter().map(|tag| split_version(tag).0).collect();
    versions.dedup();

    let if_newer = |version: &'a str| {
        let numbers = version_numbers(version)?;
        if numbers[..] <= *own.get(..numbers.len())? {
            return None;
        }
        let missing_components = own.len() - numbers.len();
        Some((missing_components, numbers, version))
    };
    let newer: BTreeSet<_> = versions.into_iter().filter_map(if_newer).collect();

    let closest = |version: &str| closest_tag(&format!("{version}{variant}").parse().ok()?, listed, &is_allowed);
    newer.into_iter().take(VERSIONS_MAX).find_map(|(.., version)| closest(version))
}

/// Splits a tag into its version and the rest: `3.13-slim` becomes `3.13` and `-slim`.
fn split_version(tag: &Tag) -> (&str, &str) {
    let text = tag.as_str();
    text.split_at(text.find('-').unwrap_or(text.len()))
}

fn version_numbers(version: &str) -> Option<Vec<u64>> {
    version.trim_start_matches('v').split('.').map(|digits| digits.parse().ok()).collect()
}

/// How similar a candidate is to the pulled tag. Values are compared field by field, and the greater value is the more
/// similar tag.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Similarity {
    /// The number of words, such as `jre` or `dev`, that both the pulled tag and the candidate contain.
    shared_words: usize,
    has_same_distribution: bool,
    foreign_words: Reverse<usize>,
    names_no_distribution: bool,
    has_default_distribution: bool,
    /// The numbers in the candidate's tag. They are compared last, so that a tie goes to the newest release of a
    /// distribution.
    numbers: Vec<u64>,
}

fn similarity(pulled: &Tag, candidate: &Tag) -> Similarity {
    let other_words = || words(candidate).filter(|word| distribution(word).is_none());
    let shared_words = other_words().filter(|word| has_word(pulled, word)).count();
    let base = words(candidate).find_map(distribution);
    let numbers = candidate.as_str().split(|char: char| !char.is_ascii_digit());

    Similarity {
        shared_words,
        has_same_distribution: base.is_some() && base == words(pulled).find_map(distribution),
        foreign_words: Reverse(other_words().count() - shared_words),
        names_no_distribution: base.is_none(),
        has_default_distribution: base == Some(DEFAULT_DISTRIBUTION),
        numbers: numbers.filter_map(|digits| digits.parse().ok()).collect(),
    }
}

/// The parts of a tag after its version.
fn words(tag: &Tag) -> impl Iterator<Item = &str> {
    tag.as_str().split('-').skip(1)
}

fn has_word(tag: &Tag, word: &str) -> bool {
    words(tag).any(|own| own == word)
}

fn distribution(word: &str) -> Option<&'static str> {
    match word.trim_end_matches(|char: char| char.is_ascii_digit() || char == '.') {
        "alpine" => Some("alpine"),
        "debian" | "slim" | "buster" | "bullseye" | "bookworm" | "trixie" | "forky" => Some("debian"),
        "ubuntu" | "focal" | "jammy" | "noble" => Some("ubuntu"),
        "ubi" => Some("ubi"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn closest(pulled: &str, listed: &str, denied: &str) -> Option<String> {
        let mut listed: Vec<Tag> = listed.split_whitespace().map(|tag| tag.parse().unwrap()).collect();
        listed.sort();
        closest_tag(&pulled.parse().unwrap(), &listed, |tag| tag.as_str() != denied).map(Tag::to_string)
    }

    #[test]
    fn the_same_tag_comes_first_then_the_same_version() {
        for (pulled, listed, expected) in [
            ("3.13-slim", "3.13 3.13-slim 3.13-debian13", Some("3.13-slim")),
            ("3.13-slim", "3.13 3.13-alpine3.22 3.13-debian13", Some("3.13-debian13")),
            ("3.13-slim", "3.13 3.13-alpine3.22", Some("3.13")),
            ("3.13-slim", "3.13-alpine3.22", Some("3.13-alpine3.22")),
            ("22-alpine", "22 22-alpine3.9 22-alpine3.22 22-debian13", Some("22-alpine3.22")),
            ("17", "17-alpine3.22 17-debian12 17-debian13 17-debian13-compat", Some("17-debian13")),
            ("21-jre", "21-jdk-debian13 21-jre-debian13 21", Some("21-jre-debian13")),
            ("v1.2-alpine", "v1.2", Some("v1.2")),
            ("1.25", "1.25-dev 1.25-debian13-fips", None),
            ("1.25-dev", "1.25-debian13 1.25-debian13-dev 1.25-debian13-fips-dev", Some("1.25-debian13-dev")),
            ("3.1", "3 3.13 3.1.2 3.13-debian13", None),
            ("latest", "latest 3.13", Some("latest")),
            ("latest", "latest-debian13 3.13", None),
            ("3.13", "", None),
        ] {
            assert_eq!(closest(pulled, listed, "").as_deref(), expected, "{pulled} in {listed}");
        }
    }

    #[test]
    fn an_old_version_is_replaced_by_the_next_newer_one() {
        for (pulled, listed, expected) in [
            ("3.9", "3 3.8 3.12 3.13 4", Some("3.12")),
            ("3.11-alpine", "3.12-dev 3.13 3.13-alpine3.22", Some("3.13-alpine3.22")),
            ("3.11.4", "3.11 3.11.9 3.13", Some("3.11.9")),
            ("18.20", "22 24", Some("22")),
            ("3.14", "3 3.13 latest", None),
            ("latest", "3.13", None),
        ] {
            let mut listed: Vec<Tag> = listed.split_whitespace().map(|tag| tag.parse().unwrap()).collect();
            listed.sort();
            assert_eq!(newer_tag(&pulled.parse().unwrap(), &listed, |_| true).map(Tag::as_str), expected, "{pulled}");
        }
    }

    #[test]
    fn a_denied_tag_is_not_chosen() {
        assert_eq!(closest("3.13", "3.13 3.13-debian13", "3.13").as_deref(), Some("3.13-debian13"));
        assert_eq!(closest("3.13-slim", "3.13", "3.13"), None);
    }
}
