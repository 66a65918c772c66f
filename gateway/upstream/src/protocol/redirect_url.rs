//! Resolves the targets of redirects.
//!
//! Signed URLs have to be sent as the upstream wrote them. The signature covers the text, and another spelling of the
//! same URL (`'` as `%27`, or without its dot segments) is refused.

use http::header::LOCATION;
use http::{HeaderMap, StatusCode};
use percent_encoding::{AsciiSet, percent_encode};
use roadstead_base::http_exchange::{HttpResponse, ReferredBy};
use roadstead_metadata::snapshot::UpstreamView;
use serde_json::Value;
use url::{Position, Url};

use crate::error::{Result, UpstreamFault};

/// Most redirects followed for one request (registries send one or two).
const UPSTREAM_REDIRECTS_MAX: usize = 5;

/// The address of the next request in a chain of redirects.
pub(crate) struct RedirectChain {
    pub(crate) url: Url,
    /// The server whose redirect or challenge led to `url`, or `None` if `url` is the upstream's own. Whether the
    /// request may reach a private network depends on this server's address.
    pub(crate) referred_by: Option<ReferredBy>,
    redirects: usize,
}

impl RedirectChain {
    pub(crate) fn new(url: Url, referred_by: Option<ReferredBy>) -> Self {
        Self { url, referred_by, redirects: 0 }
    }

    pub(crate) fn is_redirected(&self) -> bool {
        self.redirects > 0
    }

    /// Continues at the target of a redirect.
    pub(crate) fn advance(&mut self, redirect: &HttpResponse) -> Result<()> {
        self.url = redirect_target(&self.url, &redirect.headers)?;
        self.referred_by = Some(ReferredBy(redirect.remote));
        self.redirects += 1;
        if self.redirects > UPSTREAM_REDIRECTS_MAX {
            return Err(not_followed("too many redirects"));
        }
        Ok(())
    }

    /// Follows a redirect from an upstream. The network policy normally checks a redirect against the IP address of the
    /// server that sent it. Behind a proxy that address is unknown, so a redirect within the upstream's own origin is
    /// treated like a direct request to the upstream.
    pub(crate) fn advance_at(&mut self, view: &UpstreamView, redirect: &HttpResponse) -> Result<()> {
        self.advance(redirect)?;
        if redirect.remote.is_none() && view.upstream.settings.url.is_origin_of(&self.url) {
            self.referred_by = None;
        }
        Ok(())
    }
}

/// Whether a response redirects the client.
pub(crate) fn is_redirect(status: StatusCode) -> bool {
    status.is_redirection() && status != StatusCode::NOT_MODIFIED
}

/// Resolves the `Location` of a redirect against `from`. Fails if the target is not an HTTP or HTTPS URL, or if it
/// would downgrade HTTPS to HTTP.
pub(crate) fn redirect_target(from: &Url, headers: &HeaderMap) -> Result<Url> {
    let location = headers.get(LOCATION).map(|value| encode_non_ascii(value.as_bytes()));
    let location = &location.ok_or_else(|| not_followed("it has no Location header"))?;
    let not_a_url = || not_followed("its target is not a URL");
    let mut target = from.join(location).map_err(|_| not_a_url())?;

    // A user name and password in the URL are removed. The transport would send them as credentials, which the
    // redirecting server must not be able to choose.
    if !target.username().is_empty() || target.password().is_some() {
        target.set_username("").and_then(|()| target.set_password(None)).map_err(|()| not_a_url())?;
    }

    match (from.scheme(), target.scheme()) {
        ("https", "http") => Err(not_followed("it would downgrade from https to http")),
        (_, "http" | "https") => Ok(verbatim(target, location)),
        _ => Err(not_followed("its target is not an http or https URL")),
    }
}

fn not_followed(cause: &str) -> UpstreamFault {
    UpstreamFault::Redirect(cause.to_owned())
}

/// Converts a `Location` header to text. The header need not be UTF-8, so its non-ASCII bytes are percent-encoded.
fn encode_non_ascii(location: &[u8]) -> String {
    percent_encode(location, &AsciiSet::EMPTY).to_string()
}

/// Parses a URL and keeps its path and query as written.
pub(crate) fn as_written(text: &str) -> Option<Url> {
    Url::parse(text).ok().map(|url| verbatim(url, text))
}

/// Replaces the query of a URL and keeps it as written.
pub(crate) fn with_query(mut url: Url, query: &str) -> Url {
    url.set_query(Some(query));
    verbatim(url, &format!("?{query}"))
}

/// Returns `target` with the path and query spelled exactly as in `location`. [`Url`] normalises both when it parses.
/// The only way around that is to deserialise its internal form, which it validates only in builds with debug
/// assertions (see `profile.dev.package.url`).
fn verbatim(target: Url, location: &str) -> Url {
    try_verbatim(&target, location).unwrap_or(target)
}

