//! Creates the upstream for a public host when a client first pulls from it.
//!
//! Routing has already applied the rules. The host must then serve the manifest to an anonymous client, before anything
//! is stored. Concurrent requests share that attempt, and its failure is remembered for a short time.

mod attempts;
mod error;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use roadstead_access::authentication::Principal;
use roadstead_access::authorization::FirstUse;
use roadstead_base::headers::client_address::ClientNetwork;
use roadstead_base::limits::concurrency::Requester;
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_base::single_flight::{FlightRole, SingleFlight};
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_metadata::snapshot::{Snapshot, UpstreamView};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::configuration::upstream::{AutomaticHost, AutomaticLimits};
use roadstead_proto::error::ErrorCode;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::records::statistics::account_label;
use roadstead_records::audit::queue::AuditLog;
use roadstead_records::audit::record::ChangeRecord;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::requests::first_manifest;
pub use roadstead_upstream::requests::first_manifest::{NotServed, is_behind_proxy};
use tokio::time::timeout;
use tracing::{info, warn};

use self::attempts::{Attempts, WRONG_HOST, WRONG_IMAGE};
pub use self::error::NotCreated;

/// How long a definite answer is reused, such as that a host is private.
const ANSWER_KEPT: Duration = Duration::from_secs(30);
/// How long a failure is reused that may pass.
const FAULT_KEPT: Duration = Duration::from_secs(3);
const FAILURES_IN_MEMORY: u64 = 10_000;
/// How long a pull waits for the nodes, and then for this gateway to load the new configuration.
const METADATA_WAIT: Duration = Duration::from_secs(5);

/// The client whose request may create an upstream.
#[derive(Debug, Clone)]
pub struct Creator {
    pub principal: Principal,
    /// `None` for a warm-up.
    pub address: Option<IpAddr>,
    /// Whether the request comes from this machine, or from the gateway itself. It then needs no token.
    pub is_local: bool,
    /// The request ID for the audit log.
    pub request: Option<HeaderValue>,
}

impl Creator {
    fn may_create_in(&self, group: GroupId) -> bool {
        self.is_local || matches!(&self.principal, Principal::Authenticated(signed) if signed.can_see(group))
    }

    fn account(&self) -> String {
        let name = self.principal.name();
        account_label(name.kind.label(), name.account)
    }
}

/// A whole host, or one of its repositories.
type Subject = (AutomaticHost, Option<RepositoryName>);

pub struct FirstUses {
    /// Not the client of the stored upstreams, whose queues and records must have no room for invented hosts.
    client: Arc<UpstreamClient>,
    meta: Arc<dyn MetaStore>,
    snapshots: Arc<Snapshots>,
    audit: Arc<AuditLog>,
    clock: Arc<dyn Clock>,
    attempts: Attempts,
    failures: TtlCache<Subject, NotServed>,
    requests: SingleFlight<(AutomaticHost, RepositoryName, Reference), Result<(), NotServed>>,
    creations: SingleFlight<(RegistryId, AutomaticHost, String), Result<(), NotCreated>>,
}

