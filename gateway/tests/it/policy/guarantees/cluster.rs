//! Two gateways with their clients, workers, publisher and operator. Every pull is judged and recorded in the ledger.

use std::time::Duration;

use reqwest::Method;
use roadstead_proto::clock::Clock as _;
use roadstead_proto::configuration::registry::{RegionId, RegistryId, UpstreamId};
use roadstead_proto::metadata::command::{Command, UpdateRegistry};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::{Consistency, ContentQuery, TagEntryQuery};
use roadstead_proto::metadata::{MetaStore as _, MetaStoreExt as _};
use roadstead_proto::time::Timestamp;
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::Config;
use serde_json::{Value, json};

use super::invariants::{self, Pull};
use super::ledger::{Check, Ledger, Publication, Quality, RULES, Repository, Team};
use crate::policy::helpers::{self, image, rule};
use crate::support::api::ApiFixture;
use crate::support::gateway::{Answer, GatewayFixture, OtherGateway, eventually, follow_origin};
use crate::support::random::Random;
use crate::support::webhook_receiver::Receiver;

pub(super) const TAG: &str = "1";
/// Longer than the TTL of a tag, so that the next pull asks the upstream.
pub(super) const NIGHT: Duration = Duration::from_hours(25);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Gateway {
    /// Is restarted from time to time, and is cold afterwards.
    Main,
    /// Runs during the whole history.
    Second,
}

impl Gateway {
    pub(super) const ALL: [Self; 2] = [Self::Main, Self::Second];

    fn other(self) -> Self {
        match self {
            Self::Main => Self::Second,
            Self::Second => Self::Main,
        }
    }
}

struct Worker {
    check: Check,
    token: &'static str,
}

pub(super) struct Cluster {
    pub(super) api: ApiFixture,
    pub(super) ledger: Ledger,
    pub(super) random: Random,
    second: OtherGateway,
    workers: Vec<Worker>,
    images_built: u64,
}

/// Setup and bookkeeping.
impl Cluster {
    pub(super) async fn start(seed: u64, random: Random) -> Self {
        let gateway = GatewayFixture::with(vec![Config::default(); 2], |settings| {
            // The other seeds have a TTL of a day.
            if seed.is_multiple_of(2) {
                follow_origin(settings);
            }
            settings[0].stands_for = "corp.example".parse().ok();
            settings[1].stands_for = "stranger.example".parse().ok();
        });
        let api = ApiFixture::over(gateway.await).await;
        for rule in RULES {
            api.add_rule(rule).await;
        }

        let mut workers = Vec::new();
        for check in Check::ALL {
            // A history lasts longer than a token does by default.
            let name = check.name();
            let fields = json!({ "name": name, "group_id": 1, "role": "reader", "check": name, "never_expires": true });
            let created = api.admin().post("/api/v1/tokens", fields).await;
            let token = created.body["token"].as_str().unwrap_or_else(|| panic!("{created:?}"));
            workers.push(Worker { check, token: token.to_owned().leak() });
        }

        let second = api.gateway.second_gateway().await;
        Self { api, ledger: Ledger { seed, ..Ledger::default() }, random, second, workers, images_built: 0 }
    }

    pub(super) fn now(&self) -> Timestamp {
        self.api.gateway.clock.now()
    }

    pub(super) fn log(&mut self, step: &str) {
        let hours = self.now().since(Timestamp(0)).as_secs() / 3600;
        self.ledger.steps.push(format!("day {:3} {:02}h  {step}", hours / 24, hours % 24));
    }

    fn base(&self, gateway: Gateway) -> String {
        match gateway {
            Gateway::Main => self.api.gateway.base(),
            Gateway::Second => self.second.base().to_owned(),
        }
    }

    async fn api(&self, gateway: Gateway, path: &str) -> Answer {
        let url = format!("{}/api/v1/{path}", self.base(gateway));
        self.api.gateway.request_url(Method::GET, &url, &[("private-token", "rst_admin")]).await
    }

    /// The digest that the metadata has recorded for the tag.
    async fn recorded(&self, repository: Repository) -> Option<String> {
        let (name, tag) = (repository.name().parse().unwrap(), TAG.parse().unwrap());
        let query = TagEntryQuery::new(UpstreamId(1), &name, &tag);
        let entry = self.api.gateway.meta.query(&query, Consistency::Local).await.unwrap();
        entry.map(|entry| entry.digest.to_string())
    }

