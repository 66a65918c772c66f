//! The machines behind a shared token. Each has a loopback address of its own, which only Linux offers.

#![cfg(target_os = "linux")]

use std::net::IpAddr;

use reqwest::Response;
use roadstead_testkit::Roadstead;
use serde_json::Value;

use super::console::Console;
use crate::test_env::{REPOSITORY, TAG, TestEnv};

const RUNNERS: [&str; 3] = ["127.0.0.21", "127.0.0.22", "127.0.0.23"];

impl Console {
    /// Resolves the tag as a runner in `enforce` mode does.
    async fn pull_from(&self, address: &str, authorization: &str) -> Response {
        let client = reqwest::Client::builder().no_proxy().local_address(address.parse::<IpAddr>().unwrap());
        let request =
            client.build().unwrap().head(format!("{}/all/v2/{REPOSITORY}/manifests/{TAG}", self.roadstead.url));
        request.bearer_auth(authorization).header("roadstead-no-fallback", "true").send().await.unwrap()
    }

    fn rotate(&self, overlap: &str) -> String {
        self.secret(&["rotate", "pool", "--overlap", overlap])
    }
}

fn addresses(machines: &Value) -> Vec<&str> {
    let found = machines["found"].as_array().into_iter().flatten();
    let mut addresses: Vec<_> = found.map(|machine| machine["address"].as_str().unwrap()).collect();
    addresses.sort_unstable();
    addresses
}

#[tokio::test(flavor = "multi_thread")]
async fn who_lists_each_machine_that_pulled_a_digest_once() {
    let console = Console::new().await;
    let pool = console.secret(&["create", "pool"]);
    let mut digest = String::new();
    for address in [RUNNERS[0], RUNNERS[1], RUNNERS[0]] {
        let response = console.pull_from(address, &pool).await;
        response.headers()["docker-content-digest"].to_str().unwrap().clone_into(&mut digest);
    }

    console.until(|| addresses(&console.json(&["image", "who", &digest])["machines"]) == RUNNERS[..2]).await;

    for format in [&["image", "who", &digest][..], &["image", "who", &digest, "--csv"]] {
        let report = console.does(format);
        assert!(RUNNERS[..2].iter().all(|address| report.matches(address).count() == 1), "{report}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_shows_the_machines_that_still_use_a_previous_secret() {
    let console = Console::new().await;
    let first = console.secret(&["create", "pool"]);
    let outdated = || console.json(&["token", "show", "pool"])["outdated_machines"].clone();
    let second = console.rotate("1d");

    // The first runner is forgotten, the second is updated late, and the third at once.
    for (address, secret) in [(RUNNERS[1], &first), (RUNNERS[1], &second), (RUNNERS[2], &second), (RUNNERS[0], &first)]
    {
        assert_eq!(console.pull_from(address, secret).await.status(), 200);
    }
    console.until(|| addresses(&outdated()) == [RUNNERS[0]]).await;
    assert!(console.does(&["token", "show", "pool"]).contains(RUNNERS[0]));

    console.rotate("0s");
    assert_eq!(console.pull_from(RUNNERS[2], &second).await.status(), 401);
    console.until(|| addresses(&outdated()) == [RUNNERS[0], RUNNERS[2]]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn why_follows_an_anonymous_retry_back_to_the_token_of_the_same_machine() {
    let env = TestEnv::new().await;
    let roadstead = Roadstead::start(env.serve(&["--upstream", &env.upstream_arg(), "--anonymous-pull", "false"]));
    let console = Console { env, roadstead };
    let pool = console.secret(&["create", "pool"]);
    console.rotate("0s");
    let grant = console
        .env
        .client
        .get(format!("{}/all/jwt/auth", console.roadstead.url))
        .send()
        .await
        .unwrap()
        .text()
        .await
        .unwrap();
    let anonymous = grant.parse::<Value>().unwrap()["token"].as_str().unwrap().to_owned();

    console.pull_from(RUNNERS[0], &pool).await;
    let mut explanations = Vec::new();
    for address in &RUNNERS[..2] {
        let retry = console.pull_from(address, &anonymous).await;
        let id = retry.headers()["x-request-id"].to_str().unwrap();
        console.until(|| console.types(&["why", id]).code == Some(0)).await;
        explanations.push(console.json(&["why", id])["advice"].to_string());
    }

    assert!(explanations[0].contains("The token is `pool`"), "{explanations:?}");
    assert!(!explanations[1].contains("`pool`"), "{explanations:?}");

    // A client that is refused at the token endpoint does not retry, so the next request is a pull of its own.
    let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
    let sign_in = format!("{}/all/jwt/auth?scope=repository:library/other:pull", console.roadstead.url);
    assert_eq!(client.get(sign_in).basic_auth("ci", Some(&pool)).send().await.unwrap().status(), 401);
    let manifest = format!("{}/all/v2/library/other/manifests/1", console.roadstead.url);
    let second = client.get(&manifest).bearer_auth(&anonymous).send().await.unwrap();
    let id = second.headers()["x-request-id"].to_str().unwrap();
    console.until(|| console.types(&["why", id]).code == Some(0)).await;
    for text in [id, "initializing source docker://library/other:1: unauthorized: authentication required"] {
        assert_eq!(console.json(&["why", text])["stories"][0]["request_id"], id, "{text}");
    }
}
