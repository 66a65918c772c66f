//! Extracts search terms from the error that a client printed: request ids, images, digests, statuses, and failures of
//! the client itself. Decides which records of failed requests match them. A CI log is first reduced to its last failed
//! pull.

use std::fmt;

use super::ci_log::{self, NO_ERROR};
pub use super::mentions::is_request_id;
use super::mentions::{
    failed_digests, images_in, is_guess, marked, name_with_inner_port, request_ids_in, without_inner_port,
};
use super::symptom::{INVALID_NAME, SYMPTOMS, Symptom, has_any, symptoms_in};
use super::{Cause, Story};
use crate::configuration::registry::RegistryId;
use crate::image::digest::Digest;
use crate::image::name::{Reference, split_host};
use crate::image::namespace::Namespace;
use crate::image_reference::{ImageReference, without_command};

/// Most search terms of each kind (request ids, images, digests). If a text has more, the last ones are kept.
const TERMS_MAX: usize = 4;

/// An error message that contains one of these phrases comes from Docker Hub. The `Display` form of the search terms
/// always prints the first phrase, whichever was found.
const DOCKER_HUB_PHRASES: [&str; 2] = ["registry-1.docker.io", "docker.com/increase-rate-limit"];

/// Follows the images in the `Display` form of the search terms if they are only guessed.
const GUESSED: &str = "(guessed)";

/// The terms of a search for failed requests, extracted from text that a user has pasted. Their `Display` form contains
/// only the terms, because the rest of the text may contain secrets.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SearchTerms {
    request_ids: Vec<String>,
    images: Vec<ImageReference>,
    /// Whether the images of an error are bare words that may mean something else, such as the services of Compose.
    is_guessed: bool,
    /// The image with its host, if the text is only a name or a pull command.
    full_name: Option<String>,
    /// The host of the image in an error. It may be that of Roadstead.
    host: Option<Namespace>,
    /// A name that clients refuse, because it has a port in the middle.
    name_with_port: Option<String>,
    digests: Vec<Digest>,
    symptoms: Vec<Symptom>,
    /// Whether the images were taken from a log in which no pull error was recognised.
    has_no_error: bool,
    /// Whether the text is an error from Docker Hub that names no image, except perhaps a guessed one. `docker pull`
    /// prints such an error when its mirror has failed and its fallback to Docker Hub fails too.
    is_from_docker_hub: bool,
}

/// The last distinct items, at most [`TERMS_MAX`].
fn last_distinct<T: PartialEq>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut last: Vec<T> = Vec::new();
    for item in items {
        last.retain(|other| *other != item);
        last.push(item);
        if last.len() > TERMS_MAX {
            last.remove(0);
        }
    }
    last
}

