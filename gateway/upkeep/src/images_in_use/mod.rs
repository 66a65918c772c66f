//! Watches the images that each group uses: requests the checks that they lack, and tells webhooks what has happened to
//! them. One gateway of the cluster does this.
//!
//! Each round reads the present state, and an outbox knows which events it has had. So a restart or a change of the
//! responsible gateway loses nothing, and a pull does no work for a notice.

mod events;
mod outbox;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use roadstead_cache::admission::checks;
use roadstead_cache::cluster::session::Session;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::cache::entry::TagEntry;
use roadstead_proto::configuration::registry::{Group, UpstreamId};
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::metadata::query::{Consistency, DigestTagsQuery};
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::policy::ImageRules;
use roadstead_proto::records::checks::{CHECKS_KEPT, CheckRun, ChecksQuery, IN_USE};
use roadstead_proto::records::statistics::PullersQuery;
use roadstead_proto::time::{DAY, Timestamp};
use tokio::time::{Instant, sleep};
use tracing::debug;

use self::events::{CheckRunsByImage, Events, ImageUse};
use crate::metrics::UpkeepMetrics;
use crate::webhook_client::WebhookClient;

/// The least pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_secs(2);
/// The pause is also this many times as long as the reads of a round, up to a limit, so that a large fleet is not slowed down.
const PAUSE_FACTOR: u32 = 30;
const ROUND_PAUSE_MAX: Duration = Duration::from_mins(5);
/// A check has no worker if a digest has been due for this long, and none was taken meanwhile.
const WORKER_SILENCE: Duration = Duration::from_mins(5);
/// The most runs in one command.
const QUEUED_AT_ONCE: usize = 200;

pub struct ImagesInUse {
    pub meta: Arc<dyn MetaStore>,
    pub session: Arc<Session>,
    pub snapshots: Arc<Snapshots>,
    pub webhooks: Arc<WebhookClient>,
    pub metrics: UpkeepMetrics,
}

fn required_checks(group: &Group, now: Timestamp) -> HashSet<String> {
    let rules = group.rules.to_vec().into_iter().filter(|rule| !rule.has_ended(now));
    rules.filter_map(|rule| Some(rule.check?.to_string())).collect()
}

fn lacks_worker(runs: &CheckRunsByImage, check: &str, now: Timestamp) -> bool {
    let of_check = || runs.values().flatten().filter(|run| run.check == check);
    let is_old = |at| now.since(Timestamp(at)) >= WORKER_SILENCE;
    of_check().any(|run| is_old(run.due_at)) && of_check().all(|run| is_old(run.claimed_at))
}

impl ImagesInUse {
    /// Never returns.
    pub async fn run(self) {
        loop {
            let began = Instant::now();
            let snapshot = self.snapshots.current();
            let is_responsible = self.session.has_oldest_session(&self.session.fleet().gateways);

            let mut without_worker = 0;
            let mut deliveries = Vec::new();
            let groups = if is_responsible { Some(snapshot.groups.values()) } else { None };
            for group in groups.into_iter().flatten() {
                let now = self.webhooks.clock.now();
                let checks = required_checks(group, now);
                if checks.is_empty() && group.webhooks.is_empty() {
                    continue;
                }

                match self.examine(&snapshot, group, now).await {
                    Ok((runs, events)) => {
                        without_worker += checks.iter().filter(|check| lacks_worker(&runs, check, now)).count();
                        deliveries.push(outbox::update_all(&*self.meta, &self.webhooks, group, events));
                    }
                    Err(error) => debug!(%error, group = group.path, "the images in use could not be read"),
                }
            }

            self.metrics.checks_without_worker.set(without_worker as u64);
            let pause = (began.elapsed() * PAUSE_FACTOR).clamp(ROUND_PAUSE, ROUND_PAUSE_MAX);
            join_all(deliveries).await;
            drop(snapshot);
            sleep(pause).await;
        }
    }

