//! Finds the images, digests and request ids in a line of a client's output. They are used to search for the failed
//! request.
//!
//! In a line about a pull, every word that looks like an image is taken. A wrong word just matches nothing, whereas a
//! missed image lets the search return an unrelated pull. Other lines are treated more strictly, because a word such as
//! `a/b:c` may be a user name with a password.

use super::symptom::{has_any, symptoms_in};
use crate::configuration::prefix::BY_NUMBER;
use crate::image::digest::Digest;
use crate::image_reference::{ImageReference, takes_value, with_reference, without_command};

/// Longest request id that a gateway accepts from a client.
const REQUEST_ID_MAX: usize = 64;

/// Words that are usually followed by an image name, in lower case.
const BEFORE_IMAGE: [&str; 7] = ["image", "pull", "pulled", "pulling", "pullimage", "reference", "repository"];
/// Ordinary words of error messages that could be mistaken for a one-word image name.
const PROSE: [&str; 22] = [
    "blob",
    "complete",
    "config",
    "configuration",
    "denied",
    "destination",
    "error",
    "failed",
    "forbidden",
    "format",
    "http",
    "is",
    "layer",
    "limit",
    "manifest",
    "rejected",
    "tls",
    "toomanyrequests",
    "unauthorized",
    "unknown",
    "was",
    "x509",
];
/// A word with one of these prefixes only looks like a repository. It is a file path, a media type, a platform or a Go
/// error.
const NO_REPOSITORIES: [&str; 6] = [".", "application/", "i/o", "linux/", "net/http", "windows/"];

#[derive(Clone, Copy, Default)]
struct Word<'a> {
    text: &'a str,
    is_quoted: bool,
    has_punctuation: bool,
}

/// Whether a text can be a request id.
pub fn is_request_id(text: &[u8]) -> bool {
    (1..=REQUEST_ID_MAX).contains(&text.len())
        && text.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(byte))
}

/// The text between each occurrence of `opening` and the next `)`. For `opening` = `"(request "`, the text
/// `(request 42)` yields `42`.
pub(super) fn marked<'a>(text: &'a str, opening: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(opening).skip(1).filter_map(|rest| Some(rest.split_once(')')?.0))
}

pub(super) fn request_ids_in(text: &str) -> impl Iterator<Item = &str> {
    marked(text, "(request ").filter(|id| is_request_id(id.as_bytes()))
}

/// The digests in a line, but only if the line shows a failure. Progress lines list all layers of an image, which says
/// nothing about the failure.
pub(super) fn failed_digests(line: &str) -> impl Iterator<Item = &str> {
    let searched = if symptoms_in(line).is_empty() { "" } else { line };
    searched
        .split(|char: char| !char.is_ascii_alphanumeric() && char != ':')
        .map(|word| word.trim_end_matches(':'))
        .filter(|word| word.parse::<Digest>().is_ok())
}

/// Finds the images in a line. If no word is certainly an image, returns the words that may be images.
pub(super) fn images_in(line: &str) -> Vec<ImageReference> {
    let certain = certain_images_in(line);
    if certain.is_empty() { possible_images_in(line) } else { certain }
}

pub(super) fn possible_images_in(line: &str) -> Vec<ImageReference> {
    let is_about_pull = has_any(&line.to_lowercase(), &["pull", "image"]) || !symptoms_in(line).is_empty();
    if !is_about_pull {
        return Vec::new();
    }

    words_of(line).windows(5).filter_map(possible_image).collect()
}

pub(super) fn certain_images_in(line: &str) -> Vec<ImageReference> {
    if let Some((before, after)) = line.split_once(": Pulling from ") {
        let name = after.split(is_separator).next().unwrap_or_default();
        let reference = before.rsplit([' ', '@']).next().unwrap_or_default();
        return parse(&with_reference(name, reference)).or_else(|| parse(name)).into_iter().collect();
    }

    words_of(line).windows(3).filter_map(certain_image).collect()
}

