//! A complete cluster on this machine: certificates, an S3 server, an upstream, nodes, gateways, a load balancer.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use reqwest::Client;
use roadstead_metadata::GrpcMeta;
use roadstead_proto::configuration::registry::{RegionId, UpstreamId};
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::{Consistency, ContentQuery};
use roadstead_rpc::pb::admin::v1 as admin;

use crate::cluster::load::Load;
use crate::cluster::network::{Network, NetworkLocation};
use crate::cluster::node_client::NodeClient;
use crate::cluster::processes::{GatewayConfig, gateway, node, start_balancer, start_s3, start_upstream};
use crate::cluster::upstream::{Blob, Image, TestUpstream};
use roadstead_testkit::cluster::{ADMIN_TOKEN, Cluster, SECRET_KEY};
use roadstead_testkit::{Process, Sandbox, http_client, loadtest_program, roadstead_program, run, wait_until};

/// The time limit for an event. It only ends trials that would hang.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(300);

/// The size of a cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Topology {
    pub(crate) nodes: usize,
    pub(crate) gateways: usize,
    /// An additional region for the last gateway, with its own bucket. The last node is its learner, and the only node
    /// in the gateway's configuration.
    pub(crate) region: Option<&'static str>,
    /// The program that its processes start with.
    pub(crate) program: fn() -> PathBuf,
    /// More tables for the gateways' configuration file.
    pub(crate) settings: &'static str,
}

pub(crate) const THREE: Topology =
    Topology { nodes: 3, gateways: 3, region: None, program: roadstead_program, settings: "" };

/// A node or a gateway, with everything that is needed to restart it.
#[derive(Debug)]
pub(crate) struct Member {
    /// `node1`, `gateway2`.
    pub(crate) name: String,
    /// The address for other members of the cluster.
    pub(crate) address: SocketAddr,
    /// The addresses for clients and for health checks. For a node both are the health address.
    pub(crate) pulls: SocketAddr,
    pub(crate) health: SocketAddr,
    pub(crate) location: NetworkLocation,
    pub(crate) program: PathBuf,
    pub(crate) arguments: Vec<String>,
    pub(crate) process: Option<Process>,
}

impl Member {
    pub(crate) fn start(&mut self, sandbox: &Sandbox, network: &Network) {
        assert!(self.process.is_none(), "{} is already running", self.name);
        let mut command = self.location.command(sandbox, &self.program);
        command.args(&self.arguments).env("ROADSTEAD_SECRET_KEY", SECRET_KEY);
        if self.name.starts_with("gateway") {
            command.env("ROADSTEAD_ADMIN_TOKEN", ADMIN_TOKEN);
        }
        let process = sandbox.spawn(&self.name, command);
        network.started(&self.name, process.id());
        self.process = Some(process);
    }

    pub(crate) fn data_directory(&self) -> &str {
        let flag = self.arguments.iter().position(|argument| argument == "--data-dir").expect("a data directory");
        &self.arguments[flag + 1]
    }

    /// Sends SIGKILL, to simulate a loss of power.
    pub(crate) fn kill(&mut self) {
        self.process.take().unwrap_or_else(|| panic!("{} is not running", self.name)).kill();
    }

    /// Shuts it down gracefully.
    pub(crate) async fn stop(&mut self) {
        let process = self.process.take().unwrap_or_else(|| panic!("{} is not running", self.name));
        tokio::task::spawn_blocking(|| process.stop()).await.unwrap();
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(Process::is_running)
    }
}

#[derive(Debug)]
pub(crate) struct ClusterFixture {
    pub(crate) network: Network,
    pub(crate) upstream: TestUpstream,
    pub(crate) nodes: Vec<Member>,
    pub(crate) gateways: Vec<Member>,
    /// The address of the load balancer.
    pub(crate) balancer: SocketAddr,
    pub(crate) client: Client,
    pub(crate) node_client: NodeClient,
    /// Stopped when the cluster is dropped.
    _balancer_process: Process,
    pub(crate) s3: Process,
    has_learner: bool,
    pub(crate) commands: Cluster,
    pub(crate) sandbox: Sandbox,
}

/// An address with a port that no other process of the trial has. Ports are below the range from which the kernel assigns ephemeral ones.
pub(crate) fn free_address(location: &NetworkLocation) -> SocketAddr {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(16_000);
    SocketAddr::new(location.ip, NEXT_PORT.fetch_add(1, Ordering::Relaxed))
}

impl ClusterFixture {
    pub(crate) async fn restart_gateways_with(&mut self, argument: &str) {
        for number in 0..self.gateways.len() {
            let ClusterFixture { gateways, network, sandbox, .. } = self;
            gateways[number].stop().await;
            gateways[number].arguments.push(argument.to_owned());
            gateways[number].start(sandbox, network);
            self.until_ready(number).await;
            self.until_balanced(number).await;
        }
    }

    /// Starts all processes and waits until images can be pulled.
    pub(crate) async fn start(topology: Topology) -> Self {
        Self::start_on(Sandbox::new(), Network::relay(), topology).await
    }

