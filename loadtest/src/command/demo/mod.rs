//! `roadstead-loadtest demo`: Roadstead, its upstreams and a small CI fleet on the loopback address.
//!
//! The server is an ordinary `roadstead serve`, set up by its command line and its API. All figures in its pages come from real pulls.

mod fleet;
mod gitlab;
mod upstreams;

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context as _, bail, ensure};
use http::Method;
use roadstead_loadtest::puller::Access;
use roadstead_synthetic::registry::{Profile, Upstream};
use serde_json::{Value, json};

use self::fleet::Fleet;
use super::local_roadstead::{LocalRoadstead, terminated};

pub(super) async fn run() -> anyhow::Result<()> {
    tokio::select! {
        // `biased` polls the signals first, so that their handlers are installed before the server starts.
        biased;
        signal = tokio::signal::ctrl_c() => signal?,
        signal = terminated() => signal?,
        failed = serve() => failed?,
    }
    eprintln!("\nThe demo has ended, and its data is deleted.");
    Ok(())
}

async fn serve() -> anyhow::Result<()> {
    eprintln!("Starting Roadstead and four synthetic upstreams");
    let upstreams = upstreams::start().await?;
    let hub = &upstreams["docker-hub"];
    let first_upstream = format!("--upstream=docker-hub={}", hub.url());
    let mut roadstead = LocalRoadstead::start(&[&first_upstream, "--anonymous-pull=false"]).await?;
    let access = Access::new(None, None, "linux/amd64".parse().expect("it is a platform"))?;
    create_registries(&roadstead, &upstreams).await?;
    create_settings(&roadstead, &access.client(), &gitlab::start().await?).await?;

    eprintln!("Running the first CI jobs");
    let mut fleet = Fleet::new(roadstead.url.clone(), access);
    fleet.run_first_jobs().await?;
    // Demonstrates the cooldown rule, which withholds an image from clients until it has a minimum age. A new build is
    // pushed under an existing tag, and `image warm` below fetches it into the cache.
    hub.push("library/nginx", "1.29", &upstreams::image(0, 2_200));
    roadstead.run("image warm --registry 1 library/nginx:1.29 library/alpine:3.20").await?;
    roadstead.run("image warm --registry 1 --every 24h library/nginx:1.29 library/alpine:3.20").await?;

    print_instructions(&roadstead).await?;
    tokio::select! {
        never = fleet.keep_running() => match never {},
        message = roadstead.ended() => bail!(message),
    }
}

async fn create_registries(roadstead: &LocalRoadstead, upstreams: &BTreeMap<&str, Upstream>) -> anyhow::Result<()> {
    let mut file = include_str!("registries.toml").to_owned();
    for (name, upstream) in upstreams {
        file = file.replace(&format!("{{{name}}}"), &upstream.url());
    }
    fs::write(roadstead.directory().join("registries.toml"), file)?;
    fs::write(roadstead.directory().join("password"), Profile::credentials().password)?;
    roadstead.run("group create payments").await?;
    roadstead.run("apply -f registries.toml").await?;
    Ok(())
}

/// Configures the sign-in of CI jobs and a cleanup policy through the API, because the command line has no commands for
/// them.
async fn create_settings(roadstead: &LocalRoadstead, client: &reqwest::Client, gitlab: &str) -> anyhow::Result<()> {
    let rules = [("shop/**", 1), ("data/**", 1), ("payments/**", 2)]
        .map(|(project, group)| json!({ "project": project, "group_id": group, "role": "reader" }));
    let provider = json!({ "name": "GitLab", "kind": "gitlab", "issuer": gitlab, "audience": roadstead.url });
    let claims = json!({ "project_path": "payments/**", "ref_protected": "true" });
    let claim_rule = json!({ "provider_id": 1, "group_id": 2, "role": "reader", "claims": claims });
    let cleanup = json!({ "enabled": true, "cadence": 7, "keep_n_days_after_download": 30 });
    for (method, path, body) in [
        (Method::PUT, "v1/gitlab", json!({ "url": gitlab, "rules": rules })),
        (Method::POST, "v1/identity_providers", provider),
        (Method::POST, "v1/claim_rules", claim_rule),
        (Method::POST, "v4/groups/1/-/virtual_registries/cleanup/policy", cleanup),
    ] {
        let response = client
            .request(method, format!("{}/api/{path}", roadstead.url))
            .header("private-token", roadstead.admin_token()?)
            .header("content-type", "application/json")
            .body(body.to_string())
            .send()
            .await?;
        ensure!(response.status().is_success(), "Roadstead refused /api/{path}: {}", response.text().await?);
    }
    Ok(())
}

async fn create_token(roadstead: &LocalRoadstead, arguments: &str) -> anyhow::Result<String> {
    let created: Value =
        serde_json::from_slice(&roadstead.run(&format!("token create {arguments} --output json")).await?)?;
    Ok(created["token"].as_str().context("`roadstead token create` printed no token")?.to_owned())
}

async fn print_instructions(roadstead: &LocalRoadstead) -> anyhow::Result<()> {
    println!(
        "
The demo is ready. CI jobs of the teams shop, data and payments keep pulling small synthetic images.
Open the web interface as admin. This link works once:

  {link}

Or sign in at {url}/ui/ with a token:

  admin       {admin}
  maintainer  {maintainer}  (group payments)
  reader      {reader}  (group default)

Try the command line in another terminal:

  export ROADSTEAD_URL={url} ROADSTEAD_TOKEN={admin}
  {program} why library/node:16

Ctrl-C ends the demo and deletes {directory}.",
        link = roadstead.sign_in_link,
        url = roadstead.url,
        admin = roadstead.admin_token()?,
        maintainer = create_token(roadstead, "payments-lead --group payments --role maintainer").await?,
        reader = create_token(roadstead, "developer --group default --role reader").await?,
        program = roadstead.program().display(),
        directory = roadstead.directory().display(),
    );
    Ok(())
}