    pub(super) async fn until_recorded(&self, repository: Repository, digest: &str) {
        self.api.until_recorded_at(UpstreamId(1), &format!("{}:{TAG}", repository.name()), digest).await;
    }

    async fn is_cached(&self, repository: Repository, digest: &str) -> bool {
        let query = ContentQuery {
            upstreams: vec![UpstreamId(1)],
            repository: repository.name().parse().unwrap(),
            digest: digest.parse().unwrap(),
            region: RegionId::default_region(),
        };
        self.api.gateway.meta.query(&query, Consistency::Local).await.unwrap().location.is_some()
    }

    /// Waits until both gateways have written to the metadata what they have fetched or revalidated for clients.
    async fn until_all_recorded(&self) {
        eventually("both gateways have recorded their results", async || {
            self.api.gateway.counted("roadstead_unrecorded", " 0").await
                && self.second.counted("roadstead_unrecorded", " 0").await
        })
        .await;
    }

    async fn explain(&self, gateway: Gateway, team: Team, repository: Repository) -> Value {
        let query = format!("explain?registry_id=1&image={}:{TAG}&team=token:{}", repository.name(), team.token());
        let answer = self.api(gateway, &query).await;
        assert_eq!(answer.status, 200, "{answer:?}");
        serde_json::from_slice(&answer.body).unwrap()
    }

    /// Waits until both gateways accept tokens and know all changes so far. Changes arrive in order, and `explain`
    /// waits for the latest change of the configuration.
    pub(super) async fn synchronize(&self) {
        let description = Some(format!("step {}", self.ledger.steps.len()).parse().ok());
        let update = UpdateRegistry { description, ..UpdateRegistry::of(RegistryId(2)) };
        self.api.gateway.meta.propose(Command::UpdateRegistry(update)).await.unwrap();

        for gateway in Gateway::ALL {
            eventually("the gateway is up to date", async || {
                self.api.request_at(&self.base(gateway), Team::Shop.token(), "").await.status == 200
                    && self.api(gateway, "explain?registry_id=1&image=unused:1").await.status == 200
            })
            .await;
        }
    }
}

/// Clients.
impl Cluster {
    /// Requests a manifest, and checks the guarantees that apply to every response.
    pub(super) async fn pull(&mut self, gateway: Gateway, team: Team, repository: Repository, reference: &str) -> Pull {
        let path = format!("{}/manifests/{reference}", repository.name());
        let answer = self.api.request_at(&self.base(gateway), team.token(), &path).await;
        let status = answer.status.as_u16();
        let served = (status == 200).then(|| answer.digest());

        let response = match &served {
            Some(digest) => self.ledger.label(digest),
            None => format!("{status} {}", String::from_utf8_lossy(&answer.body)),
        };
        let requested = self.ledger.label(reference);
        self.log(&format!("{team:?} pulls {repository:?} {requested} at {gateway:?}: {response}"));

        let pull = Pull { team, repository, reference: reference.to_owned(), at: self.now(), status, served };
        invariants::a_recall_is_permanent(&mut self.ledger, &pull);
        invariants::a_hold_admits_no_new_image(&self.ledger, &pull);
        invariants::an_image_that_waited_needs_confirmation(&self.ledger, &pull);
        invariants::what_worked_keeps_working(&mut self.ledger, &pull);
        invariants::nothing_unchecked_or_held_is_served(&self.ledger, &pull);
        self.ledger.served.extend(pull.served.clone().map(|digest| (repository, reference.to_owned(), digest)));
        pull
    }

    /// Like [`Self::pull`] outside an outage, when the gateway can record that the manifest is in use.
    pub(super) async fn pull_and_use(
        &mut self,
        gateway: Gateway,
        team: Team,
        repository: Repository,
        reference: &str,
    ) -> Pull {
        let pull = self.pull(gateway, team, repository, reference).await;
        if let Some(served) = &pull.served {
            self.ledger.last_used.insert(pull.usage(served), pull.at);
        }
        pull
    }

