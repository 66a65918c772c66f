//! Extracts search terms from the error that a client printed: request ids, images, digests, statuses, and failures of the client
//! itself. Decides which stories match them. Of a log with several pulls, only the last one that failed counts.

use std::fmt;

use super::{Cause, Story};
use crate::configuration::prefix::BY_NUMBER;
use crate::configuration::registry::RegistryId;
use crate::image::digest::Digest;
use crate::image::name::Reference;
use crate::image::reference::{ImageReference, without_command};

/// Most terms of each kind. The last ones are kept.
const TERMS_MAX: usize = 4;
/// Longest request id that a gateway accepts from a client.
pub const REQUEST_ID_MAX: usize = 64;

/// How a pull ended, as far as a client shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Symptom {
    Status(u16),
    BrokenLayer,
    /// The gateway has seen no failure.
    OfClient(Cause),
}

/// In lower case. The first phrase of each symptom stands for it in the text form.
const SYMPTOMS: [(Symptom, &[&str]); 11] = [
    (Symptom::OfClient(Cause::ClientDiskFull), &["no space left on device", "disk quota exceeded"]),
    (Symptom::Status(401), &["401 unauthorized", "unauthorized:"]),
    (
        Symptom::Status(403),
        &["403 forbidden", "may not be pulled", "pull access denied for", "access to the resource is denied"],
    ),
    (Symptom::Status(404), &["manifest unknown", "manifest_unknown", ": not found", "404 not found"]),
    (Symptom::Status(429), &["429 too many requests", "toomanyrequests"]),
    (Symptom::Status(502), &["502 bad gateway", "502 (bad gateway)"]),
    (Symptom::Status(503), &["503 service unavailable", "503 (service unavailable)"]),
    (Symptom::Status(504), &["504 gateway timeout", "504 (gateway timeout)", "504 gateway time-out"]),
    (Symptom::BrokenLayer, &["unexpected eof", "retrying in", "connection reset", "failed to copy", "stream error"]),
    (Symptom::OfClient(Cause::ClientPlainHttp), &["http response to https client"]),
    (
        Symptom::OfClient(Cause::ClientConnection),
        &[
            "/v2/: connection refused",
            "connection refused",
            "x509:",
            "dial tcp",
            "while waiting for connection",
            "no such host",
            "no route to host",
            "context deadline exceeded",
            "handshake timeout",
        ],
    ),
];

/// In lower case: what the errors of clients have, and those of other programs rarely.
const CLIENT_PHRASES: [&str; 10] = [
    "error response from daemon",
    "error pulling",
    "failed to solve",
    "error building image",
    "creating build container",
    "unexpected http status",
    "failed to copy:",
    "/v2/",
    "layer",
    "blob",
];

/// What the errors of Docker Hub have. The first phrase stands for all in the text form.
const DOCKER_HUB_PHRASES: [&str; 2] = ["registry-1.docker.io", "docker.com/increase-rate-limit"];

const NO_ERROR: &str = "(no error)";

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

/// Whether a text can be a request id.
pub fn is_request_id(text: &[u8]) -> bool {
    (1..=REQUEST_ID_MAX).contains(&text.len())
        && text.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(byte))
}

/// The words between `opening` and `)`.
fn marked<'a>(text: &'a str, opening: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(opening).skip(1).filter_map(|rest| Some(rest.split_once(')')?.0))
}

/// The image in the URL of a manifest, a blob or a token request.
fn image_in_url(url: &str) -> Option<String> {
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    if let Some((_, scope)) = url::form_urlencoded::parse(query.as_bytes()).find(|(name, _)| name == "scope") {
        return Some(scope.strip_prefix("repository:")?.rsplit_once(':')?.0.to_owned());
    }
    let (_, path) = path.split_once("/v2/")?;
    let (name, reference) = path.rsplit_once("/manifests/").or_else(|| path.rsplit_once("/blobs/"))?;
    Some(if reference.contains(':') { name.to_owned() } else { format!("{name}:{reference}") })
}

