use proptest::prelude::*;
use roadstead_proto::configuration::upstream::{OnError, OnNotFound};

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn flags(texts: &[&str]) -> Result<Vec<InitialUpstream>> {
    let tables: Vec<UpstreamTable> = texts.iter().map(|text| text.parse().unwrap()).collect();
    resolve(&tables, Some(DAY), &|_| None)
}

fn in_file(text: &str) -> Result<InitialUpstream> {
    let table: UpstreamTable = toml::from_str(&format!("name = 'hub'\nurl = 'https://hub.example'\n{text}")).unwrap();
    let variable = |name: &str| (name == "HUB_PASSWORD").then(|| "hunter2".into());
    Ok(resolve(&[table], None, &variable)?.remove(0))
}

#[test]
fn flags_keep_their_order_and_take_the_common_ttl() {
    let upstreams = flags(&["b=https://b.example", "a=http://127.0.0.1:5000", "gcr.io", "https://nvcr.io"]).unwrap();
    let names: Vec<&str> = upstreams.iter().map(|upstream| upstream.settings.name.as_str()).collect();
    assert_eq!(names, ["b", "a", "gcr.io", "nvcr.io"]);
    assert!(upstreams.iter().all(|upstream| upstream.settings.ttl == DAY && upstream.credentials.is_none()));
}

#[test]
fn the_default_upstreams_are_valid() {
    let upstreams = resolve(&defaults(), None, &|_| None).unwrap();
    let names: Vec<&str> = upstreams.iter().map(|upstream| upstream.settings.name.as_str()).collect();
    assert_eq!(names, ["docker-hub", "mcr", "quay", "ghcr", "kubernetes"]);
    assert!(upstreams[0].settings.url.is_docker_hub());
    assert!(upstreams.iter().all(|upstream| upstream.settings.host_only != upstream.settings.url.is_docker_hub()));
}

#[test]
fn an_internal_registry_is_not_searched_after_a_public_one() {
    let (hub, quay, internal) = ("hub=https://docker.io", "quay=https://quay.io", "internal=https://registry.example");

    for (order, expected) in
        [([hub, internal], true), ([quay, internal], true), ([internal, hub], false), ([hub, quay], false)]
    {
        let tables = order.map(|text| text.parse::<UpstreamTable>().unwrap());
        let upstreams = resolve(&tables, None, &|_| None).unwrap();

        assert!(!upstreams[0].settings.host_only, "{order:?}");
        assert_eq!(upstreams[1].settings.host_only, expected, "{order:?}");
    }
}

