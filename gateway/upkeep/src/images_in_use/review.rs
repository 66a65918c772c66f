//! Reviews the images that a group has in use, one repository at a time.
//!
//! Only the images that have changed are reviewed, unless the policy of the group or of the company has changed, or an hour
//! has passed. The clients of a repository are read only if something has happened to it.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use roadstead_cache::admission::checks;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_metadata::snapshot::{RegistryView, Snapshot, UpstreamView};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{Group, GroupId, UpstreamId};
use roadstead_proto::configuration::rule::GroupRules;
use roadstead_proto::configuration::team::ANONYMOUS;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::{Consistency, NewNoticesQuery};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::policy::GroupPolicy;
use roadstead_proto::records::checks::{CheckPriority, CheckSource};
use roadstead_proto::records::coverage::Coverage;
use roadstead_proto::records::facts::{IN_USE, ImageInUse};
use roadstead_proto::records::notices::{AddNotices, ClientsQuery, ImageClient, NewNotice, NoticeKey, NoticeKeys};
use roadstead_proto::time::Timestamp;
use roadstead_records::marks::Completeness;
use tokio::sync::OnceCell;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::changes::{GroupSignals, Scope};
use super::events::{Event, EventKind};
use super::notice::{self, Recipients};
use super::reader::{RepositoryReader, registries_of};
use super::repository::{Clients, Repository, Viewer};
use super::{TICK, direct_pulls};

/// How often all images are reviewed. That finds what depends only on time, such as the date of a rule coming near.
const REVIEW_ALL_EVERY: Duration = Duration::from_hours(1);
/// The pause after a review is this many times as long as the review, up to a limit, so that pulls are not slowed down.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(20);
/// The most runs or notices in one query or command.
const BATCH: usize = 200;

/// The task that reviews one group.
pub(super) struct Reviewer {
    pub group: GroupId,
    pub meta: Arc<dyn MetaStore>,
    pub completeness: Arc<Completeness>,
    pub snapshots: Arc<Snapshots>,
    pub clock: Arc<dyn Clock>,
    pub signals: Arc<GroupSignals>,
}

/// The parts of the configuration that can cause an event for any image, or change who hears of one.
struct Policy {
    /// Without its rules.
    group: Group,
    rules: GroupPolicy,
    /// The company's teams for anonymous clients. Its other teams have no clients of another group.
    anonymous_teams: Vec<String>,
    /// Each with its registry, and the hosts by which the company's rules know it.
    upstreams: BTreeSet<(String, UpstreamId, Vec<String>)>,
}

/// One review, under one configuration and at one time.
struct Review<'a> {
    reviewer: &'a Reviewer,
    group: &'a Group,
    policy: GroupPolicy,
    registries: Vec<&'a RegistryView>,
    recipients: &'a mut Recipients,
    /// What the records of who pulled cover. It is read when the first repository needs it.
    coverage: OnceCell<Coverage>,
    /// The recalls of direct pulls that have not been reported yet, by their identity. If other clients have got the same
    /// image from Roadstead, one notice names them all.
    direct_recalls: BTreeMap<String, Event>,
    now: Timestamp,
}

impl Policy {
    fn of(snapshot: &Snapshot, group: &Group) -> Self {
        let registries = registries_of(snapshot, group.id);
        let links = registries.iter().flat_map(|registry| {
            let upstreams = registry.upstreams.iter().map(|view| &view.upstream);
            upstreams
                .map(|upstream| (registry.registry.name.clone(), upstream.id, upstream.hosts_for_company(group.id)))
        });
        let company = snapshot.groups.get(&GroupId::COMPANY);
        let anonymous_teams = company.into_iter().flat_map(|company| company.teams.all_of(ANONYMOUS));
        Self {
            group: Group { rules: GroupRules::default(), ..group.clone() },
            rules: snapshot.policies.of(group.id),
            anonymous_teams: anonymous_teams.map(str::to_owned).collect(),
            upstreams: links.collect(),
        }
    }
}

