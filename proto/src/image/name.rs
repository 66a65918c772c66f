//! Repository names, tags and references (OCI distribution spec, "Pulling manifests").

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use super::digest::{Digest, DigestError};
use crate::limits;

/// A repository name: `[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*(\/…)*`, at most 255 bytes. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RepositoryName(Arc<str>);

/// A tag: `[a-zA-Z0-9_][a-zA-Z0-9._-]{0,127}`. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tag(Arc<str>);

/// The tag or digest after `/manifests/`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Reference {
    /// A name that may move to another manifest.
    Tag(Tag),
    /// A content address.
    Digest(Digest),
}

/// Why a text is not a valid name or reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// Not a repository name of the distribution spec.
    #[error(
        "invalid repository name: expected segments of lower-case letters and digits with single separators (. _ \
             __ -), separated by /, with at most 255 characters"
    )]
    Repository,
    /// Not a tag of the distribution spec.
    #[error("invalid tag: expected letters, digits, _ . - (not . or - first), with at most 128 characters")]
    Tag,
    /// Contains a colon, so it should be a digest, but is not a valid one.
    #[error("invalid digest: {0}")]
    Digest(DigestError),
}

impl RepositoryName {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the name is that of an official image at Docker Hub, where nobody else can publish it.
    pub fn is_official(&self) -> bool {
        self.as_str().starts_with("library/")
    }

    /// Whether the name has no `/`, such as `alpine`.
    pub fn has_one_segment(&self) -> bool {
        !self.0.contains('/')
    }

    /// The name without its first segment. `None` if it has only one.
    pub fn without_first_segment(&self) -> Option<Self> {
        self.0.split_once('/').map(|(_, rest)| Self(rest.into()))
    }

    /// `library/<name>`: the name as an official image of Docker Hub. `None` if the name has more than one segment.
    pub fn official(&self) -> Option<Self> {
        if self.has_one_segment() { format!("library/{self}").parse().ok() } else { None }
    }

    /// Returns the name `<prefix>/<self>`. Fails if that name is too long.
    pub fn with_prefix(&self, prefix: &RepositoryName) -> Result<Self, NameError> {
        format!("{prefix}/{self}").parse()
    }
}

impl FromStr for RepositoryName {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        if text.len() <= limits::REPOSITORY_NAME_MAX && is_repository_name(text) {
            Ok(Self(text.into()))
        } else {
            Err(NameError::Repository)
        }
    }
}

/// Whether the text is components separated by slashes, each `[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*`. It is checked in a
/// single pass, because every pull checks a name.
fn is_repository_name(text: &str) -> bool {
    #[derive(Clone, Copy, PartialEq, Eq)]
    enum Previous {
        Start,
        Word,
        Dot,
        Underscore,
        Underscores,
        Dashes,
    }

    let mut previous = Previous::Start;
    for byte in text.bytes() {
        previous = match (byte, previous) {
            (b'a'..=b'z' | b'0'..=b'9', _) => Previous::Word,
            (b'/', Previous::Word) => Previous::Start,
            (b'.', Previous::Word) => Previous::Dot,
            (b'_', Previous::Word) => Previous::Underscore,
            (b'_', Previous::Underscore) => Previous::Underscores,
            (b'-', Previous::Word | Previous::Dashes) => Previous::Dashes,
            _ => return false,
        };
    }
    previous == Previous::Word
}

/// The suffix of the internal tag `sha256-<hex>.referrers`, under which Roadstead caches a manifest's list of
/// referrers. Upstreams are never asked for that tag.
const REFERRERS: &str = ".referrers";
/// The suffixes of the tags in cosign's older scheme: signatures, attestations and bills of materials.
const COSIGN: [&str; 3] = [".sig", ".att", ".sbom"];