fn try_verbatim(target: &Url, location: &str) -> Option<Url> {
    let written = location.split('#').next()?;
    let (path, query) = match written.split_once('?') {
        Some((path, query)) => (path, Some(query)),
        None => (written, None),
    };

    let origin = &target[..Position::BeforePath];
    let mut text = origin.to_owned();
    push_escaped(&mut text, path_of(path).unwrap_or(target.path()), is_allowed_in_paths);
    let query_start = text.len();
    if let Some(query) = query {
        text.push('?');
        push_escaped(&mut text, query, is_allowed_in_queries);
    }

    let normal = &target[..Position::AfterQuery];
    // The verbatim text is used only if it differs from the normalised URL, and still parses to that same URL.
    if text == normal || Url::parse(&text).ok()?.as_str() != normal {
        return None;
    }

    let mut fields = target.serialize_internal(serde_json::value::Serializer).ok()?;
    let [serialization, .., query_field, fragment_field] = fields.as_array_mut()?.as_mut_slice() else { return None };
    *query_field = if query.is_some() { Value::from(query_start) } else { Value::Null };
    *fragment_field = Value::Null;
    *serialization = Value::from(text);
    Url::deserialize_internal(fields).ok()
}

/// The path of a reference (RFC 3986 §4.2) without its query. `None` for a relative path, whose dot segments have to be
/// resolved.
fn path_of(reference: &str) -> Option<&str> {
    let is_scheme = |text: &str| {
        text.starts_with(|c: char| c.is_ascii_alphabetic())
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
    };
    let rest = match reference.split_once(':') {
        Some((scheme, rest)) if is_scheme(scheme) => rest,
        _ => reference,
    };
    match rest.strip_prefix("//") {
        Some(rest) => Some(rest.find('/').map_or("/", |at| &rest[at..])),
        None => rest.starts_with('/').then_some(rest),
    }
}

/// Appends text unchanged, except for characters that a request line cannot contain.
fn push_escaped(to: &mut String, text: &str, is_allowed: fn(u8) -> bool) {
    for byte in text.bytes() {
        if is_allowed(byte) {
            to.push(char::from(byte));
        } else {
            to.push_str(&format!("%{byte:02X}"));
        }
    }
}

fn is_allowed_in_paths(byte: u8) -> bool {
    byte.is_ascii_graphic() && !b"\"#<>?`".contains(&byte)
}

fn is_allowed_in_queries(byte: u8) -> bool {
    byte.is_ascii_graphic() && !b"\"#<>".contains(&byte)
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn path_and_query_of_a_target_stay_as_written() {
        let from = Url::parse("https://registry.example/v2/a/blobs/x").unwrap();

        for (location, target) in [
            ("https://cdn.example/a?name='x'&sig=a%2Fb+c%7e", "https://cdn.example/a?name='x'&sig=a%2Fb+c%7e"),
            ("https://CDN.example:443/a/../b/%2e%2e/{c}?d", "https://cdn.example/a/../b/%2e%2e/{c}?d"),
            ("//cdn.example/a'b?c'd#e'f", "https://cdn.example/a'b?c'd"),
            ("/else?'", "https://registry.example/else?'"),
            ("https://cdn.example?a='", "https://cdn.example/?a='"),
            ("y?a='", "https://registry.example/v2/a/blobs/y?a='"),
            ("../../c/./z?s='", "https://registry.example/v2/c/z?s='"),
            ("?s='", "https://registry.example/v2/a/blobs/x?s='"),
            ("/c?u=http://y/z&s='", "https://registry.example/c?u=http://y/z&s='"),
            ("https://cdn.example/x?f=\"n.tar\"&s='<>`", "https://cdn.example/x?f=%22n.tar%22&s='%3C%3E`"),
            ("https://cdn.example/p`q'?s='", "https://cdn.example/p%60q'?s='"),
            ("https://cdn.example/ä'?s=ö'", "https://cdn.example/%C3%A4'?s=%C3%B6'"),
            ("https://cdn.example/a b", "https://cdn.example/a%20b"),
            ("https://cdn.example\\a/b'", "https://cdn.example/a/b'"),
            ("/x://y/'?'", "https://registry.example/x://y/'?'"),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(LOCATION, HeaderValue::from_bytes(location.as_bytes()).unwrap());
            let found = redirect_target(&from, &headers).unwrap();
            assert_eq!(found.as_str(), target, "{location}");
            assert_eq!(found.host_str(), Url::parse(target).unwrap().host_str());
            assert_eq!(found.query().is_some(), target.contains('?'));
        }
    }
}