/// Pins do not count, and neither do the company's rules for other groups.
impl PartialEq for Policy {
    fn eq(&self, other: &Self) -> bool {
        let [own_rules, other_rules] =
            [self, other].map(|policy| policy.rules.rules().map(|entry| (&entry.rule, entry.is_inherited)));
        (&self.group, &self.anonymous_teams, &self.upstreams)
            == (&other.group, &other.anonymous_teams, &other.upstreams)
            && self.rules.decisions() == other.rules.decisions()
            && own_rules.eq(other_rules)
    }
}

impl Reviewer {
    /// Runs until the group is deleted.
    pub(super) async fn run(self) {
        let mut seen_revision = None;
        let mut policy = None;
        let mut recipients = None;
        let mut reviewed_all_at = Timestamp(0);

        loop {
            // The snapshot is read after the scope, so that it is no older than the changes.
            let mut scope = self.signals.take_scope();
            let snapshot = self.snapshots.current();
            let Some(group) = snapshot.groups.get(&self.group) else { return };
            let now = self.clock.now();

            if seen_revision.replace(snapshot.revision) != Some(snapshot.revision) {
                let current = Some(Policy::of(&snapshot, group));
                if current != policy {
                    policy = current;
                    scope = Scope::All;
                    self.wake_deliveries(group);
                }
            }
            if now.since(reviewed_all_at).max(reviewed_all_at.since(now)) >= REVIEW_ALL_EVERY {
                scope = Scope::All;
            }
            if let Scope::All = scope {
                reviewed_all_at = now;
                recipients = None;
            }

            let began = Instant::now();
            let recipients = recipients.get_or_insert_with(|| Recipients::new(group));
            let mut review = Review {
                reviewer: &self,
                group,
                policy: snapshot.policies.of(group.id),
                registries: registries_of(&snapshot, group.id),
                recipients,
                coverage: OnceCell::new(),
                direct_recalls: BTreeMap::new(),
                now,
            };
            if let Err(error) = review.run(scope).await {
                debug!(%error, group = group.path, "the images in use could not be reviewed; retrying");
                self.signals.review_all();
            }

            drop(snapshot);
            sleep((began.elapsed() * PAUSE_FACTOR).clamp(TICK, PAUSE_MAX)).await;
        }
    }

    /// Lets a webhook whose address has been corrected be tried at once.
    fn wake_deliveries(&self, group: &Group) {
        for webhook in &group.webhooks {
            self.signals.outbox(&webhook.name).notify_one();
        }
    }
}