#[test]
fn mistakes_are_sentences_that_repeat_no_url() {
    for (texts, part) in [
        (
            &["https://user:hunter2@host"][..],
            "upstream number 1 has no valid name; write --upstream as a host, or as NAME=URL",
        ),
        (&["a=https://a.example", "https://b.example/?x=y"], "upstream number 2 has no valid name"),
        (&["=https://a.example"], "upstream number 1 has no valid name"),
        (&["a\nb=https://a.example"], "upstream number 1 has no valid name"),
        (&["a=https://user:hunter2@host"], "must not contain credentials"),
        (&["a=host"], "the url of upstream `a` cannot be used: must be a URL such as"),
        (&["a=ftp://host"], "the scheme is `ftp`"),
        (&["a=https://x.example", "a=https://y.example"], "two upstreams have the name `a`"),
    ] {
        let error = flags(texts).unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
    let many: Vec<String> = (0..21).map(|n| format!("n{n}=https://host{n}.example")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    assert!(flags(&many).unwrap_err().to_string().starts_with("21 upstreams are configured"));
}

#[test]
fn a_file_may_say_more() {
    let upstream = in_file(
        "username = 'me'\npassword_env = 'HUB_PASSWORD'\nttl = '1h'\nstale_if_error = '0'\n\
         on_not_found = 'gone'\non_error = 'next'",
    )
    .unwrap();
    let credentials = upstream.credentials.unwrap();
    assert_eq!((credentials.username.as_str(), credentials.password.expose()), ("me", "hunter2"));
    assert_eq!((upstream.settings.ttl, upstream.settings.stale_if_error), (Duration::from_secs(3600), Duration::ZERO));
    assert_eq!((upstream.settings.on_not_found, upstream.settings.on_error), (OnNotFound::Gone, OnError::Next));
    assert_eq!(in_file("").unwrap().settings.ttl, Duration::from_secs(1));

    let upstream = in_file(
        "group = 'default'\ndescription = 'images of our teams'\nttl = '2h'\n\
         filters = [{ effect = 'deny', image = 'internal/**' }]",
    )
    .unwrap();
    assert_eq!(
        (upstream.settings.description.as_deref(), upstream.settings.ttl),
        (Some("images of our teams"), SECOND * 7200)
    );
    assert_eq!(upstream.settings.rules.as_slice().len(), 1);

    let invalid = in_file("filters = [{ effect = 'deny', image = 'Big' }]").unwrap_err().to_string();
    assert!(invalid.starts_with("`filters` of upstream `hub`: filter 1: image"), "{invalid}");
    assert!(in_file("group = 'other'").unwrap_err().to_string().contains("has a `group` other than `default`"));
}

#[test]
fn a_password_file_is_text_without_the_white_space_around_it() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("password");
    let read = |content: &[u8]| {
        std::fs::write(&path, content).unwrap();
        in_file(&format!("username = 'me'\npassword_file = '{}'", path.display()))
    };
    for content in ["pass word", "pass word\n", "pass word\r\n"] {
        assert_eq!(read(content.as_bytes()).unwrap().credentials.unwrap().password.expose(), "pass word");
    }
    let longest = "a\r\n\tb\n}}".repeat(2048);
    assert!(read(format!("{longest}\n").as_bytes()).unwrap().credentials.unwrap().password.expose() == longest);
    for content in [&b""[..], b"A=1\0B=2", b"\xff\xfe", &[b'x'; 16385]] {
        let error = format!("{:#}", read(content).unwrap_err());
        assert!(error.contains("upstream `hub`"), "{error}");
    }
}

#[test]
fn half_a_sign_in_is_refused() {
    for (text, part) in [
        ("username = 'me'", "has a user name but no password"),
        ("password_env = 'HUB_PASSWORD'", "has a password but no user name"),
        ("username = 'me'\npassword_env = 'A'\npassword_file = 'b'", "has both"),
        ("username = 'me'\npassword_env = 'ABSENT'", "environment variable ABSENT, which is not set"),
        ("username = 'me'\npassword_env = 'ROADSTEAD_ADMIN_TOKEN'", "is one of Roadstead's own secrets"),
        ("username = 'me'\npassword_file = '/nowhere/at/all'", "from /nowhere/at/all"),
        ("username = ''\npassword_env = 'HUB_PASSWORD'", "has a password but no user name"),
        ("username = 'a:b'\npassword_env = 'HUB_PASSWORD'", "upstream `hub`: username must not contain a colon"),
        ("username = 'me'\npassword = 'hunter2'", "must not be written in the configuration file"),
    ] {
        let error = in_file(text).unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
}

proptest! {
    /// The name of a flag ends at the first `=`, and the rest is the URL. Without one, it is the host. An error never
    /// repeats the URL.
    #[test]
    fn a_flag_is_a_name_and_an_address(
        name in "[a-zA-Z0-9 ._-]{0,9}|[a-z]{1,3}[\n\t]?[a-z]{0,3}|(https?://)?[a-z]{0,3}",
        url in "https?://([a-z]{1,3}:hunter2@)?[a-z]{1,5}\\.example(/[a-z]{1,3})?([?#]x=hunter2)?|hunter2|",
        equals in "=|==|",
    ) {
        let text = format!("{name}{equals}{url}");

        match flags(&[&text]) {
            Ok(upstreams) => {
                let upstream = upstreams.into_iter().next().unwrap();
                if let Some((name, url)) = text.split_once('=') {
                    prop_assert_eq!(upstream.settings.name.as_str(), name.trim());
                    prop_assert_eq!(Ok(upstream.settings.url), url.parse());
                } else {
                    prop_assert!(text.to_lowercase().contains(&upstream.settings.name.to_lowercase()));
                }
                prop_assert!(!upstream.settings.name.is_empty() && !upstream.settings.name.contains(char::is_control));
            }
            Err(error) => {
                let shown = format!("{error} {error:?}");
                prop_assert!(!shown.contains("hunter2"), "{}", shown);
            }
        }
    }

    /// Upstreams keep their order in any combination, are at most twenty, and have unique names.
    #[test]
    fn a_list_keeps_its_order(names in prop::collection::vec("[a-e]{1,2}", 0..24)) {
        let texts: Vec<String> = names.iter().map(|name| format!("{name}=https://{name}.example")).collect();
        let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
        let distinct = names.iter().collect::<std::collections::BTreeSet<_>>().len() == names.len();
        match flags(&texts) {
            Ok(upstreams) => {
                prop_assert!(distinct && names.len() <= limits::UPSTREAMS_PER_REGISTRY);
                prop_assert_eq!(upstreams.into_iter().map(|upstream| upstream.settings.name).collect::<Vec<_>>(), names);
            }
            Err(_) => prop_assert!(!distinct || names.len() > limits::UPSTREAMS_PER_REGISTRY),
        }
    }
}
