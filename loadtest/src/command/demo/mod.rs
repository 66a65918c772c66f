//! `roadstead-loadtest demo`: Roadstead, its upstreams and a small CI fleet on the loopback address.
//!
//! The servers are an ordinary node and gateway, which know nothing about the demo and are set up with the command
//! line. Only the [usage history](history) is simulated. The tour is a page of the manual, `docs/start/demo.md`.

mod fleet;
mod history;
mod jobs;
mod stand_ins;
mod upstreams;

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context as _, bail};
use roadstead_loadtest::puller::Access;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_synthetic::registry::Profile;
use serde::Deserialize;
use serde_json::Value;

use self::fleet::Fleet;
use self::history::Workload;
use self::upstreams::{GOLANG, NGINX, NODE, PROMETHEUS, Upstreams};
use super::local_roadstead::{LocalRoadstead, terminated};

const BANNER: &str = "**This is a demo.** Its images are small and synthetic, and its usage history is simulated. \
                      [Take the tour](/ui/docs/start/demo.md)";

/// A stand-in for cosign, which verifies nothing. It fails the digests for which a file exists.
const VERIFIER: &str = r#"
if [ -e "${1##*@}" ]; then
    echo "no signatures found (reported by the demo's stand-in for cosign)"
    exit 1
fi
echo "passed by the demo's stand-in for cosign, which verifies nothing"
"#;

pub(super) async fn run() -> anyhow::Result<()> {
    tokio::select! {
        // `biased` polls the signals first, so that their handlers are installed before the server starts.
        biased;
        signal = tokio::signal::ctrl_c() => signal?,
        signal = terminated() => signal?,
        failed = serve() => failed?,
    }

    eprintln!("\nStopped the demo and deleted its data.");
    Ok(())
}

