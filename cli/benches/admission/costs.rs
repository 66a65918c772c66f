//! Shows that the cost of admission does not depend on the number of images. It measures the CPU time of recording a
//! pass and of admitting a new tag on a single member, with 1,000 and with 100,000 digests that have passed two checks.
//! It fails if the larger state costs more than twice as much.
//!
//! The result is a ratio within one run, so `--profile dev` is meaningful too. CPU time is read from Linux's `/proc`.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use roadstead_node::testing::fill;
use roadstead_node::{Components, Config, LocalMeta, Node};
use roadstead_proto::cache::entry::{ContentKind, Descriptor, EntryRef, ObjectKey};
use roadstead_proto::cache::lease::{
    AcquireRequest, Acquired, Completion, FetchedContent, GatewayId, LeaseKey, SessionId, TagOutcome,
};
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::configuration::registry::{RegionId, Registry};
use roadstead_proto::configuration::rule::{CheckName, GroupRules, Rule};
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::media_type::{MediaType, OCI_INDEX, OCI_MANIFEST};
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::metadata::command::{Bootstrap, Command};
use roadstead_proto::metadata::fleet::{Registration, Report};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::{Consistency, FactsCountQuery, TagEntryQuery};
use roadstead_proto::metadata::{Leases, MetaStore, MetaStoreExt as _};
use roadstead_proto::policy::{Decision, GroupPolicy, Obstacle, StoredEvidence};
use roadstead_proto::records::checks::{CheckClaim, CheckPriority, CheckReport, CheckSource};
use roadstead_proto::records::facts::FactsQuery;
use roadstead_proto::time::{DAY, HOUR};

use crate::Failure;

const SMALL: u64 = 1_000;
const LARGE: u64 = 100_000;
const RATIO_MAX: f64 = 2.0;
const CHECKS: [&str; 2] = ["signed", "scanned"];
/// The cache grows with the number of digests, but stays smaller, because its entries take much longer to fill in.
const DIGESTS_PER_CACHE_ENTRY: u64 = 10;
/// The number of new digests in each measurement. It is low, so that the small state stays small.
const SAMPLES: u32 = 100;
const WARM_UP_SAMPLES: u32 = 10;

/// The mean CPU time of each operation.
struct Costs {
    pass: Duration,
    new_tag: Duration,
}

/// A digest that the state does not have yet, and the tag that leads to it.
struct NewImage {
    repository: RepositoryName,
    tag: Tag,
    digest: Digest,
}

/// Sends the commands and queries of a gateway and of its workers.
struct Driver {
    meta: Arc<LocalMeta>,
    registry: Registry,
    upstream: Upstream,
    policy: GroupPolicy,
    checks: Vec<CheckName>,
}

/// The CPU time of all threads of this process. `/proc/self/stat` is too coarse, because it counts in steps of 10 ms.
fn cpu_time() -> Result<Duration, Failure> {
    let mut nanoseconds = 0;
    for thread in std::fs::read_dir("/proc/self/task")? {
        let statistics = std::fs::read_to_string(thread?.path().join("schedstat"))?;
        nanoseconds += statistics.split(' ').next().unwrap_or_default().parse::<u64>()?;
    }
    Ok(Duration::from_nanos(nanoseconds))
}

fn cpu_time_since(before: Duration) -> Result<Duration, Failure> {
    Ok(cpu_time()?.checked_sub(before).ok_or("a thread has ended during the measurement")?)
}

impl Driver {
    async fn new(meta: Arc<LocalMeta>, checks: Vec<CheckName>) -> Result<Self, Failure> {
        let mut configuration = meta.configuration(Consistency::Linearizable).await?;
        let registry = configuration.registries.pop().ok_or("there is no registry")?;
        let upstream = configuration.upstreams.pop().ok_or("there is no upstream")?;
        let policy = configuration.policies().of(registry.group);
        Ok(Self { meta, registry, upstream, policy, checks })
    }

    fn host(&self) -> String {
        self.upstream.naming_for(self.registry.group).host()
    }

    /// `count` new images, spread evenly over the repositories of a state with `digests` digests.
    fn new_images(&self, label: &str, count: u32, digests: u64) -> Result<Vec<NewImage>, Failure> {
        let mut images = Vec::new();
        for number in 0..u64::from(count) {
            let repository = fill::tag_of(&self.registry, number * digests / u64::from(count)).repository;
            let tag = format!("{label}-{number}");
            images.push(NewImage { repository, tag: tag.parse()?, digest: Digest::sha256(tag.as_bytes()) });
        }
        Ok(images)
    }

