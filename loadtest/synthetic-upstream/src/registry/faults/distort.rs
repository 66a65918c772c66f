//! Applies injected faults to the headers of a response. Does no I/O.

use http::header::{CONTENT_LENGTH, CONTENT_RANGE, HeaderName};
use http::{HeaderMap, HeaderValue};

use super::plan::Plan;
use crate::content::{Content, digest_of};
use crate::registry::answer::{Answer, DOCKER_CONTENT_DIGEST};

pub(crate) fn distort(answer: &mut Answer, plan: &Plan, has_no_body: bool) {
    let len = answer.range.end - answer.range.start;
    if plan.wrong_digest && answer.status.is_success() {
        let other = HeaderValue::from_str(&digest_of(b"something else")).expect("a digest is ASCII");
        answer.headers.insert(DOCKER_CONTENT_DIGEST, other);
    }
    if plan.omit_digest {
        answer.headers.remove(DOCKER_CONTENT_DIGEST);
    }

    if let Some(by) = plan.wrong_range
        && answer.headers.contains_key(CONTENT_RANGE)
        && len > 0
    {
        let first = answer.range.start;
        let last = answer.range.end - 1;
        let first = first.saturating_add_signed(by);
        let last = last.saturating_add_signed(by);
        let stated = HeaderValue::from_str(&format!("bytes {first}-{last}/{}", answer.content.len()));
        answer.headers.insert(CONTENT_RANGE, stated.expect("digits are ASCII"));
    }

    if plan.endless {
        let rest = u64::MAX - answer.content.len();
        answer.content = Content::concat([answer.content.clone(), Content::noise(1, rest)]);
        answer.range.end = u64::MAX;
    }

    if !plan.chunked && !plan.endless && !has_no_body {
        let stated = len.saturating_add_signed(plan.wrong_length.unwrap_or(0));
        answer.headers.insert(CONTENT_LENGTH, HeaderValue::from(stated));
    }

    replace(&mut answer.headers, &plan.headers);
}

/// Sets the headers of a fault, replacing those of the same name. An invalid header is skipped: faults are written by
/// hand, and the test notices the missing header.
fn replace(headers: &mut HeaderMap, with: &[(String, String)]) {
    for (name, value) in with {
        if let (Ok(name), Ok(value)) = (name.parse::<HeaderName>(), value.parse::<HeaderValue>()) {
            headers.insert(name, value);
        }
    }
}