/// A *signature tag* is named after the digest of another manifest, which is called its subject. It is `sha256-<hex>`
/// (the fallback tag for referrers), optionally followed by `.referrers`, `.sig`, `.att` or `.sbom`.
impl Tag {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The tag under which registries without the referrers API keep the referrers of `subject` (distribution
    /// specification, "Referrers Tag Schema").
    pub fn referrers_fallback(subject: &Digest) -> Self {
        Self(format!("{}-{:.64}", subject.algorithm().name(), subject.hex()).into())
    }

    /// The tag under which the referrers of a manifest are cached. `None` if its digest is too long for a tag.
    pub fn referrers(subject: &Digest) -> Option<Self> {
        Self::signatures(subject).next()
    }

    /// All tags under which signatures, attestations or referrers of the manifest `subject` may be cached.
    pub fn signatures(subject: &Digest) -> impl Iterator<Item = Self> + use<> {
        let start = format!("{}-{}", subject.algorithm().name(), subject.hex());
        [REFERRERS, ""].into_iter().chain(COSIGN).filter_map(move |end| format!("{start}{end}").parse().ok())
    }

    /// For a signature tag such as `sha256-<hex>.sig`, the digest of the manifest that it belongs to. `None` for any
    /// other tag.
    pub fn subject(&self) -> Option<Digest> {
        let (hex, end) = self.0.strip_prefix("sha256-")?.split_at_checked(64)?;
        let is_known_suffix = end.is_empty() || end == REFERRERS || COSIGN.contains(&end);
        if is_known_suffix { format!("sha256:{hex}").parse().ok() } else { None }
    }

    pub fn is_referrers(&self) -> bool {
        self.0.ends_with(REFERRERS) && self.subject().is_some()
    }

    /// Whether this is a tag under which a list of referrers is looked up, such as `sha256-<hex>`.
    pub fn lists_referrers(&self) -> bool {
        self.subject().is_some() && !self.is_of_cosign()
    }

    pub fn is_of_cosign(&self) -> bool {
        COSIGN.iter().any(|end| self.0.ends_with(end)) && self.subject().is_some()
    }
}

impl FromStr for Tag {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        let mut bytes = text.bytes();
        let valid = text.len() <= limits::TAG_MAX
            && bytes.next().is_some_and(is_word)
            && bytes.all(|byte| is_word(byte) || byte == b'.' || byte == b'-');
        if valid { Ok(Self(text.into())) } else { Err(NameError::Tag) }
    }
}

impl Reference {
    /// The digest, if the reference is one.
    pub fn digest(&self) -> Option<&Digest> {
        match self {
            Self::Digest(digest) => Some(digest),
            Self::Tag(_) => None,
        }
    }

    /// The tag, if the reference is one.
    pub fn tag(&self) -> Option<&Tag> {
        match self {
            Self::Tag(tag) => Some(tag),
            Self::Digest(_) => None,
        }
    }
}

impl FromStr for Reference {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        if text.contains(':') {
            text.parse().map(Self::Digest).map_err(NameError::Digest)
        } else {
            text.parse().map(Self::Tag)
        }
    }
}

display_as_str!(RepositoryName);
debug_as_str!(RepositoryName);

display_as_str!(Tag);
debug_as_str!(Tag);

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tag(tag) => fmt::Display::fmt(tag, f),
            Self::Digest(digest) => fmt::Display::fmt(digest, f),
        }
    }
}

/// Splits `quay.io:443/app:1` into `quay.io:443/app` and `1`. The name may contain wildcards.
pub fn split_tag(image: &str) -> (&str, Option<&str>) {
    match image.rsplit_once(':') {
        Some((name, tag)) if !tag.contains('/') => (name, Some(tag)),
        _ => (image, None),
    }
}