/// Whether `image` is a bare word that nothing in `text` introduces as an image. In Compose's `db Pulling`, for example,
/// the word is the name of a service.
pub(super) fn is_guess(image: &ImageReference, text: &str) -> bool {
    let name = image.to_string();
    let introduces = |line: &str| {
        certain_images_in(line).contains(image)
            || words_of(line)
                .array_windows()
                .any(|[first, second, word]| word.text == name && announces_image(first, second))
    };
    !name.contains(['/', ':']) && !text.lines().filter(|line| line.contains(&name)).any(introduces)
}

/// Corrects a name that is invalid only because a host after its first segment has a port, as in
/// `cache.example/all/corp.example:5000/app`. `None` for any other text.
pub(super) fn without_inner_port(name: &str) -> Option<String> {
    let (first, rest) = name.split_once('/')?;
    let (up_to_port, rest) = rest.split_once(':')?;
    let (port, path) = rest.split_once('/')?;
    let is_host = up_to_port.rsplit('/').next()?.contains('.') && port.parse::<u16>().is_ok();
    if !is_host || name.contains(char::is_whitespace) || parse(name).is_some() {
        return None;
    }

    let corrected = format!("{first}/{up_to_port}/{path}");
    parse(&corrected).is_some().then_some(corrected)
}

/// The last name in `text` that [`without_inner_port`] can correct.
pub(super) fn name_with_inner_port(text: &str) -> Option<&str> {
    let words = text.lines().rev().flat_map(words_of);
    words.map(|word| without_command(word.text)).find(|name| without_inner_port(name).is_some())
}

fn is_separator(char: char) -> bool {
    char.is_whitespace() || char.is_control() || "\"'`(),;[]<>\\".contains(char)
}

/// Splits a line into words. Two empty words are added at each end, so that every word has neighbours. Command-line
/// options are left out with their values, which may be passwords.
fn words_of(line: &str) -> Vec<Word<'_>> {
    let mut words = vec![Word::default(); 2];
    let mut is_value = false;
    for piece in line.split_inclusive(is_separator) {
        let text = piece.trim_end_matches(is_separator).trim_end_matches([':', '.']);
        let is_quoted = piece.ends_with(['"', '\'', '`', '\\']);
        if text.is_empty() {
            continue;
        }
        if is_value {
            is_value = false;
            continue;
        }

        let word = Word { text, is_quoted, has_punctuation: piece.trim_end() != text };
        match text.split_once('=').unwrap_or((text, "")) {
            ("image" | "imageName" | "ref" | "--image" | "--cache-from", value) => {
                words.push(Word { text: "image", is_quoted: false, ..word });
                if !value.is_empty() {
                    words.push(Word { text: value, ..word });
                }
            }
            _ if text.starts_with('-') && text.contains(char::is_alphabetic) => is_value = takes_value(text),
            _ => words.push(word),
        }
    }

    words.extend([Word::default(); 2]);
    words
}

fn parse(name: &str) -> Option<ImageReference> {
    let is_other = name.parse::<Digest>().is_ok() || NO_REPOSITORIES.iter().any(|start| name.starts_with(start));
    if is_other { None } else { name.parse().ok() }
}

fn is_before_image(word: &str) -> bool {
    BEFORE_IMAGE.iter().any(|keyword| keyword.eq_ignore_ascii_case(word))
}

/// Whether an image usually follows these two words.
fn announces_image(first: &Word<'_>, second: &Word<'_>) -> bool {
    is_before_image(second.text) || matches!((first.text, second.text), ("manifest", "for") | ("to", "solve"))
}

