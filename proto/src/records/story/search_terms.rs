//! Extracts search terms from the error that a client printed: request ids, images, digests, statuses, and failures of the client
//! itself. Decides which stories match them. A log is first reduced to its last failed pull.

use std::fmt;

use super::client_log::{self, NO_ERROR};
pub use super::names_in_line::{REQUEST_ID_MAX, is_request_id};
use super::names_in_line::{failed_digests, images_in, marked, request_ids_in};
use super::symptom::{SYMPTOMS, Symptom, has_any, symptoms_in};
use super::{Cause, Story};
use crate::configuration::registry::RegistryId;
use crate::image::digest::Digest;
use crate::image::name::Reference;
use crate::image::reference::{ImageReference, without_command};

/// Most terms of each kind. The last ones are kept.
const TERMS_MAX: usize = 4;

/// What the errors of Docker Hub have. The first phrase stands for all in the text form.
const DOCKER_HUB_PHRASES: [&str; 2] = ["registry-1.docker.io", "docker.com/increase-rate-limit"];

/// The terms of a search for stories. Their text form contains nothing else of the original text, which may have secrets.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SearchTerms {
    request_ids: Vec<String>,
    images: Vec<ImageReference>,
    digests: Vec<Digest>,
    symptoms: Vec<Symptom>,
    /// The images are from a log without any known error of a pull.
    has_no_error: bool,
    /// The error is Docker Hub's and names nothing, as `docker pull` prints it after its mirror has failed.
    is_from_docker_hub: bool,
}

/// The last different items, at most [`TERMS_MAX`].
fn last<T: PartialEq>(items: impl Iterator<Item = T>) -> Vec<T> {
    items.fold(Vec::new(), |mut last, item| {
        last.retain(|other| *other != item);
        last.push(item);
        last.split_off(last.len().saturating_sub(TERMS_MAX))
    })
}

impl SearchTerms {
    /// Reads a client's output, a pull command, an image, a digest or a request id.
    pub fn of(text: &str) -> Self {
        let text = client_log::without_colours(text);
        let text = text.trim();
        let word = Some(text).filter(|text| !text.contains(char::is_whitespace));
        let in_command = Some(without_command(text)).filter(|_| !text.contains('\n'));
        // The text form is reduced already.
        let is_text_form = text.starts_with('(') && in_command.is_some();
        let reduced = if is_text_form { None } else { client_log::reduced(text) };
        let text = reduced.as_deref().unwrap_or(text);
        let request_ids = request_ids_in(text).chain(word.filter(|id| is_request_id(id.as_bytes())));
        let digests = text.lines().flat_map(failed_digests).chain(marked(text, "(digest ")).chain(word);
        let named = marked(text, "(image ").chain(in_command).filter(|name| name.parse::<Digest>().is_err());
        let in_lines = text.lines().filter(|line| !line.contains("(image ")).flat_map(images_in);
        let images = in_lines.chain(named.filter_map(|name| name.parse().ok()));
        // Stories have no host.
        let images = most_exact(last(images.map(|image| ImageReference { namespace: None, ..image })));
        let terms = Self {
            has_no_error: !images.is_empty() && text.contains(NO_ERROR),
            is_from_docker_hub: false,
            request_ids: last(request_ids.map(str::to_owned)),
            images,
            digests: last(digests.filter_map(|digest| digest.parse().ok())),
            symptoms: symptoms_in(text),
        };
        let names_hub = has_any(&text.to_lowercase(), &DOCKER_HUB_PHRASES);
        Self { is_from_docker_hub: names_hub && !terms.is_specific() && !terms.symptoms.is_empty(), ..terms }
    }

    /// Reads the prefixes of registries in the names of the images.
    #[must_use]
    pub fn with_prefixes(mut self, registry_of: impl Fn(&str) -> Option<RegistryId>) -> Self {
        let images = self.images.into_iter().map(|image| image.with_prefix(&registry_of).unwrap_or(image));
        self.images = most_exact(last(images));
        self
    }