impl SearchTerms {
    /// Extracts the terms from a client's output, a pull command, an image, a digest or a request id.
    pub fn of(text: &str) -> Self {
        let whole = ci_log::cleaned(text);
        let text = whole.trim();
        let word = if text.contains(char::is_whitespace) { None } else { Some(text) };
        let in_command = if text.contains('\n') { None } else { Some(without_command(text)) };

        // A single line that begins with `(` is taken for search terms in their own `Display` form. Any other text may
        // be a CI log, and is first reduced to its last failed pull.
        let is_text_form = text.starts_with('(') && in_command.is_some();
        let reduced = if is_text_form { None } else { ci_log::reduced(text) };
        // A client refuses a name with a port in the middle, so such a name alone stands for that error.
        let is_refused = in_command.and_then(without_inner_port).is_some();
        let text = if is_refused { INVALID_NAME } else { reduced.as_deref().unwrap_or(text) };

        let request_ids = request_ids_in(text).chain(word.filter(|id| is_request_id(id.as_bytes())));
        let digests = text.lines().flat_map(failed_digests).chain(marked(text, "(digest ")).chain(word);
        let named = marked(text, "(image ").chain(in_command).filter(|name| name.parse::<Digest>().is_err());
        let in_lines = text.lines().filter(|line| !line.contains("(image ")).flat_map(images_in);
        let images = last_distinct(in_lines.chain(named.filter_map(|name| name.parse().ok())));
        let are_all_guesses = text.contains(GUESSED) || images.iter().all(|image| is_guess(image, &whole));
        let host = marked(text, "(host ").next().and_then(|host| host.parse().ok());
        let host = host.or_else(|| images.iter().rev().find_map(|image| image.namespace.clone()));

        // Hosts do not select records, because they may be that of Roadstead. They only rank them, or cast doubt on one.
        let without_hosts = images.into_iter().map(|image| ImageReference { namespace: None, ..image });
        let images = most_exact(last_distinct(without_hosts));
        let of_command =
            in_command.and_then(|name| name.parse::<ImageReference>().ok()).filter(|image| image.namespace.is_some());
        let full_name = marked(text, "(name ").next().map(str::to_owned).or(of_command.map(|image| image.name()));

        let terms = Self {
            has_no_error: !images.is_empty() && text.contains(NO_ERROR),
            is_guessed: false,
            is_from_docker_hub: false,
            request_ids: last_distinct(request_ids.map(str::to_owned)),
            images,
            host: if full_name.is_some() { None } else { host },
            full_name,
            name_with_port: if text.contains(INVALID_NAME) {
                name_with_inner_port(&whole).map(str::to_owned)
            } else {
                None
            },
            digests: last_distinct(digests.filter_map(|digest| digest.parse().ok())),
            symptoms: symptoms_in(text),
        };

        let has_error = !terms.symptoms.is_empty() && !terms.shows_no_failure();
        let names_only_images = !terms.images.is_empty() && terms.request_ids.is_empty() && terms.digests.is_empty();
        let is_guessed = has_error && names_only_images && are_all_guesses;
        let names_hub = has_any(&text.to_lowercase(), &DOCKER_HUB_PHRASES);
        let is_from_docker_hub = names_hub && has_error && (is_guessed || !terms.is_specific());
        Self { is_guessed, is_from_docker_hub, ..terms }
    }

    /// The terms without their images, if these are only guessed.
    pub fn without_guess(&self) -> Option<Self> {
        self.is_guessed.then(|| Self { images: Vec::new(), is_guessed: false, ..self.clone() })
    }

    /// Resolves image names such as `team/alpine`, whose first segment selects a virtual registry. `registry_of`
    /// returns the registry for such a segment.
    #[must_use]
    pub fn with_prefixes(mut self, registry_of: impl Fn(&str) -> Option<RegistryId>) -> Self {
        let images = self.images.into_iter().map(|image| image.with_prefix(&registry_of).unwrap_or(image));
        self.images = most_exact(last_distinct(images));
        self
    }

    /// Forgets the host of the image if it is `own`, the address of Roadstead.
    #[must_use]
    pub fn without_host(mut self, own: &str) -> Self {
        self.host.take_if(|host| host.as_str() == own);
        self
    }

    /// The host that the error names, if the recorded request was for an image at another one, and the name has no
    /// prefix that shows the host to be Roadstead's.
    pub fn other_host(&self, story: &Story) -> Option<&Namespace> {
        let host = self.host.as_ref()?;
        let (of_story, _) = split_host(story.name.as_ref()?.as_str())?;
        let is_same = of_story.parse().is_ok_and(|of_story| host.is_same_registry(&of_story));
        let is_through_roadstead = self.images.iter().any(|image| {
            image.registry.is_some()
                || split_host(image.repository.as_str()).is_some_and(|(first, _)| first == of_story)
        });
        (!is_same && !is_through_roadstead && !self.names(story)).then_some(host)
    }

    /// Search terms that match all recorded requests for the repository of `image`, and for its tag if it has one.
    pub fn of_image(image: ImageReference) -> Self {
        Self { images: vec![image], ..Self::default() }
    }