    /// Pulls the tag outside an outage.
    pub(super) async fn pull_tag(&mut self, gateway: Gateway, team: Team, repository: Repository) -> Pull {
        let last_acceptable = self.ledger.last_acceptable(repository, team);
        let was_cached = match &last_acceptable {
            Some(digest) => self.is_cached(repository, digest).await,
            None => false,
        };

        let pull = self.pull_and_use(gateway, team, repository, TAG).await;
        if let Some(last_acceptable) = &last_acceptable {
            invariants::a_protected_tag_never_goes_back(&self.ledger, &pull, last_acceptable);
            if was_cached {
                invariants::a_protected_tag_keeps_serving(&mut self.ledger, &pull, last_acceptable);
            }
        }

        if repository != Repository::Free {
            self.ledger.resolved.entry((repository, team)).or_default().extend(pull.served.clone());
        }
        pull
    }

    /// Pulls the tag at one gateway, and its manifests at the other.
    pub(super) async fn pull_image(&mut self, gateway: Gateway, team: Team, repository: Repository) {
        let Some(served) = self.pull_tag(gateway, team, repository).await.served else { return };

        // The platforms come first, so that the other gateway cannot learn from the index what covers them.
        for digest in self.manifests_of(&served) {
            let pull = self.pull_and_use(gateway.other(), team, repository, &digest).await;
            invariants::a_pull_completes(&mut self.ledger, &pull);
        }
    }

    pub(super) fn manifests_of(&self, index: &str) -> Vec<String> {
        self.ledger.publication(index).unwrap().manifests().cloned().collect()
    }

    /// Each team pulls the image at a random gateway, asks for an explanation, and pulls the tag again.
    pub(super) async fn survey(&mut self, repository: Repository) {
        for team in Team::ALL {
            let gateway = self.random.pick(&Gateway::ALL);
            self.pull_image(gateway, team, repository).await;

            // `explain` asks no upstream, so it can only predict a tag that has been resolved and recorded.
            self.until_all_recorded().await;
            let explained = self.explain(gateway, team, repository).await;

            let predicted = explained["refused"].is_null().then(|| explained["digest"].as_str().unwrap_or("nothing"));
            let prediction =
                predicted.map_or_else(|| explained["refused"].to_string(), |digest| self.ledger.label(digest));
            self.log(&format!("explain predicts {prediction}"));

            let pull = self.pull_tag(gateway, team, repository).await;
            invariants::a_preview_matches_the_pull(&mut self.ledger, &pull, predicted);
        }
    }

    /// Pulls the tag as the team without rules of its own, and compares that with the list of held images. `newest` is the
    /// image that was pushed last.
    pub(super) async fn compare_list(&mut self, repository: Repository, newest: &Index) -> Pull {
        let pull = self.pull_tag(Gateway::Main, Team::Data, repository).await;
        self.flush_usage().await;
        self.synchronize().await;

        let page = self.api.reader().get("/api/v1/groups/1/withheld").await.body;
        let listed =
            page["tags"].as_array().unwrap().iter().find(|row| row["tag"] == TAG && row["newest"] == newest.digest());
        invariants::the_list_matches_the_pull(&mut self.ledger, &pull, newest.digest(), listed);
        pull
    }

    /// Like [`Self::compare_list`] for an image that is held, and compares the pull with the notice to a new webhook too.
    pub(super) async fn compare_list_and_notice(&mut self, repository: Repository, newest: &Index) {
        let pull = self.compare_list(repository, newest).await;
        let receiver = Receiver::start().await;
        let webhook = json!({ "name": format!("step-{}", self.ledger.steps.len()), "address": receiver.address });
        assert!(self.api.maintainer().put("/api/v1/groups/1/webhooks", webhook).await.status < 300);

        let is_about_it = |notice: &Value| notice["kind"] == "held" && notice["new_digest"] == newest.digest();
        eventually("the notice arrives", async || {
            // Notices are collected for some minutes before they are sent.
            self.api.gateway.clock.advance(Duration::from_secs(20));
            receiver.notices().iter().any(is_about_it)
        })
        .await;
        self.synchronize().await;

        let notice = receiver.notices().into_iter().find(is_about_it).unwrap();
        invariants::the_notice_matches_the_pull(&mut self.ledger, &pull, &notice);
    }

    pub(super) async fn survey_all(&mut self) {
        for repository in Repository::PROTECTED {
            self.survey(repository).await;
        }
    }

