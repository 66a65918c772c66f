//! Starts the processes of a cluster and creates their configuration: an S3 server, an upstream, nodes,
//! gateways, a load balancer.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use reqwest::Client;

use crate::cluster::cluster_fixture::{Member, TIMEOUT, Topology, free_address};
use crate::cluster::network::Network;
use crate::cluster::upstream::TestUpstream;
use roadstead_testkit::bucket::{self, SECRET_KEY};
use roadstead_testkit::cluster::Cluster;
use roadstead_testkit::{Process, Sandbox, built, loadtest_program, roadstead_program, wait_until};

/// The bucket of the default region. The bucket of another region has the region's name as a suffix.
const BUCKET: &str = "trials";

/// The arguments of a command, and these options.
fn arguments(command: &Command, options: &str) -> Vec<String> {
    let usual = command.get_args().map(|argument| argument.display().to_string());
    usual.chain(options.split_whitespace().map(str::to_owned)).collect()
}

pub(crate) async fn start_s3(network: &Network, sandbox: &Sandbox, topology: Topology) -> (Process, SocketAddr) {
    let location = network.location("s3");
    let address = free_address(&location);
    for bucket in [BUCKET.to_owned()].into_iter().chain(topology.region.map(|region| format!("{BUCKET}-{region}"))) {
        fs::create_dir_all(sandbox.path("s3").join(bucket)).unwrap();
    }
    let process = bucket::start_by(location.command(sandbox, &built("test-bucket")), sandbox, &address.to_string());
    network.started("s3", process.id());
    (process, network.reachable("s3", address).await)
}

pub(crate) async fn start_upstream(network: &Network, sandbox: &Sandbox, client: Client) -> TestUpstream {
    let location = network.location("upstream");
    let address = free_address(&location);
    let control = free_address(&location);
    let mut command = location.command(sandbox, &loadtest_program());
    command.args(["upstream", "--listen", &address.to_string(), "--control-listen", &control.to_string()]);
    command.args(["--cdn-listen", &SocketAddr::new(location.ip, 0).to_string()]);
    let process = sandbox.spawn("upstream", command);
    network.started("upstream", process.id());
    let upstream = TestUpstream::new(process, address, control, client);
    wait_until("the upstream answers", TIMEOUT, async || upstream.is_ready().await).await;
    upstream
}

pub(crate) async fn node(network: &Network, cluster: &Cluster, number: usize) -> Member {
    let name = format!("node{number}");
    let location = network.location(&name);
    let listen = free_address(&location);
    let health = free_address(&location);
    let address = network.reachable(&name, listen).await;
    let options = format!("--listen {listen} --address {address} --admin-listen {health}");
    let arguments = arguments(&cluster.node(number as u64), &options);
    Member { name, address, pulls: health, health, location, program: roadstead_program(), arguments, process: None }
}

/// The number, the region and the additional settings of a gateway.
pub(crate) struct GatewayConfig {
    pub(crate) number: usize,
    /// Its region; `None` is the default region.
    pub(crate) region: Option<&'static str>,
    /// The other region, if there is one.
    pub(crate) other_region: Option<&'static str>,
    /// More tables for its configuration file.
    pub(crate) tables: &'static str,
}

pub(crate) async fn gateway(
    network: &Network,
    sandbox: &Sandbox,
    cluster: &Cluster,
    config: GatewayConfig,
    s3: SocketAddr,
    upstream: &TestUpstream,
    nodes: &[Member],
) -> Member {
    let GatewayConfig { number, region, other_region, tables } = config;
    let name = format!("gateway{number}");
    let location = network.location(&name);
    let pulls = free_address(&location);
    let health = free_address(&location);
    let peers = free_address(&location);
    let address = network.reachable(&name, peers).await;
    sandbox.write("s3.secret", SECRET_KEY);
    let secret = sandbox.path("s3.secret");
    let bucket = |table: &str, bucket: &str| {
        format!(
            "[{table}]\nbucket = \"{bucket}\"\nendpoint = \"http://{s3}\"\nallow_http = true\naccess_key_id = \"AKID\"\n\
             secret_access_key_file = \"{}\"\n\n",
            secret.display()
        )
    };
    let bucket_of =
        |region: Option<&str>| region.map_or_else(|| BUCKET.to_owned(), |region| format!("{BUCKET}-{region}"));
    let mut settings = format!(
        "allow_upstream_networks = [\"127.0.0.0/8\", \"10.0.0.0/8\"]\n[[upstream]]\nname = \"synthetic\"\nurl = \"http://{}\"\n\n",
        upstream.address
    );
    settings += &bucket("storage.s3", &bucket_of(region));
    // The buckets of the other regions, for reading.
    match (region, other_region) {
        (Some(_), _) => settings += &bucket("storage.regions.default.s3", &bucket_of(None)),
        (None, Some(other)) => settings += &bucket(&format!("storage.regions.{other}.s3"), &bucket_of(Some(other))),
        (None, None) => {}
    }
    settings += tables;
    sandbox.write(&format!("{name}.toml"), &settings);
    let region = region.map(|region| format!("--region {region}")).unwrap_or_default();
    let options = format!(
        "--config {name}.toml --listen {pulls} --admin-listen {health} --peer-listen {peers} --peer-address {address} \
         --anonymous-pull true {region}"
    );
    let nodes: Vec<String> = nodes.iter().map(|node| node.address.to_string()).collect();
    let nodes: Vec<&str> = nodes.iter().map(String::as_str).collect();
    let arguments = arguments(&cluster.gateway_of(&name, &nodes), &options);
    Member { name, address, pulls, health, location, program: roadstead_program(), arguments, process: None }
}

/// Starts HAProxy in front of all gateways. It removes gateways that fail their health check, and retries a request at
/// another gateway if the first one did not start to answer.
pub(crate) fn start_balancer(network: &Network, sandbox: &Sandbox, gateways: &[Member]) -> (Process, SocketAddr) {
    let location = network.location("balancer");
    let address = free_address(&location);
    let servers: Vec<String> = gateways
        .iter()
        .map(|gateway| {
            let Member { name, pulls, health, .. } = gateway;
            format!("    server {name} {pulls} check addr {} port {}\n", health.ip(), health.port())
        })
        .collect();
    let settings = format!(
        "global\n    maxconn 8000\n\ndefaults\n    mode http\n    timeout connect 5s\n    timeout client 5m\n    \
         timeout server 5m\n    retries 3\n    option redispatch 1\n    retry-on conn-failure empty-response\n    \
         timeout check 10s\n\n\
         frontend pulls\n    bind {address}\n    stats uri /haproxy\n    default_backend gateways\n\n\
         backend gateways\n    balance roundrobin\n    option httpchk GET /readyz\n    \
         default-server inter 500ms fall 3 rise 1\n{}",
        servers.concat()
    );
    let file = sandbox.path("haproxy.cfg");
    fs::write(&file, settings).unwrap();
    let mut command = location.command(sandbox, Path::new("haproxy"));
    command.args(["-db", "-f"]).arg(file);
    (sandbox.spawn("balancer", command), address)
}
