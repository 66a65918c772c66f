//! A gateway: its listeners, its background tasks and the order of its shutdown.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `mod.rs` | which background tasks run, and the order of the shutdown (drain) |
//! | `components` | what a gateway is given at its start, and why a start fails |
//! | `services` | creates all parts and connects them; memory for all downloads |
//! | `public_handler` | which component answers a request on the public listener |

mod components;
mod public_handler;
mod services;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use roadstead_proto::domain::limits;
use roadstead_proto::domain::outcome::Changed;
use roadstead_proto::rpc::{Connection, listen};
use roadstead_proto::wire::pb::peer::v1::peer_server::PeerServer;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::transport::server::TcpIncoming;
use tracing::{error, info, warn};

pub use self::components::{Components, StartError};
use self::public_handler::PublicHandler;
use self::services::Services;
use crate::cleanup::Cleaner;
use crate::client_address::TrustedProxies;
use crate::config::Config;
use crate::credential_alerts;
use crate::expiry_watch;
use crate::health;
use crate::known_repositories;
use crate::load::Load;
use crate::server::{self, Listener, ListenerTransport};
use crate::startup_tasks;
use crate::sweep;

pub struct Gateway {
    config: Config,
    services: Services,
    /// The peer listener, where other gateways follow downloads.
    peers: Option<BoxStream<'static, io::Result<Box<dyn Connection>>>>,
}

impl std::fmt::Debug for Gateway {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gateway").field("config", &self.config).finish_non_exhaustive()
    }
}

/// How long connections to other gateways may take to close.
const PEERS_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

