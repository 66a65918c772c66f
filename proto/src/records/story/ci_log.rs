//! Reduces the pasted log of a CI job to the last pull that failed. Errors after which the client carried on are
//! ignored.

use super::Cause;
use super::mentions::{certain_images_in, failed_digests, images_in, request_ids_in};
use super::symptom::{NO_FAILURE, Symptom, has_any, symptoms_in};
use crate::image::name::Reference;
use crate::image_reference::ImageReference;

/// A marker at the end of a CI log's summary. It means that the outcome is unknown: the log shows neither a failed pull
/// nor that all pulls completed.
pub(super) const NO_ERROR: &str = "(no error)";
/// The most entries in each of a [`Log`]'s lists of failures and images. Beyond that, the oldest are dropped.
const REMEMBERED_MAX: usize = 32;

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
const BARE_ERRORS: [&str; 3] = ["toomanyrequests:", "unauthorized: authentication", "manifest unknown"];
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

/// Removes the control sequences of terminals (ECMA-48, section 5.4).
pub(super) fn without_colours(text: &str) -> String {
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

impl Log {
    fn read(&mut self, line: &str, is_log: bool) {
        let lower = line.trim().to_lowercase();
        let images = images_in(line);
        let symptoms = symptoms_in(line);
        let is_certain = !certain_images_in(line).is_empty();
        let has_id = request_ids_in(line).next().is_some();

        let is_error = has_id || symptoms.first().is_some_and(|first| is_certain || self.is_of_client(&lower, *first));
        let is_final = is_error && has_any(&lower, &FINAL_ERRORS);
        let is_unsigned = symptoms.contains(&Symptom::Status(404))
            && (line.contains("/referrers/") || images.iter().any(is_signature));

        // A warning does not count as a failed pull, with two exceptions. One is a warning that the user has pasted
        // alone, without a log. The other is GitLab Runner's "failed to pull image", because no other line of its log
        // has the request id.
        let is_warning = is_log && !is_final && has_any(&lower, &WARNINGS) && !lower.contains("failed to pull image");

        self.read_script(&lower);

        if has_any(&lower, &PAST_ALL_PULLS) && !is_certain && !has_id {
            self.settle_all();
        } else if lower.ends_with("+ true") || lower.ends_with("+ :") {
            // With `set -x`, a shell prints `+ true` or `+ :` when the command before `|| true` or `|| :` has failed.
            // So the script has ignored the last failure, and it is dropped here too.
            let survived = self.failures.pop().map(|failure| failure.images).unwrap_or_default();
            self.do_without(survived);
        } else if let Some((command, other)) = line.split_once("|| ")
            && command.contains(" pull ")
            && !other.starts_with("exit")
        {
            let images = images_in(command);
            self.may_fail = images.is_empty();
            self.do_without(images);
        } else if !is_final && has_any(&lower, &BUILD_CACHE) {
            self.do_without(images);
        } else if symptoms.is_empty() && has_any(&lower, &PULLED) && !lower.contains("be pulled") {
            // This line reports a successful pull. Only its first image is marked as pulled. CI runners repeat the
            // image by digest, and a reference without a tag would clear the errors of all tags of the repository.
            let image: Vec<_> = images.iter().chain(&self.current).take(1).cloned().collect();
            self.failures.retain(|failure| !failure.images.is_empty());
            self.may_fail = false;
            self.settle(&image);
            remember(&mut self.pulled, image);
        } else if !is_error {
            self.is_retrying |= line.contains("Retrying in");
            self.begin(images);
        } else if !is_final && (std::mem::take(&mut self.may_fail) || overlap(&images, &self.optional)) {
            self.do_without(images);
        } else if is_unsigned || is_warning {
            self.has_survived = true;
        } else {
            let names_content = is_certain || failed_digests(line).next().is_some();
            self.fail(Failure { text: line.to_owned(), images, has_id }, names_content);
        }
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
            || (symptom == Symptom::OfClient(Cause::ClientDiskFull) && (self.is_pulling || line.contains("/var/lib/")))
            || matches!(line, "unexpected eof" | "no space left on device")
            || has_any(line, &CLIENT_PHRASES)
            || has_any(line, &FINAL_ERRORS)
            || (has_any(line, &BARE_ERRORS) && (self.is_pulling || self.failures.is_empty()))
    }

    fn begin(&mut self, images: Vec<ImageReference>) {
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

    fn do_without(&mut self, images: Vec<ImageReference>) {
        self.settle(&images);
        remember(&mut self.optional, images);
    }

    fn fail(&mut self, mut failure: Failure, names_content: bool) {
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
        }

        if names_content || failure.has_id {
            self.is_pulling = false;
            self.is_retrying = false;
        }

        self.current.clone_from(&failure.images);
        remember(&mut self.failures, [failure]);
    }
}