    async fn queue_checks(&self, image: &NewImage) -> Result<(), Failure> {
        let NewImage { repository, tag, digest } = image;
        let host = self.host();
        let source = CheckSource { registry: &self.registry, upstream: self.upstream.id, host: &host, repository };
        let wanted = |check| source.request(*digest, Some(tag), check, CheckPriority::Requested);
        self.meta.propose(Command::QueueChecks(self.checks.iter().map(wanted).collect())).await?;
        Ok(())
    }

    /// Claims the next run of each check, and reports that it has passed.
    async fn pass_checks(&self) -> Result<(), Failure> {
        for check in &self.checks {
            let claim = Command::ClaimCheck {
                group: self.registry.group,
                check: check.clone(),
                worker: "worker".into(),
                all_groups: false,
            };
            let Outcome::CheckClaimed(claimed) = self.meta.propose(claim).await? else {
                return Err("a claim has an unexpected outcome".into());
            };

            let run = claimed.filter(|run| !run.has_passed()).ok_or("no first check is due")?;
            let claim = CheckClaim::new(run.key(), "worker".into());
            let report = CheckReport {
                claim,
                has_passed: true,
                output: String::new(),
                findings: None,
                interval: DAY,
                platforms: Vec::new(),
            };
            self.meta.propose(Command::ReportCheck(report)).await?;
        }
        Ok(())
    }

    /// Records the download of a tag that points to an index of two platforms.
    async fn record_download(&self, session: SessionId, image: &NewImage) -> Result<(), Failure> {
        let (group, region) = (self.registry.group, RegionId::default_region());
        let reference = Reference::Tag(image.tag.clone());
        let entry = EntryRef { upstream: self.upstream.id, repository: image.repository.clone(), reference };
        let key = LeaseKey::Manifest(entry.clone());
        let request = AcquireRequest {
            session,
            key: key.clone(),
            entry: entry.clone(),
            upstream_epoch: self.upstream.epoch,
            region: region.clone(),
            unreadable: None,
        };
        let Acquired::Granted(token) = self.meta.acquire(request).await? else {
            return Err("the lease of a new tag was not granted".into());
        };

        let platform_type: MediaType = OCI_MANIFEST.parse()?;
        let platforms = ["amd64", "arm64"].map(|architecture| Descriptor {
            digest: Digest::sha256(format!("{} {architecture}", image.digest).as_bytes()),
            size: 1000,
            media_type: platform_type.clone(),
            kind: ContentKind::Manifest,
        });
        let fetched = FetchedContent {
            object: ObjectKey { digest: image.digest, token },
            region,
            size: 1000,
            media_type: OCI_INDEX.parse()?,
            kind: ContentKind::Manifest,
            children: platforms.into(),
            unreadable: None,
            copied: false,
            group,
            is_prefetched: false,
        };
        let tag = TagOutcome::Names {
            digest: image.digest,
            upstream_etag: None,
            registry: Some(self.registry.id),
            not_here: Vec::new(),
            routing: self.registry.routing,
            age: Duration::ZERO,
            group,
        };

        let began = Revision(token.0);
        self.meta.complete(Completion { key, token, began, entry, fetched: Some(fetched), tag: Some(tag) }).await?;
        Ok(())
    }

    /// Reads the tag's history and facts, and decides. Returns `false` if the tag is refused for lack of a check.
    async fn is_served(&self, image: &NewImage) -> Result<bool, Failure> {
        let NewImage { repository, tag, digest } = image;
        let name = FullName::new(&self.host(), repository);
        let query = TagEntryQuery::new(self.upstream.id, repository, tag);
        let entry = self.meta.query(&query, Consistency::Local).await?;
        let history = entry.ok_or("the tag was not recorded")?.history;
        let query = FactsQuery {
            group: self.registry.group,
            name: name.clone(),
            upstreams: vec![self.upstream.id],
            repository: repository.clone(),
            digests: vec![*digest],
            with_lineage: true,
            with_platforms: true,
        };
        let page = self.meta.query(&query, Consistency::Linearizable).await?;

        let evidence = StoredEvidence::new(page.facts).with_history(history);
        let rules = self.policy.for_all_clients(SystemClock.now()).of_image(&name);
        let decision = rules.decide(&Reference::Tag(tag.clone()), &evidence);
        match decision {
            Decision::Serve(..) => Ok(true),
            Decision::Refuse(Obstacle::Unchecked { .. }) => Ok(false),
            other => Err(format!("unexpected decision: {other:?}").into()),
        }
    }

