//! Creates the handlers of the public listener, and decides which one answers a request.

use std::sync::Arc;

use async_trait::async_trait;
use axum::Router;
use axum::response::Response;
use http::Uri;
use roadstead_access::authentication::challenge::{PublicUrl, TOKEN_PATH};
use roadstead_api_server::Api;
use roadstead_base::headers::client_address::TrustedProxies;
use roadstead_base::headers::loop_detection::{self, ClusterNames, LoopDetected};
use roadstead_base::http_server::{IncomingRequest, RequestHandler};
use roadstead_base::oci::pull_path::{ApiBase, NO_REGISTRY};
use roadstead_cache::fetch::prefetch::Prefetcher;
use roadstead_cache::listing::Lister;
use roadstead_cache::pulls::Pulls;
use roadstead_cache::shared_content::SharedContent;
use roadstead_cache::warm_up::NewerImages;
use roadstead_proto::configuration::direct_entry::DIRECT_PATH;
use roadstead_proto::configuration::prefix::Prefix;

use super::fetch_services::FetchServices;
use super::services::Services;
use super::web_interface::is_for_pages;
use crate::health;
use crate::pull::{
    BlobResponder, ManifestResponder, PullAuthorizer, PullHandler, UnfinishedRequests, is_for_direct_entry,
};
use crate::token_endpoint::TokenEndpoint;

/// Handles requests on the public listener. Pull paths are parsed by hand, because an HTTP router would take as long as
/// serving the pull from memory. An unknown path gets an error in the registry format, which container clients
/// understand.
pub(super) struct PublicHandler {
    pub(super) pull_handler: Arc<PullHandler>,
    token_endpoint: Arc<TokenEndpoint>,
    pub(super) api: Api,
    pub(super) pages: Option<Box<dyn RequestHandler>>,
    probes: Router,
    proxies: Option<TrustedProxies>,
    cluster_names: ClusterNames,
}

impl PublicHandler {
    pub(super) fn new(services: &Services, api: Api) -> Self {
        Self {
            pull_handler: Arc::new(pull_handler(services)),
            token_endpoint: Arc::new(token_endpoint(services)),
            api,
            pages: None,
            probes: health::probes(Arc::clone(&services.health)),
            proxies: TrustedProxies::of(&services.config.trusted_proxies),
            cluster_names: services.keyring.cluster_names(),
        }
    }
}

fn pull_handler(services: &Services) -> PullHandler {
    let Services { config, fetch, blobs, usage, warm_up, .. } = services;
    let FetchServices { client, metadata, snapshots, clock, metrics, tasks, .. } = fetch.clone();
    let prefetcher = config
        .prefetch
        .map(|settings| Prefetcher::new(Arc::clone(blobs), Arc::clone(&clock), metrics.cache, tasks.clone(), settings));
    let pulls = Pulls::new(&services.resolver, prefetcher.clone(), tasks);
    let shared = Arc::new(SharedContent::new(Arc::clone(warm_up), Arc::clone(&clock)));

    PullHandler {
        refused_sign_ins: Arc::clone(&services.refused_sign_ins),
        audit: Arc::clone(&services.audit),
        stories: Arc::clone(&services.stories),
        authorizer: PullAuthorizer {
            unfinished: UnfinishedRequests::new(config.limits.requests_per_client),
            snapshots,
            authenticator: Arc::clone(&services.authenticator),
            usage: Arc::clone(usage),
            clock: Arc::clone(&clock),
            public_url: PublicUrl::new(config.public_url.clone()),
            anonymous_pull: config.anonymous_pull,
            mirror_registry: config.mirror_registry,
            first_uses: Arc::clone(&services.warm_up.first_uses),
        },
        lister: Arc::new(Lister::new(
            client,
            Arc::clone(&services.meta),
            metadata,
            Arc::clone(&clock),
            Arc::clone(&services.resolver),
        )),
        resolver: Arc::clone(&services.resolver),
        admission: Arc::clone(&warm_up.admission),
        manifests: ManifestResponder {
            newer_images: NewerImages::new(Arc::clone(warm_up), clock, prefetcher.is_some()),
            prefetcher: prefetcher.clone(),
            pulls: Arc::clone(&pulls),
            shared: Arc::clone(&shared),
            usage: Arc::clone(usage),
            metrics: metrics.pulls.clone(),
        },
        blobs: BlobResponder {
            blobs: Arc::clone(blobs),
            prefetcher,
            pulls,
            shared,
            usage: Arc::clone(usage),
            metrics: metrics.pulls.clone(),
            redirects: config.redirects.clone(),
        },
        metrics: metrics.pulls,
        registry_metrics: metrics.registries,
    }
}

