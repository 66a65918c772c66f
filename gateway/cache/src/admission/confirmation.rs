//! Asks an upstream whether it still has an image that a cooldown has held. Publishers delete compromised images, and a
//! cooldown must not deliver one late.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::Permit;
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_base::single_flight::SingleFlight;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::metadata::command::Command;
use roadstead_upstream::error::{MissKind, UpstreamAnswer};
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::request_kind::Purpose;
use roadstead_upstream::requests::manifest_requests;
use roadstead_upstream::requests::pacing::FAILURE_REUSED_FOR;
use tokio::time::timeout;
use tracing::warn;

use crate::fetch::manifests::Manifests;

/// How long the upstream is not asked again for a digest that it has deleted.
const DELETED_PAUSE: Duration = Duration::from_mins(10);

/// A tag or digest, and the digest that is to be confirmed for it.
type Key = (GroupId, EntryRef, Digest);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    Confirmed,
    Deleted,
    Unknown,
}

pub(super) struct Confirmations {
    manifests: Arc<Manifests>,
    meta: Arc<dyn MetaStore>,
    /// How long a pull waits for the answer before it gets the older image.
    patience: Duration,
    unconfirmed: TtlCache<Key, ()>,
    running: SingleFlight<Key, Answer>,
}

fn key(permit: &Permit, view: &UpstreamView, tag: Option<&Tag>, digest: Digest) -> Key {
    let reference = tag.cloned().map_or(Reference::Digest(digest), Reference::Tag);
    (permit.group(), permit.entry(view.upstream.id, reference), digest)
}

impl Confirmations {
    pub(super) fn new(manifests: Arc<Manifests>, meta: Arc<dyn MetaStore>, patience: Duration) -> Self {
        let unconfirmed = TtlCache::bounded(&manifests.clock);
        Self { manifests, meta, patience, unconfirmed, running: SingleFlight::default() }
    }

    /// Whether the upstream has recently been asked, and has not confirmed the digest.
    pub(super) fn has_failed(&self, permit: &Permit, view: &UpstreamView, tag: Option<&Tag>, digest: Digest) -> bool {
        self.unconfirmed.get(&key(permit, view, tag, digest)).is_some()
    }

    /// Whether the upstream confirms in time that it has a digest, and also `tag`. A confirmation is recorded.
    pub(super) async fn confirm(
        self: &Arc<Self>,
        permit: &Permit,
        view: &Arc<UpstreamView>,
        tag: Option<&Tag>,
        digest: Digest,
    ) -> bool {
        let key = key(permit, view, tag, digest);
        let is_failing = self.manifests.client.keeps_failing(view, permit.repository());
        let (this, permit, view, asked) = (Arc::clone(self), permit.clone(), Arc::clone(view), key.clone());
        let ask = move || async move {
            let answer = this.ask(&permit, &view, asked.1.reference.tag(), digest).await;
            if answer == Answer::Confirmed {
                this.record(&view, asked).await;
            }
            answer
        };

        let answer = tokio::select! {
            biased;
            answer = timeout(self.patience, self.running.run(key.clone(), ask)) => answer.ok(),
            () = is_failing => None,
        };
        let pause = match answer {
            Some(Ok((Answer::Confirmed, _))) => return true,
            Some(Ok((Answer::Deleted, _))) => DELETED_PAUSE,
            _ => FAILURE_REUSED_FOR,
        };
        self.unconfirmed.insert(key, (), pause);
        false
    }

    async fn ask(&self, permit: &Permit, view: &UpstreamView, tag: Option<&Tag>, digest: Digest) -> Answer {
        let (client, repository) = (&self.manifests.client, permit.repository());
        let deadline = Deadline::of_one(permit.requester(), limits::LIST_TIMEOUT);
        let reference = Reference::Digest(digest);
        let answer = match manifest_requests::head(client, view, repository, &reference, &deadline).await {
            // The upstream has refused the HEAD, or has not named the digest.
            Ok(UpstreamAnswer::Here(head)) if head.digest != Some(digest) => {
                let fetched = manifest_requests::get(client, view, repository, &reference, Purpose::Probe, &deadline);
                fetched.await.map(|answer| answer.map(drop))
            }
            head => head.map(|answer| answer.map(drop)),
        };

        match answer {
            Ok(UpstreamAnswer::Here(())) => {}
            Ok(UpstreamAnswer::NotHere(miss)) if miss.kind == MissKind::NotFound => {
                let name = view.full_name(repository);
                warn!(name = name.as_str(), %digest, "the upstream deleted an image during its cooldown, so the image is not served");
                return Answer::Deleted;
            }
            _ => return Answer::Unknown,
        }

        // Some publishers delete only the tag of a bad image.
        let Some(tag) = tag else { return Answer::Confirmed };
        match manifest_requests::head(client, view, repository, &Reference::Tag(tag.clone()), &deadline).await {
            Ok(UpstreamAnswer::Here(_)) => Answer::Confirmed,
            _ => Answer::Unknown,
        }
    }

    async fn record(&self, view: &UpstreamView, (group, entry, digest): Key) {
        if let Some(tag) = entry.reference.tag() {
            self.manifests.metadata.tag(view, &entry.repository, tag).confirm(digest, self.manifests.clock.now());
        }

        // The pull waits only briefly for the metadata. If the command is lost, other gateways ask the upstream too.
        let meta = Arc::clone(&self.meta);
        let proposal = tokio::spawn(async move { meta.propose(Command::ConfirmDigest { group, entry, digest }).await });
        drop(timeout(self.patience / 4, proposal).await);
    }
}
