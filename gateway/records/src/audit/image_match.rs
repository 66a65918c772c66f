//! Decides whether a request is for the image that a search names, and by which keys an index finds the request.
//!
//! Both are in one file because they must agree: [`may_match`] holds for the keys of every request that matches.

use std::borrow::Cow;

use roadstead_api::{PullLine, PullersSubject};
use roadstead_proto::image::filter::{FilterHost, ImageFilter};
use roadstead_proto::image::namespace::Namespace;

use super::record::SEVERAL;

/// How many digits of a digest are its key. A collision only makes a search read another block.
const KEY_DIGITS: usize = 8;

/// An image that a request concerns.
struct Subject<'a> {
    /// The full name. It begins with `/` if the request has failed before a host was chosen.
    name: Cow<'a, str>,
    /// The requested tag or digest.
    reference: &'a str,
    /// The digest in the response.
    digest: Option<&'a str>,
}

/// The image of a request and, if a rule has replaced it, the one that the client asked for.
fn subjects(pull: &PullLine) -> impl Iterator<Item = Subject<'_>> {
    let names_host = || pull.image.split_once('/').is_some_and(|(first, _)| Namespace::host(first).is_ok());
    let name = match (&pull.name, &pull.unknown_host) {
        (Some(name), _) => name.into(),
        (None, Some(host)) => format!("{host}/{}", pull.image).into(),
        (None, None) if names_host() => (&pull.image).into(),
        (None, None) => format!("/{}", pull.image).into(),
    };
    let own = Subject { name, reference: &pull.reference, digest: pull.digest.as_deref() };

    let requested = pull.requested.as_deref().map(split_off_suffix).map(|(name, suffix)| Subject {
        name: name.into(),
        reference: suffix.get(1..).unwrap_or_default(),
        digest: None,
    });
    std::iter::once(own).chain(requested)
}

impl<'a> Subject<'a> {
    /// `:tag`, or nothing for a request by digest.
    fn tag_suffix(&self) -> String {
        if self.reference.contains(':') { String::new() } else { format!(":{}", self.reference) }
    }

    fn digests(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        Some(self.reference).filter(|reference| reference.contains(':')).into_iter().chain(self.digest)
    }

    fn matches(&self, image: &ImageFilter) -> bool {
        // A merged record of several tags and digests may include the one that the filter names.
        if self.reference == SEVERAL {
            return matches_name(image, &self.name, &suffix_of(image));
        }
        if matches_name(image, &self.name, &self.tag_suffix()) {
            return true;
        }

        // Beside a digest, a tag is ignored, as container engines do.
        if let Some(digits) = named_digits(image) {
            let has_digest = self.digests().any(|digest| digits_of(digest).starts_with(&digits));
            return has_digest && matches_name(image, &self.name, &suffix_of(image));
        }
        // Otherwise a search for `db` would find every tenth digest.
        mentions_digest(image) && self.digests().any(|digest| matches_name(image, &self.name, &format!("@{digest}")))
    }
}

pub(super) fn matches(image: &ImageFilter, pull: &PullLine) -> bool {
    pull.image == SEVERAL || subjects(pull).any(|subject| image.readings().any(|reading| subject.matches(reading)))
}

fn matches_name(image: &ImageFilter, name: &str, suffix: &str) -> bool {
    match (name.strip_prefix('/'), &image.host) {
        (Some(repository), Some(FilterHost::Upstream(_))) => image.matches(repository, suffix),
        _ => image.matches_full_name(name, suffix),
    }
}

/// The digits at the end of a filter, in lower case, if they are a digest or enough of its start.
fn named_digits(image: &ImageFilter) -> Option<String> {
    let named = image.as_str().rsplit('@').next()?;
    let digits = named.strip_prefix("sha256:").or(named.strip_prefix("sha512:")).unwrap_or(named);
    let is_digest = digits.len() >= PullersSubject::SHORT_DIGITS && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_digest.then(|| digits.to_ascii_lowercase())
}

fn mentions_digest(image: &ImageFilter) -> bool {
    ["@", "sha256:", "sha512:"].iter().any(|part| image.as_str().contains(part))
}

/// The tag and digest as a filter writes them. A name with this suffix matches the filter if the name itself does.
fn suffix_of(image: &ImageFilter) -> Cow<'_, str> {
    let text = image.as_str();
    if !text.contains('@') && named_digits(image).is_some() {
        return format!("@{text}").into();
    }
    text.find([':', '@']).map_or("", |at| &text[at..]).into()
}

/// Splits `host/path:tag` or `host/path@digest` before the `:` or `@`. The colon of a port is skipped.
fn split_off_suffix(image: &str) -> (&str, &str) {
    let path_start = image.find('/').unwrap_or_default();
    let path_length = image[path_start..].find([':', '@']);
    path_length.map_or((image, ""), |length| image.split_at(path_start + length))
}

