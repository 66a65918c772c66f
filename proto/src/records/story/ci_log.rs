//! Reduces the pasted log of a CI job to the last pull that failed. Errors after which the client carried on are
//! ignored.

use super::Cause;
use super::mentions::{certain_images_in, failed_digests, images_in, possible_images_in, request_ids_in};
use super::symptom::{NO_FAILURE, Symptom, has_any, symptoms_in};
use crate::image::name::Reference;
use crate::image_reference::ImageReference;

/// A marker at the end of a CI log's summary. It means that the outcome is unknown: the log shows neither a failed pull
/// nor that all pulls completed.
pub(super) const NO_ERROR: &str = "(no error)";
/// The most entries in each of a [`Log`]'s lists of failures and images. Beyond that, the oldest are dropped.
const REMEMBERED_MAX: usize = 32;
/// Only this many bytes at the end of a line are read. Longer lines are dumps of data, or progress bars.
const LINE_MAX: usize = 64 * 1024;

// The phrases in the following lists are in lower case, because lines are lower-cased before they are compared.

/// Phrases that occur in the errors of container clients, and rarely in those of other programs.
const CLIENT_PHRASES: [&str; 10] = [
    "error response from daemon",
    "error pulling",
    "copying system image",
    "unexpected http status",
    "failed to copy:",
    "/v2/\"",
    "/v2/:",
    " layer",
    "reading blob",
    "fetching blob",
];
/// Errors that end a build or a job.
const FINAL_ERRORS: [&str; 4] = ["failed to solve", "error building image", "creating build container", "job failed"];
/// Registry errors that can appear on a line of their own, without the client's name or the image. Docker prints them
/// like that. BuildKit does too, below the line that names the image.
const BARE_ERRORS: [&str; 4] = ["toomanyrequests:", "unauthorized: authentication", "manifest unknown", "unknown blob"];
/// Phrases about pulling a build cache. Such a failure is harmless, because a build continues without its cache.
const BUILD_CACHE: [&str; 6] =
    ["importing cache", "cache importer", "--cache-from", "cached layer", "from cache", "cache pull"];
/// Phrases that mark a message as a warning, after which the program continues. `warning` without a colon is not
/// listed, because Kubernetes uses it as the event type of real failures.
const WARNINGS: [&str; 9] = [
    "warning:",
    "warn[",
    "warn ",
    "[warn",
    "level=warn",
    "level=info",
    "level=debug",
    "trying next host",
    "\"level\":\"warn",
];
const PULLED: [&str; 7] = [
    "downloaded newer image",
    "image is up to date",
    "using docker image",
    "writing manifest to image destination",
    "unpacking linux/",
    "completed pull",
    "pulled",
];
/// These log phrases show that a build is past its base images, or that a job has succeeded. An earlier pull error in
/// the log then cannot be the reason why the job failed.
const PAST_ALL_PULLS: [&str; 10] = [
    "did not complete successfully",
    "returned a non-zero code",
    "failed to execute command",
    "building at step",
    "failed to calculate checksum",
    "cache key: \"",
    "cache key: failed to walk",
    "exporting to image",
    "successfully built",
    "job succeeded",
];

struct Failure {
    text: String,
    images: Vec<ImageReference>,
    has_id: bool,
}

/// A line of a log, with what was recognised in it.
struct Line<'a> {
    text: &'a str,
    /// The trimmed text in lower case.
    lower: String,
    images: Vec<ImageReference>,
    symptoms: Vec<Symptom>,
    has_certain_image: bool,
    has_id: bool,
}

/// What a line means for the pulls of a job.
enum LineKind {
    /// The build is past its base images, or the job has succeeded.
    PastAllPulls,
    /// The script has ignored the last failure.
    FailureIgnored,
    /// A command such as `docker pull IMAGE || true`, with the images that it names.
    OptionalPull(Vec<ImageReference>),
    BuildCache,
    Pulled,
    /// Any other line that is not an error. It may name an image whose pull begins.
    Progress,
    /// An error of a pull that the job can do without.
    OptionalPullFailed,
    /// A 404 for a signature or for referrers, which most images do not have.
    MissingSignature,
    /// An error after which the program continues.
    Warning,
    PullFailed,
}