    /// Returns terms for a second search, by image only, in case Roadstead was used as a mirror.
    ///
    /// When a mirror fails, the client falls back to another registry, and prints only that registry's error. So the
    /// kind of error says nothing about Roadstead's failure. Returns `None` if the text rules this case out, for
    /// example by a Roadstead request id.
    pub fn at_mirror(&self) -> Option<Self> {
        let may_be_foreign = self.request_ids.is_empty()
            && !self.shows_no_failure()
            && self.images.iter().all(|image| image.registry.is_none())
            && matches!(self.cause_at_client(), None | Some(Cause::ClientConnection));
        let may_be_mirrored = !self.images.is_empty() || self.is_from_docker_hub;
        if !may_be_foreign || !may_be_mirrored || self.symptoms.is_empty() {
            return None;
        }

        Some(Self { images: self.images.clone(), ..Self::default() })
    }

    /// Whether the text is a log that names images, but has no known error of a pull.
    pub fn has_no_error(&self) -> bool {
        self.has_no_error
    }

    /// Whether the pasted log shows that no pull failed for good: the pulls worked, or the client carried on after each
    /// error.
    pub fn shows_no_failure(&self) -> bool {
        self.symptoms.contains(&Symptom::NoFailure)
    }

    /// Whether the text is an error of Docker Hub that names no image.
    pub fn is_from_docker_hub(&self) -> bool {
        self.is_from_docker_hub && !self.is_guessed
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the searched text names a request, an image or a digest, and not only a kind of error such as an HTTP
    /// status.
    pub fn is_specific(&self) -> bool {
        !self.request_ids.is_empty() || self.names_content()
    }

    fn names_content(&self) -> bool {
        !self.images.is_empty() || !self.digests.is_empty()
    }

    /// The request ids, repositories and digests in the search terms, as plain strings. If there are any, a stored
    /// request record can only match if its raw bytes contain one of them. So other records need not be decoded.
    pub fn words(&self) -> Vec<String> {
        let repositories = self.images.iter().map(|image| image.repository.to_string());
        let digests = self.digests.iter().map(Digest::to_string);
        self.request_ids.iter().cloned().chain(repositories).chain(digests).collect()
    }

    /// The failure of the client's own machine or network, if the text shows one.
    pub fn cause_at_client(&self) -> Option<Cause> {
        // If the text shows several kinds of error, only the first in `symptoms` counts. An HTTP status or a broken
        // download is sorted before a connection error, because it proves that the client could reach the gateway.
        match self.symptoms.first()? {
            Symptom::OfClient(cause) => Some(*cause),
            Symptom::Status(_) | Symptom::BrokenLayer | Symptom::NoFailure => None,
        }
    }

    /// The name to pull instead, if the text has one that is invalid only because of a port in the middle.
    pub fn name_without_port(&self) -> Option<String> {
        without_inner_port(self.name_with_port.as_deref()?)
    }

    /// Whether the search terms contain the id of the request that `story` records.
    pub fn names(&self, story: &Story) -> bool {
        self.request_ids.contains(&story.request_id)
    }

    /// Whether the search terms identify the recorded request by its id, so that all other terms can be ignored.
    ///
    /// An id that equals a searched image name, such as `alpine`, does not count. Clients choose their own request ids,
    /// so one could otherwise take over the searches for that image.
    pub fn singles_out(&self, story: &Story) -> bool {
        self.names(story) && !self.may_be_image(&story.request_id)
    }

    /// Whether the recorded request was for the image at the very host that the search terms name, perhaps after
    /// the address of Roadstead and a prefix.
    pub(super) fn has_host_of(&self, story: &Story) -> bool {
        let (Some(text), Some(name)) = (&self.full_name, &story.name) else { return false };
        text.strip_suffix(name.as_str()).is_some_and(|before| before.is_empty() || before.ends_with('/'))
    }

    fn may_be_image(&self, request_id: &str) -> bool {
        self.images.iter().any(|image| image.repository.as_str() == request_id)
    }

    /// Whether the recorded request certainly belongs to the pull whose output the user has pasted. A matching request
    /// id proves that. A matching image or digest is enough only if the output shows an error, has no request id, and
    /// names no other host. A guessed image is never enough.
    pub fn identify(&self, story: &Story) -> bool {
        let has_error = !self.has_no_error && !self.shows_no_failure();
        let may_be_meant = has_error && !self.is_guessed && self.request_ids.iter().all(|id| self.may_be_image(id));
        self.names(story) || (may_be_meant && self.have_content_of(story) && self.other_host(story).is_none())
    }

    /// Whether the recorded request was for one of the images in the search terms. If the terms have no image, their
    /// digests are compared instead.
    ///
    /// Images are preferred, because an error message often shows the manifest's digest although the failed request was
    /// for a layer.
    fn have_content_of(&self, story: &Story) -> bool {
        if self.images.is_empty() {
            let digest = story.reference.as_ref().and_then(Reference::digest);
            return digest.is_some_and(|digest| self.digests.contains(digest));
        }
        self.images.iter().any(|image| belongs_to_pull_of(image, story))
    }

    fn has_reference_of(&self, story: &Story) -> bool {
        story.operation != "referrers" && self.images.iter().any(|image| image.reference == story.reference)
    }

    /// Whether the text says that a sign-in was refused.
    pub fn is_unauthorized(&self) -> bool {
        self.symptoms.contains(&Symptom::Status(401))
    }

    /// Whether the recorded request was for one of the searched images or digests, and ended with the kind of error
    /// that the pasted text shows.
    pub fn fit(&self, story: &Story) -> bool {
        // Terms with only a request id are compared by id elsewhere, and match nothing here. A different request that
        // merely had the same kind of error would be a guess.
        if !self.names_content() && !self.request_ids.is_empty() {
            return false;
        }
        if is_missing_signature(story) && !self.is_empty() && !self.has_reference_of(story) {
            return false;
        }

        let has = |symptom: &Symptom| match symptom {
            // A recorded status of 0 means that the gateway sent no response. The client may still have seen a 502 to
            // 504, from a load balancer that gave up on the gateway.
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

/// Whether the recorded request got a 404 for a signature or for referrers. Such a 404 is normal: clients look for
/// signatures during a pull, and most images have none.
fn is_missing_signature(story: &Story) -> bool {
    let tag = story.reference.as_ref().and_then(Reference::tag);
    story.status == 404 && (story.operation == "referrers" || tag.is_some_and(|tag| tag.subject().is_some()))
}

/// Drops each image that is a shorter form of another one in the list. Error messages often repeat an image without its
/// registry or its tag.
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

/// Whether the recorded request can belong to a pull of `image`. A request by digest matches any tag of its repository,
/// and a request for a blob matches any tag or digest.
fn belongs_to_pull_of(image: &ImageReference, story: &Story) -> bool {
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

/// Writes the search terms as a text that [`SearchTerms::of`] parses back into the same terms.
impl fmt::Display for SearchTerms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for id in &self.request_ids {
            write!(f, "(request {id}) ")?;
        }
        for image in &self.images {
            write!(f, "(image {image}) ")?;
        }
        if self.is_guessed {
            write!(f, "{GUESSED} ")?;
        }
        if let Some(name) = &self.full_name {
            write!(f, "(name {name}) ")?;
        }
        if let Some(host) = &self.host {
            write!(f, "(host {host}) ")?;
        }
        if let Some(name) = &self.name_with_port {
            write!(f, "(invalid {name}) ")?;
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

        for (symptom, phrases) in &SYMPTOMS {
            if self.symptoms.contains(symptom) {
                write!(f, "{} ", phrases[0])?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "search_terms_tests.rs"]
mod tests;
