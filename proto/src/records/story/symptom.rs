//! Recognises the kind of a pull error by phrases in the output of a client, such as Docker or containerd.

use super::Cause;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Symptom {
    Status(u16),
    BrokenLayer,
    /// A failure on the client's side, which the gateway does not see.
    OfClient(Cause),
    /// No pull failed permanently: the client's log shows no error, or the client recovered from each one.
    NoFailure,
}

pub(super) const NO_FAILURE: &str = "(no failed pull)";
pub(super) const INVALID_NAME: &str = "invalid reference format";

/// Each kind of pull error, with the lower-case phrases that identify it in a client's output. The first phrase is also
/// used as the kind's display text.
///
/// The order matters. If a text matches several kinds, only the earliest in this list decides whether the fault lies
/// with the client.
pub(super) const SYMPTOMS: [(Symptom, &[&str]); 16] = [
    (Symptom::OfClient(Cause::ClientDiskFull), &["no space left on device", "disk quota exceeded"]),
    (
        Symptom::OfClient(Cause::ClientPlatform),
        &[
            "no match for platform",
            "no matching manifest for",
            "no image found in image index",
            "no image found in manifest list",
            "no child with platform",
            "the specified platform",
            "cannot be used on this platform",
        ],
    ),
    (
        Symptom::OfClient(Cause::ClientUnpack),
        &["failed to register layer", "failed to extract layer", "processing tar file", "unsupported image-specific"],
    ),
    (
        Symptom::OfClient(Cause::ClientSettings),
        &[
            "error getting credentials",
            "cannot connect to the docker daemon",
            "while trying to connect to the docker",
            "source image rejected",
            "short-name resolution enforced",
            "did not resolve to an alias",
            "with pull policy of never",
        ],
    ),
    (Symptom::OfClient(Cause::InvalidRequest), &[INVALID_NAME]),
    (Symptom::Status(401), &["401 unauthorized", "401 (unauthorized)", "statuscode: 401", "unauthorized:"]),
    (
        Symptom::Status(403),
        &[
            "403 forbidden",
            "403 (forbidden)",
            "statuscode: 403",
            "may not be pulled",
            "pull access denied for",
            "access to the resource is denied",
        ],
    ),
    (
        Symptom::Status(404),
        &[
            "manifest unknown",
            "manifest_unknown",
            "blob unknown",
            "blob_unknown",
            "unknown blob",
            ": not found",
            "404 not found",
            "404 (not found)",
            "statuscode: 404",
        ],
    ),
    (Symptom::Status(429), &["429 too many requests", "429 (too many requests)", "statuscode: 429", "toomanyrequests"]),
    (Symptom::Status(502), &["502 bad gateway", "502 (bad gateway)", "statuscode: 502"]),
    (Symptom::Status(503), &["503 service unavailable", "503 (service unavailable)", "statuscode: 503"]),
    (
        Symptom::Status(504),
        &["504 gateway timeout", "504 (gateway timeout)", "504 gateway time-out", "statuscode: 504"],
    ),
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
    (Symptom::NoFailure, &[NO_FAILURE]),
];

pub(super) fn has_any(text: &str, phrases: &[&str]) -> bool {
    phrases.iter().any(|phrase| text.contains(phrase))
}

/// The kinds of pull error that a client's output shows, in the order of [`SYMPTOMS`].
pub(super) fn symptoms_in(text: &str) -> Vec<Symptom> {
    let text = text.to_lowercase();
    let mut shown = Vec::new();
    for (symptom, phrases) in SYMPTOMS {
        // A connection error counts only in a line with `/v2/`, because the log of a job also has the failed
        // connections of other programs.
        let is_of_pull = |line: &str| symptom != Symptom::OfClient(Cause::ClientConnection) || line.contains("/v2/");
        if text.lines().any(|line| is_of_pull(line) && has_any(line, phrases)) {
            shown.push(symptom);
        }
    }
    shown
}
