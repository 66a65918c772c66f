use proptest::prelude::*;

use super::*;

fn host(text: &str) -> ConnectionHost {
    text.parse().unwrap()
}

#[test]
fn hosts_have_the_same_form_as_in_urls() {
    for (text, name, ports) in [
        ("registry.internal:5000", "registry.internal", &[5000][..]),
        ("Registry.Internal", "registry.internal", &[443, 80]),
        ("registry.internal:443", "registry.internal", &[443]),
        ("registry.internal:80", "registry.internal", &[80]),
        ("10.0.0.1:8443", "10.0.0.1", &[8443]),
        ("[::1]:5000", "[::1]", &[5000]),
    ] {
        let host = host(text);
        assert_eq!((host.name.as_str(), host.ports().collect::<Vec<_>>()), (name, ports.to_vec()), "{text}");
    }

    for text in [
        "",
        "https://a",
        "a/b",
        "a/",
        "user@a",
        "a:port",
        "a b",
        "a?b",
        "a#b",
        ":5000",
        "::1",
        "@a",
        "/a",
        "\\a",
        "a\n",
    ] {
        assert!(text.parse::<ConnectionHost>().is_err(), "{text}");
    }

    assert!(host("a").overlaps(&host("A:443")) && host("a").overlaps(&host("a:80")));
    assert!(!host("a").overlaps(&host("a:5000")) && !host("a:80").overlaps(&host("a:443")));
}

proptest! {
    /// Formatting a host and parsing it again changes nothing, and a host matches the URLs that contain it.
    #[test]
    fn a_host_matches_the_urls_that_contain_it(
        text in "([a-zA-Z0-9.-]{1,9}|\\[[0-9a-f:]{2,9}\\]|[0-9.]{1,9}|é[a-z]{0,3})(:[0-9]{0,6})?|[a-z@:/?#\\\\ \t\n%]{0,9}",
    ) {
        let Ok(host) = text.parse::<ConnectionHost>() else { return Ok(()) };
        prop_assert_eq!(host.to_string().parse(), Ok(host.clone()), "{:?}", text);
        prop_assert!(!text.contains(['/', '@', '?', '#', '\\', ' ', '\n']), "{:?}", text);
        let url = Url::parse(&format!("https://{text}/v2/")).expect("a URL");
        prop_assert_eq!(url.host_str(), Some(host.name.as_str()));
        prop_assert!(host.ports().any(|port| Some(port) == url.port_or_known_default()), "{:?}", text);
        prop_assert!(host.overlaps(&host));
    }
}
