//! TLS of the listeners for clients and for metrics, and the health check of a container.

use reqwest::{Client, Method, StatusCode, Version};
use roadstead_synthetic::registry::{Authority, Signed};

use crate::test_env::{TAG, TestEnv};
use roadstead_testkit::{Roadstead, command, refused};

/// A client that trusts only this authority.
fn client(authority: &Authority) -> Client {
    let root = reqwest::Certificate::from_pem(authority.pem().as_bytes()).unwrap();
    Client::builder().no_proxy().tls_certs_only([root]).build().unwrap()
}

fn write(env: &TestEnv, Signed { certificate, key }: &Signed) {
    env.write("tls.pem", certificate);
    env.write("tls.key", key);
}

const TLS: [&str; 4] = ["--tls-certificate", "tls.pem", "--tls-key", "tls.key"];

/// An environment with a server over TLS, whose certificate this authority has signed.
async fn over_tls(authority: &Authority, args: &[&str]) -> (TestEnv, Roadstead) {
    let mut env = TestEnv::new().await;
    env.client = client(authority);
    write(&env, &authority.server(&[]).unwrap());
    let upstream = env.upstream_arg();
    let args = [&["--upstream", &upstream], &TLS[..], args].concat();
    let roadstead = Roadstead::start(env.serve(&args));
    (env, roadstead)
}

#[tokio::test(flavor = "multi_thread")]
async fn images_are_pulled_over_tls_and_http_2() {
    let authority = Authority::new("authority");
    let (env, roadstead) = over_tls(&authority, &["--anonymous-pull", "false"]).await;
    let refused = env.get(&roadstead, &format!("manifests/{TAG}")).await;
    assert_eq!((refused.status(), refused.version()), (StatusCode::UNAUTHORIZED, Version::HTTP_2));
    let head = env.request(Method::HEAD, &roadstead, &format!("manifests/{TAG}")).send().await.unwrap();
    assert_eq!((head.status(), head.version()), (StatusCode::UNAUTHORIZED, Version::HTTP_2));
    assert!(head.bytes().await.unwrap().is_empty(), "a body would break the stream");
    let challenge = refused.headers()["www-authenticate"].to_str().unwrap();
    assert!(challenge.starts_with("Bearer realm=\"https://"), "{challenge}");
    roadstead.stop();

    let roadstead = Roadstead::start(env.serve(&TLS));
    env.pull(&roadstead, TAG).await;
    roadstead.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_certificate_is_used_without_a_restart() {
    let first = Authority::new("first");
    let second = Authority::new("second");
    let (mut env, roadstead) = over_tls(&first, &[]).await;
    env.pull(&roadstead, TAG).await;
    assert!(env.metrics(&roadstead).await.contains("roadstead_certificate_days_left{certificate=\"server\""));

    // Half of the change is no reason to stop using the previous certificate.
    let signed = second.server(&[]).unwrap();
    env.write("tls.pem", &signed.certificate);
    roadstead.logged("the new certificate files cannot be used");
    env.client = client(&first);
    env.pull(&roadstead, TAG).await;

    write(&env, &signed);
    roadstead.logged("new connections use the new certificate");
    env.client = client(&second);
    env.pull(&roadstead, TAG).await;
    roadstead.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_health_check_needs_no_token_and_the_metrics_do() {
    let mut env = TestEnv::new().await;
    let authority = Authority::new("authority");
    env.client = client(&authority);
    write(&env, &authority.server(&[]).unwrap());
    env.write("token", "0123456789abcdef0123456789abcdef\n");
    let roadstead = Roadstead::start(env.serve(&[&TLS[..], &["--metrics-token-file", "token"]].concat()));

    let metrics = || env.client.get(format!("{}/metrics", roadstead.admin_url));
    assert_eq!(metrics().send().await.unwrap().status(), 401);
    assert_eq!(metrics().bearer_auth("another").send().await.unwrap().status(), 401);
    assert_eq!(metrics().bearer_auth("0123456789abcdef0123456789abcdef").send().await.unwrap().status(), 200);

    let address = roadstead.admin_url.strip_prefix("https://").unwrap().to_owned();
    let healthcheck = || {
        let mut healthcheck = command(&env.path(""), &["healthcheck"]);
        healthcheck.env("ROADSTEAD_ADMIN_LISTEN", &address);
        healthcheck
    };
    assert!(healthcheck().status().unwrap().success());
    roadstead.stop();
    let (code, said) = refused(healthcheck());
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("no response from"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_tls_settings_are_refused() {
    let env = TestEnv::new().await;
    write(&env, &Authority::new("a").server(&[]).unwrap());
    env.write("other.key", &Authority::new("a").client("b").key);
    env.write("chosen", "a-token-for-prometheus\n");
    for (args, part) in [
        (&["--tls-certificate", "tls.pem"][..], "--tls-key is missing"),
        (&["--tls-key", "tls.key"], "--tls-certificate is missing"),
        (&["--tls-certificate", "tls.key", "--tls-key", "tls.key"], "has no readable PEM certificate"),
        (&["--tls-certificate", "tls.pem", "--tls-key", "other.key"], "cannot be used with its key"),
        (&["--metrics-token-file", "missing"], "cannot read --metrics-token-file"),
        (&["--metrics-token-file", "chosen"], "does not contain a random token"),
    ] {
        let (code, said) = refused(env.serve(args));
        assert_eq!(code, Some(64), "{args:?}: {said}");
        assert!(said.contains(part), "{args:?}: {said}");
    }
}
