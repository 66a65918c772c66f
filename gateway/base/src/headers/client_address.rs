//! Determines where a request comes from: the address of its client, and whether a local client sent it.
//!
//! The address is the peer of the connection, or the one that a trusted proxy reports. The `X-Forwarded-*` headers count
//! only if they come from [`TrustedProxies`], since any client can send them.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use http::header::{HOST, ORIGIN};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderName};
use ipnet::IpNet;
pub use roadstead_rpc::unidentified::ClientNetwork;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");

/// Headers that proxies add to requests.
const FORWARDING: [HeaderName; 6] = [
    FORWARDED_FOR,
    FORWARDED_HOST,
    FORWARDED_PROTO,
    http::header::FORWARDED,
    http::header::VIA,
    HeaderName::from_static("x-real-ip"),
];

/// Whether a request has headers that proxies add.
fn is_forwarded(headers: &HeaderMap) -> bool {
    FORWARDING.iter().any(|name| headers.contains_key(name))
}

const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Whether a browser sent a request for a web page. Its user did not ask for it, as with `Sec-Fetch-Site: none`.
fn is_from_web_page(headers: &HeaderMap) -> bool {
    headers.contains_key(ORIGIN) || headers.get(SEC_FETCH_SITE).is_some_and(|site| site != "none")
}

/// Whether a request that reached a loopback address was sent by a program on this machine, and neither by a proxy nor
/// by a web page.
pub(crate) fn is_local(head: &Parts) -> bool {
    RequestedHost::of(head) == RequestedHost::ThisMachine
        && !is_forwarded(&head.headers)
        && !is_from_web_page(&head.headers)
}

/// The host that a request is addressed to.
///
/// A web page can make its own host name resolve to a loopback address (DNS rebinding). The browser then lets it read the
/// responses as if they came from its own server, but sends that name as the host. So only names that no other host can
/// have prove that a program on this machine meant this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RequestedHost {
    /// `localhost`, a loopback address, or the name that a container engine gives to its host.
    ThisMachine,
    OtherAddress,
    OtherName,
}

impl RequestedHost {
    /// Over HTTP/2, the host is in the URI; `Host` may contradict it, and then the less trustworthy one counts.
    pub fn of(head: &Parts) -> Self {
        let of_uri = head.uri.authority().map(Authority::as_str);
        let of_headers = head.headers.get_all(HOST).iter().map(|host| host.to_str().unwrap_or_default());
        of_uri.into_iter().chain(of_headers).map(Self::named).max().unwrap_or(Self::OtherName)
    }

    fn named(authority: &str) -> Self {
        let host = match authority.rsplit_once(':') {
            Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
            _ => authority,
        };
        let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        match address.parse::<IpAddr>() {
            Ok(address) if address.to_canonical().is_loopback() => Self::ThisMachine,
            Ok(_) => Self::OtherAddress,
            Err(_) if is_name_of_this_machine(host) => Self::ThisMachine,
            Err(_) => Self::OtherName,
        }
    }
}

/// The names by which containers reach their host. No other name below `internal` counts: private networks have such names.
const HOST_OF_CONTAINERS: [&str; 2] = ["host.docker.internal", "host.containers.internal"];

/// Whether a name always means this machine: `localhost` and the names below it (RFC 6761 section 6.3), and those by which
/// containers reach their host.
fn is_name_of_this_machine(host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    let last = host.rsplit('.').next().unwrap_or_default();
    last.eq_ignore_ascii_case("localhost") || HOST_OF_CONTAINERS.iter().any(|name| host.eq_ignore_ascii_case(name))
}

/// A request extension that marks a request from a trusted proxy.
#[derive(Debug, Clone, Copy)]
struct FromTrustedProxy;

/// The networks of the proxies whose `X-Forwarded-*` headers are trusted.
#[derive(Debug, Clone)]
pub struct TrustedProxies(Arc<[IpNet]>);