    /// Pulls every manifest that is in use by digest, as the nodes of long-running pods do.
    pub(super) async fn pull_all_in_use(&mut self) {
        let now = self.now();
        let used = self.ledger.last_used.keys();
        let mut in_use: Vec<_> = used.filter(|usage| self.ledger.is_in_use(usage, now)).cloned().collect();
        self.random.shuffle(&mut in_use);

        for usage in in_use {
            let gateway = self.random.pick(&Gateway::ALL);
            self.pull_and_use(gateway, usage.team, usage.repository, &usage.digest).await;
        }
    }

    /// Requests every recalled manifest at both gateways.
    pub(super) async fn pull_all_recalled(&mut self) {
        for image in self.ledger.publications.clone() {
            for digest in image.manifests() {
                if !self.ledger.recalled.contains(digest) {
                    continue;
                }

                for gateway in Gateway::ALL {
                    let team = self.random.pick(&Team::ALL);
                    self.pull(gateway, team, image.repository, digest).await;
                }
            }
        }
    }
}

/// The publisher and the workers.
impl Cluster {
    pub(super) fn build_image(&mut self) -> Index {
        self.images_built += 1;
        image(self.images_built)
    }

    /// Moves the tag at the upstream.
    pub(super) fn push(&mut self, repository: Repository, index: &Index, quality: Quality) {
        self.record_publication(repository, index, quality);
        self.point(repository, TAG, index);
    }

    /// Points any tag to an image that has been published before.
    pub(super) fn point(&mut self, repository: Repository, tag: &str, index: &Index) {
        let label = self.ledger.label(index.digest());
        self.log(&format!("{repository:?} {tag} points to {label}"));
        self.ledger.record_push(repository, tag, index.digest());
        self.api.gateway.upstream().push(repository.name(), tag, index);
    }

    fn record_publication(&mut self, repository: Repository, index: &Index, quality: Quality) {
        let digest = index.digest().to_owned();
        let platforms = index.images().iter().map(|platform| platform.digest().to_owned()).collect();
        let pushed_at = self.now();
        self.ledger.publications.push(Publication { repository, digest, platforms, quality, pushed_at });

        let label = self.ledger.label(index.digest());
        self.log(&format!("push {label} to {repository:?}: {quality:?}, {}", index.digest()));
    }

    /// Publishes the tag at the second upstream, which the registry asks first from now on. A night later, a pull makes
    /// the cache notice it.
    pub(super) async fn take_over(&mut self, repository: Repository, index: &Index) {
        self.record_publication(repository, index, Quality::Good);
        self.api.gateway.upstreams[1].push(repository.name(), TAG, index);
        self.order_upstreams(&[2, 1]).await;
        self.wait(NIGHT).await;

        self.pull_tag(Gateway::Main, Team::Data, repository).await;
        self.api.until_recorded_at(UpstreamId(2), &format!("{}:{TAG}", repository.name()), index.digest()).await;
    }

    pub(super) async fn order_upstreams(&self, ids: &[u64]) {
        let changed = self.api.admin().put("/api/v1/registries/1/upstreams", json!({ "upstream_ids": ids })).await;
        assert_eq!(changed.status, 200, "{changed:?}");
        self.synchronize().await;
    }

    /// Pushes an image. A night later, a pull makes the cache notice it.
    pub(super) async fn introduce(&mut self, repository: Repository, index: &Index, quality: Quality) {
        self.push(repository, index, quality);
        self.wait(NIGHT).await;
        self.notice(repository, index).await;
    }

    /// Pulls the tag as the team that needs all checks, and waits until `index` is recorded as its current image.
    pub(super) async fn notice(&mut self, repository: Repository, index: &Index) {
        let gateway = self.random.pick(&Gateway::ALL);
        self.pull_tag(gateway, Team::Shop, repository).await;
        self.until_recorded(repository, index.digest()).await;
    }

    /// Introduces a new image, and lets the workers check it.
    pub(super) async fn publish(&mut self, repository: Repository, quality: Quality) -> Index {
        let index = self.build_image();
        self.introduce(repository, &index, quality).await;
        if repository == Repository::App {
            self.until_checked(&index).await;
        }
        index
    }

