//! A token that is revoked at one gateway is refused by the other as soon as the change arrives there. No gateway
//! brings a replaced admin token back.

use std::time::{Duration, Instant};

use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

use super::cluster_fixture::Cluster;
use crate::test_env::{REPOSITORY, TAG};
use roadstead_testkit::{Roadstead, TIMEOUT, command, eventually};

const ADMIN: &str = "rst_1111111111111111111111111111111111111111111111111111111111111111";

async fn status(request: RequestBuilder) -> u16 {
    request.send().await.unwrap().status().as_u16()
}

async fn json_of(request: RequestBuilder) -> Value {
    let answer = request.send().await.unwrap();
    let status = answer.status();
    let text = answer.text().await.unwrap();
    assert!(status.is_success(), "{status} {text}");
    serde_json::from_str(&text).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_that_is_revoked_at_one_gateway_is_refused_by_the_other() {
    let cluster = Cluster::new().await;
    let first = cluster.create();
    let second = cluster.start_node(2);
    cluster.add(&first, 2, &second);
    let gateway = |name, node| {
        let mut command = cluster.private_gateway(name, &[node]);
        command.env("ROADSTEAD_ADMIN_TOKEN", ADMIN);
        Roadstead::start(command)
    };
    let here = gateway("gw-a", &first);
    let there = gateway("gw-b", &second);
    let client = &cluster.env.client;
    let as_admin =
        |method, path: &str| client.request(method, format!("{}{path}", here.url)).header("private-token", ADMIN);
    let (_, registry) = there.prefix.split_once('/').unwrap();
    let pull = |password: &str| {
        client.get(format!("{}/v2/{registry}{REPOSITORY}/manifests/{TAG}", there.url)).bearer_auth(password)
    };

    let mut quick = 0;
    for round in 0..5 {
        let body = json!({ "name": format!("ci-{round}"), "group_id": 1, "role": "reader" }).to_string();
        let made = as_admin(Method::POST, "/api/v1/tokens").header("content-type", "application/json").body(body);
        let made = json_of(made).await;
        let token = made["token"].as_str().unwrap();
        let login = client.get(format!("{}/jwt/auth?scope=repository:{registry}{REPOSITORY}:pull", here.url));
        let jwt = json_of(login.basic_auth("ci", Some(token))).await["token"].as_str().unwrap().to_owned();
        let known = async {
            for password in [token, &jwt] {
                while status(pull(password)).await != 200 {}
            }
        };
        tokio::time::timeout(TIMEOUT, known).await.expect("the other gateway lets both in");

        let since = Instant::now();
        let revoked = json_of(as_admin(Method::DELETE, &format!("/api/v1/tokens/{}", made["id"])));
        let refused = async {
            for password in [&jwt, token] {
                while status(pull(password)).await != 401 {}
            }
            since.elapsed()
        };
        // Without the revocation, the JWT would be valid for five minutes.
        let (revoked, refused) = tokio::join!(revoked, tokio::time::timeout(TIMEOUT, refused));
        assert_eq!(revoked["unconfirmed_gateways"], json!([]));

        let took = refused.expect("the other gateway refuses both");
        println!("refused after {took:?}");
        quick += usize::from(took < Duration::from_secs(1));
    }
    // A busy machine may take longer. The long run has no other load.
    assert!(std::env::var_os("ROADSTEAD_TEST_LONG").is_none() || quick > 2, "most take longer than a second");
    for process in [here, there, second.process, first.process] {
        process.stop();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_with_the_previous_admin_token_starts_and_does_not_bring_it_back() {
    let cluster = Cluster::new().await;
    let env = &cluster.env;
    let node = cluster.create();
    let start = |name| {
        let mut command = cluster.private_gateway(name, &[&node]);
        command.env("ROADSTEAD_ADMIN_TOKEN", ADMIN);
        Roadstead::start(command)
    };
    let first = start("gw-a");
    env.write("token", ADMIN);
    let rotate = |out| {
        let args = ["token", "rotate", "admin", "--url", &first.url, "--token-file", "token", "--out", out];
        command(&env.path(""), &args).output().unwrap()
    };
    assert!(!rotate("absent/token").status.success());
    let rotated = rotate("token");
    assert!(rotated.status.success(), "{rotated:?}");
    let new = std::fs::read_to_string(env.path("token")).unwrap();
    assert!(!String::from_utf8_lossy(&rotated.stdout).contains(new.trim()));

    let second = start("gw-b");
    second.logged("this process's admin token was replaced or revoked");
    for gateway in [&first, &second] {
        let whoami = |token| env.client.get(format!("{}/api/v1/whoami", gateway.url)).bearer_auth(token);
        assert_eq!((status(whoami(ADMIN)).await, status(whoami(new.trim())).await), (401, 200));
    }
    for process in [first, second, node.process] {
        process.stop();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_is_unconfirmed_while_a_learner_lacks_it() {
    let cluster = Cluster::new().await;
    let voter = cluster.create();
    let learner = cluster.start_node(2);
    cluster.ask(&voter, &["add", "--learner", "--id", "2", "--address", &learner.address]);
    let mut gateway = cluster.private_gateway("gw-a", &[&voter]);
    gateway.env("ROADSTEAD_ADMIN_TOKEN", ADMIN);
    let gateway = Roadstead::start(gateway);
    let create_and_revoke = |name| {
        let run = |verb| {
            let mut command = command(&cluster.env.path(""), &["token", verb, name, "--url", &gateway.url]);
            command.env("ROADSTEAD_TOKEN", ADMIN).output().unwrap()
        };
        assert!(run("create").status.success());
        run("revoke")
    };
    assert!(create_and_revoke("first").status.success());

    // The voter cannot tell this from a cut link, behind which unknown gateways may have started.
    let address = learner.address.clone();
    learner.process.kill();
    let revoked = create_and_revoke("second");
    let error = String::from_utf8_lossy(&revoked.stderr);
    assert!(!revoked.status.success() && error.contains(&format!("any that use the learner at {address}")), "{error}");

    cluster.ask(&voter, &["remove", "--id", "2"]);
    assert!(create_and_revoke("third").status.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_gateway_needs_attention_until_it_is_removed() {
    let cluster = Cluster::new().await;
    let node = cluster.create();
    let [running, killed, stopped] = ["gw-running", "gw-killed", "gw-stopped"].map(|name| {
        let mut command = cluster.private_gateway(name, &[&node]);
        command.env("ROADSTEAD_ADMIN_TOKEN", ADMIN);
        Roadstead::start(command)
    });
    let lost_gateways = async || {
        let request = cluster.env.client.get(format!("{}/api/v1/attention", running.url)).bearer_auth(ADMIN);
        let mut items = json_of(request).await["items"].as_array().unwrap().clone();
        items.retain(|item| item["kind"] == "gateway_lost");
        items
    };

    stopped.stop();
    killed.kill();

    eventually("the gateway is reported", async || !lost_gateways().await.is_empty()).await;
    let [item] = &lost_gateways().await[..] else { panic!("only the killed gateway is lost") };
    let name = item["command"].as_str().unwrap().strip_prefix("roadstead cluster remove --gateway ").unwrap();
    assert!(name.contains("gw-killed"), "{item}");

    cluster.ask(&node, &["remove", "--gateway", name]);
    eventually("the gateway is forgotten", async || lost_gateways().await.is_empty()).await;
}