impl TrustedProxies {
    /// Returns `None` if no proxy is trusted. The headers are then ignored.
    pub fn of(networks: &[IpNet]) -> Option<Self> {
        (!networks.is_empty()).then(|| Self(networks.into()))
    }

    pub(crate) fn is_trusted(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address))
    }

    /// The address of the client behind the trusted proxies; `peer` itself if it is not a trusted proxy.
    pub fn client_of(&self, peer: IpAddr, head: &mut Parts) -> IpAddr {
        if !self.is_trusted(peer) {
            return peer;
        }
        head.extensions.insert(FromTrustedProxy);
        self.client_behind(peer, &head.headers)
    }

    /// Each proxy appends the address of its own peer. So the list is read from the end, as long as the address that
    /// added an entry is trusted. An entry that is not an address ends the search, and the last known address counts.
    fn client_behind(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        let lines = headers.get_all(FORWARDED_FOR).iter().rev();
        let mut entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')).map(address);
        let mut client = peer;
        while self.is_trusted(client)
            && let Some(Some(previous)) = entries.next()
        {
            client = previous;
        }
        client
    }
}

/// Parses an address as proxies write it. Some add the port.
fn address(text: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(text).ok()?.trim();
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let with_port = || text.parse::<SocketAddr>().map(|address| address.ip());
    bare.parse().or_else(|_| with_port()).ok().map(|address: IpAddr| address.to_canonical())
}

/// A request extension that marks a request over TLS.
#[derive(Debug, Clone, Copy)]
pub struct OverTls;

/// The scheme that the client used: as reported by a trusted proxy, otherwise that of the connection.
pub fn scheme(head: &Parts) -> &'static str {
    let forwarded = first_value(head, &FORWARDED_PROTO);
    let reported = forwarded
        .and_then(|forwarded| ["https", "http"].into_iter().find(|scheme| forwarded.eq_ignore_ascii_case(scheme)));
    reported.unwrap_or(if head.extensions.get::<OverTls>().is_some() { "https" } else { "http" })
}

/// The host that the client used, as reported by a trusted proxy.
pub fn forwarded_host(head: &Parts) -> Option<&str> {
    first_value(head, &FORWARDED_HOST).filter(|host| !host.is_empty())
}

