//! The first seeds of the simulation, and the model against real processes.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use futures::{StreamExt as _, stream};
use roadstead_model::{ADMIN_TOKEN, Environment, GATEWAYS, Plan, judge, play, play_with_defaults};
use roadstead_testkit::cluster::{Cluster, NodeProcess};
use roadstead_testkit::{Roadstead, Sandbox, built, eventually, files, run, wait_until};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::support::in_short_and_long;

/// What a busy machine may add to a promised time.
const TOLERANCE: Duration = Duration::from_millis(1500);
/// A run takes three minutes, and waits most of the time.
const RUNS_AT_ONCE: usize = 6;
/// The content of a run is some megabytes.
const MEMORY_MAX: u64 = 256 << 20;
/// Connections to the node and to the other gateway, and files that stay open.
const FURTHER_DESCRIPTORS: usize = 12;
/// Every 90 s, the pool closes the connections to upstreams that have been idle for 90 s. That can take twice as long.
const IDLE_CONNECTIONS_END: Duration = Duration::from_secs(240);

#[test]
fn the_simulation_is_deterministic_and_its_invariants_hold() {
    println!("{}", run(Sandbox::new().program(built("roadstead-sim")).args(["--seeds", "0..1", "--scenarios", "mix"])));
}

#[tokio::test]
async fn real_processes_keep_the_promises_of_the_model() {
    keep_promises(in_short_and_long(6, 60), |seed| Some(Plan::from_seed(seed))).await;
}

#[tokio::test]
async fn real_processes_keep_the_promises_of_the_default_settings() {
    keep_promises(in_short_and_long(3, 30), |_| None).await;
}

/// A seed without a plan runs with the default settings. `ROADSTEAD_TEST_SEED` runs one seed, and prints its history.
async fn keep_promises(seeds: u64, plan: fn(u64) -> Option<Plan>) {
    let sandbox = Sandbox::new();
    let only: Option<u64> = std::env::var("ROADSTEAD_TEST_SEED").ok().map(|seed| seed.parse().unwrap());
    let seeds = only.map_or(0..seeds, |seed| seed..seed + 1);
    let runs = stream::iter(seeds).map(async |seed| {
        let (history, violations) = play_with_processes(&sandbox, seed, plan(seed)).await;
        if only.is_some() || !violations.is_empty() {
            println!("--- history of seed {seed} ---\n{history}");
        }
        violations.iter().map(|violation| format!("seed {seed} violated {violation}\n")).collect::<String>()
    });
    let violations: String = runs.buffer_unordered(RUNS_AT_ONCE).collect().await;
    assert!(violations.is_empty(), "{violations}");
}

async fn play_with_processes(sandbox: &Sandbox, seed: u64, plan: Option<Plan>) -> (String, Vec<String>) {
    let folder = format!("seed-{seed}");
    sandbox.run(&format!("mkdir -p {folder}/blobs"));
    let cluster = Cluster::without_tls(sandbox.path(&folder));
    let (node, cluster) = spawn_blocking(|| (cluster.create(), cluster)).await.unwrap();
    let prefetch = plan.as_ref().map(|plan| plan.prefetch);
    let processes = Processes { sandbox, seed, cluster, node, prefetch, gateways: Default::default() };
    for gateway in 0..GATEWAYS {
        roadstead_model::Cluster::restart(&processes, gateway).await.unwrap();
    }
    let listener = TcpListener::bind("0.0.0.0:0").await.unwrap();
    let env = Arc::new(Environment::new(listener.local_addr().unwrap().port()));
    let registries = tokio::spawn(serve_registries(listener, Arc::clone(&env)));
    let history = match plan {
        Some(plan) => play(&plan, &env, &processes).await.unwrap(),
        None => play_with_defaults(seed, Duration::from_secs(10), &env, &processes).await.unwrap(),
    };

    for (gateway, descriptors) in processes.gateways.into_iter().filter_map(RefCell::into_inner) {
        for gauge in ["roadstead_downloads_running", "roadstead_unrecorded"] {
            eventually(gauge, async || gateway.metric(gauge).await == 0.0).await;
        }
        let are_closed = async || gateway.descriptors() <= descriptors + FURTHER_DESCRIPTORS;
        wait_until("descriptors are closed", IDLE_CONNECTIONS_END, are_closed).await;
        assert!(gateway.memory("VmHWM") < MEMORY_MAX);
        spawn_blocking(|| gateway.stop()).await.unwrap();
    }
    registries.abort();
    let mut temporary = files(&sandbox.path(&folder));
    temporary.retain(|file| ["/spool/", "#"].iter().any(|part| file.to_string_lossy().contains(part)));
    assert!(temporary.is_empty(), "{temporary:?}");
    (history.to_string(), spawn_blocking(move || judge(&history, TOLERANCE)).await.unwrap())
}

async fn serve_registries(listener: TcpListener, env: Arc<Environment>) {
    let answer = async move |request: Request| {
        let Some(response) = env.answer(&request.into_parts().0).await else {
            // An error before the first byte makes the server close the connection without a response.
            return Response::new(Body::from_stream(stream::iter([Err::<Vec<u8>, _>(io::Error::other("closed"))])));
        };
        response.map(|body| {
            Body::from_stream(body.then(async |chunk| {
                // The server drops what it has not written when a body fails.
                if chunk.is_err() {
                    sleep(Duration::from_millis(200)).await;
                }
                chunk
            }))
        })
    };
    axum::serve(listener, axum::Router::new().fallback(answer)).await.unwrap();
}

struct Processes<'a> {
    sandbox: &'a Sandbox,
    seed: u64,
    cluster: Cluster,
    node: NodeProcess,
    prefetch: Option<usize>,
    /// Each with the number of its descriptors after the start.
    gateways: [RefCell<Option<(Roadstead, usize)>>; GATEWAYS],
}

impl Processes<'_> {
    /// A gateway keeps its addresses over a restart.
    fn host(&self, gateway: usize) -> String {
        format!("127.1.{}.{}", self.seed % 250, gateway + 1)
    }
}

impl roadstead_model::Cluster for Processes<'_> {
    type Stream = TcpStream;

    async fn connect(&self, gateway: usize) -> io::Result<TcpStream> {
        TcpStream::connect((self.host(gateway), 8080)).await
    }

    async fn restart(&self, gateway: usize) -> io::Result<()> {
        if let Some((running, _)) = self.gateways[gateway].take() {
            spawn_blocking(|| running.stop()).await?;
        }
        let (name, host) = (format!("seed-{}-gateway-{gateway}", self.seed), self.host(gateway));
        let options = format!(
            "--listen {host}:8080 --admin-listen {host}:8081 --peer-listen {host}:8082 --shared-directory blobs {} \
             --anonymous-pull false --allow-upstream-network 127.0.0.0/8 --drain-delay 0s --drain-timeout 10s",
            self.prefetch.map(|prefetch| format!("--prefetch {prefetch}")).unwrap_or_default()
        );
        let mut command = self.cluster.gateway_of(&name, &[&self.node.address]);
        command.args(options.split_whitespace()).env("ROADSTEAD_ADMIN_TOKEN", ADMIN_TOKEN);
        let started = Roadstead::from(self.sandbox.spawn(&name, command));
        let started = spawn_blocking(|| started.until_it_serves()).await?;
        let descriptors = started.descriptors();
        self.gateways[gateway].replace(Some((started, descriptors)));
        Ok(())
    }
}