    /// Runs the workers until an image has the results of both checks. Checks are queued in the background.
    pub(super) async fn until_checked(&mut self, index: &Index) {
        eventually("the image is checked", async || {
            self.drain_queues().await;
            Check::ALL.into_iter().all(|check| self.ledger.result(index.digest(), check).is_some())
        })
        .await;

        self.log("the workers have finished");
        self.synchronize().await;
    }

    /// Runs all checks that are due. Every rescan fails, as if a new vulnerability had been published.
    pub(super) async fn drain_queues(&mut self) {
        for Worker { check, token } in &self.workers {
            let api = self.api.client(Some(*token));
            let is_scan = *check == Check::Scanned;
            loop {
                let claim = json!({ "check": check.name(), "reports_findings": is_scan });
                let claimed = api.post("/api/v1/checks/claim", claim).await;
                assert!(claimed.status < 300, "{claimed:?}");
                let Some(digest) = claimed.body["digest"].as_str() else { break };

                // Only indexes are signed.
                let position = if is_scan { self.ledger.origin(digest) } else { self.ledger.position(digest) };
                let quality = position.map(|position| self.ledger.publications[position].quality);
                let has_passed = self.ledger.result(digest, *check).is_none()
                    && quality.is_some_and(|quality| quality.passes(*check));
                let finding = position.filter(|_| quality == Some(Quality::Vulnerable));
                let findings =
                    is_scan.then(|| Vec::from_iter(finding.map(|position| format!("CVE-2027-{}", 1000 + position))));
                let report = json!({
                    "name": claimed.body["name"], "digest": digest, "has_passed": has_passed,
                    "output": "", "findings": findings,
                });
                let reported = api.post("/api/v1/checks/report", report).await;
                assert_eq!(reported.status, 204, "{reported:?}");
                self.ledger.results.entry((digest.to_owned(), *check)).or_insert(has_passed);
            }
        }
    }
}

/// The operator, and the passage of time.
impl Cluster {
    /// Lets time pass. A record that was still being written would get the later time, and keep its tag fresh.
    pub(super) async fn wait(&mut self, time: Duration) {
        self.until_all_recorded().await;
        self.advance_clock(time).await;
    }

    async fn advance_clock(&mut self, time: Duration) {
        self.log(&format!("{} hours pass", time.as_secs() / 3600));
        self.api.gateway.clock.advance(time);
        self.synchronize().await;
    }

    pub(super) async fn restart_main(&mut self) {
        self.log("restart Main");
        Box::pin(self.api.gateway.restart()).await;
        self.synchronize().await;
    }

    pub(super) async fn replace_rule(&mut self, old: &str, new: &str) {
        self.log(&format!("replace `{old}` with `{new}`"));
        let change = json!({ "remove": [rule(old).to_string()], "add": [rule(new)] });
        let changed = self.api.admin().patch(helpers::RULES, change).await;
        assert_eq!(changed.status, 200, "{changed:?}");
        self.synchronize().await;
    }

    pub(super) async fn recall(&mut self, index: &Index) {
        let (repository, now) = (self.ledger.publication(index.digest()).unwrap().repository, self.now());
        self.log(&format!("hold {repository:?}"));
        self.ledger.record_hold(repository, index.digest(), now);

        let effects = self.api.recall(index.digest()).await;
        self.record_recall(index, &effects).await;
    }

    pub(super) async fn recall_without_hold(&mut self, index: &Index) {
        let effects = self.api.recall_without_hold(index.digest()).await;
        self.record_recall(index, &effects).await;
    }

    async fn record_recall(&mut self, index: &Index, effects: &Value) {
        let reported = effects["also_recalled"].as_array().unwrap().iter().map(|digest| digest.as_str().unwrap());
        for digest in reported.chain([index.digest()]) {
            self.ledger.recalled.insert(digest.to_owned());
            let label = self.ledger.label(digest);
            self.log(&format!("recall {label}"));
        }

        self.synchronize().await;
    }

    pub(super) async fn undo_recall(&mut self, index: &Index) {
        let label = self.ledger.label(index.digest());
        self.log(&format!("undo the recall of {label}"));
        self.api.judge("undo", json!({ "digests": [index.digest()] })).await;
        self.ledger.record_undo(index.digest());
        self.synchronize().await;
    }

    pub(super) async fn accept(&mut self, repository: Repository) {
        self.log(&format!("accept {repository:?}"));
        self.api.accept(&format!("corp.example/{}", repository.name())).await;
        self.ledger.record_acceptance(repository);
        self.synchronize().await;
    }