fn digits_of(digest: &str) -> &str {
    digest.split_once(':').map_or(digest, |(_, digits)| digits)
}

pub(super) fn digest_key(digest: &str) -> String {
    digits_of(digest).chars().take(KEY_DIGITS).collect()
}

/// Whether a request may match a filter whatever its keys are.
pub(super) fn has_no_keys(pull: &PullLine) -> bool {
    pull.image == SEVERAL || pull.reference == SEVERAL
}

pub(super) fn name_keys(pull: &PullLine) -> impl Iterator<Item = String> {
    subjects(pull).map(|subject| format!("{}{}", subject.name, subject.tag_suffix()))
}

pub(super) fn digest_keys(pull: &PullLine) -> impl Iterator<Item = String> {
    subjects(pull).flat_map(|subject| subject.digests()).map(digest_key)
}

/// How an index finds the requests that may match a filter.
#[derive(Debug, Clone, Default)]
pub(super) struct Keys {
    /// A request may match if it has one of these [`digest_keys`].
    pub(super) digests: Vec<String>,
    /// It may also match if [`may_match`] holds for one of these filters and one of its [`name_keys`].
    pub(super) names: Vec<ImageFilter>,
}

impl Keys {
    /// `None` if the keys do not decide, as for a wildcard within a digest.
    pub(super) fn of(image: &ImageFilter) -> Option<Self> {
        let mut keys = Self::default();
        for reading in image.readings() {
            match named_digits(reading) {
                Some(digits) => keys.digests.push(digest_key(&digits)),
                None if mentions_digest(reading) => return None,
                None => {}
            }
            // Digits alone may also be a tag, such as the hash of a commit.
            if !mentions_digest(reading) {
                keys.names.push(reading.clone());
            }
        }
        Some(keys)
    }
}

pub(super) fn may_match(image: &ImageFilter, name_key: &str) -> bool {
    let (name, suffix) = split_off_suffix(name_key);
    matches_name(image, name, suffix)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const DIGEST: &str = "sha256:0123456789abdb00000000000000000000000000000000000000000000000000";

    fn request(name: Option<&str>, image: &str, reference: &str) -> PullLine {
        let line = json!({
            "registry_id": 1, "operation": "manifest", "method": "GET", "image": image, "name": name,
            "reference": reference, "digest": (reference != SEVERAL).then_some(DIGEST), "cache": "hit", "status": 200,
            "bytes": 0, "duration_ms": 0,
        });
        serde_json::from_value(line).unwrap()
    }

    fn filter(text: &str) -> ImageFilter {
        text.parse().unwrap()
    }

    #[test]
    fn a_digest_is_found_by_its_start_and_not_by_a_word_within_it() {
        let by_digest = request(Some("docker.io/team/app"), "team/app", DIGEST);

        for text in [DIGEST, "0123456789AB", "app@sha256:0123456789ab", &format!("app:1@{DIGEST}"), "**@sha256:01*"] {
            assert!(matches(&filter(text), &by_digest), "{text}");
        }
        for text in ["db", "sha", "*/app:0*", "123456789abd", &format!("other@{DIGEST}")] {
            assert!(!matches(&filter(text), &by_digest), "{text}");
        }
    }

    #[test]
    fn a_record_of_several_tags_may_include_any_tag_and_digest_of_its_image() {
        let merged = request(Some("docker.io/team/app"), "team/app", SEVERAL);

        for text in ["app", "app:1", "team/*:1.*", DIGEST, "0123456789ab", &format!("app@{DIGEST}")] {
            assert!(matches(&filter(text), &merged), "{text}");
        }
        for text in ["other", "other:1", &format!("other@{DIGEST}")] {
            assert!(!matches(&filter(text), &merged), "{text}");
        }
    }

    #[test]
    fn a_request_without_a_full_name_belongs_to_the_host_that_it_names() {
        let at_hub = filter("team/app").at_host(Some(FilterHost::Upstream("docker.io".to_owned())));
        let at_quay = filter("team/app").at_host(Some(FilterHost::Other("quay.io".to_owned())));
        let hosts = |pull: &PullLine| [matches(&at_hub, pull), matches(&at_quay, pull)];

        let without_host = request(None, "team/app", "1");
        assert_eq!(hosts(&without_host), [true, false], "it may have been meant for any upstream");
        assert_eq!(hosts(&request(None, "quay.io/team/app", "1")), [false, true]);
        assert_eq!(hosts(&PullLine { unknown_host: Some("quay.io".to_owned()), ..without_host }), [false, true]);
    }
}
