//! Puts the reason for a failure into the status line of an HTTP/1.1 response.
//!
//! Docker and containerd resolve a tag with HEAD, whose response has no body, and print only its status line. That line
//! is therefore all that a developer finds in the log of a failed job.

use axum::response::Response;
use http::StatusCode;
use hyper::ext::ReasonPhrase;

/// The maximum length of the reason phrase, in characters.
const PHRASE_MAX: usize = 200;
const ELLIPSIS: &str = "...";

/// Adds `reason` and the request ID to the status line. `reason` must reveal nothing that the body does not.
pub(crate) fn explain(response: &mut Response, reason: &str, request_id: &str) {
    if let Ok(phrase) = ReasonPhrase::try_from(phrase(response.status(), reason, request_id)) {
        response.extensions_mut().insert(phrase);
    }
}

/// The standard phrase comes first, because programs search for texts such as `403 Forbidden`.
fn phrase(status: StatusCode, reason: &str, request_id: &str) -> String {
    let start = format!("{} from Roadstead: ", status.canonical_reason().unwrap_or("Error"));
    let end = format!(" (request {request_id})");
    let room = PHRASE_MAX.saturating_sub(start.len() + end.len());

    let mut reason: String = reason.chars().take(room + 1).map(printable).collect();
    if reason.len() > room {
        reason.truncate(room.saturating_sub(ELLIPSIS.len()));
        reason.push_str(ELLIPSIS);
    }
    format!("{start}{reason}{end}")
}

fn printable(char: char) -> char {
    match char {
        '!'..='~' => char,
        _ if char.is_whitespace() => ' ',
        _ => '?',
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_cannot_add_a_header() {
        assert_eq!(
            phrase(StatusCode::FORBIDDEN, "\u{1b}[2Jgrün\r\nSet-Cookie: a", "1f"),
            "Forbidden from Roadstead: ?[2Jgr?n  Set-Cookie: a (request 1f)"
        );
    }

    #[test]
    fn a_long_reason_is_cut_and_the_request_id_is_kept() {
        let id = "f".repeat(64);

        let phrase = phrase(StatusCode::SERVICE_UNAVAILABLE, &"ä".repeat(1000), &id);

        assert_eq!(phrase.len(), PHRASE_MAX);
        assert!(phrase.ends_with(&format!("?... (request {id})")), "{phrase}");
    }
}