/// With several proxies, the first value is what the client used; the others are what the proxies used between them. A
/// client can forge this value, as it can forge `Host`. That is harmless, because it only appears in responses to the
/// same client.
fn first_value<'a>(head: &'a Parts, name: &HeaderName) -> Option<&'a str> {
    head.extensions.get::<FromTrustedProxy>()?;
    head.headers.get(name)?.to_str().ok()?.split(',').next().map(str::trim)
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    /// Returns a request from `peer` and its client address. Proxies in 10.0.0.0/8 and `fd00::/8` are trusted.
    fn request_from(peer: &str, headers: &[(&str, &str)]) -> (Parts, IpAddr) {
        let mut request = Request::get("/v2/");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let mut head = request.body(()).unwrap().into_parts().0;
        let networks = ["10.0.0.0/8", "fd00::/8"].map(|network| network.parse().unwrap());
        let client = TrustedProxies::of(&networks).unwrap().client_of(peer.parse().unwrap(), &mut head);
        (head, client)
    }

    fn client(peer: &str, forwarded: &[&str]) -> String {
        let headers: Vec<_> = forwarded.iter().map(|value| ("x-forwarded-for", *value)).collect();
        request_from(peer, &headers).1.to_string()
    }

    #[test]
    fn only_names_that_nobody_else_can_own_mean_this_machine() {
        use RequestedHost::{OtherAddress, OtherName, ThisMachine};
        for (host, expected) in [
            ("127.0.0.1:8080", ThisMachine),
            ("127.9.9.9", ThisMachine),
            ("[::1]:8080", ThisMachine),
            ("[::ffff:127.0.0.1]", ThisMachine),
            ("LocalHost:8080", ThisMachine),
            ("registry.localhost.", ThisMachine),
            ("host.docker.internal:8080", ThisMachine),
            ("host.containers.internal", ThisMachine),
            ("192.168.1.5:8080", OtherAddress),
            ("0.0.0.0:8080", OtherAddress),
            ("[2001:db8::1]:8080", OtherAddress),
            ("attacker.example:8080", OtherName),
            ("localhost.attacker.example", OtherName),
            ("127.0.0.1.attacker.example", OtherName),
            ("notlocalhost", OtherName),
            ("host.docker.internal.attacker.example", OtherName),
            ("attacker.internal", OtherName),
            ("host.a.b.internal", OtherName),
            ("host.corp.internal", OtherName),
            ("registry:8080", OtherName),
            ("user@127.0.0.1", OtherName),
            ("127.0.0.1:8080:80", OtherName),
            ("::1", OtherName),
            ("", OtherName),
        ] {
            assert_eq!(RequestedHost::named(host), expected, "{host}");
        }
        let of = |uri: &str, hosts: &[&str]| {
            let request = hosts.iter().fold(Request::get(uri), |request, host| request.header(HOST, *host));
            RequestedHost::of(&request.body(()).unwrap().into_parts().0)
        };
        assert_eq!(of("/", &[]), OtherName);
        assert_eq!(of("http://localhost/", &[]), ThisMachine);
        assert_eq!(of("http://localhost/", &["attacker.example"]), OtherName);
        assert_eq!(of("http://attacker.example/", &["localhost"]), OtherName);
        assert_eq!(of("/", &["localhost", "attacker.example"]), OtherName);
    }

    #[test]
    fn the_client_is_the_last_address_that_is_no_trusted_proxy() {
        for (peer, forwarded, expected) in [
            ("10.0.0.1", &["203.0.113.7"][..], "203.0.113.7"),
            // Entries that the client forged stand before the one that the proxy added.
            ("10.0.0.1", &["198.51.100.1, 203.0.113.7"], "203.0.113.7"),
            ("10.0.0.1", &["198.51.100.1", "203.0.113.7,10.0.0.2"], "203.0.113.7"),
            ("10.0.0.1", &["203.0.113.7:5000"], "203.0.113.7"),
            ("10.0.0.1", &["::ffff:203.0.113.7"], "203.0.113.7"),
            ("fd00::1", &["[2001:db8::7]:5000"], "2001:db8::7"),
            ("fd00::1", &["[2001:db8::7]"], "2001:db8::7"),
            // All addresses are trusted.
            ("10.0.0.1", &["10.0.0.3, 10.0.0.2"], "10.0.0.3"),
            ("10.0.0.1", &[], "10.0.0.1"),
            // An entry that is not an address hides the entries before it.
            ("10.0.0.1", &["203.0.113.7, unknown"], "10.0.0.1"),
            ("10.0.0.1", &["203.0.113.7, , 10.0.0.2"], "10.0.0.2"),
            ("10.0.0.1", &[""], "10.0.0.1"),
            // The peer is not a trusted proxy.
            ("203.0.113.9", &["198.51.100.1"], "203.0.113.9"),
        ] {
            assert_eq!(client(peer, forwarded), expected, "{peer} {forwarded:?}");
        }
    }

    #[test]
    fn scheme_and_host_are_taken_from_trusted_proxies_only() {
        let headers = [("x-forwarded-proto", "HTTPS, http"), ("x-forwarded-host", "images.example, inner")];
        let (head, _) = request_from("10.0.0.1", &headers);
        assert_eq!((scheme(&head), forwarded_host(&head)), ("https", Some("images.example")));
        let (head, _) = request_from("203.0.113.9", &headers);
        assert_eq!((scheme(&head), forwarded_host(&head)), ("http", None));
        let (head, _) = request_from("10.0.0.1", &[("x-forwarded-proto", "gopher"), ("x-forwarded-host", "")]);
        assert_eq!((scheme(&head), forwarded_host(&head)), ("http", None));
    }
}
