//! The parts of a browser's request that need no session: its URL, the theme, the time zone, and cookies.

use std::sync::Arc;
use std::time::Duration;

use http::header::COOKIE;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Uri};
use percent_encoding::percent_decode_str;
use roadstead_gateway::Backend;
use roadstead_proto::text::shell_word;

use crate::fields::{Fields, escape};
use crate::format::LocalClock;
use crate::zone::Zone;

/// The name of the cookie with the colour theme. In the browser, all cookie names have the prefix `roadstead-`.
pub const THEME: &str = "theme";
/// The name of the cookie that carries a message to the next page, such as the confirmation of a change. That page
/// shows the message once.
pub const NOTICE: &str = "notice";
/// The name of the cookie with the browser's time zone. `page.js` sets it.
const ZONE: &str = "zone";
/// Lifetime of the cookies that hold a visitor's preferences, such as the colour theme. 400 days is the longest that
/// browsers accept.
pub const PREFERENCE_LIFETIME: Duration = Duration::from_hours(400 * 24);

pub struct Browser {
    /// The URL at which the browser reaches the gateway, such as `https://images.example.com`.
    pub base_url: String,
    pub uri: Uri,
    pub headers: HeaderMap,
    pub query: Fields,
    /// The fields of the submitted form. Empty for a GET request.
    pub form: Fields,
    pub clock: LocalClock,
    /// The services for signing in and out. Pages use the management API instead.
    pub backend: Backend,
    /// The operator's message for the top of the page, as HTML.
    pub banner: Option<Arc<str>>,
}

impl Browser {
    pub fn new(backend: &Backend, head: &Parts, form: Fields, banner: Option<Arc<str>>) -> Self {
        let zone = find_cookie(&head.headers, &format!("roadstead-{ZONE}")).and_then(|text| Zone::parse(&text));
        Self {
            base_url: backend.public_url.of(head),
            uri: head.uri.clone(),
            headers: head.headers.clone(),
            query: Fields::parse(head.uri.query().unwrap_or_default().as_bytes()),
            form,
            clock: LocalClock::new(backend.clock.now(), zone.unwrap_or_default()),
            backend: backend.clone(),
            banner,
        }
    }

    /// The host and port that clients pull from.
    pub fn host(&self) -> &str {
        self.base_url.split('/').nth(2).unwrap_or_default()
    }

    /// The host and port that clients pull from, quoted for a shell command.
    pub fn quoted_host(&self) -> String {
        shell_word(self.host())
    }

    /// Advice on configuring docker and podman for an address without TLS. `None` if the address has TLS.
    pub fn plain_http_advice(&self) -> Option<&'static str> {
        if self.is_secure() {
            return None;
        }

        let is_loopback = ["localhost", "127.", "[::1]"].iter().any(|start| self.host().starts_with(start));
        Some(if is_loopback {
            "This address works only on this machine. It has no TLS, so podman needs `--tls-verify=false`."
        } else {
            "This address has no TLS, so docker needs it in `insecure-registries`, and podman needs `--tls-verify=false`."
        })
    }

    /// The path and query of the request.
    pub fn target(&self) -> &str {
        self.uri.path_and_query().map_or("/ui/", |target| target.as_str())
    }

    /// Whether htmx sent the request to update a part of the page.
    pub fn is_partial(&self) -> bool {
        self.headers.contains_key("hx-request")
    }

    pub fn cookie(&self, name: &str) -> Option<String> {
        find_cookie(&self.headers, &self.cookie_name(name))
    }

    /// The value of `Set-Cookie`. A lifetime of zero deletes the cookie.
    pub fn set_cookie(&self, name: &str, value: &str, lifetime: Duration) -> HeaderValue {
        // `SameSite=Lax` keeps the visitor signed in when following a link from another site. Forms from other sites
        // are refused by the origin check in `serve`.
        let scope = if self.is_secure() { "Path=/; Secure" } else { "Path=/ui" };
        let name = self.cookie_name(name);
        let cookie =
            format!("{name}={}; Max-Age={}; {scope}; HttpOnly; SameSite=Lax", escape(value), lifetime.as_secs());
        HeaderValue::from_str(&cookie).expect("the value is escaped")
    }

    pub fn is_secure(&self) -> bool {
        self.base_url.starts_with("https:")
    }

    /// With TLS, the name gets the prefix `__Host-`, so that other hosts of the same domain cannot set the cookie.
    fn cookie_name(&self, name: &str) -> String {
        let prefix = if self.is_secure() { "__Host-" } else { "" };
        format!("{prefix}roadstead-{name}")
    }
}

fn find_cookie(headers: &HeaderMap, wanted: &str) -> Option<String> {
    let lines = headers.get_all(COOKIE).into_iter().filter_map(|line| std::str::from_utf8(line.as_bytes()).ok());
    let mut cookies = lines.flat_map(|line| line.split(';')).filter_map(|cookie| cookie.trim().split_once('='));
    let (_, value) = cookies.find(|(name, _)| *name == wanted)?;
    Some(percent_decode_str(value).decode_utf8().ok()?.into_owned())
}

/// Validates a redirect target from a request. Returns `wanted` if it is a page below `/ui/`, and otherwise the
/// overview page.
pub fn local_target(wanted: &str) -> &str {
    let is_plain = wanted.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    let path = wanted.split(['?', '#']).next().unwrap_or_default();
    // Browsers resolve `..` and `%2e%2e`, which could leave `/ui`.
    let stays = path.split('/').all(|segment| !segment.starts_with(['.', '%']));
    if wanted.starts_with("/ui/") && is_plain && stays { wanted } else { "/ui/" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_stays_within_the_interface() {
        assert_eq!(local_target("/ui/images?q=a/../b"), "/ui/images?q=a/../b");
        for wanted in ["", "https://a.example", "//a.example", "/ui/..//a", "/ui/%2e%2e/v2", "/ui/\\a", "/ui/\r\nA: b"]
        {
            assert_eq!(local_target(wanted), "/ui/", "{wanted}");
        }
    }
}