    /// Requests the missing checks of a group's images. Returns the runs of its checks, and what has happened.
    async fn examine(
        &self,
        snapshot: &Snapshot,
        group: &Group,
        now: Timestamp,
    ) -> Result<(CheckRunsByImage, Events), MetaError> {
        let of_group = Some(group.id.0);
        let query = ChecksQuery { group: of_group, ..Default::default() };
        let stored = self.meta.checks(&query, Consistency::Local).await?.runs;
        let mut runs = CheckRunsByImage::new();
        for run in stored {
            runs.entry((run.name.clone(), run.digest.clone())).or_default().push(run);
        }

        let query =
            PullersQuery { group: of_group, from: now.before(CHECKS_KEPT).0, to: u64::MAX, ..Default::default() };
        let rows = self.meta.pullers(&query, Consistency::Local).await?.rows;
        let tagged = rows.iter().filter(|row| !row.tag.is_empty());
        let tagged: HashSet<_> = tagged.map(|row| (&row.repository, &row.digest, &row.account)).collect();
        let registries: Vec<_> = snapshot.registries.values().filter(|view| view.registry.group == group.id).collect();

        let mut entries: HashMap<(UpstreamId, RepositoryName, Tag), Option<TagEntry>> = HashMap::new();
        let mut wanted = BTreeMap::new();
        let mut events = Events::default();
        for row in &rows {
            tokio::task::coop::consume_budget().await;

            // Docker asks for the tag, and then for its digest.
            let is_repeated = row.tag.is_empty() && tagged.contains(&(&row.repository, &row.digest, &row.account));
            if is_repeated {
                continue;
            }
            let (Ok(repository), Ok(digest)) = (row.repository.parse(), row.digest.parse()) else { continue };

            let (upstream, tag) = (UpstreamId(row.upstream()), row.tag.parse::<Tag>().ok());
            let key = tag.clone().map(|tag| (upstream, RepositoryName::clone(&repository), tag));
            if let Some(key) = &key
                && !entries.contains_key(key)
            {
                let (_, repository, tag) = key;
                let entry = self.meta.tag_entry(upstream, repository, tag, Consistency::Local).await?;
                entries.insert(key.clone(), entry);
            }
            let entry = key.and_then(|key| entries.get(&key)?.as_ref());

            let is_recent = now.since(Timestamp(row.counts().last_pulled_at)) < IN_USE;
            for registry in &registries {
                let Some(view) = registry.upstream(upstream) else { continue };
                let name = view.full_name(&repository);
                let rules = registry.rules_for(|| row.account.clone(), now).of_image(&name);
                let checks = match tag.as_ref().zip(entry) {
                    _ if !is_recent => Vec::new(),
                    Some((tag, entry)) => rules.to_check(tag, &entry.history),
                    None => self.missing_checks(&rules, upstream, &repository, digest).await?,
                };

                for check in checks {
                    let run = CheckRun::wanted(&registry.registry, &view.host, &repository, tag.as_ref(), check);
                    let key = (run.name.clone(), run.digest.clone());
                    let is_queued =
                        |queued: &CheckRun| queued.check == run.check && now.since(Timestamp(queued.wanted_at)) < DAY;
                    if !runs.get(&key).is_some_and(|known| known.iter().any(is_queued)) {
                        wanted.insert((key, run.check.clone()), run);
                    }
                }

                if !group.webhooks.is_empty() {
                    let (account, tag) = (&row.account, tag.as_ref());
                    events.add(&ImageUse { name: &name, tag, digest, account, is_recent, entry, rules: &rules }, &runs);
                }
            }
        }

        for batch in Vec::from_iter(wanted.into_values()).chunks(QUEUED_AT_ONCE) {
            if checks::queue(&*self.meta, batch.to_vec()).await.is_err() {
                break;
            }
        }
        Ok((runs, events))
    }

    /// The checks that a digest without a tag lacks. Those of its index count for a platform.
    async fn missing_checks<'a>(
        &self,
        rules: &'a ImageRules,
        upstream: UpstreamId,
        repository: &RepositoryName,
        digest: Digest,
    ) -> Result<Vec<(Digest, &'a CheckName)>, MetaError> {
        let mut wanted = rules.wanted_checks(None, digest);
        if !wanted.is_empty() {
            let query =
                DigestTagsQuery { upstreams: vec![upstream], repository: repository.clone(), digest: Some(digest) };
            let parents = self.meta.digest_tags(&query, Consistency::Local).await?.tags;
            wanted.retain(|check| !parents.iter().any(|parent| rules.has_passed(parent.seen.digest, check)));
        }
        Ok(wanted.into_iter().map(|check| (digest, check)).collect())
    }
}
