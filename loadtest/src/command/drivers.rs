//! Distributes a load test over several machines, each of which runs a load generator (a driver).
//!
//! The drivers exchange lines of JSON over TCP. A driver joins by sending a [`Greeting`] to the leading driver. The
//! leader sends it a [`Job`], and receives a [`Sample`] each second until the job ends. To stop the job, the leader
//! sends `null`. The clocks of the machines need not agree.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use roadstead_loadtest::driver::process::describe_machine;
use roadstead_loadtest::driver::{Job, Sample};
use roadstead_loadtest::puller::{Access, Platform};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::servers::Named;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const LINE_MAX: usize = 64 << 20;
const SILENCE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Access to the server")]
pub(super) struct AccessArgs {
    /// Additional CA certificates (PEM) to trust.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// The platform to select from multi-platform images.
    #[arg(long, value_name = "OS/ARCH", default_value = "linux/amd64")]
    platform: Platform,
}

pub(super) fn token_variable(server: usize) -> String {
    if server == 0 { "ROADSTEAD_TOKEN".to_owned() } else { format!("ROADSTEAD_TOKEN_{}", server.saturating_add(1)) }
}

impl AccessArgs {
    /// Reads the token for a server from the environment. Each server has its own variable, so that a comparison does
    /// not send one server's token to another. There is no flag for tokens, because the report contains the command
    /// line.
    pub(super) fn access(&self, server: usize) -> anyhow::Result<Arc<Access>> {
        let token = std::env::var(token_variable(server)).ok().filter(|token| !token.is_empty());
        let login = token.as_deref().map(str::trim).map(|token| token.split_once(':').unwrap_or(("loadtest", token)));
        Access::new(self.ca.as_deref(), login, self.platform.clone()).map(Arc::new)
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The machine that runs `run --drivers`. It controls which servers this driver sends its token to.
    #[arg(value_name = "HOST:PORT")]
    leader: String,
    /// Alternative server addresses for this driver, such as those in its region.
    #[arg(long = "server", value_name = "[NAME=]ADDRESS,…")]
    servers: Vec<Named>,
    #[command(flatten)]
    access: AccessArgs,
}

#[derive(Serialize, Deserialize)]
struct Greeting {
    version: String,
    machine: String,
}

struct Link {
    stream: BufReader<TcpStream>,
    peer: SocketAddr,
    line: Vec<u8>,
}

impl Link {
    fn new(stream: TcpStream) -> std::io::Result<Self> {
        stream.set_nodelay(true)?;
        Ok(Self { peer: stream.peer_addr()?, stream: BufReader::new(stream), line: Vec::new() })
    }

    async fn send(&mut self, message: &impl Serialize) -> anyhow::Result<()> {
        let line = serde_json::to_string(message)? + "\n";
        self.stream
            .write_all(line.as_bytes())
            .await
            .with_context(|| format!("the driver at {} disconnected", self.peer))
    }

    /// Reads the next line of JSON from the other load driver. `None` when the connection is closed. Cancel safe: a
    /// partly read line is kept for the next call.
    async fn receive<T: DeserializeOwned>(&mut self) -> anyhow::Result<Option<T>> {
        (&mut self.stream).take((LINE_MAX - self.line.len()) as u64).read_until(b'\n', &mut self.line).await?;
        let line = std::mem::take(&mut self.line);
        Ok((!line.is_empty()).then(|| serde_json::from_slice(&line)).transpose()?)
    }