impl FirstUses {
    pub fn new(
        client: UpstreamClient,
        meta: Arc<dyn MetaStore>,
        snapshots: Arc<Snapshots>,
        audit: Arc<AuditLog>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            client: Arc::new(client),
            meta,
            snapshots,
            audit,
            attempts: Attempts::new(Arc::clone(&clock)),
            failures: TtlCache::new(FAILURES_IN_MEMORY, Arc::clone(&clock)),
            clock,
            requests: SingleFlight::default(),
            creations: SingleFlight::default(),
        }
    }

    /// Creates the upstream. If this succeeds, the gateway's configuration has it.
    pub async fn create(self: &Arc<Self>, wanted: &FirstUse, creator: &Creator) -> Result<(), NotCreated> {
        self.attempt(wanted, creator, true).await
    }

    /// Finds out whether the host serves the manifest, and stores nothing.
    pub async fn probe(self: &Arc<Self>, wanted: &FirstUse, creator: &Creator) -> Result<(), NotCreated> {
        self.attempt(wanted, creator, false).await
    }

    async fn attempt(self: &Arc<Self>, wanted: &FirstUse, creator: &Creator, stores: bool) -> Result<(), NotCreated> {
        let group = wanted.registry.group;
        if is_behind_proxy() {
            return Err(NotCreated::BehindProxy);
        }
        if !creator.may_create_in(group) {
            return Err(NotCreated::NeedsToken);
        }
        self.check_earlier_failures(wanted)?;

        let client = (group, creator.account(), creator.address.map(|address| ClientNetwork::from(address).into()));
        let attempt = self.attempts.begin(&client).await.ok_or(NotCreated::TooManyAttempts)?;

        // Another request may have got the answer while this one was waiting for its turn.
        let earlier = self.check_earlier_failures(wanted);
        if earlier.is_err() || (stores && has_upstream(&self.snapshots.current(), wanted)) {
            attempt.end(Duration::ZERO);
            return Ok(earlier?);
        }

        let (result, role) = match &wanted.reference {
            Some(reference) => self.request_manifest(wanted, reference).await,
            None => (self.catch_up(wanted).await, FlightRole::Led),
        };
        let result = match result {
            Ok(()) if stores && wanted.reference.is_some() => self.store(wanted, creator).await,
            other => other,
        };

        attempt.end(match &result {
            _ if role == FlightRole::Joined => Duration::ZERO,
            Ok(()) if stores => Duration::ZERO,
            Ok(()) | Err(NotCreated::NotServed(NotServed::Refused)) => WRONG_IMAGE,
            Err(_) => WRONG_HOST,
        });
        result
    }

    fn check_earlier_failures(&self, wanted: &FirstUse) -> Result<(), NotServed> {
        let failure = |repository| self.failures.get(&(wanted.host.clone(), repository));
        failure(None).or_else(|| failure(Some(wanted.repository.clone()))).map_or(Ok(()), Err)
    }

    async fn request_manifest(
        self: &Arc<Self>,
        wanted: &FirstUse,
        reference: &Reference,
    ) -> (Result<(), NotCreated>, FlightRole) {
        let key = (wanted.host.clone(), wanted.repository.clone(), reference.clone());
        let (this, group, (host, repository, reference)) = (Arc::clone(self), wanted.registry.group, key.clone());
        let request = async move {
            let view = UpstreamView::provisional(group, &host);
            let result =
                first_manifest::request(&this.client, &view, &repository, &reference, Requester::background(group))
                    .await;
            if let Err(failure) = &result {
                this.remember(host, repository, failure.clone());
            }
            result
        };

        match self.requests.run(key, || request).await {
            Ok((result, role)) => (result.map_err(Into::into), role),
            Err(_) => (Err(NotCreated::NotStored), FlightRole::Led),
        }
    }

    /// A failure counts for the whole host only if it has happened before the host has seen the repository's name.
    /// Otherwise one client could keep a host from all others by naming a repository that fails.
    fn remember(&self, host: AutomaticHost, repository: RepositoryName, failure: NotServed) {
        let (repository, kept) = match failure {
            NotServed::NotPublic => (None, ANSWER_KEPT),
            NotServed::LookupFailed => (None, FAULT_KEPT),
            NotServed::Refused => (Some(repository), ANSWER_KEPT),
            NotServed::Unreachable | NotServed::Untrusted(_) | NotServed::NoRegistry | NotServed::Fault(_) => {
                (Some(repository), FAULT_KEPT)
            }
            // The repository may have other tags.
            NotServed::NotFound => return,
        };
        self.failures.insert((host, repository), failure, kept);
    }

    /// Waits for an upstream that another gateway has just created: a client may ask one for the manifest, and this one for
    /// the layers.
    async fn catch_up(&self, wanted: &FirstUse) -> Result<(), NotCreated> {
        let Ok(Ok(newest)) = timeout(METADATA_WAIT, self.meta.configuration(Consistency::Linearizable)).await else {
            return Err(NotCreated::NotStored);
        };

        let mut upstreams = newest.links_of(wanted.registry.id).filter_map(|link| newest.upstream(link.upstream));
        if !upstreams.any(|upstream| upstream.settings.is_automatic() && upstream.settings.serves(wanted.host.name())) {
            return Err(NotCreated::NeedsManifest);
        }
        self.wait_for_upstream(wanted).await
    }

    /// Runs in a task of its own, so that the upstream is recorded in the audit log even if the client disconnects.
    async fn store(self: &Arc<Self>, wanted: &FirstUse, creator: &Creator) -> Result<(), NotCreated> {
        let key = (wanted.registry.id, wanted.host.clone(), creator.account());
        let (this, wanted, creator) = (Arc::clone(self), wanted.clone(), creator.clone());
        let creation = async move {
            this.propose(&wanted, &creator).await?;
            this.wait_for_upstream(&wanted).await
        };
        self.creations.run(key, || creation).await.map_or(Err(NotCreated::NotStored), |(result, _)| result)
    }

    async fn propose(&self, FirstUse { registry, host, .. }: &FirstUse, creator: &Creator) -> Result<(), NotCreated> {
        let settings = host.settings(creator.account());
        let command =
            Command::CreateAutomaticUpstream { registry: registry.id, settings, limits: AutomaticLimits::DEFAULT };
        let host = host.name().as_str();

        match self.meta.propose(command).await {
            Ok(Outcome::UpstreamCreated { upstream, .. }) => {
                info!(host, registry_id = registry.id.0, "an upstream was created on first use");
                let mut record = ChangeRecord::by_system(self.clock.now(), "upstream.first_use", "ok".to_owned())
                    .about("upstream", Some(upstream.0), Some(host.to_owned()));
                record.group = Some(registry.group);
                record.principal = creator.principal.name().into();
                record.request = creator.request.clone().unwrap_or(record.request);
                self.audit.access_change(record, None).await;
                Ok(())
            }
            Ok(_) => Ok(()),
            Err(MetaError::Refused(refusal)) if refusal.code() == ErrorCode::ResourceExhausted => {
                warn!(host, registry_id = registry.id.0, %refusal, "no upstream was created for a host");
                Err(NotCreated::Limit(refusal))
            }
            Err(error) => {
                warn!(host, registry_id = registry.id.0, %error, "no upstream was created for a host");
                Err(NotCreated::NotStored)
            }
        }
    }

    async fn wait_for_upstream(&self, wanted: &FirstUse) -> Result<(), NotCreated> {
        let loaded = self.snapshots.wait_until(|snapshot| has_upstream(snapshot, wanted));
        timeout(METADATA_WAIT, loaded).await.map_err(|_| NotCreated::NotStored)
    }
}

/// Whether the registry has an upstream for all names of the host.
fn has_upstream(snapshot: &Snapshot, wanted: &FirstUse) -> bool {
    let registry = snapshot.registries.get(&wanted.registry.id);
    let of_host = registry.and_then(|registry| registry.hosts.get(wanted.host.name().as_str()));
    of_host.is_some_and(|view| view.upstreams.iter().any(|one| one.upstream.settings.owns.patterns().is_empty()))
}