    /// Like [`Self::start`], with the environment variables of `sandbox`.
    pub(crate) async fn start_in(sandbox: Sandbox, topology: Topology) -> Self {
        Self::start_on(sandbox, Network::relay(), topology).await
    }

    /// Starts each process on a host (network namespace) of its own, and waits until images can be pulled.
    pub(crate) async fn start_on_hosts(topology: Topology) -> Self {
        Self::start_on(Sandbox::new(), Network::namespaces(), topology).await
    }

    async fn start_on(sandbox: Sandbox, network: Network, topology: Topology) -> Self {
        let client = http_client();
        let commands = Cluster::new(sandbox.path(""));
        let (s3, s3_address) = start_s3(&network, &sandbox, topology).await;
        let upstream = start_upstream(&network, &sandbox, client.clone()).await;
        let mut nodes = Vec::new();
        for number in 1..=topology.nodes {
            nodes.push(node(&network, &commands, number).await);
        }
        let mut gateways = Vec::new();
        for number in 1..=topology.gateways {
            let region = if number == topology.gateways { topology.region } else { None };
            let nodes = if region.is_some() { &nodes[topology.nodes - 1..] } else { &nodes[..] };
            let config = GatewayConfig { number, region, other_region: topology.region, tables: topology.settings };
            gateways.push(gateway(&network, &sandbox, &commands, config, s3_address, &upstream, nodes).await);
        }
        for member in nodes.iter_mut().chain(&mut gateways) {
            member.program = (topology.program)();
        }
        let (balancer_process, balancer) = start_balancer(&network, &sandbox, &gateways);
        let node_client = NodeClient::new(commands.authority());
        let mut cluster = Self {
            network,
            upstream,
            nodes,
            gateways,
            balancer,
            client,
            node_client,
            _balancer_process: balancer_process,
            s3,
            has_learner: topology.region.is_some(),
            commands,
            sandbox,
        };
        cluster.form_cluster().await;
        cluster
    }

    /// Starts the nodes, forms the cluster, and starts the gateways.
    async fn form_cluster(&mut self) {
        for node in &mut self.nodes {
            node.start(&self.sandbox, &self.network);
        }
        let first = self.nodes[0].address.to_string();
        wait_until("the first node answers", TIMEOUT, async || self.node_client.status(&first).await.is_some()).await;
        self.administer(&["init"]);
        for number in 2..=self.nodes.len() {
            let address = self.nodes[number - 1].address.to_string();
            wait_until("a node answers", TIMEOUT, async || self.node_client.status(&address).await.is_some()).await;
            let id = number.to_string();
            let mut args = vec!["add", "--id", &id, "--address", &address];
            if self.has_learner && number == self.nodes.len() {
                args.push("--learner");
            }
            self.administer(&args);
        }
        // In sequence, because the first gateway creates the initial configuration.
        for number in 0..self.gateways.len() {
            self.gateways[number].start(&self.sandbox, &self.network);
            self.until_ready(number).await;
        }
    }

    /// Runs `roadstead cluster …` against the first running node.
    pub(crate) fn administer(&mut self, args: &[&str]) -> String {
        let running = self.nodes.iter_mut().position(|node| node.is_running()).expect("a node runs");
        let node = self.nodes[running].address.to_string();
        run(&mut self.commands.command(&node, args))
    }

    /// Lets the sandbox's command lines run `roadstead cluster`.
    pub(crate) fn use_admin_certificate(&self) {
        let [_, ca, _, certificate, _, key] = self.commands.authority().issue("admin", "admin");
        self.sandbox.set("ROADSTEAD_ADMIN_CA", ca);
        self.sandbox.set("ROADSTEAD_ADMIN_CERTIFICATE", certificate);
        self.sandbox.set("ROADSTEAD_ADMIN_KEY", key);
    }

    /// Starts another node, which waits to be added. Returns its address.
    pub(crate) async fn start_empty_node(&mut self, id: usize) -> String {
        let mut member = node(&self.network, &self.commands, id).await;
        member.start(&self.sandbox, &self.network);
        let address = member.address.to_string();
        self.nodes.push(member);

        wait_until("the node answers", TIMEOUT, async || self.node_client.status(&address).await.is_some()).await;
        address
    }

    /// Waits until a gateway reports that it is ready.
    pub(crate) async fn until_ready(&mut self, gateway: usize) {
        let url = format!("http://{}/readyz", self.gateways[gateway].health);
        let gateway = &mut self.gateways[gateway];
        let client = &self.client;
        wait_until("a gateway is ready", TIMEOUT, async || {
            gateway.process.as_mut().expect("it was started").assert_running();
            client.get(&url).send().await.is_ok_and(|answer| answer.status() == 200)
        })
        .await;
    }

    /// Waits until the load balancer considers a gateway healthy.
    pub(crate) async fn until_balanced(&self, gateway: usize) {
        let url = format!("http://{}/haproxy;csv", self.balancer);
        let server = format!("gateways,{},", self.gateways[gateway].name);
        wait_until("the load balancer considers the gateway healthy", TIMEOUT, async || {
            let Ok(answer) = self.client.get(&url).send().await else { return false };
            let servers = answer.text().await.unwrap_or_default();
            servers.lines().any(|line| line.starts_with(&server) && line.contains(",UP,"))
        })
        .await;
    }

