//! Creates the handlers of the public listener, and decides which one answers a request.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use async_trait::async_trait;
use axum::Router;
use axum::response::Response;
use roadstead_proto::domain::limits;

use super::services::Services;
use super::web_interface::is_for_pages;
use crate::address::ApiBase;
use crate::adoption::tag_lists::TagLists;
use crate::auth::challenge::{PublicUrl, TOKEN_PATH};
use crate::client_address::TrustedProxies;
use crate::concurrency::ConcurrencyLimits;
use crate::fetch::FetchContext;
use crate::fetch::prefetch::Prefetcher;
use crate::health;
use crate::listing::Lister;
use crate::loop_detection::{self, ClusterNames, LoopDetected};
use crate::manage::file_sha1::FileSha1s;
use crate::manage::kept_counts::KeptCounts;
use crate::manage::{Api, Manage};
use crate::pull::{PullAuthorizer, Puller, UnfinishedRequests};
use crate::server::{IncomingRequest, RequestHandler};
use crate::shared_content::SharedContent;
use crate::token_endpoint::TokenEndpoint;

/// Concurrent counts of the stored objects. Each reads them all, which takes processor time from pulls.
const STORAGE_COUNTS_MAX: usize = 4;
const STORAGE_COUNTS_OF_A_GROUP_MAX: usize = 2;
/// How long the images of a small cache are kept: one page requests them several times.
const SMALL_LISTING_KEPT: Duration = Duration::from_secs(1);
/// Concurrent searches for stories. Each may read them all.
const STORY_SEARCHES_MAX: usize = 4;
/// Concurrent reports on the daily usage. Each holds some weeks of it in memory.
const USAGE_REPORTS_MAX: usize = 4;
const USAGE_REPORTS_OF_A_GROUP_MAX: usize = 2;

/// Handles requests on the public listener. Pulls do not go through a router, which would cost as much as a pull from
/// memory; their paths have a parser of their own. Unknown paths also get a registry's error response, which clients
/// understand.
pub(super) struct PublicHandler {
    pub(super) puller: Arc<Puller>,
    token_endpoint: Arc<TokenEndpoint>,
    pub(super) api: Api,
    pub(super) pages: Option<Box<dyn RequestHandler>>,
    probes: Router,
    proxies: Option<TrustedProxies>,
    cluster_names: ClusterNames,
}

impl PublicHandler {
    pub(super) fn new(services: &Services) -> Self {
        Self {
            puller: Arc::new(puller(services)),
            token_endpoint: Arc::new(token_endpoint(services)),
            api: Api::new(Arc::new(manage(services))),
            pages: None,
            probes: health::probes(Arc::clone(&services.health)),
            proxies: TrustedProxies::of(&services.config.trusted_proxies),
            cluster_names: services.keyring.cluster_names(),
        }
    }
}

