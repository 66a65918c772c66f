//! Recognises what was typed into a search field.

use roadstead_api::PullersSubject;
use roadstead_proto::image_reference::ImageReference;
use roadstead_proto::limits;

/// The kind of text that was typed into a search field.
#[derive(Debug, PartialEq, Eq)]
pub enum SearchText<'a> {
    /// A single word: part of a name, or a request ID that a client chose itself.
    Word(&'a str),
    /// A digest, the beginning of one, or a request ID. It may follow a name and `@`, as pages print it.
    Digest(&'a str),
    /// The ID of a vulnerability, such as `CVE-2027-1234`.
    Finding(&'a str),
    /// A pull command such as `docker pull alpine`, or an image name that includes a host, a tag or a digest.
    Image(ImageReference),
    /// Free text, such as a name that contains spaces, or an error message that a client printed.
    Prose(&'a str),
}

impl<'a> SearchText<'a> {
    pub fn parse(text: &'a str) -> Self {
        let has_spaces = text.contains(char::is_whitespace);
        match PullersSubject::of(text) {
            _ if has_spaces => {}
            // A complete reference keeps its name, so that a reader can be led to the page of that image.
            PullersSubject::Digest(_) if text.contains('@') && text.parse::<ImageReference>().is_ok() => {}
            PullersSubject::Digest(_) | PullersSubject::ShortDigest(_) | PullersSubject::InvalidDigest => {
                return Self::Digest(text);
            }
            PullersSubject::Finding if text.contains(|c: char| c.is_ascii_digit()) => return Self::Finding(text),
            PullersSubject::Finding | PullersSubject::Image => {}
        }

        let lower = text.to_lowercase();
        let is_error = lower.split_whitespace().any(|word| ["error", "failed"].contains(&word.trim_matches(':')));
        match text.parse::<ImageReference>() {
            Ok(image) if image.repository.as_str() != text && !is_error => Self::Image(image),
            _ if has_spaces || text.len() > limits::REPOSITORY_NAME_MAX => Self::Prose(text),
            _ => Self::Word(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_recognised_by_its_form() {
        let image = |name: &str| SearchText::Image(name.parse().unwrap());
        for text in ["", "library/python", "Audit", "ci-4711", "cafe", "cve-scanner", "python:"] {
            assert_eq!(SearchText::parse(text), SearchText::Word(text));
        }
        for text in ["CVE-2027-1234", "cve-2027-1234", "GHSA-x4jg-mjrx-434g"] {
            assert_eq!(SearchText::parse(text), SearchText::Finding(text));
        }
        for text in ["9a1f4c7e02bd", "sha256:9a1f", "node@9a1f4c7e02bd"] {
            assert_eq!(SearchText::parse(text), SearchText::Digest(text));
        }
        for text in ["audit log", "Error: failed to pull python:3", "manifest unknown (request 00c1f2)"] {
            assert_eq!(SearchText::parse(text), SearchText::Prose(text));
        }
        for (text, name) in [("python:3", "python:3"), ("docker pull python", "python"), ("quay.io/a/b", "quay.io/a/b")]
        {
            assert_eq!(SearchText::parse(text), image(name));
        }
    }
}
