//! `roadstead-loadtest demo`: Roadstead, its upstreams and a company's CI fleet on the loopback address.
//!
//! The servers are an ordinary node and gateway, which are set up with the command line. Only the
//! [usage history](history) is simulated. The web interface takes the steps of the tour from `docs/start/demo.md`.

mod catalogue;
mod company;
mod fleet;
mod history;
mod stand_ins;
mod upstreams;

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context as _, bail};
use roadstead_loadtest::puller::Access;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::text::shell_word;
use roadstead_proto::time::DAY;
use roadstead_proto::time_format;
use roadstead_synthetic::registry::Profile;
use serde::Deserialize;
use serde_json::Value;

use self::catalogue::{GOLANG, NGINX, NODE};
use self::company::Job;
use self::fleet::Fleet;
use self::upstreams::{Upstreams, build};
use super::local_roadstead::{LocalRoadstead, terminated};

const BANNER: &str = "**This is a demo.** Its traffic is simulated, and it stores images at 1/1000 of their size. \
                      [Take the tour](/ui/?tour=1)";

/// A stand-in for cosign.
const VERIFIER: &str = r#"echo "passed by the demo's stand-in for cosign, which verifies nothing""#;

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
    eprintln!("Starting Roadstead and six synthetic upstreams");
    let jobs = company::jobs();
    let upstreams = Upstreams::start().await?;
    publish_first_builds(&upstreams, &jobs);
    let hub = upstreams.fill_in("--upstream=docker-hub={docker-hub}");
    // The tour's corrected image is published in advance, and must not be found before the recall.
    let options = format!(r#"{hub} --ttl 24h --anonymous-pull=false --ui-banner "{BANNER}""#);
    let (mut roadstead, node) = LocalRoadstead::start_cluster(&options).await?;
    configure(&roadstead, &upstreams, &stand_ins::start().await?).await?;
    start_worker(&mut roadstead).await?;

    eprintln!("Simulating 12 weeks of usage");
    history::record(node, &jobs, &upstream_ids(&roadstead).await?).await?;

    eprintln!("Running {} CI jobs", jobs.len());
    let access = Access::new(None, None, "linux/amd64".parse().expect("it is a platform"))?;
    let fleet = Fleet::new(roadstead.url.clone(), access, jobs);
    with_reasons(&roadstead, fleet.run_each_job().await).await?;

    eprintln!("Publishing new images for the policy to act on");
    add_cooldown(&roadstead).await?;
    publish_updates(&roadstead, &upstreams, &fleet).await?;
    roll_back(&roadstead).await?;
    fleet.run_failing_jobs().await;
    // This report looks up the hardened alternatives. The list of images only shows those that are already known.
    roadstead.run("usage adoption").await?;

    print_instructions(&roadstead).await?;
    let compromised = GOLANG.most_popular();
    tokio::select! {
        never = fleet.keep_running(&compromised) => never,
        message = roadstead.ended() => bail!(message),
    }
}

/// Adds the server's list of failed pulls to the error of a job, because its records end with the demo.
async fn with_reasons(roadstead: &LocalRoadstead, jobs: anyhow::Result<()>) -> anyhow::Result<()> {
    let Err(error) = jobs else { return Ok(()) };
    let Ok(reasons) = roadstead.run("why").await else { return Err(error) };
    bail!("{error:#}\n\n{}", String::from_utf8_lossy(&reasons).trim_end())
}

fn publish_first_builds(upstreams: &Upstreams, jobs: &[Job]) {
    let images: BTreeMap<_, _> = jobs.iter().map(|job| (job.served(0).name(), job.served(0))).collect();
    for image in images.into_values() {
        upstreams.publish(image, 0);
    }
    upstreams.publish(&NODE.image("16"), 0);
}

/// `services` is the URL of the [stand-ins](stand_ins) for GitLab and the chat server.
async fn configure(roadstead: &LocalRoadstead, upstreams: &Upstreams, services: &str) -> anyhow::Result<()> {
    let mut configuration = upstreams.fill_in(include_str!("configuration.toml"));
    configuration.extend(company::teams().map(|team| format!("teams.{team} = [\"acme/{team}\"]\n")));

    let directory = roadstead.directory();
    fs::write(directory.join("configuration.toml"), configuration)?;
    fs::write(directory.join("password"), Profile::credentials().password)?;
    for team in ["security", "checkout", "platform"] {
        fs::write(directory.join(format!("{team}.url")), format!("{services}{}{team}", stand_ins::CHAT))?;
    }

    roadstead.run("apply -f configuration.toml").await?;
    roadstead.run(&format!("sign-in add gitlab-job project=acme/** --issuer={services} --group=default")).await?;
    roadstead.run("cache cleanup-policy update --group=default --unused-for=30d").await?;
    roadstead.run("cache warm-up update --registry=1 --every=24h library/docker:28-dind library/alpine:3.22").await?;
    Ok(())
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
async fn add_cooldown(roadstead: &LocalRoadstead) -> anyhow::Result<()> {
    roadstead.run(r#"rule create "cooldown docker.io/library/nginx 3d strict" --yes"#).await?;

    let nginx = NGINX.most_popular();
    let reason = "already in use when the cooldown was added";
    let release = format!(r#"image release {} {} --reason "{reason}" --yes"#, nginx.name(), build(&nginx, 0).digest());
    roadstead.run(&release).await.map(drop)
}

/// Moves three tags to new images. The cooldown holds that of nginx, and the jobs pull the other two. The one of golang
/// is the compromised image of the tour.
async fn publish_updates(roadstead: &LocalRoadstead, upstreams: &Upstreams, fleet: &Fleet) -> anyhow::Result<()> {
    for repository in [NGINX, NODE, GOLANG] {
        let image = repository.most_popular();
        upstreams.publish(&image, 1);
        roadstead.run(&format!("image warm {}", image.name())).await?;
        with_reasons(roadstead, fleet.run_jobs_using(&image).await).await?;
    }

    // This is the corrected image. Within the TTL, Roadstead sees it only once a recall makes it look for a fix.
    upstreams.publish(&GOLANG.most_popular(), 2);
    Ok(())
}

/// Pins Node.js to its earlier digest for a month.
async fn roll_back(roadstead: &LocalRoadstead) -> anyhow::Result<()> {
    let node = NODE.most_popular();
    let reason = "the latest build breaks the storefront's tests";
    let until = time_format::rfc3339(SystemClock.now().after(30 * DAY));
    let pin = format!(r#"image pin {} {} --reason "{reason}" --until {until}"#, node.name(), build(&node, 0).digest());
    roadstead.run(&pin).await.map(drop)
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

The usage history is simulated. From now on, the CI jobs of 40 teams really pull small synthetic images.

To try the command line, run this in another terminal. There, `roadstead ui` prints a new link.

  export ROADSTEAD_URL={url} ROADSTEAD_TOKEN={admin}
  roadstead() {{ {program} \"$@\"; }}
  roadstead image withheld

Press Ctrl-C to stop the demo and delete its data in {directory}.",
        link = link.split_whitespace().find(|word| word.starts_with("http")).unwrap_or_default(),
        url = roadstead.url,
        admin = roadstead.admin_token,
        program = shell_word(roadstead.program().display()),
        directory = roadstead.directory().display(),
    );
    Ok(())
}
