//! Creates the upstream for a public host when a client first pulls from it.
//!
//! Routing has already applied the rules. The host must then serve the manifest or the tag list to an anonymous client,
//! before anything is stored. Concurrent pulls share that request.

mod attempts;
mod error;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use roadstead_access::authentication::Principal;
use roadstead_access::authorization::FirstUse;
use roadstead_base::headers::client_address::ClientNetwork;
use roadstead_base::limits::concurrency::{ClientKey, Requester, Requesters};
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_base::single_flight::SingleFlight;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_metadata::snapshot::{Snapshot, UpstreamView};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::configuration::upstream::{AutomaticHost, AutomaticLimits};
use roadstead_proto::error::ErrorCode;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::records::statistics::account_label;
use roadstead_records::audit::queue::AuditLog;
use roadstead_records::audit::record::ChangeRecord;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::requests::first_request;
pub use roadstead_upstream::requests::first_request::{NotServed, is_behind_proxy};
use tokio::time::timeout;
use tracing::{info, warn};

use self::attempts::{Attempts, REAL_HOST, WRONG_HOST};
pub use self::error::NotCreated;

/// How long the later requests of a pull that has gone to its origin rely on the answer that the origin is closed to
/// Roadstead. Otherwise each layer would be another attempt. It never fails a request that could create the upstream.
const CLOSED_KEPT: Duration = Duration::from_secs(30);
const ANSWERS_IN_MEMORY: u64 = 10_000;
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

    /// An account at one address. A fleet often shares a token, and one machine must not stop the others.
    fn requester(&self, group: GroupId) -> Requester {
        let network = self.address.map(|address| IpAddr::from(ClientNetwork::from(address)));
        let client = ClientKey::Account(group, "creator", format!("{} {network:?}", self.account()).into());
        Requester { client, ..Requester::background(group) }
    }
}

/// What a request does about a host that has no upstream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Goal {
    /// Asks the host, and creates its upstream.
    Create,
    /// Asks the host, and stores nothing.
    Probe,
    /// Only waits for an upstream that another gateway has just created: a client may ask one for the manifest, and this
    /// one for the layers.
    CatchUp,
}

/// What a host's answer is about.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Subject {
    Host,
    Repository(RepositoryName),
    /// A manifest, or else the tag list.
    Content(RepositoryName, Option<Reference>),
}

impl Subject {
    /// The subjects of a request, the widest first.
    fn of(FirstUse { repository, reference, .. }: &FirstUse) -> [Self; 3] {
        [Self::Host, Self::Repository(repository.clone()), Self::Content(repository.clone(), reference.clone())]
    }
}

pub struct FirstUses {
    /// Not the client of the stored upstreams, whose queues and records must have no room for invented hosts.
    client: Arc<UpstreamClient>,
    meta: Arc<dyn MetaStore>,
    snapshots: Arc<Snapshots>,
    audit: Arc<AuditLog>,
    clock: Arc<dyn Clock>,
    attempts: Attempts,
    answers: TtlCache<(AutomaticHost, Subject), NotServed>,
    requests: SingleFlight<(RegistryId, AutomaticHost, Subject, Goal), Result<(), NotCreated>>,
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
            answers: TtlCache::new(ANSWERS_IN_MEMORY, Arc::clone(&clock)),
            clock,
            requests: SingleFlight::default(),
            creations: SingleFlight::default(),
        }
    }

    /// If this succeeds, the gateway's configuration has the upstream, unless the goal is [`Goal::Probe`].
    pub async fn run(self: &Arc<Self>, wanted: &FirstUse, creator: &Creator, goal: Goal) -> Result<(), NotCreated> {
        let group = wanted.registry.group;
        if is_behind_proxy() {
            return Err(NotCreated::BehindProxy);
        }
        if !creator.may_create_in(group) {
            return Err(NotCreated::NeedsToken);
        }
        self.check_earlier_answers(wanted, goal)?;

        let requester = creator.requester(group);
        if !self.attempts.has_budget(&requester.client) {
            return Err(NotCreated::TooManyAttempts);
        }

        let [.., content] = Subject::of(wanted);
        let key = (wanted.registry.id, wanted.host.clone(), content, goal);
        let attempt = |clients| Arc::clone(self).attempt(wanted.clone(), goal, clients);
        tokio::select! {
            biased;
            // The pull of another image may create the upstream first.
            () = self.snapshots.wait_until(|snapshot| has_upstream(snapshot, wanted)), if goal != Goal::Probe => return Ok(()),
            shared = self.requests.run_for(requester, key, attempt) => shared.map_err(|_| NotCreated::NotStored)?.0?,
        }

        if goal == Goal::Create { self.store(wanted, creator).await } else { Ok(()) }
    }

    /// Takes one turn, however many clients wait for the result.
    async fn attempt(self: Arc<Self>, wanted: FirstUse, goal: Goal, clients: Requesters) -> Result<(), NotCreated> {
        let attempt = self.attempts.begin(&clients).await.ok_or(NotCreated::TooManyAttempts)?;

        // Another request may have got the answer while this one was waiting for its turn.
        let earlier = self.check_earlier_answers(&wanted, goal);
        if earlier.is_err() || (goal != Goal::Probe && has_upstream(&self.snapshots.current(), &wanted)) {
            attempt.end(Duration::ZERO);
            return Ok(earlier?);
        }

        let result =
            if goal == Goal::CatchUp { self.catch_up(&wanted).await } else { self.ask(&wanted, &clients).await };
        attempt.end(match result {
            Ok(()) | Err(NotCreated::NotServed(NotServed::Refused | NotServed::NotFound | NotServed::Fault(_))) => {
                REAL_HOST
            }
            Err(_) => WRONG_HOST,
        });
        result
    }

    fn check_earlier_answers(&self, wanted: &FirstUse, goal: Goal) -> Result<(), NotServed> {
        let now = self.clock.monotonic();
        for subject in Subject::of(wanted) {
            if let Some(earlier) = self.answers.last(&(wanted.host.clone(), subject))
                && earlier.is_valid(now)
                && (goal != Goal::Create || now.since(earlier.at) < limits::TAG_TTL_DEFAULT)
            {
                return Err(earlier.answer);
            }
        }
        Ok(())
    }

    /// Asks the host, and remembers a negative answer. Failures are left to the client, which spaces out their requests.
    async fn ask(&self, wanted: &FirstUse, clients: &Requesters) -> Result<(), NotCreated> {
        let FirstUse { registry, host, repository, reference, .. } = wanted;
        let view = UpstreamView::provisional(registry.group, host);
        let Err(answer) = first_request::request(&self.client, &view, repository, reference.as_ref(), clients).await
        else {
            return Ok(());
        };

        // An answer counts for the whole host only if it came before the host has seen the repository's name. Otherwise
        // one client could keep a host from all others.
        let [whole_host, whole_repository, content] = Subject::of(wanted);
        let (subject, kept) = match answer {
            NotServed::NotPublic => (whole_host, CLOSED_KEPT),
            NotServed::LookupFailed => (whole_host, limits::TAG_TTL_DEFAULT),
            // Some registries refuse the tag list of a repository whose images are public.
            NotServed::Refused if reference.is_some() => (whole_repository, CLOSED_KEPT),
            NotServed::Refused | NotServed::NotFound => (content, limits::TAG_TTL_DEFAULT),
            _ => return Err(answer.into()),
        };
        self.answers.insert((host.clone(), subject), answer.clone(), kept);
        Err(answer.into())
    }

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