    pub(crate) fn node_addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.address.to_string()).collect()
    }

    /// A new metadata client, which has not seen any revision yet.
    pub(crate) fn meta(&self) -> GrpcMeta {
        self.node_client.meta(self.node_addresses())
    }

    /// The node that reports itself as the leader.
    pub(crate) async fn leader(&mut self) -> Option<usize> {
        for number in 0..self.nodes.len() {
            if !self.nodes[number].is_running() {
                continue;
            }
            let status = self.node_client.status(&self.nodes[number].address.to_string()).await;
            let leads = status.is_some_and(|status| {
                let own_status = status.nodes.iter().find(|node| node.node == number as u64 + 1);
                own_status.is_some_and(|own_status| own_status.role == admin::NodeRole::Leader as i32)
            });
            if leads {
                return Some(number);
            }
        }
        None
    }

    /// Waits until a node leads, and returns its index.
    pub(crate) async fn until_leader_elected(&mut self) -> usize {
        let mut leader = None;
        wait_until("a leader is elected", TIMEOUT, async || {
            leader = self.leader().await;
            leader.is_some()
        })
        .await;
        leader.expect("a leader was found")
    }

    /// Waits until all nodes answer and have applied the same entries.
    pub(crate) async fn until_caught_up(&mut self) -> Duration {
        let node_client = &self.node_client;
        let addresses = self.node_addresses();
        wait_until("all nodes have applied the same entries", TIMEOUT, async || {
            let mut applied = Vec::new();
            for (number, address) in (1_u64..).zip(&addresses) {
                let status = node_client.status(address).await;
                let own_status = status.and_then(|status| status.nodes.into_iter().find(|node| node.node == number));
                applied.push(own_status.and_then(|own_status| own_status.applied));
            }
            // Writes continue in the meantime, so a difference of a few entries is not a lag.
            let highest = applied.iter().max().copied().flatten();
            let lowest = applied.iter().min().copied().flatten();
            matches!((highest, lowest), (Some(highest), Some(lowest)) if highest - lowest < 2_000)
        })
        .await
    }

    /// Waits until the metadata has the location of an image's manifest and blobs, and the content access of the
    /// upstream.
    pub(crate) async fn until_recorded(&self, image: &Image) -> Duration {
        self.until_recorded_in(RegionId::default_region(), image).await
    }

    /// Waits until the metadata has the location of an image's manifest and blobs in this region, and the content
    /// access of the upstream.
    pub(crate) async fn until_recorded_in(&self, region: RegionId, image: &Image) -> Duration {
        let meta = self.meta();
        let repository = image.name.split(':').next().expect("a name");
        let digests = image.blobs.iter().map(|blob| &blob.digest).chain([&image.digest]);
        let began = Instant::now();
        for digest in digests {
            let query = ContentQuery {
                upstreams: vec![UpstreamId(1)],
                repository: repository.parse().unwrap(),
                digest: digest.parse().unwrap(),
                region: region.clone(),
            };
            wait_until("the image is recorded", TIMEOUT, async || {
                let content = meta.query(&query, Consistency::Linearizable).await;
                content.is_ok_and(|content| content.location.is_some() && content.upstreams[0].access.is_some())
            })
            .await;
        }
        began.elapsed()
    }

    /// Starts `roadstead-loadtest run` with these arguments.
    pub(crate) fn load(&mut self, args: &[&str]) -> Load {
        let mut command = self.sandbox.program(loadtest_program());
        command.args(["run", "--json", "-"]).args(args).env("ROADSTEAD_TOKEN", ADMIN_TOKEN);
        Load::new(self.sandbox.spawn("load", command))
    }

    pub(crate) async fn request(&self, url: &str) -> reqwest::Response {
        self.client.get(url).bearer_auth(ADMIN_TOKEN).send().await.unwrap_or_else(|error| panic!("{url}: {error}"))
    }

    /// Reads the first bytes of a blob from a gateway.
    pub(crate) async fn read_blob(&self, gateway: usize, image: &Image, blob: &Blob, bytes: u64) {
        let url = image.blob_at(self.gateways[gateway].pulls, blob);
        let mut answer =
            self.client.get(url).bearer_auth(ADMIN_TOKEN).send().await.unwrap().error_for_status().unwrap();
        let mut read_blob = 0;
        while read_blob < bytes {
            read_blob += answer.chunk().await.unwrap().expect("the blob has more bytes").len() as u64;
        }
    }

    /// Pulls an image with this many concurrent clients, and panics if a pull fails.
    pub(crate) async fn pull_with_clients(
        &mut self,
        image: &Image,
        from: SocketAddr,
        clients: usize,
        timeout: Duration,
    ) {
        let load = self.load(&["--runners", &clients.to_string(), &image.at(from)]);
        load.report(timeout).await.assert_no_failure(&image.name);
    }
}
