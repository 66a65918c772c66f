//! Limits how long stored tags are served while their upstream rejects the gateway.
//!
//! Sign-in services fail with 401, so a rejection counts as an outage at first. But a password that has expired stays
//! rejected while the tags keep moving, and pipelines would stay green on old images. After a day, pulls fail instead. The
//! time of the first rejection is kept in the metadata, so that it holds for all gateways and across restarts.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::{Consistency, Rejections, RejectionsQuery};
use roadstead_proto::time::Timestamp;
use roadstead_upstream::error::UpstreamFault;
use tokio_util::task::TaskTracker;
use tracing::debug;

use super::decision::Reply;
use super::lookup::Target;
use crate::fetch::error::FetchError;
use crate::fetch::manifests::Manifests;

/// How long a gateway relies on what it has read from the metadata about a repository.
const READ_EVERY: Duration = Duration::from_mins(1);

type Key = (UpstreamId, RepositoryName);

/// What an upstream has rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rejected {
    Password,
    Repository,
}

impl Rejected {
    fn of(reply: &Reply) -> Option<Self> {
        match reply {
            Reply::Missed(kind) if kind.is_rejection() => Some(Self::Repository),
            Reply::Failed(FetchError::Upstream { fault, .. }) => match fault {
                UpstreamFault::Status { status: StatusCode::UNAUTHORIZED, .. } => Some(Self::Repository),
                fault => fault.rejects_password().then_some(Self::Password),
            },
            _ => None,
        }
    }

    fn since(self, rejections: &mut Rejections) -> &mut Option<Timestamp> {
        match self {
            Self::Password => &mut rejections.password,
            Self::Repository => &mut rejections.repository,
        }
    }
}

pub(super) struct RejectionWatch {
    manifests: Arc<Manifests>,
    known: TtlCache<Key, Rejections>,
    tasks: TaskTracker,
}

impl RejectionWatch {
    pub(super) fn new(manifests: Arc<Manifests>, tasks: TaskTracker) -> Self {
        Self { known: TtlCache::new(limits::TOKENS_IN_MEMORY, Arc::clone(&manifests.clock)), manifests, tasks }
    }

    /// Notes whether an upstream's reply is a rejection. Replaces it by an error if the stored tag may no longer be
    /// served instead.
    pub(super) async fn observe(self: &Arc<Self>, target: &Target<'_>, reply: Reply) -> Reply {
        let view = target.view;
        let key = (view.upstream.id, target.permit.repository().clone());

        // Signatures stay available, like the image that they describe when that is pinned or pulled by digest.
        if target.tag.subject().is_some() {
            return reply;
        }
        let rejected = match Rejected::of(&reply) {
            Some(Rejected::Repository) if target.answers.entry.is_none() => return reply,
            Some(rejected) => rejected,
            None if matches!(reply, Reply::Found(_) | Reply::Missed(_)) => {
                self.end_rejections(view, key);
                return reply;
            }
            None => return reply,
        };

        let since = Box::pin(self.first_rejection(key, rejected)).await;
        if !self.is_past_grace(since, target) {
            return reply;
        }

        let upstream = view.upstream.settings.name.clone();
        Reply::Failed(match rejected {
            Rejected::Password => FetchError::PasswordRejected { upstream },
            Rejected::Repository => FetchError::AccessRejected { upstream },
        })
    }

    /// Whether a recorded rejection keeps a stored image from being served until its upstream confirms it.
    pub(super) async fn has_lasted(&self, target: &Target<'_>) -> bool {
        let key = (target.view.upstream.id, target.permit.repository().clone());
        let Rejections { password, repository } = self.read(&key).await.unwrap_or_default();
        target.tag.subject().is_none()
            && password.into_iter().chain(repository).any(|since| self.is_past_grace(since, target))
    }

    fn is_past_grace(&self, rejected_since: Timestamp, target: &Target<'_>) -> bool {
        let Some(entry) = target.entry().filter(|_| target.manifest.is_some()) else { return false };
        // A success that has not been recorded yet also ends a rejection.
        self.manifests.clock.now().since(rejected_since.max(entry.checked_at)) >= limits::TAG_GRACE
    }

    /// When the upstream began to reject this. That is now, unless an earlier time is known.
    async fn first_rejection(self: &Arc<Self>, key: Key, rejected: Rejected) -> Timestamp {
        if let Some(since) = self.known.get(&key).and_then(|mut known| *rejected.since(&mut known)) {
            return since;
        }

        let remembered = self.known.last(&key).map(|known| known.answer);
        let mut rejections = self.read(&key).await.or(remembered).unwrap_or_default();
        let is_new = rejected.since(&mut rejections).is_none();
        let since = *rejected.since(&mut rejections).get_or_insert(self.manifests.clock.now());
        self.known.insert(key.clone(), rejections, READ_EVERY);

        if is_new {
            let watch = Arc::clone(self);
            self.tasks.spawn(async move { watch.record(&key, rejected, true).await });
        }
        since
    }

    /// Removes the recorded rejections of an upstream that has answered for a repository, in the background.
    fn end_rejections(self: &Arc<Self>, view: &UpstreamView, key: Key) {
        // A public repository may be served without the password.
        let is_signed_in = self.manifests.client.is_signed_in(view) || !view.upstream.settings.has_account();
        let is_over = |known: Rejections| known.repository.is_some() || (known.password.is_some() && is_signed_in);
        if self.known.get(&key).is_some_and(|known| !is_over(known)) {
            return;
        }
        self.known.insert(key.clone(), Rejections::default(), READ_EVERY);

        let watch = Arc::clone(self);
        self.tasks.spawn(async move {
            let Some(recorded) = watch.read(&key).await else { return };
            if recorded.repository.is_some() {
                watch.record(&key, Rejected::Repository, false).await;
            }
            if recorded.password.is_some() && is_signed_in {
                watch.known.remove_if(|other| other.0 == key.0 && *other != key);
                watch.record(&key, Rejected::Password, false).await;
            }
        });
    }

    async fn read(&self, (upstream, repository): &Key) -> Option<Rejections> {
        let query = RejectionsQuery { upstream: *upstream, repository: repository.clone() };
        self.manifests.metadata.meta.query(&query, Consistency::Local).await.ok()
    }

    /// If this fails, a later answer of the upstream repeats it.
    async fn record(&self, (upstream, repository): &Key, rejected: Rejected, is_rejected: bool) {
        let repository = (rejected == Rejected::Repository).then(|| repository.clone());
        let command = Command::SetRejection { upstream: *upstream, repository, is_rejected };
        if let Err(error) = self.manifests.metadata.meta.propose(command).await {
            debug!(%error, "cannot record whether an upstream rejects its account");
        }
    }
}
