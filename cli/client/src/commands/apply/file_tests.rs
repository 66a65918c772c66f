use roadstead_api::OnError;

use super::*;

fn read_text(text: &str) -> Result<DesiredState, String> {
    parse(text, &|name| (name == "HUB_PASSWORD").then(|| "hunter2".into()))
}

#[test]
fn all_keys_are_read() {
    let desired = read_text(
        "[[upstream]]
        name = 'hub'
        url = 'https://registry-1.docker.io/v2/'
        ttl = '90m'
        username = 'me'
        password_env = 'HUB_PASSWORD'
        on_error = 'next'
        filters = [{ effect = 'deny', image = 'internal/**', reason = 'ours' }]

        [[registry]]
        group = 'a/b'
        name = 'ci'
        anonymous_pull = true
        upstreams = ['hub']",
    )
    .unwrap();

    let upstream = &desired.upstreams[0];
    assert_eq!(
        (&*upstream.group, &*upstream.url, upstream.settings.ttl_seconds),
        ("default", "https://registry-1.docker.io", Some(5400))
    );
    assert_eq!(upstream.password, Password::Known(Secret::new("hunter2")));
    assert_eq!((upstream.settings.on_error, upstream.settings.on_not_found), (Some(OnError::Next), None));
    assert_eq!(upstream.settings.filters.as_ref().unwrap()[0].to_string(), "deny internal/**");

    let registry = &desired.registries[0];
    assert_eq!((&*registry.group, registry.settings.access.anonymous_pull), ("a/b", Some(true)));
    assert_eq!(registry.upstreams.as_deref(), Some(&[UpstreamName { group: "a/b".into(), name: "hub".into() }][..]));
}

#[test]
fn a_missing_password_is_not_an_error_yet() {
    let text = "[[upstream]]\nname = 'hub'\nurl = 'https://hub.example'\nusername = 'me'\npassword_env = 'ABSENT'";
    let Password::Missing(why) = &read_text(text).unwrap().upstreams[0].password else {
        panic!("the variable is not set")
    };
    assert!(why.contains("ABSENT, which is not set"), "{why}");
}

#[test]
fn invalid_files_are_rejected() {
    let upstream = "[[upstream]]\nname = 'hub'\n";

    for (text, part) in [
        ("\nport = 1".to_owned(), "line 2: unknown field `port`"),
        (
            "[[group]]\npath = 'a'\nrules = [\n{ effect = 'deny', image = 'a' },\n{ effect = 'ban', image = 'b' },\n]"
                .to_owned(),
            "(rule 2 of the list)",
        ),
        (format!("{upstream}url = 'https://hub.example'\npassword = 'hunter2'"), "must not be written in the file"),
        (format!("{upstream}url = 'https://me:hunter2@hub.example'"), "`url` of upstream `hub` is invalid"),
        (
            format!("{upstream}url = 'https://a.example'\npassword_env = 'HUB_PASSWORD'"),
            "has a password but no `username`",
        ),
        (
            format!("{upstream}url = 'https://a.example'\npassword_env = 'HUB_PASSWORD'\npassword_file = 'b'"),
            "has both `password_file` and `password_env`",
        ),
        (
            format!("{upstream}url = 'https://a.example'\nusername = 'me'\npassword_env = 'ROADSTEAD_TOKEN'"),
            "the environment variable ROADSTEAD_TOKEN holds one of Roadstead's own secrets",
        ),
        (format!("{upstream}url = 'https://a.example'\nusername = 'a:b'"), "username must not contain a colon"),
        (format!("[[registry]]\nname = 'ci'\ndescription = '{}'", "a".repeat(1025)), "registry `ci`: description"),
        (format!("{upstream}url = 'https://a.example'\nttl = '1500ms'"), "is not a whole number of seconds"),
        (format!("{upstream}url = 'https://a.example'\non_error = 'panic'"), "line 4: unknown variant `panic`"),
        (
            format!("{upstream}url = 'https://a.example'\nfilters = [{{effect = 'deny', image = 'Big'}}]"),
            "`filters` of upstream `hub`: filter 1: image contains a character that is not allowed",
        ),
        (
            format!(
                "{upstream}url = 'https://a.example'\nfilters = [{}]",
                "{effect = 'deny', image = 'a'},".repeat(51)
            ),
            "`filters` of upstream `hub`: must have at most 50 entries",
        ),
        (
            format!(
                "{upstream}url = 'https://a.example'\nfilters = [{{effect = 'deny', image = 'a', colour = 'red'}}]"
            ),
            "line 4: unknown field `colour`",
        ),
        ("[[webhook]]\nname = 'chat'\naddress = 'https://a.example/hunter2'".to_owned(), "unknown field `address`"),
        ("[[webhook]]\nname = 'chat'\naddress_env = 'HUB_PASSWORD'".to_owned(), "address must be an http or https URL"),
        ("[[webhook]]\nname = 'chat'\nsecret_env = 'ROADSTEAD_TOKEN'".to_owned(), "one of Roadstead's own secrets"),
        ("[[group]]\npath = 'a'\ncleanup_policy = { cadence = 2 }".to_owned(), "cleanup_policy.cadence"),
        ("[[registry]]\nname = 'ci'\nwarm_up = { images = [], every = 2 }".to_owned(), "unknown field `every`"),
        ("[[registry]]\nname = 'ci'\nrules = []".to_owned(), "line 3: unknown field `rules`"),
        (
            "[[group]]\npath = 'a/b'\nrules = [{effect = 'deny', image = 'python'}]".to_owned(),
            "rule 1: image must be a full name with a host, such as docker.io/library/python",
        ),
        ("[[registry]]\nname = 'ci'\nupstreams = ['a', 'b', 'a']".to_owned(), "lists upstream `a` twice"),
    ] {
        let refused = read_text(&text).unwrap_err();
        assert!(refused.contains(part) && !refused.contains("hunter2"), "{text}: {refused}");
    }
}
