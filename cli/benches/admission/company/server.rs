//! The server: a gateway and a node, assembled as in `roadstead serve`, but with a clock that can skip ahead.
//!
//! It runs in a child process, so that its memory and CPU time include nothing of the simulated clients. It prints its
//! address, and then reads numbers of seconds to skip, answering each with a line. It stops when its input ends.

use std::collections::HashMap;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{self, Child, ChildStdout, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use async_trait::async_trait;
use http::header::DATE;
use http::{HeaderValue, Method};
use parking_lot::Mutex;
use roadstead_base::config::{AnonymousPull, Config, Timeouts};
use roadstead_base::http_exchange::{ExchangeError, ForbiddenAddress, HttpExchange, HttpRequest, HttpResponse};
use roadstead_base::secrets::encryption::Keyring;
use roadstead_base::telemetry::{LogFormat, Telemetry, init_tracing};
use roadstead_gateway::{Components, Gateway};
use roadstead_node::Node;
use roadstead_proto::cache::lease::GatewayId;
use roadstead_proto::clock::{Clock, SystemClock};
use roadstead_proto::configuration::token::TokenHash;
use roadstead_proto::configuration::upstream::{UpstreamSettings, UpstreamUrl};
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Bootstrap, Command};
use roadstead_proto::time::{Monotonic, Timestamp};
use roadstead_rpc::Dialer;
use roadstead_storage::ChecksumKeys;
use roadstead_testkit::{POLL_INTERVAL, TIMEOUT};
use roadstead_upstream::ReqwestExchange;
use roadstead_upstream::transport::connection_settings::Transport;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::client::{ADMIN_TOKEN, Client};
use crate::Failure;

const SECRET_KEY: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";

/// The simulation's handle on the server process.
pub(super) struct Server {
    process: Child,
    output: BufReader<ChildStdout>,
    pub client: Client,
}

fn read_line(output: &mut BufReader<ChildStdout>) -> Result<String, Failure> {
    let mut line = String::new();
    if output.read_line(&mut line)? == 0 {
        return Err("the server has ended".into());
    }
    Ok(line.trim().to_owned())
}

impl Server {
    pub(super) fn start(directory: &Path, upstream_url: &str) -> Result<Self, Failure> {
        let mut command = process::Command::new(std::env::current_exe()?);
        command.args(["--bench", "serve"]).arg(directory).arg(upstream_url);
        if std::env::var_os("RUST_LOG").is_none() {
            command.env("RUST_LOG", "error");
        }

        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut output = BufReader::new(process.stdout.take().expect("the output is piped"));
        let client = Client::new(&format!("http://{}", read_line(&mut output)?));
        Ok(Self { process, output, client })
    }

    pub(super) fn id(&self) -> u32 {
        self.process.id()
    }