fn puller(services: &Services) -> Puller {
    let Services { config, fetch, .. } = services;
    let FetchContext { client, metadata, snapshots, clock, metrics, .. } = fetch.clone();
    Puller {
        refused_sign_ins: Arc::clone(&services.refused_sign_ins),
        audit: Arc::clone(&services.audit),
        stories: Arc::clone(&services.stories),
        authorizer: PullAuthorizer {
            unfinished: UnfinishedRequests::new(config.limits.requests_per_client),
            snapshots,
            authenticator: Arc::clone(&services.authenticator),
            usage: Arc::clone(&services.usage),
            clock: Arc::clone(&clock),
            public_url: PublicUrl::new(config.public_url.clone()),
            anonymous_pull: config.anonymous_pull,
            mirror_registry: config.mirror_registry,
        },
        lister: Arc::new(Lister::new(client, metadata, Arc::clone(&clock), Arc::clone(&services.resolver))),
        resolver: Arc::clone(&services.resolver),
        blobs: Arc::clone(&services.blobs),
        prefetcher: config
            .prefetch
            .map(|settings| Prefetcher::new(fetch, Arc::clone(services.blobs.fills()), settings)),
        shared: SharedContent::new(Arc::clone(&services.warm_up), clock),
        usage: Arc::clone(&services.usage),
        metrics,
        redirects: config.redirects.clone(),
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

fn manage(services: &Services) -> Manage {
    let config = &services.config;
    let FetchContext { session, snapshots, clock, client, objects, store, .. } = services.fetch.clone();
    let usage_reports = ConcurrencyLimits::new(USAGE_REPORTS_MAX, USAGE_REPORTS_OF_A_GROUP_MAX);
    let storage_counts = ConcurrencyLimits::new(STORAGE_COUNTS_MAX, STORAGE_COUNTS_OF_A_GROUP_MAX);
    Manage {
        adoption_reports: KeptCounts::new(usage_reports.clone(), Duration::ZERO),
        usage_reports,
        daily_usage: Arc::clone(&services.daily_usage),
        hardened_tags: TagLists::new(Arc::clone(&client), Arc::clone(&clock)),
        gitlab_change: tokio::sync::Mutex::default(),
        scrubber: Arc::clone(&services.scrubber),
        expiries: services.expiries.clone(),
        warm_up: Arc::clone(&services.warm_up),
        draining: services.health.draining().clone(),
        refused_sign_ins: Arc::clone(&services.refused_sign_ins),
        audit: Arc::clone(&services.audit),
        audit_reader: Arc::clone(&services.audit_reader),
        recent_pulls: Arc::clone(&services.recent_pulls),
        blobs: Arc::clone(&services.blobs),
        nodes: services.nodes.clone(),
        failures: Arc::clone(&services.failures),
        stories: Arc::clone(&services.stories),
        story_searches: ConcurrencyLimits::new(STORY_SEARCHES_MAX, 1),
        session,
        meta: Arc::clone(&services.meta),
        snapshots,
        authenticator: Arc::clone(&services.authenticator),
        usage: Arc::clone(&services.usage),
        clock,
        keyring: Arc::clone(&services.keyring),
        client,
        resolver: Arc::clone(&services.resolver),
        anonymous_pull: config.anonymous_pull,
        mirror_registry: config.mirror_registry,
        public_url: PublicUrl::new(config.public_url.clone()),
        limits: config.limits,
        own_secrets: config.own_secrets.clone(),
        region: config.region.clone(),
        objects,
        file_sha1s: FileSha1s::new(Arc::clone(&services.meta), store, config.region.clone()),
        changes: AtomicU64::new(0),
        image_listings: KeptCounts::new(storage_counts.clone(), SMALL_LISTING_KEPT),
        storage_counts,
        connection_tests: ConcurrencyLimits::new(limits::CONNECTION_TESTS_MAX, limits::CONNECTION_TESTS_OF_A_GROUP_MAX),
    }
}

#[async_trait]
impl RequestHandler for PublicHandler {
    async fn answer(&self, mut request: IncomingRequest) -> Response {
        if let Some(proxies) = &self.proxies {
            request.client = proxies.client_of(request.client, &mut request.head);
        }
        match self.cluster_names.passed(&request.head.headers) {
            Ok(None) => self.route(request).await,
            Ok(Some(clusters)) => Box::pin(loop_detection::passed_through(clusters, self.route(request))).await,
            Err(LoopDetected) => self.puller.refuse_loop(&request.id),
        }
    }
}

impl PublicHandler {
    async fn route(&self, request: IncomingRequest) -> Response {
        match request.head.uri.path() {
            "/livez" | "/readyz" => self.probes.answer(request).await,
            path if path.starts_with("/api/") => {
                self.puller.with_request_limit(request, |request| self.api.answer(request)).await
            }
            path if ApiBase::split(path).1 == TOKEN_PATH => {
                let answer = |request| Box::pin(self.token_endpoint.serve(request));
                self.puller.with_request_limit(request, answer).await
            }
            _ => match self.pages.as_ref().filter(|_| is_for_pages(&request.head)) {
                Some(pages) => self.puller.with_request_limit(request, |request| pages.answer(request)).await,
                None => self.puller.serve((&request).into()).await,
            },
        }
    }
}
