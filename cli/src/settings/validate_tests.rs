use std::path::Path;

use roadstead_base::config::AnonymousPull;

use super::*;
use crate::settings::anonymous_pull::anonymous_pull_at;
use crate::settings::merged;

const EXAMPLE: &str = include_str!("../../../deploy/config/serve.toml");
const UPSTREAMS: &str = include_str!("../../../deploy/config/upstreams.toml");
const KEY: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";

const DEFAULTS: RoleDefaults = RoleDefaults { data_dir: "./roadstead-data", drain_delay: DurationText(Duration::ZERO) };

/// Settings with the defaults of `roadstead serve`.
fn settings(arguments: &[&str], file: &str) -> Result<Settings> {
    resolve(merged(arguments, file)?, DEFAULTS, &|_| None)
}

/// All settings as text, without the secrets.
fn shown(settings: &Settings) -> String {
    format!("{settings:?}")
}

fn refused(arguments: &[&str], file: &str) -> String {
    settings(arguments, file).unwrap_err().to_string()
}

fn with_variable(name: &'static str, value: &'static str) -> Result<Settings> {
    resolve(PullOptions::default(), DEFAULTS, &|variable| (variable == name).then(|| value.into()))
}

#[test]
fn the_example_is_the_defaults() {
    let example = settings(&[], EXAMPLE).unwrap();
    let defaults = settings(&[], "").unwrap();
    assert_eq!(shown(&example), shown(&defaults));

    let docker_hub = settings(&[], UPSTREAMS).unwrap();
    assert_eq!(docker_hub.upstreams[0], defaults.upstreams[0]);
}

#[test]
fn prefetch_has_a_maximum() {
    assert!(settings(&[], "prefetch = 32").is_ok());
    let error = refused(&["--prefetch", "33"], "");
    assert_eq!(
        error,
        "prefetch is 33, but at most 32 blobs can be prefetched at a time; use 0 to turn prefetching off"
    );
}

#[test]
fn registry_0_is_no_mirror() {
    let mirror = |number: &str| settings(&["--mirror-registry", number], "").unwrap().mirror_registry();
    assert_eq!((mirror("7"), mirror("0")), (Some(RegistryId(7)), None));
}

#[test]
fn the_common_ttl_is_for_upstreams_without_their_own() {
    let text = "[[upstream]]\nname = 'a'\nurl = 'https://a.example'\nowns = ['a/**']\n[[upstream]]\nname = 'b'\n\
                url = 'https://b.example'\nttl = '2h'";
    let upstreams = settings(&["--ttl", "0"], text).unwrap().upstreams;
    let ttls: Vec<u64> = upstreams.iter().map(|upstream| upstream.settings.ttl.as_secs()).collect();
    assert_eq!(ttls, [0, 7200]);
}

#[test]
fn invalid_settings_are_refused_with_a_reason() {
    for (arguments, file, part) in [
        (&["--listen", "127.0.0.1:8081"][..], "", "--listen and --admin-listen are both 127.0.0.1:8081"),
        (&["--upstream-ca", "/nowhere/at/all"], "", "from /nowhere/at/all"),
        (&["--public-url", "images.example"], "", "the public url `images.example` must be an http or https URL"),
        (&[], "data_dir = ''", "--data-dir is empty"),
        (
            &["--storage-budget", "0"],
            "",
            "the storage budget is 0B; set it to at least 1MiB, such as 200GB, or remove it",
        ),
        (&[], "storage_budget = '200'", "the storage budget is 200B"),
        (&[], "[cluster]\nregion = 'eu'", "apply only to `roadstead gateway`"),
        (&[], "\nport = 1", "roadstead.toml, line 2: unknown field `port`"),
        (
            &["--upstream", "a=http://10.1.2.3:5000"],
            "allow_upstream_networks = ['192.168.0.0/16', '10.2.0.0/16']",
            "upstream `a` cannot be used: 10.1.2.3",
        ),
    ] {
        let error = refused(arguments, file);
        assert!(error.contains(part), "{error}");
    }

    let upstream = ["--upstream", "a=http://10.1.2.3:5000", "--allow-upstream-network", "10.1.0.0/16"];
    assert!(settings(&upstream, "").is_ok());
    assert!(settings(&["--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"], "").is_ok());
}