#[derive(Default)]
struct Log {
    failures: Vec<Failure>,
    /// The images that the log has named most recently. If a later error or success names no image, it is attributed to
    /// these.
    current: Vec<ImageReference>,
    /// Whether the pull of `current` has neither failed nor succeeded.
    is_pulling: bool,
    is_retrying: bool,
    /// The images whose pull has begun, and has no known result yet.
    open: Vec<ImageReference>,
    pulled: Vec<ImageReference>,
    /// The images whose pull may fail without failing the job, such as build caches.
    optional: Vec<ImageReference>,
    /// Whether the running command pulls an unknown image and ignores a failure, as in `docker pull $IMAGE || true`.
    may_fail: bool,
    /// Whether the current log line is within the script section of a GitLab job.
    is_in_script: bool,
    has_survived: bool,
}

/// Reduces a log to a short text: the error of its last failed pull, or a list of its images if no pull failed. `None`
/// if the text is a single line that shows neither a failure nor a success.
pub(super) fn reduced(text: &str) -> Option<String> {
    let is_log = text.contains('\n');
    let mut log = Log::default();
    for line in text.lines() {
        log.read(line, is_log);
    }

    match log.failures.pop() {
        Some(failure) => Some(failure.text),
        None if log.has_survived && log.open.is_empty() => Some(marks(&log.pulled) + NO_FAILURE),
        None if is_log => Some(marks(&log.open) + NO_ERROR),
        None => None,
    }
}

/// Shortens the long lines of a text, and removes its colours.
pub(super) fn cleaned(text: &str) -> String {
    let ends =
        text.split_inclusive('\n').map(|line| &line[line.ceil_char_boundary(line.len().saturating_sub(LINE_MAX))..]);
    ends.map(without_colours).collect()
}

/// Removes the control sequences of terminals (ECMA-48, section 5.4).
fn without_colours(text: &str) -> String {
    let mut parts = text.split("\u{1b}[");
    let first = parts.next();
    let rest = parts.filter_map(|part| Some(part.split_once(|char: char| char.is_ascii_alphabetic())?.1));
    first.into_iter().chain(rest).collect()
}

fn marks(images: &[ImageReference]) -> String {
    images.iter().map(|image| format!("(image {image}) ")).collect()
}

fn remember<T>(list: &mut Vec<T>, items: impl IntoIterator<Item = T>) {
    list.extend(items);
    list.drain(..list.len().saturating_sub(REMEMBERED_MAX));
}

/// Whether the two lists may have an image in common. Only the last segment of the name and the tag are compared,
/// because a client may try the same image at several registries.
fn overlap(some: &[ImageReference], others: &[ImageReference]) -> bool {
    let is_same = |first: &ImageReference, other: &ImageReference| {
        let [name, other_name] = [first, other].map(|image| image.repository.as_str().rsplit('/').next());
        let [tag, other_tag] = [first, other].map(|image| image.reference.as_ref().and_then(Reference::tag));
        name == other_name && tag.zip(other_tag).is_none_or(|(tag, other_tag)| tag == other_tag)
    };
    some.iter().any(|first| others.iter().any(|other| is_same(first, other)))
}

fn is_signature(image: &ImageReference) -> bool {
    image.reference.as_ref().and_then(Reference::tag).is_some_and(|tag| tag.subject().is_some())
}

impl<'a> Line<'a> {
    fn parse(text: &'a str) -> Self {
        let certain = certain_images_in(text);
        let has_certain_image = !certain.is_empty();
        let mut images = if has_certain_image { certain } else { possible_images_in(text) };
        images.truncate(REMEMBERED_MAX);

        Self {
            text,
            lower: text.trim().to_lowercase(),
            images,
            symptoms: symptoms_in(text),
            has_certain_image,
            has_id: request_ids_in(text).next().is_some(),
        }
    }