    /// Moves the server's clock ahead.
    pub(super) async fn skip(&mut self, duration: Duration) -> Result<(), Failure> {
        let input = self.process.stdin.as_mut().expect("the input is piped");
        writeln!(input, "{}", duration.as_secs())?;
        read_line(&mut self.output)?;

        // Until the node's next heartbeat, the gateway believes that it has lost contact, and refuses all tokens.
        let began = Instant::now();
        while let Err(error) = self.client.admin(Method::GET, "groups/default/rules", &Value::Null).await {
            if began.elapsed() > TIMEOUT {
                return Err(error);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    pub(super) fn stop(mut self) -> Result<(), Failure> {
        // `wait` closes the input first.
        let status = self.process.wait()?;
        if !status.success() {
            return Err(format!("the server has ended with {status}").into());
        }
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // After `stop`, there is nothing left to kill.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

pub(super) fn node_directory(directory: &Path) -> PathBuf {
    directory.join("node")
}

/// The system's clock, plus the time that the simulation has skipped.
#[derive(Default)]
struct SkippingClock {
    skipped: Mutex<Duration>,
}

impl Clock for SkippingClock {
    fn now(&self) -> Timestamp {
        SystemClock.now().after(*self.skipped.lock())
    }

    fn monotonic(&self) -> Monotonic {
        SystemClock.monotonic().after(*self.skipped.lock())
    }
}

/// Skips only the wall-clock time. Otherwise the node would end the gateway's session at each skip.
struct NodeClock(Arc<SkippingClock>);

impl Clock for NodeClock {
    fn now(&self) -> Timestamp {
        self.0.now()
    }

    fn monotonic(&self) -> Monotonic {
        SystemClock.monotonic()
    }
}

/// Gives responses the simulated date. A gateway postpones deletions while the upstream's clock disagrees with its own.
struct SimulatedDate {
    exchange: ReqwestExchange,
    clock: Arc<SkippingClock>,
}

#[async_trait]
impl HttpExchange for SimulatedDate {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, ExchangeError> {
        let mut response = self.exchange.send(request).await?;
        let date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(self.clock.now().0));
        response.headers.insert(DATE, HeaderValue::try_from(date).expect("a date is ASCII"));
        Ok(response)
    }

    async fn check_address(&self, url: &UpstreamUrl) -> Result<(), ForbiddenAddress> {
        self.exchange.check_address(url).await
    }
}

async fn start_node(directory: &Path, upstream_url: &str, clock: Arc<SkippingClock>) -> Result<Node, Failure> {
    let components = roadstead_node::Components { clock: Arc::new(NodeClock(clock)), ..Default::default() };
    let node = Node::start(roadstead_node::Config::alone(node_directory(directory)), components).await?;
    node.ready().await?;

    let upstreams = vec![UpstreamSettings::new("upstream", upstream_url.parse()?)];
    let bootstrap = Bootstrap {
        group_path: "default".to_owned(),
        registry_name: "default".to_owned(),
        upstreams,
        auto_upstreams: false,
    };
    node.meta().propose(Command::Bootstrap(bootstrap)).await?;
    node.meta().propose(Command::SetAdminToken(TokenHash::of(ADMIN_TOKEN))).await?;
    Ok(node)
}

async fn start_gateway(directory: &Path, node: &Node, clock: Arc<SkippingClock>) -> Result<Gateway, Failure> {
    let telemetry = Telemetry::new()?;
    let keyring = Keyring::from_hex(SECRET_KEY)?;
    let checksum_keys = ChecksumKeys::new(&keyring.derived("checksums")[0], &[]);
    let storage = roadstead_storage::config::Config::local(directory.join("blobs"));
    let storage = roadstead_storage::open(&storage, &checksum_keys, &telemetry.meter()).await?;

    let transport = Transport::default().to_any_address();
    let components = Components {
        meta: node.meta(),
        nodes: None,
        leases: node.meta(),
        store: storage.store,
        disk: storage.disk,
        segments: storage.segments,
        cluster_objects: storage.cluster_objects,
        regions: HashMap::new(),
        exchange: Arc::new(SimulatedDate { exchange: ReqwestExchange::new(&transport)?, clock: Arc::clone(&clock) }),
        identities: Arc::new(ReqwestExchange::new(&transport)?),
        clock,
        keyring: Arc::new(keyring),
        telemetry,
        dialer: Dialer::new(None),
        certificate: None,
    };

    let config = Config {
        anonymous_pull: AnonymousPull::On,
        // Runners name their addresses in `X-Forwarded-For`.
        trusted_proxies: vec!["127.0.0.0/8".parse()?],
        // The simulation keeps all cores busy, which must not look like a slow upstream.
        timeouts: Timeouts { stale: Duration::from_secs(20), ..Timeouts::default() },
        ..Config::new(GatewayId("gateway".to_owned()), directory)
    };
    Ok(Gateway::start(config, components).await?)
}

/// The main function of the server process.
pub(crate) fn serve(directory: &Path, upstream_url: &str) -> Result<(), Failure> {
    init_tracing(LogFormat::Text);
    // As in `roadstead serve`. Huge pages would multiply the resident memory.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);

    let runtime = tokio::runtime::Runtime::new()?;
    let clock = Arc::new(SkippingClock::default());
    let node = runtime.block_on(start_node(directory, upstream_url, Arc::clone(&clock)))?;
    let gateway = runtime.block_on(start_gateway(directory, &node, Arc::clone(&clock)))?;

    let listen = || runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
    let listener = listen()?;
    println!("{}", listener.local_addr()?);
    let stop = CancellationToken::new();
    let served = runtime.spawn(gateway.serve(listener, listen()?, stop.clone()));

    for line in io::stdin().lines() {
        *clock.skipped.lock() += Duration::from_secs(line?.parse()?);
        println!("skipped");
    }

    stop.cancel();
    runtime.block_on(served)?;
    Ok(runtime.block_on(node.shutdown())?)
}
