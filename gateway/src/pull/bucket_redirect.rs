//! Decides whether a client is redirected to the object store for a blob. Does no I/O.
//!
//! Redirects lead only to the gateway's own object store. An upstream's address or token is never given to clients. The
//! caller checks whether the blob is stored, and whether the store can sign a URL that the client would follow.

use std::net::IpAddr;

use http::Method;
use roadstead_base::config::Redirects;

/// Whether the redirect rules apply to a request. `size` is that of the whole blob, even if the request is for a range.
pub(super) fn applies(rules: &Redirects, method: &Method, client: IpAddr, size: Option<u64>) -> bool {
    let is_large = size.is_some_and(|size| size >= rules.min_size);
    // HEAD requests are not redirected: they are cheap, and a signed URL is valid for one method only.
    method == Method::GET && is_large && rules.networks.iter().any(|network| network.contains(&client))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn rules() -> Redirects {
        let networks = ["10.0.0.0/8", "fd00::/8"].map(|network| network.parse().expect("a network"));
        Redirects { min_size: 1000, networks: networks.to_vec(), expiry: Duration::from_secs(60) }
    }

    fn is_redirected(method: Method, client: &str, size: Option<u64>) -> bool {
        applies(&rules(), &method, client.parse().expect("an address"), size)
    }

    #[test]
    fn only_get_requests_for_large_blobs_from_listed_networks_are_redirected() {
        for (client, size, expected) in [
            ("10.1.2.3", Some(1000), true),
            ("fd00::1", Some(5000), true),
            ("10.1.2.3", Some(999), false),
            ("10.1.2.3", None, false),
            ("11.1.2.3", Some(1000), false),
            ("fe80::1", Some(1000), false),
        ] {
            assert_eq!(is_redirected(Method::GET, client, size), expected, "{client} {size:?}");
            assert!(!is_redirected(Method::HEAD, client, size));
        }
    }
}