#[test]
fn no_upstream_gets_a_secret_of_the_same_configuration() {
    let directory = tempfile::tempdir().unwrap();
    for name in ["metrics", "bucket", "password"] {
        std::fs::write(directory.path().join(name), format!("rst_{name}0123456789abcdef0123456789\n")).unwrap();
    }
    let with_password = |name: &str| {
        let path = |name: &str| directory.path().join(name).display().to_string();
        let file = format!(
            "metrics_token_file = '{}'\n[[upstream]]\nname = 'a'\nurl = 'https://a.example'\nusername = 'u'\n\
             password_file = '{}'\n[storage.s3]\nbucket = 'b'\naccess_key_id = 'i'\nsecret_access_key_file = '{}'",
            path("metrics"),
            path(name),
            path("bucket"),
        );
        settings(&[], &file).map(|_| ()).map_err(|error| error.to_string())
    };

    assert_eq!(with_password("password"), Ok(()));
    for name in ["metrics", "bucket"] {
        let error = with_password(name).unwrap_err();
        assert!(error.contains("the password of upstream `a` is one of Roadstead's own secrets"), "{error}");
    }
}

#[test]
fn secrets_of_the_environment_are_validated_and_never_shown() {
    let token = with_variable(ADMIN_TOKEN_VARIABLE, "rst_0123456789abcdef").unwrap();
    assert_eq!(token.admin_token.as_ref().unwrap().expose(), "rst_0123456789abcdef");
    let key = with_variable(SECRET_KEY_VARIABLE, KEY).unwrap();
    assert_eq!(key.secret_key.as_ref().unwrap().expose(), KEY);
    assert!(!format!("{token}{key}").contains("0123456789abcdef") && !key.to_string().contains(KEY));
    // An empty secret is refused, because a generated one would hide that it got lost.
    for (name, value) in [
        (ADMIN_TOKEN_VARIABLE, ""),
        (ADMIN_TOKEN_VARIABLE, "hunter2 with a space in it"),
        (SECRET_KEY_VARIABLE, ""),
        (SECRET_KEY_VARIABLE, "hunter2"),
    ] {
        let error = with_variable(name, value).unwrap_err().to_string();
        assert!(error.starts_with(name), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn the_output_of_check_config_is_a_file_with_the_same_settings() {
    let text = "blob_memory = '1GiB'\n[storage.s3]\nbucket = 'b'\n[storage.regions.eu.gcs]\nbucket = 'e'\n\
                [[upstream_connection]]\nhost = 'a'\nhttp = '1.1'";
    let first = settings(&["--trusted-proxy", "10.0.0.0/8,192.168.1.7"], text).unwrap();
    let second = settings(&[], &first.to_string()).unwrap();
    assert_eq!(shown(&second), shown(&Settings { has_configured_upstreams: true, ..first }));
    assert_eq!(second.data_dir, Path::new("./roadstead-data"));
}

#[test]
fn pulls_need_no_token_if_only_this_machine_reaches_the_address() {
    use AnonymousPull::{Local, Off, On};
    for (text, address, expected) in [
        ("", "127.0.0.1:1", Local),
        ("", "[::ffff:127.0.0.1]:1", Local),
        ("", "10.0.0.1:1", Off),
        ("trusted_proxies = [\"127.0.0.1/32\"]", "127.0.0.1:1", Off),
        ("public_url = \"https://images.example\"", "127.0.0.1:1", Off),
        ("public_url = \"https://images.example\"\nanonymous_pull = true", "127.0.0.1:1", On),
        ("anonymous_pull = false", "127.0.0.1:1", Off),
    ] {
        let settings = settings(&[], text).unwrap();
        assert_eq!(anonymous_pull_at(&settings, address.parse().unwrap()), expected, "{text} at {address}");
    }
}

#[test]
fn deviations_from_the_checklist_are_warnings() {
    let warnings = |text: &str| {
        let shown = settings(&[], text).unwrap().to_string();
        shown.lines().filter_map(|line| line.strip_prefix("# Warning: ").map(str::to_owned)).collect::<Vec<_>>()
    };
    let proxy = "trusted_proxies = [\"10.0.0.0/24\"]\n";

    for (text, parts) in [
        ("", &[][..]),
        ("anonymous_pull = true", &[]),
        (&format!("{proxy}listen = \"0.0.0.0:80\""), &[]),
        ("listen = \"0.0.0.0:80\"", &["without TLS"]),
        (&format!("{proxy}anonymous_pull = true"), &["anonymous_pull allows"]),
        ("public_url = \"http://images.example\"", &["public_url is not https"]),
        ("admin_listen = \"0.0.0.0:81\"", &["can read the metrics"]),
        ("allow_upstream_networks = [\"0.0.0.0/0\"]", &["contains 0.0.0.0/0"]),
        ("upstream = [{name = 'a', url = 'https://a.example'}, {name = 'b', url = 'https://quay.io'}]", &["`owns`"]),
    ] {
        let found = warnings(text);
        assert_eq!(found.len(), parts.len(), "{text}: {found:?}");
        assert!(found.iter().zip(parts).all(|(found, part)| found.contains(part)), "{text}: {found:?}");
    }
}
