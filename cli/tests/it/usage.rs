//! Invalid usage and configuration: exit code 64, an error message, and no changes.

use crate::test_env::TestEnv;
use roadstead_testkit::{Roadstead, command, refused};

#[tokio::test(flavor = "multi_thread")]
async fn invalid_flags_are_refused_with_an_explanation() {
    let env = TestEnv::new().await;

    for (args, part) in [
        (&["--listen", "8080"][..], "expected an IP address and a port"),
        (&["--admin-listen", "localhost"], "expected an IP address and a port"),
        (&["--upstream", "mine"], "upstream number 1 has no valid name; write --upstream as a host, or as NAME=URL"),
        (&["--upstream", "a=quay.io"], "the url of upstream `a` cannot be used"),
        (&["--upstream", "a=https://user:hunter2@quay.io"], "must not contain credentials"),
        (&["--ttl", "soon"], "`soon` is not a duration"),
        (&["--upstream-ca", "absent.pem"], "cannot read the certificates of --upstream-ca from absent.pem"),
        (&["--config", "absent.toml"], "cannot read the configuration file absent.toml"),
        (&["--log-format", "xml"], "xml"),
        (&["--data-dir", ""], "--data-dir"),
        (&["--no-such-flag"], "--no-such-flag"),
        (&["harbour"], "harbour"),
    ] {
        let mut command = command(&env.path(""), &["serve"]);
        command.args(args);
        let (code, said) = refused(command);
        assert_eq!(code, Some(64), "{args:?}: {said}");
        assert!(said.contains(part), "{args:?}: {said}");
        assert!(!said.contains("hunter2"), "{said}");
    }

    assert!(!env.path("roadstead-data").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_file_is_refused_with_the_line() {
    let env = TestEnv::new().await;

    for (text, part) in [
        ("\nlisten = 8080", "line 2: "),
        ("port = 8080", "line 1: unknown field `port`"),
        (
            "[[upstream]]\nname = 'a'\nurl = 'https://a.example'\npassword = 'hunter2'",
            "must not be written in the configuration",
        ),
        (
            "[[upstream]]\nname = 'a'\nurl = 'https://a.example'\nusername = 'me'\npassword_env = 'ABSENT_PASSWORD'",
            "the environment variable ABSENT_PASSWORD, which is not set",
        ),
        ("upstream_ca = 'serve.toml'", "serve.toml: it contains no readable PEM certificate"),
    ] {
        let file = env.write("serve.toml", text);
        let (code, said) = refused(env.serve(&["--config", &file]));
        assert_eq!(code, Some(64), "{text}: {said}");
        assert!(said.starts_with("roadstead: ") && said.contains(part), "{text}: {said}");
        assert!(!said.contains("hunter2"), "{said}");
        assert_eq!(said.lines().count(), 1, "{said}");
    }

    assert!(!env.path("data").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_secrets_in_the_environment_are_refused() {
    let env = TestEnv::new().await;
    for name in ["ROADSTEAD_ADMIN_TOKEN", "ROADSTEAD_SECRET_KEY"] {
        for value in ["", "two words"] {
            let mut command = env.serve(&[]);
            command.env(name, value);
            let (code, said) = refused(command);
            assert_eq!(code, Some(64), "{said}");
            assert!(said.contains(name), "{said}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_variable_is_between_flag_and_file() {
    let env = TestEnv::new().await;
    let file =
        env.write("serve.toml", "prefetch = 1\nmirror_registry = 1\nblob_memory = '1MiB'\nmanifest_memory = '1MiB'");
    let mut command = env.serve(&["--config", &file, "--prefetch", "3", "--check-config"]);
    command.env("ROADSTEAD_PREFETCH", "2").env("ROADSTEAD_MIRROR_REGISTRY", "2").env("ROADSTEAD_BLOB_MEMORY", "");
    command.env("ROADSTEAD_TRUSTED_PROXIES", "10.0.0.0/8,192.168.1.7");
    let said = String::from_utf8(command.output().unwrap().stdout).unwrap();
    for part in ["prefetch = 3\n", "mirror_registry = 2\n", "blob_memory = \"1MiB\"\n", "\"192.168.1.7/32\""] {
        assert!(said.contains(part), "{part}: {said}");
    }
    let mut command = env.serve(&["--help"]);
    let said = String::from_utf8(command.env("ROADSTEAD_PUBLIC_URL", "hunter2").output().unwrap().stdout).unwrap();
    assert!(said.contains("[env: ROADSTEAD_PUBLIC_URL]") && !said.contains("hunter2"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_warns_if_the_registry_for_mirrors_does_not_exist() {
    let env = TestEnv::new().await;

    let command = env.serve(&["--upstream", &env.upstream_arg(), "--mirror-registry", "7"]);
    let printed = Roadstead::start(command).printed_so_far();

    assert!(printed.contains("mirror_registry is 7, which does not exist"), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn check_config_validates_without_side_effects() {
    let env = TestEnv::new().await;
    let file = env.write("serve.toml", "blob_memory = '1GiB'\n[[upstream]]\nname = 'quay'\nurl = 'https://quay.io'");
    let output = env.serve(&["--config", &file, "--check-config"]).output().unwrap();
    let said = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(0));
    for part in ["The configuration is valid.", "1GiB", "name = \"quay\"\nurl = \"https://quay.io\""] {
        assert!(said.contains(part), "{said}");
    }
    assert!(!env.path("data").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn help_and_version_exit_successfully() {
    let env = TestEnv::new().await;
    for (args, part) in [
        (&["--version"][..], concat!("roadstead ", env!("CARGO_PKG_VERSION"))),
        (&["--help"], "serve"),
        (&["serve", "--help"], "ROADSTEAD_ADMIN_TOKEN"),
    ] {
        let output = command(&env.path(""), args).output().unwrap();
        assert_eq!(output.status.code(), Some(0));
        assert!(String::from_utf8(output.stdout).unwrap().contains(part));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn flags_override_the_configuration_file() {
    let env = TestEnv::new().await;
    let text = format!(
        "log_format = 'json'\ndata_dir = 'elsewhere'\n[[upstream]]\nname = 'filed'\nurl = '{}'",
        env.upstream.url()
    );
    let file = env.write("serve.toml", &text);
    let roadstead = Roadstead::start(env.serve(&["--config", &file]));
    assert!(roadstead.printed_line("  Upstreams").contains("1. filed"));
    env.pull(&roadstead, "1").await;
    let ended = roadstead.stop();
    assert!(
        ended.logged.lines().all(|line| serde_json::from_str::<serde_json::Value>(line).is_ok()),
        "{}",
        ended.logged
    );
    assert!(env.path("data").exists() && !env.path("elsewhere").exists(), "the flag wins over the file");
}
