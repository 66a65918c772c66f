//! The addresses to which the direct entry redirects. Does no I/O.

use std::net::IpAddr;

use roadstead_proto::image::namespace::Namespace;
use url::{Host, Url};

/// Where engines find the API of `docker.io`.
const HUB_API: &str = "https://registry-1.docker.io";

/// The scheme and host that an engine would use for the registry `host` by default. The host keeps the client's spelling,
/// because an engine looks up its login under that. `None` if it cannot be the host of a URL.
pub(super) fn of_host(host: &Namespace) -> Option<String> {
    if *host == Namespace::docker_hub() {
        return Some(HUB_API.to_owned());
    }

    let url = Url::parse(&format!("https://{host}")).ok()?;
    let is_loopback = match url.host()? {
        Host::Domain(name) => name == "localhost",
        Host::Ipv4(address) => address.is_loopback(),
        Host::Ipv6(address) => IpAddr::from(address).is_loopback(),
    };
    let scheme = if is_loopback && !host.as_str().ends_with(":443") { "http" } else { "https" };
    Some(format!("{scheme}://{host}"))
}

/// Roadstead's own scheme and host, if `host` is another spelling of those in its `public_url`.
pub(super) fn of_own_host(host: &Namespace, public_url: &str) -> Option<String> {
    let (scheme, own) = public_url.split_once("://")?;
    let own: Namespace = own.parse().ok()?;
    (own.normalised() == host.normalised()).then(|| format!("{scheme}://{host}"))
}

/// Splits a query into the host in its parameter `ns`, and the rest with its `?`. The rest stays as it was written, because
/// the origin may have signed it.
pub(super) fn split_query(query: &str) -> Option<(Namespace, String)> {
    let (_, host) = url::form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == "ns")?;
    let others: Vec<&str> = query.split('&').filter(|pair| !pair.starts_with("ns=")).collect();
    let rest = if others.is_empty() { String::new() } else { format!("?{}", others.join("&")) };
    Some((host.parse().ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_hosts_get_plain_http() {
        for (host, expected) in [
            ("docker.io", Some("https://registry-1.docker.io")),
            ("ghcr.io:443", Some("https://ghcr.io:443")),
            ("10.0.0.1:5000", Some("https://10.0.0.1:5000")),
            ("localhost.example", Some("https://localhost.example")),
            ("localhost", Some("http://localhost")),
            ("127.0.0.1:5000", Some("http://127.0.0.1:5000")),
            ("[::1]:5000", Some("http://[::1]:5000")),
            ("localhost:443", Some("https://localhost:443")),
            ("a.example:1:2", None),
            ("a.example:99999", None),
        ] {
            assert_eq!(of_host(&host.parse().unwrap()).as_deref(), expected, "{host}");
        }
    }

    #[test]
    fn a_query_loses_only_its_namespace() {
        let split = |query| split_query(query).map(|(host, rest)| format!("{host} {rest}"));

        assert_eq!(split("ns=localhost%3A5000").as_deref(), Some("localhost:5000 "));
        assert_eq!(split("_state=a%3D&ns=a.io&digest=x%3Ay").as_deref(), Some("a.io ?_state=a%3D&digest=x%3Ay"));
        assert_eq!(split("digest=x"), None);
        assert_eq!(split("ns=a.io%2F%40b.io"), None);
    }
}