/// Parses the last of three consecutive words as an image, if it is certainly one. Either its form shows that, as in
/// `docker://alpine`, or the words before it do, as in `docker run alpine`.
fn certain_image(words: &[Word<'_>]) -> Option<ImageReference> {
    let [first, second, Word { text, is_quoted, .. }] = *words else { return None };
    if let Some(name) = text.strip_prefix("docker://").or(text.strip_prefix("oci://")) {
        return parse(name);
    }
    if has_any(text, &["://", "/v2/"])
        && let Some(name) = image_in_url(text)
    {
        return parse(&name);
    }
    if text.contains("://") {
        return None;
    }

    match (first.text, second.text) {
        // Matches the `FROM` line in a build log, such as `Step 1/4 : FROM alpine`.
        (step, "FROM") if step.contains('/') || step.is_empty() => parse(text),
        ("docker" | "podman" | "nerdctl", "run" | "create") => parse(text),
        // Docker's legacy builder prints `invalid from flag value IMAGE` when `COPY --from=IMAGE` fails.
        ("flag", "value") | ("denied", "for") => parse(text),
        (_, before) if is_before_image(before) && (is_quoted || text.contains([':', '/'])) => parse(text),
        (_, "manifest") | ("image" | "manifest" | "metadata", "for") | ("to", "solve") if text.contains([':', '/']) => {
            parse(text)
        }
        // Most words of a long log end here, and parsing them would take most of the time.
        _ if !text.contains('/') => None,
        _ => parse(text).filter(|image| {
            let has_all_parts = image.namespace.is_some() && image.reference.is_some();
            text.contains(BY_NUMBER) || (has_all_parts && !image.repository.has_one_segment())
        }),
    }
}

/// Parses the middle one of five consecutive words, if it may be an image.
fn possible_image(words: &[Word<'_>]) -> Option<ImageReference> {
    let [first, second, word, next, last] = *words else { return None };
    let image = parse(word.text)?;

    if image.namespace.is_some() {
        return Some(image);
    }
    if !word.text.starts_with(char::is_alphabetic) {
        return None;
    }

    let is_possible = match word.text.split_once(':') {
        _ if word.text.contains('/') => image.reference.is_some() || word.has_punctuation,
        // A word such as `mssql:2019` could be a host with a port. It counts as an image if a registry error follows,
        // as in `mssql:2019: not found`.
        Some(_)
            if word.has_punctuation && matches!((next.text, last.text), ("not", "found") | ("manifest", "unknown")) =>
        {
            true
        }
        // `name:tag` may be an image, unless it looks like a file with a line number, or a host with a port.
        Some((name, tag)) => !name.contains('.') && !tag.parse::<u16>().is_ok_and(|port| port == 80 || port >= 443),
        None => {
            let is_announced = announces_image(&first, &second);
            let ends_phrase = word.has_punctuation || matches!((next.text, last.text), ("from", _) | ("not", "found"));
            let is_object = is_announced && (next.text.is_empty() || (ends_phrase && !second.has_punctuation));
            // The image can also begin a message, as in `Error: nginx: not found`, or in Compose's `nginx Pulling`.
            let is_subject = (word.has_punctuation && matches!(second.text, "Error" | "daemon" | "solve" | "in"))
                || (next.text, last.text) == ("Pulling", "");
            (is_object || is_subject) && !is_before_image(word.text) && !PROSE.contains(&word.text)
        }
    };

    is_possible.then_some(image)
}

/// The image in the URL of a request to a registry, to its token service, or to the Docker daemon.
fn image_in_url(url: &str) -> Option<String> {
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    let value =
        |key| url::form_urlencoded::parse(query.as_bytes()).find(|(name, _)| name == key).map(|(_, value)| value);
    if let Some(scope) = value("scope") {
        let (name, _actions) = scope.strip_prefix("repository:")?.rsplit_once(':')?;
        return Some(name.to_owned());
    }
    if let Some(name) = value("fromImage") {
        return match value("tag") {
            Some(tag) => Some(with_reference(&name, &tag)),
            None => Some(name.to_string()),
        };
    }

    let (_, path) = path.split_once("/v2/")?;
    if let Some((name, reference)) = path.rsplit_once("/manifests/") {
        return Some(with_reference(name, reference));
    }

    let (name, _) = ["/blobs/", "/referrers/", "/tags/"].into_iter().find_map(|part| path.rsplit_once(part))?;
    Some(name.to_owned())
}