    /// Waits until both gateways have recorded which manifests are in use. A gateway records its pulls in order, so it is
    /// enough to wait for one last pull under a new tag.
    pub(super) async fn flush_usage(&self) {
        let repository = Repository::Free.name();
        for gateway in Gateway::ALL {
            let tag = format!("after-step-{}-at-{gateway:?}", self.ledger.steps.len());
            self.api.gateway.upstream().push(repository, &tag, &image(0));
            let path = format!("{repository}/manifests/{tag}");
            assert_eq!(self.api.request_at(&self.base(gateway), Team::Shop.token(), &path).await.status, 200);

            eventually("the pulls are recorded", async || {
                let answer = self.api(gateway, &format!("pullers?group_id=1&image={repository}")).await;
                String::from_utf8_lossy(&answer.body).contains(&tag)
            })
            .await;
        }
    }

    /// Evicts all that is not spared. It surveys the tags first, so that the ledger knows what they select now.
    ///
    /// An episode must survey them again before it ends. Otherwise a gateway's own sweep could remove an evicted tag
    /// without the ledger noticing.
    pub(super) async fn evict(&mut self) {
        self.survey_all().await;
        self.flush_usage().await;

        let mut fallbacks = Vec::new();
        for repository in Repository::PROTECTED {
            let current = self.recorded(repository).await;
            for team in Team::ALL {
                let Some(served) = self.ledger.last_acceptable(repository, team) else { continue };
                if current.as_ref() != Some(&served) && self.is_cached(repository, &served).await {
                    fallbacks.push((repository, served));
                }
            }
        }

        self.log("evict everything");
        self.until_all_recorded().await;
        self.api.evict_all().await;
        for (repository, digest) in fallbacks {
            let is_cached = self.is_cached(repository, &digest).await;
            invariants::eviction_spares_a_fallback(&mut self.ledger, &digest, is_cached);
        }

        self.until_eviction_is_noticed().await;
        self.synchronize().await;
    }

    /// A gateway learns of evicted objects only at its next check of the store. Until then it serves their manifests
    /// from memory, so a pull would not bring an evicted tag back into the cache.
    async fn until_eviction_is_noticed(&self) {
        for gateway in Gateway::ALL {
            for repository in Repository::PROTECTED {
                eventually("the gateway has noticed the eviction", async || {
                    let Some(current) = self.recorded(repository).await else { return true };
                    self.is_cached(repository, &current).await
                        || self.explain(gateway, Team::Shop, repository).await["upstreams"][0]["evicted"] == true
                })
                .await;
            }
        }
    }

    pub(super) async fn sweep(&mut self) {
        self.log("sweep");
        let (meta, now) = (&self.api.gateway.meta, self.now());
        while matches!(meta.propose(Command::Sweep(now)).await.unwrap(), Outcome::Swept { is_complete: false, .. }) {}
        self.synchronize().await;

        // Guarantee 3 covers only what is cached, so a tag whose image was evicted may be forgotten and start afresh.
        for repository in Repository::PROTECTED {
            for team in Team::ALL {
                let Some(served) = self.ledger.last_acceptable(repository, team) else { continue };
                if self.recorded(repository).await.is_none() && !self.is_cached(repository, &served).await {
                    self.ledger.resolved.remove(&(repository, team));
                }
            }
        }
    }

    /// Begins an outage. Earlier pulls are recorded first, because a write that is under way does not carry its age.
    pub(super) async fn begin_outage(&mut self) {
        self.until_all_recorded().await;
        self.log("the metadata fails");
        self.api.gateway.meta.set_outage(true);
    }

    /// Ends an outage, and waits until both gateways have noticed, and have recorded what they fetched during it.
    pub(super) async fn end_outage(&mut self) {
        self.log("the outage ends");
        self.api.gateway.meta.set_outage(false);
        // The records from the outage are written before or after the jump. They carry their age.
        self.advance_clock(NIGHT).await;

        for gateway in Gateway::ALL {
            for repository in Repository::PROTECTED {
                eventually("the gateway reads the metadata again", async || {
                    self.pull(gateway, Team::Shop, repository, TAG).await.status != 503
                })
                .await;
            }
        }
        self.until_all_recorded().await;
    }
}