    fn is_past_all_pulls(&self) -> bool {
        has_any(&self.lower, &PAST_ALL_PULLS) && !self.has_certain_image && !self.has_id
    }

    /// With `set -x`, a shell prints `+ true` or `+ :` when the command before `|| true` or `|| :` has failed.
    fn ignores_failure(&self) -> bool {
        self.lower.ends_with("+ true") || self.lower.ends_with("+ :")
    }

    /// The pull command in a line such as `docker pull IMAGE || true`.
    fn optional_pull_command(&self) -> Option<&str> {
        let (command, fallback) = self.text.split_once("|| ")?;
        (command.contains(" pull ") && !fallback.starts_with("exit")).then_some(command)
    }

    fn reports_success(&self) -> bool {
        self.symptoms.is_empty() && has_any(&self.lower, &PULLED) && !self.lower.contains("be pulled")
    }

    fn reports_missing_signature(&self) -> bool {
        self.symptoms.contains(&Symptom::Status(404))
            && (self.text.contains("/referrers/") || self.images.iter().any(is_signature))
    }

    /// GitLab Runner's "failed to pull image" does not count as a warning, because no other line of its log has the
    /// request id.
    fn is_warning(&self) -> bool {
        has_any(&self.lower, &WARNINGS) && !self.lower.contains("failed to pull image")
    }
}

impl Log {
    fn read(&mut self, text: &str, is_log: bool) {
        let line = Line::parse(text);
        // This is decided first, because a new script command resets the state that it depends on.
        let is_error = self.is_pull_error(&line);
        self.read_script(&line.lower);

        // A warning that the user has pasted alone, without a log, counts as a failed pull.
        let kind = match self.classify(&line, is_error) {
            LineKind::Warning if !is_log => LineKind::PullFailed,
            kind => kind,
        };
        self.apply(kind, line);
    }

    fn is_pull_error(&self, line: &Line<'_>) -> bool {
        let is_of_pull = |symptom: &Symptom| line.has_certain_image || self.is_of_client(&line.lower, *symptom);
        line.has_id || line.symptoms.first().is_some_and(is_of_pull)
    }

    fn classify(&self, line: &Line<'_>, is_error: bool) -> LineKind {
        let is_final = is_error && has_any(&line.lower, &FINAL_ERRORS);

        if line.is_past_all_pulls() {
            LineKind::PastAllPulls
        } else if line.ignores_failure() {
            LineKind::FailureIgnored
        } else if let Some(command) = line.optional_pull_command() {
            LineKind::OptionalPull(images_in(command))
        } else if !is_final && has_any(&line.lower, &BUILD_CACHE) {
            LineKind::BuildCache
        } else if line.reports_success() {
            LineKind::Pulled
        } else if !is_error {
            LineKind::Progress
        } else if !is_final && (self.may_fail || overlap(&line.images, &self.optional)) {
            LineKind::OptionalPullFailed
        } else if line.reports_missing_signature() {
            LineKind::MissingSignature
        } else if !is_final && line.is_warning() {
            LineKind::Warning
        } else {
            LineKind::PullFailed
        }
    }

    fn apply(&mut self, kind: LineKind, line: Line<'_>) {
        match kind {
            LineKind::PastAllPulls => self.settle_all(),
            LineKind::FailureIgnored => {
                let survived = self.failures.pop().map(|failure| failure.images).unwrap_or_default();
                self.mark_optional(survived);
            }
            LineKind::OptionalPull(images) => {
                self.may_fail = images.is_empty();
                self.mark_optional(images);
            }
            LineKind::BuildCache => self.mark_optional(line.images),
            LineKind::Pulled => self.mark_pulled(&line.images),
            LineKind::Progress => {
                self.is_retrying |= line.text.contains("Retrying in");
                self.begin_pull(line.images);
            }
            LineKind::OptionalPullFailed => {
                self.may_fail = false;
                self.mark_optional(line.images);
            }
            LineKind::MissingSignature | LineKind::Warning => self.has_survived = true,
            LineKind::PullFailed => {
                let names_content = line.has_certain_image || failed_digests(line.text).next().is_some();
                let failure = Failure { text: line.text.to_owned(), images: line.images, has_id: line.has_id };
                self.record_failure(failure, names_content);
            }
        }
    }

