//! Decides whether a request to a loopback address comes from a program on this machine. By default, such a program
//! needs no token. The check is needed because proxies and web pages can reach a loopback address too.

use std::net::IpAddr;

use http::header::{FORWARDED, HOST, ORIGIN, VIA};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderName};

use super::client_address::{FORWARDED_FOR, FORWARDED_HOST, FORWARDED_PROTO};

/// Headers that proxies add to requests.
static FORWARDING: [HeaderName; 6] =
    [FORWARDED_FOR, FORWARDED_HOST, FORWARDED_PROTO, FORWARDED, VIA, HeaderName::from_static("x-real-ip")];

/// Whether a request has headers that proxies add.
fn is_forwarded(headers: &HeaderMap) -> bool {
    // A request has few headers, so comparing their names is faster than hashing these.
    headers.keys().any(|name| FORWARDING.contains(name))
}

const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Whether a browser sent the request on behalf of a web page. `Sec-Fetch-Site: none` means that the user started the
/// request, for example by typing the address.
fn is_from_web_page(headers: &HeaderMap) -> bool {
    headers.iter().any(|(name, value)| name == ORIGIN || (name == SEC_FETCH_SITE && value != "none"))
}

/// Whether a request that reached a loopback address was sent by a program on this machine, and neither by a proxy nor
/// by a web page.
pub(crate) fn is_local(head: &Parts) -> bool {
    RequestedHost::of(head) == RequestedHost::ThisMachine
        && !is_forwarded(&head.headers)
        && !is_from_web_page(&head.headers)
}

/// Classifies the host name in a request, to defend against DNS rebinding.
///
/// In that attack, a web page makes its own host name resolve to a loopback address, so that the browser lets it read
/// this server's responses. The request still carries the page's host name. A request is therefore trusted as local
/// only if it names a host that always means this machine, such as `localhost`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RequestedHost {
    /// `localhost`, a loopback address, or the name that a container engine gives to its host.
    ThisMachine,
    OtherAddress,
    OtherName,
}

impl RequestedHost {
    /// Classifies the host that a request names. Over HTTP/2, both the URI and a `Host` header can name one. If they
    /// differ, the less trusted class is returned.
    pub fn of(head: &Parts) -> Self {
        let of_uri = head.uri.authority().map(Authority::as_str);
        let of_headers = head.headers.get_all(HOST).iter().map(|host| host.to_str().unwrap_or_default());
        of_uri.into_iter().chain(of_headers).map(Self::from_authority).max().unwrap_or(Self::OtherName)
    }

    fn from_authority(authority: &str) -> Self {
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

/// The names by which containers reach their host. Other names below `.internal` are not trusted, because private
/// networks use them for other machines.
const HOST_OF_CONTAINERS: [&str; 2] = ["host.docker.internal", "host.containers.internal"];

/// Whether a name always means this machine: `localhost` and the names below it (RFC 6761 section 6.3), and those by which
/// containers reach their host.
fn is_name_of_this_machine(host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    let last = host.rsplit('.').next().unwrap_or_default();
    last.eq_ignore_ascii_case("localhost") || HOST_OF_CONTAINERS.iter().any(|name| host.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    #[test]
    fn only_names_that_no_other_host_can_have_mean_this_machine() {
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
            assert_eq!(RequestedHost::from_authority(host), expected, "{host}");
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
}