/// Splits `quay.io/team/app` into `quay.io` and `team/app`. `None` if the name has no host. It may contain wildcards.
pub fn split_host(name: &str) -> Option<(&str, &str)> {
    name.split_once('/').filter(|(host, _)| host.contains(['.', ':']) || *host == "localhost")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn repository_names_follow_the_spec() {
        for name in ["a", "library/alpine", "a/b/c/d/e", "a.b", "a_b", "a__b", "a-b", "a---b", "0/1", "x-y.z_w/q"] {
            assert!(name.parse::<RepositoryName>().is_ok(), "{name}");
        }
        let long = "a".repeat(256);
        for name in
            ["", "/", "a/", "/a", "a//b", "A", "a___b", "a..b", "-a", "a-", "a._b", "a b", "a:b", "ä", "a/../b", &long]
        {
            assert_eq!(name.parse::<RepositoryName>(), Err(NameError::Repository), "{name}");
        }
    }

    #[test]
    fn tags_follow_the_spec() {
        for tag in ["latest", "3.20", "_x", "V1-rc.1", &"a".repeat(128)] {
            assert!(tag.parse::<Tag>().is_ok(), "{tag}");
        }
        for tag in ["", ".a", "-a", "a b", "a/b", "ä", &"a".repeat(129)] {
            assert_eq!(tag.parse::<Tag>(), Err(NameError::Tag), "{tag}");
        }
    }

    #[test]
    fn a_colon_means_a_digest() {
        assert!(matches!("latest".parse(), Ok(Reference::Tag(_))));
        assert!(matches!(Digest::sha256(b"").to_string().parse(), Ok(Reference::Digest(_))));
        assert_eq!("sha256:00".parse::<Reference>(), Err(NameError::Digest(DigestError::Encoded)));
    }

    /// The grammar of the spec, read from left to right: words with one separator between them.
    fn is_name(text: &str) -> bool {
        fn after_word(text: &str) -> Option<&str> {
            let rest = text.trim_start_matches(|c: char| matches!(c, 'a'..='z' | '0'..='9'));
            (rest.len() < text.len()).then_some(rest)
        }
        let Some(mut rest) = after_word(text) else { return false };
        while !rest.is_empty() {
            let dashes = rest.trim_start_matches('-');
            let separated = ["/", ".", "__", "_"].iter().find_map(|separator| rest.strip_prefix(separator));
            let separated = separated.unwrap_or(dashes);
            match after_word(separated) {
                Some(following) if separated.len() < rest.len() => rest = following,
                _ => return false,
            }
        }
        text.len() <= 255
    }

    fn is_tag(text: &str) -> bool {
        let characters: Vec<char> = text.chars().collect();
        (1..=128).contains(&characters.len())
            && !matches!(characters[0], '.' | '-')
            && characters.iter().all(|c| matches!(c, 'a'..='z' | 'A'..='Z' | '0'..='9' | '_' | '.' | '-'))
    }

    /// Valid names, near misses, names at the length limit, and arbitrary texts.
    fn nearly_a_name() -> impl Strategy<Value = String> {
        prop_oneof![
            4 => "[a-z0-9]{1,5}((\\.|_|__|-{1,3})[a-z0-9]{1,5}){0,2}(/[a-z0-9]{1,5}){0,3}",
            4 => "[ab0._/-]{0,12}",
            2 => "[a0]{1,3}[._/A%2f\\\\é\\x00:@ -]{1,3}[a0/]{1,3}",
            1 => (250_usize..260).prop_map(|length| "a/".repeat(length / 2) + &"b".repeat(1 + length % 2)),
            1 => "\\PC{0,40}",
        ]
    }

    proptest! {
        #[test]
        fn a_text_is_a_name_exactly_if_it_follows_the_grammar(text in nearly_a_name()) {
            let parsed = text.parse::<RepositoryName>();
            prop_assert_eq!(parsed.is_ok(), is_name(&text), "{}", text);
            if let Ok(name) = parsed {
                prop_assert_eq!(name.to_string(), text);
            }
        }

        /// A name with a prefix is a valid name, or too long. It never leads to another path.
        #[test]
        fn a_name_with_a_prefix_is_a_name(prefix in nearly_a_name(), text in nearly_a_name()) {
            if let (Ok(prefix), Ok(name)) = (prefix.parse::<RepositoryName>(), text.parse::<RepositoryName>()) {
                let expected = format!("{prefix}/{name}");
                let prefixed = name.with_prefix(&prefix);
                prop_assert_eq!(prefixed.as_ref().map(RepositoryName::as_str).ok(), is_name(&expected).then_some(&*expected));
            }
        }

        #[test]
        fn a_text_is_a_tag_exactly_if_it_follows_the_grammar(
            text in prop_oneof!["[a-zA-Z0-9_][a-zA-Z0-9._-]{0,20}", "[aZ_.:/ é-]{0,8}", "[a.]{126,130}", "\\PC{0,40}"]
        ) {
            prop_assert_eq!(text.parse::<Tag>().is_ok(), is_tag(&text), "{}", text);
            let reference = text.parse::<Reference>();
            prop_assert!(text.contains(':') || reference.is_ok() == is_tag(&text), "{}", text);
            if let Ok(reference) = reference {
                prop_assert_eq!(reference.to_string(), text);
            }
        }
    }
}
