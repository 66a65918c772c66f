//! A gateway: its listeners, its background tasks and the order of its shutdown.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use roadstead_proto::limits;
use roadstead_rpc::pb::peer::v1::peer_server::PeerServer;
use roadstead_rpc::{Connection, RoleGuard, listen};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::server::TcpIncoming;
use tracing::{error, info, warn};

use super::api_services::api_services;
use super::background_tasks;
use super::components::{Components, StartError};
use super::provider_sign_in::ProviderSignIn;
use super::public_handler::PublicHandler;
use super::services::{Services, TaskInputs};
use super::web_interface::Backend;
use super::web_sessions::WebSessions;
use crate::health;
use roadstead_access::authentication::challenge::PublicUrl;
use roadstead_api_server::{Api, services as api};
use roadstead_base::config::Config;
use roadstead_base::headers::client_address::TrustedProxies;
use roadstead_base::http_server::{self, HttpServer, Listener, ListenerTransport, RequestHandler, ServerCertificate};
use roadstead_base::metrics::Running;
use roadstead_cache::fetch::peer_service::PeerService;

/// How long the admin listener waits for its connections at the end of a shutdown. The public port is closed by then, so
/// a stalled scraper must not delay the restart.
const LAST_PROBE_TIMEOUT: Duration = Duration::from_millis(100);

pub struct Gateway {
    services: Services,
    api: Arc<api::Services>,
    task_inputs: TaskInputs,
    public: PublicHandler,
    certificate: Option<ServerCertificate>,
    /// The peer listener. Other gateways connect to it to stream this gateway's running blob downloads.
    peers: Option<Incoming>,
    store_warning: Option<String>,
    is_single_server: bool,
}

type Incoming = BoxStream<'static, io::Result<Box<dyn Connection>>>;