fn token_endpoint(services: &Services) -> TokenEndpoint {
    TokenEndpoint {
        stories: Arc::clone(&services.stories),
        buffers: Arc::clone(services.fetch.client.buffers()),
        refused_sign_ins: Arc::clone(&services.refused_sign_ins),
        snapshots: Arc::clone(&services.fetch.snapshots),
        authenticator: Arc::clone(&services.authenticator),
        usage: Arc::clone(&services.usage),
        clock: Arc::clone(&services.fetch.clock),
        anonymous_pull: services.config.anonymous_pull,
        mirror_registry: services.config.mirror_registry,
    }
}

#[async_trait]
impl RequestHandler for PublicHandler {
    async fn answer(&self, mut request: IncomingRequest) -> Response {
        if let Some(proxies) = &self.proxies {
            request.client = proxies.client_of(request.client, &mut request.head);
        }

        match self.cluster_names.check_for_loop(&request.head.headers) {
            Ok(None) => self.route(request).await,
            Ok(Some(clusters)) => Box::pin(loop_detection::with_passed_clusters(clusters, self.route(request))).await,
            Err(LoopDetected) => self.pull_handler.refuse_loop(&request.id),
        }
    }
}

impl PublicHandler {
    /// Replaces a virtual registry's path prefix in a URI with the path that contains the registry's ID. This applies
    /// to `/PREFIX/v2…`, and to the token endpoint and the direct entry below `/PREFIX`. Returns the new URI and the
    /// prefix, or `None` for other paths.
    fn resolve_prefix(&self, uri: &Uri) -> Option<(Uri, Prefix)> {
        let target = uri.path_and_query()?.as_str().strip_prefix('/')?;
        let (prefix, rest) = target.split_at(target.find('/')?);
        if !rest.starts_with("/v2") && !rest.starts_with(TOKEN_PATH) && !rest.starts_with(DIRECT_PATH) {
            return None;
        }

        let prefix: Prefix = prefix.parse().ok()?;
        let snapshot = self.pull_handler.authorizer.snapshots.current();
        let registry = snapshot.prefixes.get(prefix.as_str()).copied().unwrap_or(NO_REGISTRY);

        let mut parts = uri.clone().into_parts();
        parts.path_and_query = format!("{}{rest}", ApiBase(Some(registry))).try_into().ok();
        Some((Uri::from_parts(parts).ok()?, prefix))
    }

    async fn route(&self, mut request: IncomingRequest) -> Response {
        if let Some((uri, prefix)) = self.resolve_prefix(&request.head.uri) {
            request.head.uri = uri;
            request.head.extensions.insert(prefix);
        }

        if is_for_direct_entry(&request.head) {
            return Box::pin(self.pull_handler.serve_direct(request)).await;
        }

        let path = request.head.uri.path();
        let handler: &dyn RequestHandler = match &self.pages {
            _ if matches!(path, "/livez" | "/readyz") => return self.probes.answer(request).await,
            _ if path.starts_with("/api/") => &self.api,
            _ if ApiBase::split(path).1 == TOKEN_PATH => &*self.token_endpoint,
            Some(pages) if is_for_pages(&request.head) => &**pages,
            _ => return self.pull_handler.serve((&request).into()).await,
        };
        Box::pin(self.pull_handler.authorizer.unfinished.limit(request, handler)).await
    }
}