    /// Terms that fit all stories of one repository and, if given, tag.
    pub fn of_image(image: ImageReference) -> Self {
        Self { images: vec![image], ..Self::default() }
    }

    /// The images alone, if the error may come from another registry. After a mirror fails, a client goes on to the next registry,
    /// and prints only the error of that one. A request id or a prefix shows that the error is Roadstead's own.
    pub fn at_mirror(&self) -> Option<Self> {
        let may_be_foreign = self.request_ids.is_empty()
            && !self.shows_no_failure()
            && self.images.iter().all(|image| image.registry.is_none())
            && matches!(self.cause_at_client(), None | Some(Cause::ClientConnection));
        (may_be_foreign && (!self.images.is_empty() || self.is_from_docker_hub) && !self.symptoms.is_empty())
            .then(|| Self { images: self.images.clone(), ..Self::default() })
    }

    /// Whether the text is a log that names images, but has no known error of a pull.
    pub fn has_no_error(&self) -> bool {
        self.has_no_error
    }

    /// Whether the text shows that the client went on after each error of a pull, or that its pulls worked.
    pub fn shows_no_failure(&self) -> bool {
        self.symptoms.contains(&Symptom::NoFailure)
    }

    /// Whether the text is an error of Docker Hub that names no image.
    pub fn is_from_docker_hub(&self) -> bool {
        self.is_from_docker_hub
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the text names a request, an image or a digest, and not only a symptom.
    pub fn is_specific(&self) -> bool {
        !self.request_ids.is_empty() || self.names_content()
    }

    fn names_content(&self) -> bool {
        !self.images.is_empty() || !self.digests.is_empty()
    }

    /// If the terms are specific, each story that they name or fit contains one of these words.
    pub fn words(&self) -> Vec<String> {
        let repositories = self.images.iter().map(|image| image.repository.to_string());
        let digests = self.digests.iter().map(Digest::to_string);
        self.request_ids.iter().cloned().chain(repositories).chain(digests).collect()
    }

    /// The failure of the client's own machine or network, if the text shows one.
    pub fn cause_at_client(&self) -> Option<Cause> {
        // The first one: a client that has got an answer or a part of a layer has reached the gateway.
        match self.symptoms.first()? {
            Symptom::OfClient(cause) => Some(*cause),
            Symptom::Status(_) | Symptom::BrokenLayer | Symptom::NoFailure => None,
        }
    }

    /// Whether the text has the request id of a story.
    pub fn names(&self, story: &Story) -> bool {
        self.request_ids.contains(&story.request_id)
    }

    /// Whether the id outweighs all other terms. A single word may be an image, whatever id a client has chosen.
    pub fn singles_out(&self, story: &Story) -> bool {
        self.names(story) && !self.may_be_image(&story.request_id)
    }

    fn may_be_image(&self, request_id: &str) -> bool {
        self.images.iter().any(|image| image.repository.as_str() == request_id)
    }

    /// Whether a story that fits is of the pull that the text is about. It is not, if the text names another request or no error.
    pub fn identify(&self, story: &Story) -> bool {
        let has_error = !self.has_no_error && !self.shows_no_failure();
        let may_be_meant = has_error && self.request_ids.iter().all(|id| self.may_be_image(id));
        self.names(story) || (may_be_meant && self.have_content_of(story))
    }

    /// Digests count only without images: the digest of an image is not that of its layer that failed.
    fn have_content_of(&self, story: &Story) -> bool {
        if self.images.is_empty() {
            return story
                .reference
                .as_ref()
                .and_then(Reference::digest)
                .is_some_and(|digest| self.digests.contains(digest));
        }
        self.images.iter().any(|image| is_of(image, story))
    }

    fn has_reference_of(&self, story: &Story) -> bool {
        story.operation != "referrers" && self.images.iter().any(|image| image.reference == story.reference)
    }

    /// Whether the text says that a sign-in was refused.
    pub fn is_unauthorized(&self) -> bool {
        self.symptoms.contains(&Symptom::Status(401))
    }

    /// Whether a story is of one of the images or digests, and ended as the text says.
    pub fn fit(&self, story: &Story) -> bool {
        // The story of that request is lost, and others with its symptom would be guesses.
        if !self.names_content() && !self.request_ids.is_empty() {
            return false;
        }
        if is_missing_signature(story) && !self.is_empty() && !self.has_reference_of(story) {
            return false;
        }
        let has = |symptom: &Symptom| match symptom {
            // A load balancer that gives up closes its connection, and answers itself.
            Symptom::Status(502..=504) if story.status == 0 => true,
            Symptom::Status(status) => *status == story.status,
            Symptom::BrokenLayer => story.has_failed && story.operation == "blob",
            Symptom::OfClient(_) => false,
            Symptom::NoFailure => !story.has_failed && self.names_content(),
        };
        (!self.names_content() || self.have_content_of(story))
            && (self.symptoms.is_empty() || self.symptoms.iter().any(has))
    }
}

/// Clients look for signatures beside a pull, and most images have none.
fn is_missing_signature(story: &Story) -> bool {
    let tag = story.reference.as_ref().and_then(Reference::tag);
    story.status == 404 && (story.operation == "referrers" || tag.is_some_and(|tag| tag.subject().is_some()))
}

/// Messages repeat an image without its registry or its tag.
fn most_exact(all: Vec<ImageReference>) -> Vec<ImageReference> {
    all.iter().filter(|image| !all.iter().any(|other| other != *image && includes(image, other))).cloned().collect()
}

/// Whether `image` is `other` with some of its parts left out.
fn includes(image: &ImageReference, other: &ImageReference) -> bool {
    let is_short_name = image.reference.is_none() && image.repository.official().as_ref() == Some(&other.repository);
    (image.repository == other.repository || is_short_name)
        && (image.registry.is_none() || image.registry == other.registry)
        && (image.reference.is_none() || image.reference == other.reference)
}

/// A request for a digest may belong to any tag of its repository, and a blob to any image.
fn is_of(image: &ImageReference, story: &Story) -> bool {
    let Some(repository) = story.repository.as_ref().map(|name| name.as_str()) else { return false };
    let named = image.repository.as_str();
    let without_host = named.split_once('/').filter(|(host, _)| host.contains('.')).map(|(_, rest)| rest);
    let is_named = |name| name == repository || repository.strip_prefix("library/") == Some(name);
    let is_repository = is_named(named) || without_host.is_some_and(is_named);
    let is_reference = match (&image.reference, &story.reference) {
        (Some(Reference::Tag(named)), Some(Reference::Tag(tag))) => named == tag,
        (Some(named @ Reference::Digest(_)), Some(requested)) if story.operation == "manifest" => named == requested,
        _ => true,
    };
    is_repository && is_reference && image.registry.is_none_or(|registry| story.registry == Some(registry))
}

/// A text from which [`SearchTerms::of`] reads the same terms.
impl fmt::Display for SearchTerms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for id in &self.request_ids {
            write!(f, "(request {id}) ")?;
        }
        for image in &self.images {
            write!(f, "(image {image}) ")?;
        }
        for digest in &self.digests {
            write!(f, "(digest {digest}) ")?;
        }
        if self.has_no_error {
            write!(f, "{NO_ERROR} ")?;
        }
        if self.is_from_docker_hub {
            write!(f, "{} ", DOCKER_HUB_PHRASES[0])?;
        }
        let mut symptoms = SYMPTOMS.iter().filter(|(symptom, _)| self.symptoms.contains(symptom));
        symptoms.try_for_each(|(_, phrases)| write!(f, "{} ", phrases[0]))
    }
}

#[cfg(test)]
#[path = "search_terms_tests.rs"]
mod tests;
