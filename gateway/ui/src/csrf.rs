//! Decides whether a form comes from a page of this site. A form from another site is refused.

use http::HeaderMap;
use http::header::ORIGIN;

/// The protection against cross-site request forgery. It checks `Sec-Fetch-Site`, or else `Origin`; scripts can set
/// neither header. Browsers send `Sec-Fetch-Site` only over TLS and to loopback addresses, but they send `Origin` with
/// every form.
pub fn is_same_origin(headers: &HeaderMap, base_url: &str) -> bool {
    match headers.get("sec-fetch-site") {
        Some(site) => site == "same-origin",
        None => headers.get(ORIGIN).is_some_and(|origin| origin == base_url),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_forms_of_the_same_origin_are_accepted() {
        for (sent, expected) in [
            (&[("sec-fetch-site", "same-origin")][..], true),
            (&[("origin", "http://cache.example")], true),
            (&[("sec-fetch-site", "same-site"), ("origin", "http://cache.example")], false),
            (&[("sec-fetch-site", "cross-site")], false),
            (&[("origin", "http://cache.example:81")], false),
            (&[("origin", "null")], false),
            (&[], false),
        ] {
            let headers = sent.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
            assert_eq!(is_same_origin(&headers, "http://cache.example"), expected, "{sent:?}");
        }
    }
}