/// The images that the words of a line name. `a/b:c` alone is not enough: it may be a file with a line number, or a user with a
/// password.
fn images_in_line(line: &str) -> Vec<String> {
    if let Some((tag, name)) = line.split_once(": Pulling from ") {
        let tag = tag.rsplit(' ').next().filter(|tag| !tag.contains(':'));
        return vec![format!("{}{}", name.trim(), tag.map(|tag| format!(":{tag}")).unwrap_or_default())];
    }
    let is_separator = |char: char| char.is_whitespace() || char.is_control() || "\"'`(),;[]<>\\".contains(char);
    let words = line.split(is_separator).map(|word| word.trim_end_matches([':', '.'])).filter(|word| !word.is_empty());
    let words: Vec<&str> = ["", ""].into_iter().chain(words).collect();
    let image = |words: &[&str]| match *words {
        [_, _, word] if let Some(name) = word.strip_prefix("docker://") => Some(name.to_owned()),
        [_, _, word] if word.contains("://") => image_in_url(word),
        [_, _, word] if has_prefix(word) => Some(word.to_owned()),
        // A step of a build, such as `Step 1/4 : FROM alpine`.
        [step, "FROM", word] if step.contains('/') => Some(word.to_owned()),
        ["FROM", option, word] if option.starts_with("--platform") => Some(word.to_owned()),
        // `COPY --from=IMAGE` in Docker's legacy builder.
        ["flag", "value", word] if line.contains("invalid from flag") => Some(word.to_owned()),
        ["denied", "for", word] if line.contains("pull access denied") => Some(word.to_owned()),
        [_, "image" | "manifest" | "reference", word]
        | ["manifest" | "metadata", "for", word]
        | ["to", "solve", word]
        | ["docker" | "podman", "pull", word] => word.contains([':', '/']).then(|| word.to_owned()),
        _ => None,
    };
    words.windows(3).filter_map(image).collect()
}

/// Whether a word looks like the full name of an image in a virtual registry.
fn has_prefix(word: &str) -> bool {
    let is_full =
        |image: ImageReference| image.namespace.and(image.reference).is_some() && !image.repository.has_one_segment();
    word.contains(BY_NUMBER) || word.parse().is_ok_and(is_full)
}

/// Whether a line in lower case has a phrase of a symptom.
fn shows(line: &str, (symptom, phrases): &(Symptom, &[&str])) -> bool {
    // The log of a job also has the failed connections of other programs.
    let is_of_pull = *symptom != Symptom::OfClient(Cause::ClientConnection) || line.contains("/v2/");
    is_of_pull && phrases.iter().any(|phrase| line.contains(phrase))
}

fn has_symptom(line: &str) -> bool {
    let line = line.to_lowercase();
    SYMPTOMS.iter().any(|symptom| shows(&line, symptom))
}

fn request_ids_in(text: &str) -> impl Iterator<Item = &str> {
    marked(text, "(request ").filter(|id| is_request_id(id.as_bytes()))
}

/// The digests in a line that shows a failure. Other lines list all layers of an image.
fn failed_digests(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split(|char: char| !char.is_ascii_alphanumeric() && char != ':');
    let digests = words.map(|word| word.trim_end_matches(':')).filter(|word| word.parse::<Digest>().is_ok());
    let has_failed = has_symptom(line);
    digests.filter(move |_| has_failed)
}

/// Whether a line that names no image is the error of a client, and not that of another program in the same job.
fn is_from_client(line: &str) -> bool {
    let line = line.trim().to_lowercase();
    line == "unexpected eof" || CLIENT_PHRASES.iter().any(|phrase| line.contains(phrase))
}

/// Whether two names may be one image at two registries.
fn is_same_image(one: &ImageReference, other: &ImageReference) -> bool {
    let name = |image: &ImageReference| image.repository.as_str().rsplit('/').next().map(str::to_owned);
    name(one) == name(other) && one.reference == other.reference
}

