//! Connections to upstreams: authorities, client certificates, and proxies from the environment.

use std::sync::Arc;

use roadstead_synthetic::registry::{Authority, Config, Kind, Protocol, Tls};

use crate::proxy::Proxy;
use crate::test_env::{TAG, TestEnv};
use roadstead_testkit::{Roadstead, refused};

/// An environment whose upstream uses TLS. Its authority is in `ca.pem`.
async fn over_tls(adjust: impl FnOnce(&mut Tls)) -> TestEnv {
    let authority = Arc::new(Authority::new("authority"));
    let mut tls = Tls::new(Arc::clone(&authority));
    adjust(&mut tls);
    let env = TestEnv::with(Config { tls: Some(tls), ..Config::default() }).await;
    env.write("ca.pem", &authority.pem());
    env
}

/// A name of the upstream that only the proxy knows.
const REMOTE_NAME: &str = "registry.invalid";

fn add_remote_names(tls: &mut Tls) {
    tls.names = vec![REMOTE_NAME.to_owned(), "fd00::1".to_owned()];
}

/// The argument for the upstream, under a host that is not a loopback address.
fn remote_upstream(env: &TestEnv, host: &str) -> String {
    env.upstream_arg().replace("127.0.0.1", host)
}

/// A pull that fails because the upstream cannot be reached.
async fn unreachable(env: &TestEnv, roadstead: &Roadstead) {
    let answer = env.get(roadstead, &format!("manifests/{TAG}")).await;
    assert_eq!(answer.status(), 502);
    assert!(answer.text().await.unwrap().contains("UNAVAILABLE"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_authority_is_trusted_when_configured() {
    let env = over_tls(|_| {}).await;
    let named = env.upstream_arg();
    let distrusting = Roadstead::start(env.serve(&["--upstream", &named]));
    unreachable(&env, &distrusting).await;
    distrusting.logged("not signed by a trusted CA");
    distrusting.logged("add its certificate authority to the upstream with `--upstream-ca FILE`");
    distrusting.stop();

    let trusting = Roadstead::start(env.serve(&["--upstream", &named, "--upstream-ca", "ca.pem"]));
    env.pull(&trusting, TAG).await;
    trusting.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_configured_client_certificate_is_used() {
    let clients = Arc::new(Authority::new("clients"));
    let env = over_tls(|tls| tls.clients = Some(Arc::clone(&clients))).await;
    let client = clients.client("roadstead");
    env.write("client.pem", &client.certificate);
    env.write("client.key", &client.key);
    let host = env.upstream.addr().to_string();
    let without = format!("[[upstream_connection]]\nhost = '{host}'\nca = 'ca.pem'\n");
    let with = format!("{without}client_certificate = 'client.pem'\nclient_key = 'client.key'\nhttp = '1.1'\n");
    let without = env.write("without.toml", &without);
    let with = env.write("with.toml", &with);

    let without_certificate = Roadstead::start(env.serve(&["--upstream", &env.upstream_arg(), "--config", &without]));
    unreachable(&env, &without_certificate).await;
    without_certificate.logged("see client_certificate in an [[upstream_connection]]");
    without_certificate.stop();

    let checked = env.serve(&["--config", &with, "--check-config"]).output().unwrap();
    let said = String::from_utf8(checked.stdout).unwrap();
    let table = format!("host = \"{host}\"\nca = \"ca.pem\"\nclient_certificate = \"client.pem\"\n");
    assert!(said.contains(&table) && !said.contains("PRIVATE"), "{said}");

    // The certificate is an account, so being local is not enough for a pull.
    let arguments = ["--upstream", &env.upstream_arg(), "--config", &with];
    let closed = Roadstead::start(env.serve(&arguments));
    assert_eq!(env.get(&closed, &format!("manifests/{TAG}")).await.status(), 401);
    closed.stop();

    let with_certificate = Roadstead::start(env.serve(&[&arguments[..], &["--anonymous-pull", "true"]].concat()));
    env.pull(&with_certificate, TAG).await;
    let counters = env.upstream.counters();
    assert!(counters.client_certificates() > 0);
    assert_eq!(counters.of_protocol(Kind::ManifestGet, Protocol::Http1), counters.of(Kind::ManifestGet));
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_connection_settings_are_refused_with_key_and_file() {
    let env = TestEnv::new().await;
    let client = Authority::new("a").client("b");
    let other = Authority::new("a").client("b");
    for (name, content) in [("a.pem", &client.certificate), ("a.key", &client.key), ("other.key", &other.key)] {
        env.write(name, content);
    }

    for (text, parts) in [
        ("host = 'https://a'", &["host of [[upstream_connection]] number 1", "without scheme and path"][..]),
        ("host = 'a'", &["`a` sets nothing"]),
        ("host = 'a'\nca = 'absent.pem'", &["ca of", "`a`", "absent.pem", "No such file"]),
        ("host = 'a'\nca = 'a.key'", &["ca of", "a.key", "no readable PEM certificate"]),
        ("host = 'a'\nclient_certificate = 'a.pem'", &["`a` has client_certificate but no client_key"]),
        ("host = 'a'\nclient_key = 'a.key'", &["`a` has client_key but no client_certificate"]),
        ("host = 'a'\nclient_certificate = 'a.pem'\nclient_key = 'other.key'", &["client_key of", "does not belong"]),
        ("host = 'a'\nhttp = '1.1'\n[[upstream_connection]]\nhost = 'A:443'\nhttp = '2'", &["two", "`a:443`"]),
        ("host = '*.s3.amazonaws.com'\nprivate_blob_redirects = true", &["needs an exact host name"]),
        ("host = '10.0.0.1'\nprivate_blob_redirects = true", &["needs an exact host name"]),
        ("host = 's3.dualstack.us-east-1.amazonaws.com'\nprivate_blob_redirects = true", &["all S3 buckets"]),
        ("host = 'a'\nhttp = 2", &["line 3"]),
    ] {
        let file = env.write("serve.toml", &format!("[[upstream_connection]]\n{text}"));
        let (code, said) = refused(env.serve(&["--config", &file]));
        assert_eq!(code, Some(64), "{text}: {said}");
        assert!(parts.iter().all(|part| said.contains(part)), "{text}: {said}");
        assert!(!said.contains("BEGIN PRIVATE KEY-----\n") && said.lines().count() == 1, "{said}");
    }

    assert!(!env.path("data").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn upstreams_are_reached_through_the_proxy_of_the_environment() {
    let env = over_tls(add_remote_names).await;
    let addr = format!("{REMOTE_NAME}:{}", env.upstream.addr().port());
    for variable in ["HTTPS_PROXY", "https_proxy", "ALL_PROXY"] {
        let proxy = Proxy::open().await;
        let mut command = env.serve(&["--upstream", &remote_upstream(&env, REMOTE_NAME), "--upstream-ca", "ca.pem"]);
        command.env(variable, proxy.url("me:hunter2@"));
        let roadstead = Roadstead::start(command);
        env.pull(&roadstead, TAG).await;
        let tunnels = proxy.tunnels();
        assert_eq!(tunnels.len() as u64, env.upstream.counters().connections(), "{variable}: all through it");
        assert!(tunnels.iter().all(|tunnel| tunnel.to == addr), "{tunnels:?}");
        assert!(tunnels.iter().all(|tunnel| tunnel.authorization.as_deref() == Some("Basic bWU6aHVudGVyMg==")));
        let ended = roadstead.stop();
        assert!(!ended.logged.contains("hunter2") && !ended.printed.contains("hunter2"), "{}", ended.logged);
        env.upstream.reset_counters();
        std::fs::remove_dir_all(env.path("data")).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn loopback_addresses_and_the_hosts_in_no_proxy_bypass_the_proxy() {
    let env = over_tls(add_remote_names).await;
    let proxy = Proxy::open().await;
    let start = |upstream: &str| {
        let mut command = env.serve(&["--upstream", upstream, "--upstream-ca", "ca.pem"]);
        command.env("HTTPS_PROXY", proxy.url("")).env("NO_PROXY", format!("example.com,{REMOTE_NAME}"));
        Roadstead::start(command)
    };

    let local = start(&env.upstream_arg());
    env.pull(&local, TAG).await;
    local.stop();
    std::fs::remove_dir_all(env.path("data")).unwrap();

    unreachable(&env, &start(&remote_upstream(&env, REMOTE_NAME))).await;
    assert!(proxy.tunnels().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_with_an_ipv6_address_is_reached_through_the_proxy() {
    let env = over_tls(add_remote_names).await;
    let proxy = Proxy::open().await;
    let upstream = remote_upstream(&env, "[fd00::1]");
    let mut command =
        env.serve(&["--upstream", &upstream, "--upstream-ca", "ca.pem", "--allow-upstream-network", "fd00::/8"]);
    command.env("HTTPS_PROXY", proxy.url("me:hunter2@"));
    let roadstead = Roadstead::start(command);
    env.pull(&roadstead, TAG).await;
    let tunnel = &proxy.tunnels()[0];
    assert_eq!(tunnel.to, format!("[fd00::1]:{}", env.upstream.addr().port()));
    assert_eq!(tunnel.authorization.as_deref(), Some("Basic bWU6aHVudGVyMg=="));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_proxy_is_reported_without_its_password() {
    let env = over_tls(add_remote_names).await;
    let proxy = Proxy::open().await;
    let start = |url: String| {
        let mut command = env.serve(&["--upstream", &remote_upstream(&env, REMOTE_NAME), "--upstream-ca", "ca.pem"]);
        command.env("HTTPS_PROXY", url);
        Roadstead::start(command)
    };
    proxy.refuse();
    let refused = start(proxy.url("me:hunter2@"));
    unreachable(&env, &refused).await;
    refused.logged(&format!("through the proxy {} from the environment", proxy.addr()));
    refused.logged("proxy authorization required");
    assert!(!refused.stop().logged.contains("hunter2"));

    let url = proxy.url("me:hunter2@");
    proxy.close().await;
    let closed = start(url);
    unreachable(&env, &closed).await;
    closed.logged("Connection refused");
    assert!(!closed.stop().logged.contains("hunter2"));
    assert_eq!(env.upstream.counters().connections(), 0, "nothing went around it");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_proxy_is_refused_and_a_valid_one_shown() {
    let env = TestEnv::new().await;
    let mut bad = env.serve(&[]);
    bad.env("HTTPS_PROXY", "socks5://me:hunter2@proxy.internal:1080");
    let (code, said) = refused(bad);
    assert_eq!(code, Some(64), "{said}");
    assert!(said.contains("HTTPS_PROXY is not a valid proxy URL") && !said.contains("hunter2"), "{said}");

    let mut good = env.serve(&["--check-config"]);
    good.env("HTTPS_PROXY", "http://me:hunter2@proxy.internal:3128").env("NO_PROXY", ".internal");
    let said = String::from_utf8(good.output().unwrap().stdout).unwrap();
    assert!(said.contains("http://proxy.internal:3128 (HTTPS_PROXY)\n# Without proxy: .internal (NO_PROXY)"), "{said}");
    assert!(!said.contains("hunter2"), "{said}");
}