async fn serve() -> anyhow::Result<()> {
    eprintln!("Starting Roadstead and four synthetic upstreams");
    let (upstreams, first_digests) = Upstreams::start().await?;
    let hub = upstreams.fill_in("--upstream=docker-hub={docker-hub}");
    let options = format!(r#"{hub} --anonymous-pull=false --ui-banner "{BANNER}""#);
    let (mut roadstead, node) = LocalRoadstead::start_cluster(&options).await?;
    configure(&roadstead, &upstreams, &stand_ins::start().await?).await?;
    start_worker(&mut roadstead).await?;

    eprintln!("Simulating 12 weeks of usage");
    let workload = Workload::starting_at(SystemClock.now());
    history::record(node, workload, &upstream_ids(&roadstead).await?).await?;

    eprintln!("Running the first CI jobs");
    let access = Access::new(None, None, "linux/amd64".parse().expect("it is a platform"))?;
    let mut fleet = Fleet::new(roadstead.url.clone(), access);
    fleet.run_each_job().await?;

    eprintln!("Publishing new images for the policy to act on");
    add_cooldown(&roadstead, &first_digests[&NGINX.name()]).await?;
    publish_updates(&roadstead, &upstreams, &mut fleet).await?;
    roll_back(&roadstead, &first_digests[&NODE.name()]).await?;
    fleet.run_failing_jobs().await;
    // This report looks up the hardened alternatives. The list of images only shows those that are already known.
    roadstead.run("usage adoption").await?;

    print_instructions(&roadstead).await?;
    tokio::select! {
        never = fleet.keep_running(workload) => match never {},
        message = roadstead.ended() => bail!(message),
    }
}

/// `services` is the URL of the [stand-ins](stand_ins) for GitLab and the chat server.
async fn configure(roadstead: &LocalRoadstead, upstreams: &Upstreams, services: &str) -> anyhow::Result<()> {
    let directory = roadstead.directory();
    fs::write(directory.join("configuration.toml"), upstreams.fill_in(include_str!("configuration.toml")))?;
    fs::write(directory.join("password"), Profile::credentials().password)?;
    for team in ["shop", "data", "payments"] {
        fs::write(directory.join(format!("{team}.url")), format!("{services}{}{team}", stand_ins::CHAT))?;
    }

    roadstead.run("group create payments").await?;
    roadstead.run("apply -f configuration.toml").await?;
    for (path, group) in [("shop", "default"), ("data", "default"), ("analytics", "default"), ("payments", "payments")]
    {
        let rule = format!("gitlab-job project=acme/{path}/** --issuer={services} --group={group}");
        roadstead.run(&format!("sign-in add {rule}")).await?;
    }

    roadstead.run("cache cleanup-policy update --group=default --unused-for=30d").await?;
    roadstead
        .run("cache warm-up update --registry=1 --every=24h library/nginx:1.29 library/alpine:3.20")
        .await
        .map(drop)
}

async fn start_worker(roadstead: &mut LocalRoadstead) -> anyhow::Result<()> {
    fs::write(roadstead.directory().join("cosign-stand-in"), VERIFIER)?;
    let token = create_token(roadstead, "cosign-stand-in --check=signed").await?;
    roadstead.start_client("check run signed -- /bin/sh cosign-stand-in {image}", &token)
}

async fn upstream_ids(roadstead: &LocalRoadstead) -> anyhow::Result<BTreeMap<String, u64>> {
    #[derive(Deserialize)]
    struct Listed {
        name: String,
        id: u64,
    }

    let listed: Vec<Listed> = serde_json::from_slice(&roadstead.run("upstream list --output json").await?)?;
    Ok(listed.into_iter().map(|upstream| (upstream.name, upstream.id)).collect())
}

/// Adds a cooldown for nginx. The digest in use was first seen only seconds ago, so it has to be released.
async fn add_cooldown(roadstead: &LocalRoadstead, in_use: &str) -> anyhow::Result<()> {
    roadstead.run(r#"rule create "cooldown docker.io/library/nginx 3d strict" --group=default --yes"#).await?;

    let reason = "already in use when the cooldown was added";
    let release = format!(r#"image release {} {in_use} --registry=1 --reason "{reason}" --yes"#, NGINX.name());
    roadstead.run(&release).await.map(drop)
}

/// Moves four tags to new images. The cooldown holds one, and one fails its check. The jobs pull the other two, of
/// which one is then recalled.
async fn publish_updates(roadstead: &LocalRoadstead, upstreams: &Upstreams, fleet: &mut Fleet) -> anyhow::Result<()> {
    let tags = [NGINX, NODE, PROMETHEUS, GOLANG];
    let [_, _, unsigned, compromised] = tags.map(|tag| upstreams.publish(&tag, 1));
    fs::write(roadstead.directory().join(unsigned), "")?;

    roadstead.run(&format!("image warm --registry=1 {}", tags.map(|tag| tag.name()).join(" "))).await?;
    fleet.run_each_job().await?;

    let reason = "this build contains a backdoor (a fictional incident)";
    roadstead.run(&format!(r#"image recall {compromised} --all-groups --reason "{reason}""#)).await.map(drop)
}

/// Pins Node.js to its earlier digest.
async fn roll_back(roadstead: &LocalRoadstead, earlier: &str) -> anyhow::Result<()> {
    let reason = "the latest build breaks the dashboard tests";
    roadstead.run(&format!(r#"image pin {} {earlier} --registry=1 --reason "{reason}""#, NODE.name())).await.map(drop)
}

async fn create_token(roadstead: &LocalRoadstead, arguments: &str) -> anyhow::Result<String> {
    let created: Value =
        serde_json::from_slice(&roadstead.run(&format!("token create {arguments} --output json")).await?)?;
    Ok(created["token"].as_str().context("`roadstead token create` printed no token")?.to_owned())
}

async fn print_instructions(roadstead: &LocalRoadstead) -> anyhow::Result<()> {
    let link = String::from_utf8(roadstead.run("ui").await?)?;
    println!(
        "
The demo is ready. Open this single-use link to sign in as admin, then select \"Take the tour\":

  {link}

The usage history is simulated. From now on, three teams' CI jobs really pull small synthetic images.

To sign in again or try another role, go to {url}/ui/ and paste one of these tokens:

  admin       {admin}
  maintainer  {maintainer}  (group payments)
  reader      {reader}  (group default)

To try the command line, run this in another terminal:

  export ROADSTEAD_URL={url} ROADSTEAD_TOKEN={admin}
  {program} why library/node:16

Press Ctrl-C to stop the demo and delete its data in {directory}.",
        link = link.split_whitespace().find(|word| word.starts_with("http")).unwrap_or_default(),
        url = roadstead.url,
        admin = roadstead.admin_token,
        maintainer = create_token(roadstead, "payments-lead --group payments --role maintainer").await?,
        reader = create_token(roadstead, "developer --group default --role reader").await?,
        program = roadstead.program().display(),
        directory = roadstead.directory().display(),
    );
    Ok(())
}
