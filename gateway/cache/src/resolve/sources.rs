//! Applies the [source](roadstead_proto::cache::source) of a name to its candidates, and records the source once an upstream
//! has served the name. [`Candidates::planned`] makes both decisions.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::{Candidate, Candidates, KnownSource};
use roadstead_base::limits::concurrency::{ClientKey, RequestSlots};
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::source::{RepositorySource, SourceKey};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::OnError;
use roadstead_proto::image::name::Reference;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::metadata::command::Command;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use crate::fetch::manifests::Manifests;
use crate::metadata_cache::{Proposed, RequestKey};

/// How long a pull waits for a new source to be recorded. The client's next request may reach another gateway.
const RECORDING_WAIT: Duration = Duration::from_secs(1);

/// The candidates of a request, reduced to the upstreams that are asked.
#[derive(Debug, Clone)]
pub struct Plan {
    pub candidates: Candidates,
    /// The source that the plan follows, if the name has one.
    pub source: Option<Arc<RepositorySource>>,
    /// Whether the name has no host, and it is known whether it has a source.
    may_set_source: bool,
}

pub struct Sources {
    pub(super) manifests: Arc<Manifests>,
    /// The most sources of one registry.
    pub(super) limit: u64,
}

impl Plan {
    /// See [`Candidates::for_client`].
    #[must_use]
    pub fn for_client(self, client: &ClientKey, held: &RequestSlots) -> Self {
        Self { candidates: self.candidates.for_client(client, Some(held)), ..self }
    }

    /// The source to record once `upstream` of `candidate` has served the name, if it changes. `has_missed` says whether
    /// an upstream has said "not here".
    pub(crate) fn source_after(
        &self,
        candidate: &Candidate,
        upstream: UpstreamId,
        has_missed: &dyn Fn(&Candidate, &UpstreamView) -> bool,
    ) -> Option<RepositorySource> {
        let before = self.source.as_deref();
        if !self.may_set_source || before.is_some_and(|source| self.candidates.confirms(source, upstream)) {
            return None;
        }
        self.candidates.source_after(before, candidate, upstream, has_missed).filter(|after| before != Some(after))
    }
}

fn key(candidates: &Candidates) -> SourceKey {
    SourceKey { registry: candidates.registry.registry.id, repository: candidates.request.repository.clone() }
}

impl Sources {
    /// The source of a name without a host, if it has one.
    ///
    /// # Errors
    /// If the metadata is unavailable.
    pub async fn of(&self, key: &SourceKey) -> Result<Option<Arc<RepositorySource>>, MetaError> {
        self.manifests.metadata.sources.get(key).await
    }

    pub async fn plan(&self, candidates: Candidates) -> Plan {
        if !candidates.is_searched {
            return Plan { candidates, source: None, may_set_source: false };
        }

        match self.manifests.metadata.sources.get(&key(&candidates)).await {
            Ok(source) => {
                Plan { candidates: candidates.planned(source.as_deref().into()), source, may_set_source: true }
            }
            Err(_) => {
                Plan { candidates: candidates.planned(KnownSource::Unreadable), source: None, may_set_source: false }
            }
        }
    }

    /// Notes that `upstream` of `candidate` has served a manifest.
    pub async fn note_manifest(&self, plan: &Plan, candidate: &Candidate, upstream: UpstreamId) {
        if let Some(source) = self.after_manifest(plan, candidate, upstream) {
            Box::pin(self.record(plan, source)).await;
        }
    }

    /// The source to record once `upstream` of `candidate` has served a manifest, if it changes.
    pub fn after_manifest(&self, plan: &Plan, candidate: &Candidate, upstream: UpstreamId) -> Option<RepositorySource> {
        let metadata = &self.manifests.metadata;
        let has_missed = |candidate: &Candidate, view: &UpstreamView| {
            let (permit, Some(reference)) = (&candidate.permit, &candidate.reference) else { return false };
            let key = RequestKey::of_tag(permit.entry(view.upstream.id, reference.clone()));
            // A route also lists the mirrors that were passed because they failed.
            let was_passed = match reference {
                Reference::Tag(tag) if view.upstream.settings.on_error == OnError::Stop => {
                    metadata.tag(view, permit.repository(), tag).get(permit.registry_id()).absence.is_some()
                }
                _ => false,
            };
            was_passed || metadata.failures.last_miss(view, &key).is_some()
        };
        plan.source_after(candidate, upstream, &has_missed)
    }

    pub(crate) async fn record(&self, Plan { candidates, source: before, .. }: &Plan, source: RepositorySource) {
        let (before, source) = (before.as_ref(), Arc::new(source));
        let key = key(candidates);
        let Some(Proposed { source, replaces }) = self.manifests.metadata.sources.propose(&key, before, source) else {
            return;
        };

        let host = &source.current.host;
        let is_new = before.is_none_or(|before| before.current.host != *host);
        if let Some(before) = before.filter(|_| is_new) {
            let (registry, repository, former) = (&candidates.registry.label, &key.repository, &*before.current.host);
            info!(%registry, %repository, source = &**host, former, "a repository has a new source");
        }

        let command =
            Command::RecordSource { key: key.clone(), source: (*source).clone(), replaces, limit: self.limit };
        let manifests = Arc::clone(&self.manifests);
        let recording = tokio::spawn(async move {
            let Manifests { metadata, session, .. } = &*manifests;
            while metadata.sources.is_proposed(&key, &source) {
                if !session.is_unavailable() {
                    match metadata.meta.propose(command.clone()).await {
                        Err(error) if error.code().is_retryable() => {
                            debug!(%error, "a source was not recorded; retrying")
                        }
                        _ => return,
                    }
                }
                sleep(limits::FAULT_TTL).await;
            }
        });

        let mut without_host = candidates.registry.upstreams.iter().filter(|view| !view.upstream.settings.needs_host());
        if is_new && without_host.nth(1).is_some() && !self.manifests.session.is_unavailable() {
            drop(timeout(RECORDING_WAIT, recording).await);
        }
    }
}