impl Gateway {
    /// Creates a gateway, loads its configuration from the metadata, and checks the object store. A failing store does
    /// not keep it from starting. Sends no request to an upstream.
    pub fn start(config: Config, components: Components) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let certificate = components.certificate.clone();
            let (services, mut task_inputs) = Services::load(config, components).await?;
            let store_warning = task_inputs.store_check.at_start().await;
            let api = Arc::new(api_services(&services));
            let public = PublicHandler::new(&services, Api::new(Arc::clone(&api)));
            Ok(Self {
                services,
                api,
                task_inputs,
                public,
                certificate,
                peers: None,
                store_warning,
                is_single_server: false,
            })
        })
    }

    /// Why nothing could be stored at the start: the object store was failing, or belonged to another cluster.
    pub fn store_warning(&self) -> Option<String> {
        self.store_warning.clone()
    }

    /// Declares that clients have no other gateway to turn to, so that they cannot pull from the moment that this one
    /// closes its port until the next process opens it. The shutdown then does its waiting before it closes the port.
    ///
    /// Cutting the running pulls short instead would fail them: containerd, and Docker with its image store, reconnect
    /// only once and immediately.
    #[must_use]
    pub fn with_no_other_gateway(mut self) -> Self {
        self.is_single_server = true;
        // The next process uploads the remaining records from the same directory.
        self.task_inputs.audit_tasks.limit_last_upload(limits::LAST_REQUEST_TIMEOUT);
        self
    }

    /// Serves a web interface below `/ui` of the public listener.
    #[must_use]
    pub fn with_web_interface<H: RequestHandler>(mut self, create: impl FnOnce(Backend) -> H) -> Self {
        let Services { config, fetch, keyring, meta, audit, .. } = &self.services;
        self.public.pages = Some(Box::new(create(Backend {
            api: Arc::new(self.public.api.clone()),
            keyring: Arc::clone(keyring),
            sessions: WebSessions { meta: Arc::clone(meta), audit: Arc::clone(audit), clock: Arc::clone(&fetch.clock) },
            provider: ProviderSignIn::of(&self.services),
            public_url: PublicUrl::new(config.public_url.clone()),
            clock: Arc::clone(&fetch.clock),
        })));
        self
    }

    /// Accepts other gateways on this listener, so that they can stream the blobs that this gateway is downloading.
    #[must_use]
    pub fn with_peers(self, listener: TcpListener) -> Self {
        self.with_peers_through(TcpIncoming::from(listener).with_nodelay(Some(true)))
    }

    /// Accepts other gateways from a stream of connections of any type, such as those of a simulated network.
    #[must_use]
    pub fn with_peers_through<IO: Connection>(
        mut self,
        incoming: impl Stream<Item = io::Result<IO>> + Send + 'static,
    ) -> Self {
        self.peers = Some(incoming.map_ok(|io| Box::new(io) as Box<dyn Connection>).boxed());
        self
    }

    /// Serves the public and the admin listener until `stop` is cancelled, and then shuts down gracefully. `/readyz`
    /// fails first, and after the drain delay no new connections are accepted. Running responses and downloads may
    /// finish within the drain timeout. Finally the gateway deregisters from the cluster.
    ///
    /// A [single server](Self::with_no_other_gateway) spends the drain timeout first, while it is still ready.
    pub fn serve(
        self,
        listener: impl Listener,
        admin: impl Listener,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(self.serve_all(Box::new(listener), Box::new(admin), stop))
    }

    async fn serve_all(self, listener: Box<dyn Listener>, admin: Box<dyn Listener>, stop: CancellationToken) {
        let Self { services, api, task_inputs, public, certificate, peers, is_single_server, .. } = self;
        let Services { config, fetch, health, blobs, .. } = &services;

        // Start the background tasks, the peer listener and the admin listener. They keep running after the public
        // listener has closed.
        let background_stop = CancellationToken::new();
        let background_tasks = background_tasks::start(
            &services,
            api,
            task_inputs,
            Arc::clone(&public.pull_handler.lister),
            &background_stop,
        );

        let peers_stop = CancellationToken::new();
        let peers = peers.map(|incoming| serve_peers(&services, incoming, peers_stop.clone()));

        let admin_stop = CancellationToken::new();
        let admin = tokio::spawn(http_server::serve(
            admin,
            ListenerTransport { certificate: certificate.clone(), proxies: None },
            Arc::new(health::AdminHandler::new(health)),
            Running::default(),
            admin_stop.clone(),
            LAST_PROBE_TIMEOUT,
        ));

        // Serve clients until `stop` is cancelled.
        let pull_handler = Arc::clone(&public.pull_handler);
        let transport = ListenerTransport { certificate, proxies: TrustedProxies::of(&config.trusted_proxies) };
        let mut server = HttpServer::new(listener, transport, Arc::new(public), fetch.metrics.requests.clone());
        server.accept_until(Box::pin(stop.cancelled())).await;

        info!(delay = ?config.drain_delay, timeout = ?config.drain_timeout, "draining");
        health.drain();
        // Prefetching stops first: a drain must not begin downloads that no client has requested.
        pull_handler.manifests.newer_images.stop();
        if let Some(prefetcher) = &pull_handler.manifests.prefetcher {
            prefetcher.stop();
        }
        drop(pull_handler);

        // How long running work may continue once the port is closed.
        let mut timeout = config.drain_timeout;
        if is_single_server {
            blobs.downloads.drain();
            server.accept_until_quiet(&fetch.tasks, timeout).await;
            timeout = timeout.min(limits::LAST_REQUEST_TIMEOUT);
        }

        health.announce_closing();
        server.accept_until(Box::pin(tokio::time::sleep(config.drain_delay))).await;

        let deadline = Instant::now() + timeout;
        services.stories.connections_close_at(deadline);
        blobs.downloads.drain();
        server.close(timeout).await;

        // Wait for the running downloads to end, and only then close the listener for other gateways. Those gateways
        // stream the downloads through that listener, and are also told through it when they should take a download
        // over.
        fetch.tasks.close();
        if tokio::time::timeout_at(deadline, fetch.tasks.wait()).await.is_err() {
            warn!("the drain timeout expired; aborting the downloads that are still running");
            blobs.downloads.abort();
        }

        peers_stop.cancel();
        if let Some(peers) = peers {
            let peers_deadline = deadline.max(Instant::now() + limits::LAST_REQUEST_TIMEOUT);
            if tokio::time::timeout_at(peers_deadline, peers).await.is_err() {
                warn!(
                    "the drain timeout expired; closing the connections of gateways that still follow downloads from \
                       this one"
                );
            }
        }

        // Stop the background tasks, which deregisters the gateway from the cluster. The admin listener stops last, so
        // that health probes are answered until the end.
        background_stop.cancel();
        background_tasks.close();
        background_tasks.wait().await;

        admin_stop.cancel();
        if admin.await.is_err() {
            warn!("the admin listener failed");
        }
    }
}

/// Starts the gRPC server from which other gateways stream this gateway's running downloads. It runs until `stop` is
/// cancelled.
fn serve_peers(services: &Services, incoming: Incoming, stop: CancellationToken) -> JoinHandle<()> {
    let identity = services.fetch.dialer.identity();
    let service = PeerService {
        downloads: Arc::clone(&services.blobs.downloads),
        session: Arc::clone(&services.fetch.session),
        tasks: services.fetch.tasks.clone(),
        guard: RoleGuard::of(identity),
    };

    let incoming = listen::accept(incoming, identity.cloned(), CancellationToken::new());
    let routes = Routes::new(PeerServer::new(service));
    tokio::spawn(async move {
        if let Err(error) = listen::serve(routes, incoming, Box::pin(stop.cancelled_owned())).await {
            error!(%error, "the peer listener failed: other gateways cannot follow this gateway's downloads");
        }
    })
}
