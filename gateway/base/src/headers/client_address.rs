//! Determines the address of a client, and the scheme and host that it used.
//!
//! The address is the peer of the connection, or the one that a trusted proxy reports. The `X-Forwarded-*` headers count
//! only if they come from [`TrustedProxies`], since any client can send them.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use http::request::Parts;
use http::{HeaderMap, HeaderName};
use ipnet::IpNet;
pub use roadstead_rpc::unidentified_connections::ClientNetwork;

pub(super) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(super) const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(super) const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");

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

    /// Finds the client's address in `X-Forwarded-For`. Each proxy appends the address of its own peer, so the list is
    /// read backwards until an address is not a trusted proxy. If an entry is not a valid address, the last valid one
    /// is returned.
    fn client_behind(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        let lines = headers.get_all(FORWARDED_FOR).iter().rev();
        let mut entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')).map(parse_address);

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
fn parse_address(text: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(text).ok()?.trim();
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let address = match bare.parse::<IpAddr>() {
        Ok(address) => address,
        Err(_) => text.parse::<SocketAddr>().ok()?.ip(),
    };
    Some(address.to_canonical())
}

/// A request extension that marks a request over TLS.
#[derive(Debug, Clone, Copy)]
pub struct OverTls;

/// The scheme that the client used: as reported by a trusted proxy, otherwise that of the connection.
pub fn scheme(head: &Parts) -> &'static str {
    match first_value(head, &FORWARDED_PROTO) {
        Some(forwarded) if forwarded.eq_ignore_ascii_case("https") => "https",
        Some(forwarded) if forwarded.eq_ignore_ascii_case("http") => "http",
        _ if head.extensions.get::<OverTls>().is_some() => "https",
        _ => "http",
    }
}

/// The host that the client used, as reported by a trusted proxy.
pub fn forwarded_host(head: &Parts) -> Option<&str> {
    first_value(head, &FORWARDED_HOST).filter(|host| !host.is_empty())
}

/// Returns the first value of an `X-Forwarded-*` header, if the request comes from a trusted proxy. With several
/// proxies, the first value is the one that the client used. A client can forge it, as it can forge `Host`. That is
/// harmless, because the value only appears in responses to the same client.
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
