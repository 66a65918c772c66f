//! Asks an upstream whether it still has an image that a cooldown has held. Publishers delete poisoned images, and a
//! cooldown must not deliver one late. A deleted digest is *withdrawn*.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::Permit;
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_base::single_flight::SingleFlight;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::verdict::{Verdict, VerdictKind};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::metadata::command::Command;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::error::{UpstreamAnswer, UpstreamMiss};
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::request_kind::Purpose;
use roadstead_upstream::requests::manifest_requests;
use tracing::warn;

use crate::metadata_cache::MetadataCache;

type Key = (GroupId, EntryRef);

pub struct WithdrawalProbe {
    client: Arc<UpstreamClient>,
    meta: Arc<dyn MetaStore>,
    metadata: Arc<MetadataCache>,
    clock: Arc<dyn Clock>,
    /// How long a pull waits for the answer before it gets the older image.
    patience: Duration,
    unconfirmed: TtlCache<Key, ()>,
    running: SingleFlight<(Key, Option<Tag>), bool>,
}

impl WithdrawalProbe {
    pub fn new(
        client: Arc<UpstreamClient>,
        meta: Arc<dyn MetaStore>,
        metadata: Arc<MetadataCache>,
        clock: Arc<dyn Clock>,
        patience: Duration,
    ) -> Self {
        let unconfirmed = TtlCache::new(limits::NEGATIVE_ANSWERS_MAX, Arc::clone(&clock));
        Self { client, meta, metadata, clock, patience, unconfirmed, running: SingleFlight::default() }
    }

    /// Whether the upstream confirms in time that it has a digest. The answer is recorded in the history of `tag`.
    pub async fn confirm(
        self: &Arc<Self>,
        permit: &Permit,
        view: &Arc<UpstreamView>,
        tag: Option<&Tag>,
        digest: Digest,
    ) -> bool {
        let key = (permit.group(), permit.entry(view.upstream.id, Reference::Digest(digest)));
        if self.unconfirmed.get(&key).is_some() {
            return false;
        }
        let (this, permit, view, asked) = (Arc::clone(self), permit.clone(), Arc::clone(view), tag.cloned());
        let ask = move || async move { this.ask(&permit, &view, asked.as_ref(), digest).await };
        let answer = tokio::time::timeout(self.patience, self.running.run((key.clone(), tag.cloned()), ask)).await;
        let is_confirmed = matches!(answer, Ok(Ok((true, _))));
        if !is_confirmed {
            self.unconfirmed.insert(key, (), limits::NOT_HERE_TTL);
        }
        is_confirmed
    }

    async fn ask(&self, permit: &Permit, view: &Arc<UpstreamView>, tag: Option<&Tag>, digest: Digest) -> bool {
        let (repository, deadline) = (permit.repository(), Deadline::of_one(permit.requester(), limits::LIST_TIMEOUT));
        let reference = Reference::Digest(digest);
        let answer = match manifest_requests::head(&self.client, view, repository, &reference, &deadline).await {
            // The upstream has refused the HEAD, or has not named the digest.
            Ok(UpstreamAnswer::Here(head)) if head.digest != Some(digest) => {
                let fetched =
                    manifest_requests::get(&self.client, view, repository, &reference, Purpose::Probe, &deadline);
                fetched.await.map(|answer| answer.map(drop))
            }
            head => head.map(|answer| answer.map(drop)),
        };
        let command = match answer {
            Ok(UpstreamAnswer::Here(_)) => {
                let Some(tag) = tag else { return true };
                // Some publishers delete only the tag of a bad image.
                let by_tag = Reference::Tag(tag.clone());
                let of_tag = manifest_requests::head(&self.client, view, repository, &by_tag, &deadline).await;
                if !matches!(of_tag, Ok(UpstreamAnswer::Here(_))) {
                    return false;
                }
                self.metadata.tag(view, repository, tag).confirm(digest, self.clock.now());
                Command::ConfirmDigest { tag: permit.entry(view.upstream.id, Reference::Tag(tag.clone())), digest }
            }
            Ok(UpstreamAnswer::NotHere(UpstreamMiss::NotFound)) => {
                let (group, name) = (Some(permit.group()), view.full_name(repository));
                warn!(name, %digest, "the upstream has deleted an image during its cooldown: it is withdrawn");
                let add = vec![Verdict { name: Some(name), ..Verdict::new(VerdictKind::Withdrawn, digest) }];
                let command = Box::new(Command::ChangeVerdicts { group, add, remove: Vec::new() });
                // A digest that could not be withdrawn stays unconfirmed, and so is not served either.
                Command::Within { quota: ConfigurationQuota::AUTOMATIC, open_shared_upstreams: false, command }
            }
            _ => return false,
        };
        // The pull does not wait for the metadata. If the command is lost, the upstream is asked again later.
        let meta = Arc::clone(&self.meta);
        tokio::spawn(async move { meta.propose(command).await });
        matches!(answer, Ok(UpstreamAnswer::Here(_)))
    }
}