    async fn expect<T: DeserializeOwned>(&mut self) -> anyhow::Result<T> {
        let received =
            async { timeout(SILENCE_MAX, self.receive()).await??.context("the connection was closed") }.await;
        received.with_context(|| format!("the driver at {} is not responding; check its output", self.peer))
    }
}

/// The load drivers of a test: this machine, and the machines that have joined it.
pub(super) struct Drivers {
    pub(super) access: AccessArgs,
    pub(super) machines: Vec<String>,
    links: Vec<Link>,
}

impl Drivers {
    pub(super) async fn gather(access: AccessArgs, count: u32, listen: SocketAddr) -> anyhow::Result<Self> {
        access.access(0)?;
        let mut drivers = Self { access, machines: vec![describe_machine()], links: Vec::new() };
        if count == 1 {
            return Ok(drivers);
        }

        let listener =
            TcpListener::bind(listen).await.with_context(|| format!("cannot listen on {listen} (--drivers-listen)"))?;
        let port = listener.local_addr()?.port();
        eprintln!("Waiting for the other drivers. On each, run: roadstead-loadtest join THIS-MACHINE:{port}");

        while drivers.machines.len() < count as usize {
            let Ok(mut link) = Link::new(listener.accept().await?.0) else { continue };
            match link.expect().await {
                Ok(Greeting { version, machine }) => {
                    ensure!(
                        version == VERSION,
                        "the driver at {} runs version {version}, but this one runs {VERSION}",
                        link.peer
                    );
                    drivers.machines.push(format!("{machine}, at {}", link.peer.ip()));
                    eprintln!("{} has joined: {} of {count} drivers", link.peer.ip(), drivers.machines.len());
                    drivers.links.push(link);
                }
                Err(error) => eprintln!("Ignoring a connection: {error:#}"),
            }
        }
        Ok(drivers)
    }

    /// Runs a job on all drivers, and calls `each_second` once a second with the samples of all drivers.
    pub(super) async fn play(
        &mut self,
        mut job: Job,
        stop: &CancellationToken,
        mut each_second: impl FnMut(&[Sample]),
    ) -> anyhow::Result<()> {
        job.drivers = if job.is_warm_up { 1 } else { self.machines.len() as u64 };
        for (driver, link) in (1..).zip(&mut self.links) {
            link.send(&Job { driver: driver % job.drivers, ..job.clone() }).await?;
        }

        let access = self.access.access(job.server)?;
        let mut own = Some(job.start(&access, stop)?);
        let mut others: Vec<_> = self.links.iter_mut().collect();

        while own.is_some() || !others.is_empty() {
            let mut samples = Vec::new();
            if let Some(running) = &mut own {
                samples.push(running.sample().await);
                if samples[0].is_last {
                    own = None;
                }
            }

            for link in std::mem::take(&mut others) {
                if stop.is_cancelled() {
                    link.send(&()).await?;
                }
                let sample: Sample = link.expect().await?;
                if !sample.is_last {
                    others.push(link);
                }
                samples.push(sample);
            }
            each_second(&samples);
        }
        Ok(())
    }
}

pub(crate) async fn join(Args { leader, servers, access }: Args) -> anyhow::Result<()> {
    access.access(0)?;
    eprintln!("Waiting for `roadstead-loadtest run --drivers` at {leader}");
    let mut link = loop {
        match TcpStream::connect(&leader).await {
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => {
                tokio::time::sleep(Duration::from_millis(200)).await
            }
            connected => break Link::new(connected.with_context(|| format!("cannot connect to {leader}"))?)?,
        }
    };

    link.send(&Greeting { version: VERSION.to_owned(), machine: describe_machine() }).await?;
    while let Some(order) = link.receive::<Option<Job>>().await? {
        let Some(mut job) = order else { continue };
        for own in &servers {
            if own.position(&job.servers).context("--server must name one of the servers under test")? == job.server {
                job.prefixes = own.prefixes()?;
            }
        }

        let access = access.access(job.server)?;
        for work in &job.work {
            eprintln!("{}: pulling from {}", work.load.name, job.prefixes.join(", "));
        }

        let stop = CancellationToken::new();
        let mut running = job.start(&access, &stop)?;
        loop {
            tokio::select! {
                sample = running.sample() => {
                    link.send(&sample).await?;
                    if sample.is_last { break }
                }
                order = link.receive::<()>() => match order? {
                    Some(()) => stop.cancel(),
                    None => bail!("the driver at {leader} stopped during a load; check its output"),
                },
            }
        }
    }

    eprintln!("The test has finished. The report is on {leader}.");
    Ok(())
}
