//! The client of a request, and the credentials that it sent.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use http::header::AUTHORIZATION;

use crate::registry::Credentials;

/// The client that an authorized request comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    Anonymous,
    SignedIn,
}

/// User name and password of a Basic header.
pub(crate) fn basic(headers: &HeaderMap) -> Option<Credentials> {
    let text = String::from_utf8(STANDARD.decode(after_scheme(headers, "basic")?).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    Some(Credentials::new(user, password))
}

pub(super) fn after_scheme<'a>(headers: &'a HeaderMap, scheme: &str) -> Option<&'a str> {
    let (name, rest) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    name.eq_ignore_ascii_case(scheme).then(|| rest.trim())
}