/// The last error of a pull in a log. If it names no content, the earlier lines with the image and with a retry are included.
fn last_failed_pull(text: &str) -> Option<String> {
    let mut failed = None;
    let [mut pulling, mut retrying] = ["", ""];
    // The images of the last error, if it has a request id.
    let mut with_id: Vec<ImageReference> = Vec::new();
    for line in text.lines() {
        let images = last(images_in_line(line).into_iter().filter_map(|name| name.parse::<ImageReference>().ok()));
        let has_id = request_ids_in(line).next().is_some();
        // `docker build` prints this error without a prefix. BuildKit repeats it below the line that has the image.
        let is_limit = !pulling.is_empty() && line.contains("toomanyrequests:");
        let is_error = has_id || is_limit || (has_symptom(line) && (!images.is_empty() || is_from_client(line)));
        if !is_error {
            if !images.is_empty() {
                [pulling, retrying] = [line, ""];
            } else if line.contains("Retrying in") {
                retrying = line;
            }
            continue;
        }
        // Runners repeat an error without its id, and podman tries other registries.
        if !has_id && images.iter().any(|image| with_id.iter().any(|other| is_same_image(image, other))) {
            continue;
        }
        let names_content = !images.is_empty() || failed_digests(line).next().is_some();
        failed = Some(if names_content { ["", "", line] } else { [pulling, retrying, line] });
        if names_content || has_id {
            [pulling, retrying] = ["", ""];
        }
        with_id = if has_id { images } else { Vec::new() };
    }
    failed.map(|lines| lines.join("\n"))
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
        let text = text.trim();
        let word = Some(text).filter(|text| !text.contains(char::is_whitespace));
        let in_command = Some(without_command(text)).filter(|_| !text.contains('\n'));
        let failed = last_failed_pull(text);
        let text = failed.as_deref().unwrap_or(text);
        let request_ids = request_ids_in(text).chain(word.filter(|id| is_request_id(id.as_bytes())));
        let digests = text.lines().flat_map(failed_digests).chain(marked(text, "(digest ")).chain(word);
        let named = marked(text, "(image ").chain(in_command).map(str::to_owned);
        let in_lines = text.lines().filter(|line| !line.contains("(image ")).flat_map(images_in_line);
        let images = in_lines.chain(named).filter(|name| name.parse::<Digest>().is_err());
        let images = images.filter_map(|name| name.parse().ok());
        // Stories have neither the host nor, for an image that is pulled by digest, always its digest.
        let images = images.map(|image: ImageReference| ImageReference {
            namespace: None,
            reference: image.reference.filter(|reference| reference.tag().is_some()),
            ..image
        });
        let lower = text.to_lowercase();
        let symptoms = SYMPTOMS.iter().filter(|symptom| lower.lines().any(|line| shows(line, symptom)));
        let images = most_exact(last(images));
        let is_log = failed.is_none() && text.contains('\n');
        let terms = Self {
            has_no_error: !images.is_empty() && (is_log || text.contains(NO_ERROR)),
            is_from_docker_hub: false,
            request_ids: last(request_ids.map(str::to_owned)),
            images,
            digests: last(digests.filter_map(|digest| digest.parse().ok())),
            symptoms: symptoms.map(|(symptom, _)| *symptom).collect(),
        };
        let names_hub = DOCKER_HUB_PHRASES.iter().any(|phrase| lower.contains(phrase));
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
            && self.images.iter().all(|image| image.registry.is_none())
            && matches!(self.cause_at_client(), None | Some(Cause::ClientConnection));
        (may_be_foreign && (!self.images.is_empty() || self.is_from_docker_hub) && !self.symptoms.is_empty())
            .then(|| Self { images: self.images.clone(), ..Self::default() })
    }

    /// Whether the text is a log that names images, but has no known error of a pull.
    pub fn has_no_error(&self) -> bool {
        self.has_no_error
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
            Symptom::Status(_) | Symptom::BrokenLayer => None,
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
        let may_be_meant = !self.has_no_error && self.request_ids.iter().all(|id| self.may_be_image(id));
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
        let has = |symptom: &Symptom| match symptom {
            // A load balancer that gives up closes its connection, and answers itself.
            Symptom::Status(502..=504) if story.status == 0 => true,
            Symptom::Status(status) => *status == story.status,
            Symptom::BrokenLayer => story.has_failed && story.operation == "blob",
            Symptom::OfClient(_) => false,
        };
        (!self.names_content() || self.have_content_of(story))
            && (self.symptoms.is_empty() || self.symptoms.iter().any(has))
    }
}

/// Messages repeat an image without its registry or its tag.
fn most_exact(all: Vec<ImageReference>) -> Vec<ImageReference> {
    all.iter().filter(|image| !all.iter().any(|other| other != *image && includes(image, other))).cloned().collect()
}

/// Whether `image` is `other` with some of its parts left out.
fn includes(image: &ImageReference, other: &ImageReference) -> bool {
    image.repository == other.repository
        && (image.registry.is_none() || image.registry == other.registry)
        && (image.reference.is_none() || image.reference == other.reference)
}

/// A request for a digest may belong to any tag of its repository.
fn is_of(image: &ImageReference, story: &Story) -> bool {
    let Some(repository) = story.repository.as_ref().map(|name| name.as_str()) else { return false };
    let named = image.repository.as_str();
    let without_host = named.split_once('/').filter(|(host, _)| host.contains('.')).map(|(_, rest)| rest);
    let is_named = |name| name == repository || repository.strip_prefix("library/") == Some(name);
    let is_repository = is_named(named) || without_host.is_some_and(is_named);
    let is_tag = match (&image.reference, &story.reference) {
        (Some(Reference::Tag(named)), Some(Reference::Tag(tag))) => named == tag,
        _ => true,
    };
    is_repository && is_tag && image.registry.is_none_or(|registry| story.registry == Some(registry))
}

/// A text from which [`SearchTerms::of`] reads the same terms.
impl fmt::Display for SearchTerms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for id in &self.request_ids {
            write!(f, "(request {id}) ")?;
        }
        for image in &self.images {
            let reference = image.reference.clone().filter(|reference| reference.tag().is_some());
            write!(f, "(image {}) ", ImageReference { reference, ..image.clone() })?;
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