impl Gateway {
    /// Loads the configuration. Sends no request to an upstream.
    pub fn start(config: Config, components: Components) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let services = Services::load(&config, components).await?;
            Ok(Self { config, services, peers: None })
        })
    }

    /// Lets other gateways follow downloads on this listener.
    #[must_use]
    pub fn with_peers(self, listener: TcpListener) -> Self {
        self.with_peers_through(TcpIncoming::from(listener).with_nodelay(Some(true)))
    }

    /// The same for connections of any kind.
    #[must_use]
    pub fn with_peers_through<IO: Connection>(
        mut self,
        incoming: impl Stream<Item = io::Result<IO>> + Send + 'static,
    ) -> Self {
        self.peers = Some(incoming.map_ok(|io| Box::new(io) as Box<dyn Connection>).boxed());
        self
    }

    /// Serves other gateways until `stop`. This listener stops last, because a gateway that takes a download over is
    /// notified on it.
    fn serve_peers(&mut self, stop: CancellationToken) -> Option<JoinHandle<()>> {
        let (incoming, service) = self.peers.take().zip(self.services.peer_service.take())?;
        let incoming = listen::accept(incoming, self.services.identity.take(), CancellationToken::new());
        let router = listen::server().add_service(PeerServer::new(service));
        Some(tokio::spawn(async move {
            if let Err(error) = router.serve_with_incoming_shutdown(incoming, stop.cancelled_owned()).await {
                error!(%error, "the peer listener failed: other gateways cannot follow the downloads of this one");
            }
        }))
    }

    fn public(&self) -> PublicHandler {
        PublicHandler {
            puller: Arc::clone(&self.services.puller),
            token_endpoint: Arc::clone(&self.services.token_endpoint),
            api: self.services.api.clone(),
            probes: health::probes(Arc::clone(&self.services.health)),
            proxies: TrustedProxies::of(&self.config.trusted_proxies),
            cluster_names: self.services.keyring.cluster_names(),
        }
    }

    /// Serves both listeners until `stop`, then drains. `/readyz` fails first, and after the drain delay no new
    /// connections are accepted. Running responses and downloads may finish within the drain timeout. The session is
    /// closed last.
    pub fn serve(
        self,
        listener: impl Listener,
        admin: impl Listener,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(self.serve_all(Box::new(listener), Box::new(admin), stop))
    }

    async fn serve_all(mut self, listener: Box<dyn Listener>, admin: Box<dyn Listener>, stop: CancellationToken) {
        let background_stop = CancellationToken::new();
        let background_tasks = self.start_background_tasks(&background_stop);
        if let Some(audit_tasks) = self.services.audit_tasks.take() {
            background_tasks.spawn(audit_tasks.run(Arc::clone(&self.services.meta), background_stop.clone()));
        }
        if let Some(refusals) = self.services.refusals.take() {
            let (audit, clock) = (Arc::clone(&self.services.puller.audit), Arc::clone(&self.services.clock));
            background_tasks.spawn(credential_alerts::run(refusals, audit, clock, background_stop.clone()));
        }
        if let Some(space_manager) = self.services.space_manager.take() {
            background_tasks.spawn(space_manager.run(background_stop.clone()));
        }
        if let Some(warm_up_schedule) = self.services.warm_up_schedule.take() {
            background_tasks.spawn(warm_up_schedule.run(background_stop.clone()));
        }
        let peers_stop = CancellationToken::new();
        let peers = self.serve_peers(peers_stop.clone());
        let admin_stop = CancellationToken::new();
        let transport = ListenerTransport {
            certificate: self.services.certificate.take(),
            proxies: TrustedProxies::of(&self.config.trusted_proxies),
        };
        let admin = tokio::spawn(server::serve(
            admin,
            ListenerTransport { proxies: None, ..transport.clone() },
            Arc::new(health::AdminHandler::new(&self.services.health)),
            Load::default(),
            admin_stop.clone(),
            limits::CONNECTION_IDLE,
        ));
        let drain_timeout = self.config.drain_timeout;
        let closed = CancellationToken::new();
        let load = self.services.puller.metrics.load().clone();
        let drain = async {
            stop.cancelled().await;
            info!(delay = ?self.config.drain_delay, timeout = ?drain_timeout, "draining");
            self.services.health.drain();
            // Prefetching stops first: a drain must not begin downloads that no client has requested.
            self.services.puller.prefetcher.iter().for_each(|prefetcher| prefetcher.stop());
            tokio::time::sleep(self.config.drain_delay).await;
            closed.cancel();
            self.services.puller.blobs.drain();
            Instant::now() + drain_timeout
        };
        let ((), deadline) = tokio::join!(
            server::serve(listener, transport, Arc::new(self.public()), load, closed.clone(), drain_timeout),
            drain
        );
        self.services.tasks.close();
        if tokio::time::timeout_at(deadline, self.services.tasks.wait()).await.is_err() {
            warn!("downloads are still running at the end of the drain timeout: they are aborted");
        }
        peers_stop.cancel();
        if let Some(peers) = peers
            && tokio::time::timeout_at(deadline.max(Instant::now() + PEERS_CLOSE_TIMEOUT), peers).await.is_err()
        {
            warn!(
                "other gateways still follow downloads of this one at the end of the drain timeout: their connections are closed"
            );
        }
        background_stop.cancel();
        background_tasks.close();
        background_tasks.wait().await;
        admin_stop.cancel();
        if admin.await.is_err() {
            warn!("the task of the admin listener failed");
        }
    }

    fn start_background_tasks(&self, stop: &CancellationToken) -> TaskTracker {
        let background_tasks = TaskTracker::new();
        // Boxed, so that tokio's task code is compiled only once for all of them.
        let spawn = |job: BoxFuture<'static, ()>| drop(background_tasks.spawn(job));
        spawn(Box::pin(
            Arc::clone(&self.services.session).keep_alive(Arc::clone(&self.services.fleet_reporter), stop.clone()),
        ));
        spawn(Box::pin(Arc::clone(&self.services.puller.usage).run(Arc::clone(&self.services.meta), stop.clone())));
        spawn(Box::pin(Arc::clone(&self.services.recorder).run(stop.clone())));
        let (meta, snapshots) = (Arc::clone(&self.services.meta), Arc::clone(&self.services.snapshots));
        spawn(Box::pin(startup_tasks::run(meta, snapshots, Arc::clone(&self.services.keyring), stop.clone())));
        spawn(Box::pin(sweep::run(
            Arc::clone(&self.services.meta),
            Arc::clone(&self.services.clock_check),
            stop.clone(),
        )));
        let (expiries, snapshots) = (self.services.expiries.clone(), Arc::clone(&self.services.snapshots));
        spawn(Box::pin(expiry_watch::run(expiries, snapshots, Arc::clone(&self.services.clock), stop.clone())));
        spawn(Box::pin(Arc::clone(&self.services.clock_check).run(stop.clone())));
        let (meta, snapshot) = (Arc::clone(&self.services.meta), self.services.snapshots.current());
        let (client, stopped) = (Arc::clone(&self.services.fleet_reporter.client), stop.clone());
        spawn(Box::pin(async move {
            stopped.run_until_cancelled(known_repositories::load(&*meta, &snapshot, &client)).await;
        }));
        let cleaner = Cleaner {
            meta: Arc::clone(&self.services.meta),
            usage: Arc::clone(&self.services.puller.usage),
            audit: Arc::clone(&self.services.puller.audit),
            clock_check: Arc::clone(&self.services.clock_check),
            metrics: self.services.puller.metrics.clone(),
            objects: Arc::clone(&self.services.objects),
            entries_per_group: self.config.quotas.entries_per_group,
        };
        spawn(Box::pin(cleaner.run(stop.clone())));
        let (metadata_cache, lister) =
            (Arc::clone(&self.services.metadata_cache), Arc::clone(&self.services.puller.lister));
        let notify = move |changed| {
            let purged = match changed {
                Some(Changed::Tag(entry, row)) => {
                    lister.tag_changed(&entry, &row);
                    return metadata_cache.tag_changed(entry, *row);
                }
                Some(Changed::Purged(entry)) => Some(entry.upstream),
                _ => None,
            };
            metadata_cache.forget();
            lister.forget(purged);
        };
        spawn(Box::pin(Arc::clone(&self.services.snapshots).follow(notify, stop.clone())));
        background_tasks
    }
}
