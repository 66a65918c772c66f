//! The scenarios `promises` and `defaults`: the model of [`roadstead_model`] against real gateways.
//!
//! A run lasts three minutes, which turmoil's steps of a millisecond and raft's heartbeats would make expensive. So the
//! gateways share one paused runtime and the metadata in memory, and their connections are pipes.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt as _;
use roadstead_base::config::{AnonymousPull, Config, Prefetch, SpaceSettings};
use roadstead_base::http_exchange::{ExchangeError, ForbiddenAddress, HttpExchange, HttpRequest, HttpResponse};
use roadstead_base::http_server::Listener;
use roadstead_gateway::Gateway;
use roadstead_model::{ADMIN_TOKEN, Cluster, Environment, GATEWAYS, History, Plan, play, play_with_defaults};
use roadstead_node::testing::pipes::{Incoming, Pipes};
use roadstead_proto::clock::RuntimeClock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::configuration::upstream::UpstreamUrl;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Bootstrap, Command, PutToken};
use roadstead_proto::time::Timestamp;
use roadstead_rpc::{Connect, Connection, Dialer};
use roadstead_state::memory::InMemoryMeta;
use roadstead_storage::testing::faulty::FaultyStore;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::clock::BEGINNING_MS;
use crate::history::{self, Counter};
use crate::hosts::gateway::{components, config};
use crate::hosts::{ADMIN_PORT, GATEWAY_PORT, PEER_PORT, gateway_name};
use crate::net::Accepted;
use crate::recording::Recording;
use crate::sabotage::Sabotage;
use crate::scenario::DEFAULTS;
use crate::upstream::{received, request_head};

/// What the latency of registries and of offloaded work may add to a promised time.
pub(crate) const TOLERANCE: Duration = Duration::from_millis(300);

/// The default of `--prefetch`.
const DEFAULT_PREFETCH: usize = 4;

/// Runs the plan of `seed`, in the current directory.
pub(crate) fn run(scenario: &str, seed: u64, sabotage: Option<Sabotage>) -> io::Result<History> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
    runtime.block_on(async {
        let plan = (scenario != DEFAULTS).then(|| Plan::from_seed(seed));
        let prefetch = plan.as_ref().map_or(DEFAULT_PREFETCH, |plan| plan.prefetch);
        let clock = Arc::new(RuntimeClock::at(Timestamp(BEGINNING_MS.unsigned_abs())));
        let cluster = Gateways {
            env: Arc::new(Environment::new(5000)),
            meta: Arc::new(InMemoryMeta::new(Arc::clone(&clock) as Arc<_>)),
            clock,
            sabotage,
            bucket: FaultyStore::in_memory_bucket(),
            pipes: Arc::default(),
            prefetch: NonZeroUsize::new(prefetch).map(|at_once| Prefetch { at_once }),
            running: Default::default(),
        };
        let bootstrap = Bootstrap {
            group_path: "default".into(),
            registry_name: "default".into(),
            upstreams: vec![],
            auto_upstreams: false,
        };
        let hash = TokenHash::of(ADMIN_TOKEN);
        let token = PutToken { name: "admin".into(), hash, group: GroupId(1), role: Role::Admin, expires_at: None };
        for command in [Command::Bootstrap(bootstrap), Command::PutToken(token)] {
            cluster.meta.propose(command).await.map_err(io::Error::other)?;
        }
        for gateway in 0..GATEWAYS {
            cluster.restart(gateway).await?;
        }
        match plan {
            Some(plan) => play(&plan, &cluster.env, &cluster).await,
            None => play_with_defaults(seed, Duration::from_hours(1), &cluster.env, &cluster).await,
        }
    })
}

/// Stops a gateway, and waits for its end.
type RunningGateway = (CancellationToken, JoinHandle<()>);

struct Gateways {
    env: Arc<Environment>,
    meta: Arc<InMemoryMeta>,
    clock: Arc<RuntimeClock>,
    bucket: Arc<FaultyStore>,
    pipes: Arc<Pipes>,
    sabotage: Option<Sabotage>,
    prefetch: Option<Prefetch>,
    running: [RefCell<Option<RunningGateway>>; GATEWAYS],
}

impl Cluster for Gateways {
    type Stream = Box<dyn Connection>;

    async fn connect(&self, gateway: usize) -> io::Result<Self::Stream> {
        self.pipes.connect(&format!("{}:{GATEWAY_PORT}", gateway_name(gateway as u64))).await
    }

    async fn restart(&self, number: usize) -> io::Result<()> {
        if let Some((stop, task)) = self.running[number].take() {
            stop.cancel();
            task.await?;
        }
        let name = gateway_name(number as u64);
        let config = config(&name, SpaceSettings::default());
        let config = Config { anonymous_pull: AnonymousPull::Off, prefetch: self.prefetch, ..config };
        let exchange = Arc::new(Registries(Arc::clone(&self.env)));
        let clock = Arc::clone(&self.clock);
        let dialer = Dialer::through(Arc::clone(&self.pipes) as Arc<_>);
        // Only for its deliberate errors: the model has a history of its own.
        let recorder = history::History::default().of(&name);
        let meta = Recording::new(Arc::clone(&self.meta), recorder, Counter::default(), self.sabotage);
        let components = components(&name, &self.bucket, Arc::new(meta), exchange, clock, dialer).await;
        let components = components.ok_or_else(|| io::Error::other("cannot open the bucket"))?;
        let gateway = Gateway::start(config, components).await.map_err(io::Error::other)?;
        let [public, admin, peers] =
            [GATEWAY_PORT, ADMIN_PORT, PEER_PORT].map(|port| self.pipes.listen(&format!("{name}:{port}")));
        let corrupts = self.sabotage == Some(Sabotage::WrongBytes);
        let [public, admin] = [public, admin].map(|incoming| PipeListener { incoming, corrupts });
        let stop = CancellationToken::new();
        let task = tokio::spawn(gateway.with_peers_through(peers).serve(public, admin, stop.clone()));
        self.running[number].replace(Some((stop, task)));
        Ok(())
    }
}

struct PipeListener {
    incoming: Incoming,
    corrupts: bool,
}

#[async_trait]
impl Listener for PipeListener {
    async fn accept(&mut self) -> io::Result<(Box<dyn Connection>, SocketAddr)> {
        let stream = self.incoming.next().await.ok_or(io::ErrorKind::NotConnected)??;
        Ok((Box::new(Accepted { stream, corrupts: self.corrupts }), SocketAddr::from(([192, 0, 2, 1], 1))))
    }
}

struct Registries(Arc<Environment>);

#[async_trait]
impl HttpExchange for Registries {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, ExchangeError> {
        let head = request_head(&request);
        // The real transport also repeats a request once if its connection breaks before the response.
        let exchange = async {
            match self.0.answer(&head).await {
                None => self.0.answer(&head).await,
                response => response,
            }
        };
        let response = tokio::time::timeout(request.timeout, exchange).await;
        received(response.map_err(|_| ExchangeError::timeout(request.timeout))?)
    }

    async fn check_address(&self, _: &UpstreamUrl) -> Result<(), ForbiddenAddress> {
        Ok(())
    }
}