    /// Takes each image from its first download to the decision that serves it.
    async fn admit(&self, images: &[NewImage]) -> Result<(), Failure> {
        let registration = Registration::alone(GatewayId("gateway".to_owned()), RegionId::default_region());
        let session = self.meta.open_session(&registration).await?;
        for image in images {
            self.meta.keep_alive(session, &Report::default()).await?;
            self.record_download(session, image).await?;
            if self.is_served(image).await? {
                return Err("a tag is served before its checks".into());
            }

            self.queue_checks(image).await?;
            self.pass_checks().await?;
            if !self.is_served(image).await? {
                return Err("a tag is refused after its checks".into());
            }
        }
        Ok(self.meta.close_session(session).await?)
    }

    async fn measure(&self, digests: u64) -> Result<Costs, Failure> {
        let counted = self.meta.query(&FactsCountQuery(self.registry.group), Consistency::Linearizable).await?.rows;
        if counted != digests {
            return Err(format!("the state has {counted} digests instead of {digests}").into());
        }
        self.admit(&self.new_images("warm-up", WARM_UP_SAMPLES, digests)?).await?;

        for image in self.new_images("queued", SAMPLES, digests)? {
            self.queue_checks(&image).await?;
        }
        let before = cpu_time()?;
        for _ in 0..SAMPLES {
            self.pass_checks().await?;
        }
        let pass = cpu_time_since(before)? / SAMPLES / u32::try_from(self.checks.len())?;

        let images = self.new_images("new", SAMPLES, digests)?;
        let before = cpu_time()?;
        self.admit(&images).await?;
        Ok(Costs { pass, new_tag: cpu_time_since(before)? / SAMPLES })
    }
}

async fn start(directory: &Path) -> Result<Node, Failure> {
    let node = Node::start(Config::alone(directory), Components::default()).await?;
    node.ready().await?;
    Ok(node)
}

/// Creates a registry with one upstream, and rules that require all checks for all images.
async fn configure(meta: &LocalMeta) -> Result<(), Failure> {
    let upstreams = vec![UpstreamSettings::new("registry.example", "https://registry.example".parse()?)];
    let bootstrap = Bootstrap {
        group_path: "default".to_owned(),
        registry_name: "default".to_owned(),
        upstreams,
        auto_upstreams: false,
    };
    meta.propose(Command::Bootstrap(bootstrap)).await?;

    let group = meta.configuration(Consistency::Linearizable).await?.groups.pop().ok_or("there is no group")?;
    let rules = CHECKS.iter().map(|check| format!("require ** passes {check}").parse::<Rule>());
    let rules = GroupRules::new(rules.collect::<Result<_, _>>()?)?;
    let unpinned = GroupRules::default();
    meta.propose(Command::ChangeRules { group: group.id, rules, unpinned, if_rules: group.rules }).await?;
    Ok(())
}

async fn costs_with(digests: u64) -> Result<Costs, Failure> {
    let directory = tempfile::tempdir()?;
    let node = start(directory.path()).await?;
    configure(&node.meta()).await?;
    node.shutdown().await?;

    let began = Instant::now();
    let checks = CHECKS.into_iter().map(str::parse).collect::<Result<Vec<CheckName>, _>>()?;
    fill::fill(directory.path(), digests / DIGESTS_PER_CACHE_ENTRY)?;
    fill::fill_passes(directory.path(), digests, &checks, SystemClock.now())?;
    println!("filled in {digests} digests in {:.1?}", began.elapsed());

    let node = start(directory.path()).await?;
    let costs = Driver::new(node.meta(), checks).await?.measure(digests).await?;
    node.shutdown().await?;
    Ok(costs)
}

pub(crate) fn run() -> Result<(), Failure> {
    // Idle threads are kept, because a thread that ends would take its CPU time out of the sum.
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().thread_keep_alive(HOUR).build()?;
    let small = runtime.block_on(costs_with(SMALL))?;
    let large = runtime.block_on(costs_with(LARGE))?;

    println!("\n{:<20} {SMALL:>7} digests {LARGE:>7} digests {:>7}", "CPU time", "ratio");
    let mut is_within_limit = true;
    let rows = [("record a pass", small.pass, large.pass), ("admit a new tag", small.new_tag, large.new_tag)];
    for (operation, small, large) in rows {
        let ratio = large.div_duration_f64(small);
        println!("{operation:<20} {small:>15.2?} {large:>15.2?} {ratio:>7.2}");
        is_within_limit &= ratio <= RATIO_MAX;
    }

    if !is_within_limit {
        return Err(format!("a ratio exceeds {RATIO_MAX}").into());
    }
    Ok(())
}