    /// Marks only the first image as pulled. CI runners repeat the image by digest, and a reference without a tag would
    /// clear the errors of all tags of the repository.
    fn mark_pulled(&mut self, images: &[ImageReference]) {
        let image: Vec<_> = images.iter().chain(&self.current).take(1).cloned().collect();
        self.failures.retain(|failure| !failure.images.is_empty());
        self.may_fail = false;
        self.settle(&image);
        remember(&mut self.pulled, image);
    }

    /// Tracks the script of a GitLab job. GitLab prints each command after `$ `, and stops at the first one that fails.
    /// So a new command shows that no earlier error was fatal.
    fn read_script(&mut self, line: &str) {
        self.is_in_script = line.contains("\"step_script\"") || (self.is_in_script && !line.contains("after_script"));
        if line.starts_with("$ ") {
            self.may_fail = false;
            if self.is_in_script {
                self.settle_all();
            }
        }
    }

    /// Whether an error line that names no image comes from a container client, and not from another program in the
    /// same job.
    fn is_of_client(&self, line: &str, symptom: Symptom) -> bool {
        matches!(symptom, Symptom::OfClient(Cause::ClientPlatform | Cause::ClientUnpack | Cause::ClientSettings))
            || symptom == Symptom::OfClient(Cause::InvalidRequest)
            || (symptom == Symptom::OfClient(Cause::ClientDiskFull) && (self.is_pulling || line.contains("/var/lib/")))
            || matches!(line, "unexpected eof" | "no space left on device")
            || has_any(line, &CLIENT_PHRASES)
            || has_any(line, &FINAL_ERRORS)
            || (has_any(line, &BARE_ERRORS) && (self.is_pulling || self.failures.is_empty()))
    }

    fn begin_pull(&mut self, images: Vec<ImageReference>) {
        if images.is_empty() || images.iter().any(is_signature) {
            return;
        }
        if !overlap(&images, &self.pulled) && !overlap(&images, &self.optional) {
            remember(&mut self.open, images.iter().cloned());
        }

        self.current = images;
        self.is_pulling = true;
        self.is_retrying = false;
    }

    /// Marks these images as no longer a problem: drops their recorded errors, and stops treating their pulls as
    /// unfinished.
    fn settle(&mut self, images: &[ImageReference]) {
        self.failures.retain(|failure| !overlap(&failure.images, images));
        self.open.retain(|image| !overlap(std::slice::from_ref(image), images));
        if overlap(&self.current, images) {
            self.is_pulling = false;
            self.is_retrying = false;
        }
        self.has_survived = true;
    }

    fn settle_all(&mut self) {
        self.failures.clear();
        remember(&mut self.pulled, self.open.drain(..));
        self.is_pulling = false;
        self.has_survived = true;
    }

    fn mark_optional(&mut self, images: Vec<ImageReference>) {
        self.settle(&images);
        remember(&mut self.optional, images);
    }

    fn record_failure(&mut self, mut failure: Failure, names_content: bool) {
        // A new error without a request id does not replace an earlier error with an id for the same image. The earlier
        // one is more useful: the new one is usually a CI runner's repetition, or comes from podman trying another
        // registry.
        if !failure.has_id
            && self.failures.last().is_some_and(|last| last.has_id && overlap(&last.images, &failure.images))
        {
            return;
        }

        if !names_content && self.is_retrying {
            failure.text.push_str("\nRetrying in");
        }
        if !names_content && self.is_pulling {
            failure.text = format!("{}\n{}", marks(&self.current), failure.text);
            failure.images.extend_from_slice(&self.current);
            failure.images.truncate(REMEMBERED_MAX);
        }

        if names_content || failure.has_id {
            self.is_pulling = false;
            self.is_retrying = false;
        }

        self.current.clone_from(&failure.images);
        remember(&mut self.failures, [failure]);
    }
}