impl Review<'_> {
    async fn run(&mut self, scope: Scope) -> Result<(), MetaError> {
        match scope {
            Scope::All => self.review_all().await,
            Scope::Names(names) => {
                for name in names {
                    self.review_images(Some(name)).await?;
                }
                Ok(())
            }
        }
    }

    async fn review_all(&mut self) -> Result<(), MetaError> {
        if !self.group.webhooks.is_empty() {
            let meta = &*self.reviewer.meta;
            self.direct_recalls = direct_pulls::recall_events(meta, self.group.id, &self.policy, self.now).await?;
        }
        self.review_images(None).await?;

        let mut events = Vec::from_iter(mem::take(&mut self.direct_recalls).into_values());
        for event in &mut events {
            event.may_have_unknown_clients = !self.coverage().await.gaps.is_empty();
        }
        self.add_notices(&events).await
    }

    async fn coverage(&self) -> &Coverage {
        let period = self.now.before(IN_USE)..self.now;
        self.coverage.get_or_init(|| self.reviewer.completeness.of_reported_counts(period)).await
    }

    /// Reviews the images under one full name, or all.
    async fn review_images(&mut self, name: Option<FullName>) -> Result<(), MetaError> {
        let reviewer = self.reviewer;
        let mut reader = RepositoryReader::new(&*reviewer.meta, self.registries.clone(), self.group.id, name, self.now);
        while let Some(listed) = reader.next_repository().await? {
            if let Some(repository) = reader.read(&listed).await? {
                self.review_repository(&repository).await?;
            }
        }
        Ok(())
    }

    /// The registries through which clients can pull an image, each with its upstream.
    fn sources(&self, image: &ImageInUse) -> impl Iterator<Item = (&RegistryView, &Arc<UpstreamView>)> {
        let upstream = image.upstream;
        self.registries.iter().filter_map(move |registry| Some((*registry, registry.upstream(upstream)?)))
    }

    async fn review_repository(&mut self, repository: &Repository<'_>) -> Result<(), MetaError> {
        self.queue_missing_checks(repository).await?;

        if self.group.webhooks.is_empty() || !self.may_have_events(repository).await {
            return Ok(());
        }
        let clients = self.read_clients(repository).await?;
        let mut events = self.events(repository, &clients).await;
        for event in &mut events {
            if let Some(direct) = self.direct_recalls.remove(&event.identity()) {
                event.accounts.extend(direct.accounts);
            }
        }
        self.add_notices(&events).await
    }

    /// Queues the checks that any team needs and that have no run yet. A run stays due while its image is in use.
    async fn queue_missing_checks(&self, repository: &Repository<'_>) -> Result<(), MetaError> {
        let mut wanted = BTreeMap::new();
        for registry in &self.registries {
            let rules = self.policy.for_any_team(&registry.registry.name, self.now).of_image(&repository.name);

            for ImageInUse { upstream, facts, .. } in repository.images.values() {
                let Some(view) = registry.upstream(*upstream) else { continue };
                let source = CheckSource {
                    registry: &registry.registry,
                    upstream: *upstream,
                    host: &view.host,
                    repository: repository.path,
                };
                // A platform is covered by its index, unless a tag points to it.
                let by_digest = (facts.tags.is_empty() && facts.indexes.is_empty()).then_some(None);

                for tag in facts.tags.iter().map(Some).chain(by_digest) {
                    for check in rules.wanted_checks(tag, facts) {
                        if repository.runs_of(facts.digest).iter().all(|run| run.check != *check) {
                            let request = source.request(facts.digest, tag, check, CheckPriority::Background);
                            wanted.insert((facts.digest, check.clone()), request);
                        }
                    }
                }
            }
        }

        for batch in Vec::from_iter(wanted.into_values()).chunks(BATCH) {
            match checks::queue(&*self.reviewer.meta, batch.to_vec()).await {
                Ok(()) | Err(MetaError::Refused(Refusal::TooManyDigests(_))) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Whether any client of the repository might have to be told something.
    async fn may_have_events(&self, repository: &Repository<'_>) -> bool {
        if self.depends_on_team(repository) {
            return true;
        }

        let reports_moves = self.group.webhooks.iter().any(|webhook| webhook.reports_moves);
        for registry in &self.registries {
            let viewer = self.viewer(registry, ANONYMOUS, repository);
            for image in repository.images.values() {
                consume_budget().await;
                let tags = image.facts.tags.iter().map(Some).chain([None]);
                let mut events = tags.flat_map(|tag| repository.events_of(image, tag, &viewer));
                if events.any(|event| event.kind != EventKind::Moved || reports_moves) {
                    return true;
                }
            }
        }
        false
    }

    fn depends_on_team(&self, repository: &Repository<'_>) -> bool {
        let rules = self.policy.for_all_clients(self.now);
        let successors = repository.successors.iter().map(|successor| &successor.name);
        successors.chain([&repository.name]).any(|name| rules.of_image(name).depends_on_team())
    }

    fn viewer(&self, registry: &RegistryView, account: &str, repository: &Repository<'_>) -> Viewer {
        let rules = registry.rules_for(|| account.to_owned(), self.now);
        Viewer { registry: registry.registry.id, of_image: rules.of_image(&repository.name), rules }
    }

    async fn read_clients(&self, repository: &Repository<'_>) -> Result<Clients, MetaError> {
        let from = self.now.before(IN_USE);
        let mut query = ClientsQuery { group: self.group.id, repository: repository.path.clone(), from, after: None };
        // The same path at another host is another image.
        let upstreams = self.registries.iter().flat_map(|registry| &registry.upstreams);
        let own = upstreams.filter(|view| view.full_name(repository.path) == repository.name);
        let own: HashSet<UpstreamId> = own.map(|view| view.upstream.id).collect();

        let coverage = self.coverage().await;
        let mut clients = Clients::default();
        loop {
            let page = self.reviewer.meta.query(&query, Consistency::Local).await?;
            for ImageClient { upstream, digest, tag, account } in page.clients {
                if upstream.is_some_and(|id| own.contains(&id)) {
                    clients.accounts.entry(digest).or_default().entry(tag).or_default().insert(account);
                }
            }

            clients.gaps = coverage.clone().with_limit(page.dropped_at, from).gaps;
            query.after = page.next;
            if query.after.is_none() {
                return Ok(clients);
            }
        }
    }

    /// The events of a repository, each with the accounts that it affects.
    async fn events(&self, repository: &Repository<'_>, clients: &Clients) -> Vec<Event> {
        let depends_on_team = self.depends_on_team(repository);
        let mut viewers = HashMap::new();
        let mut events = BTreeMap::<String, Event>::new();

        for image in repository.images.values() {
            consume_budget().await;
            let may_have_unknown_clients = clients.may_be_incomplete(image, self.now);

            for (tag, accounts) in clients.uses(image, may_have_unknown_clients) {
                // Accounts that share their rules also share their events.
                let audiences = match accounts.as_slice() {
                    [_, ..] if depends_on_team => accounts.chunks(1).map(|single| (single[0], single)).collect(),
                    all => vec![(ANONYMOUS, all)],
                };

                for (registry, _) in self.sources(image) {
                    for (account, audience) in &audiences {
                        let viewer = viewers
                            .entry((registry.registry.id, *account))
                            .or_insert_with(|| self.viewer(registry, account, repository));

                        for event in repository.events_of(image, tag, viewer) {
                            let event = events.entry(event.identity()).or_insert(event);
                            event.accounts.extend(audience.iter().map(|account| (*account).to_owned()));
                            event.may_have_unknown_clients |= may_have_unknown_clients;
                        }
                    }
                }
            }
        }
        events.into_values().collect()
    }

    /// Adds a notice to the outbox of each webhook that has not had one of the events.
    async fn add_notices(&mut self, events: &[Event]) -> Result<(), MetaError> {
        let mut addressed = Vec::new();
        for event in events {
            let hash = notice::hash(&event.identity());
            for recipient in self.recipients.of(event) {
                let webhook = self.recipients.webhook(&recipient).name.clone();
                let key = NoticeKey { webhook, event: hash, is_urgent: event.kind == EventKind::Recalled };
                addressed.push((key, event, recipient));
            }
        }

        let Reviewer { meta, signals, .. } = self.reviewer;
        let group = self.group.id;
        for batch in addressed.chunks(BATCH) {
            let keys = batch.iter().map(|(key, ..)| key.clone()).collect();
            let new = meta.query(&NewNoticesQuery(NoticeKeys { group, keys }), Consistency::Local).await?.keys;
            if new.is_empty() {
                continue;
            }

            let notices = batch.iter().filter(|(key, ..)| new.contains(key)).map(|(key, event, recipient)| NewNotice {
                key: key.clone(),
                json: self.recipients.notice(event, recipient),
                remembered: event.kind.remembered(),
            });
            meta.propose(Command::AddNotices(AddNotices { group, notices: notices.collect() })).await?;

            for key in &new {
                signals.outbox(&key.webhook).notify_one();
            }
        }
        Ok(())
    }
}
