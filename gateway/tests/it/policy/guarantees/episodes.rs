//! The episodes of a history. The seed selects their order, and the gateways, teams and repositories in them.
//!
//! A pull that is refused for a check which has just been queued waits for the result. Except for the first image, the
//! episodes therefore request an unchecked digest only after it has failed, or during an outage.

use roadstead_synthetic::image::{Form, Manifest};
use roadstead_synthetic::index::Index;
use serde_json::{Value, json};

use super::cluster::{Cluster, Gateway, NIGHT, TAG};
use super::invariants;
use super::ledger::Repository::{App, Copies, Db, Free, Taken, Web};
use super::ledger::{COOLDOWN, Publication, Quality, RULES, Repository, Team, WIDER_SCAN};
use crate::policy::helpers::DAY;
use crate::support::gateway::client;

/// More pushes than a tag history holds.
const BURST: usize = 55;
/// A tag that first appears during a hold.
const NEW_TAG: &str = "latest";
const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const SCHEMA_1: &str = r#"{"schemaVersion":1,"name":"a","tag":"1","fsLayers":[],"signatures":[{"protected":"e30"}]}"#;

#[derive(Debug, Clone, Copy)]
pub(super) enum Episode {
    FirstImages,
    Release,
    FailedChecks,
    WiderGate,
    Burst,
    BorrowedPlatform,
    UnusableManifest,
    Withdrawal,
    Disguise,
    Recall,
    BrokenBuild,
    FalseAlarm,
    Takeover,
    Outage,
    Dormancy,
    LongSilence,
}

impl Episode {
    /// The episodes that every history has, in a random order, between its first and its last one.
    pub(super) const ALL: [Self; 14] = [
        Self::Release,
        Self::FailedChecks,
        Self::WiderGate,
        Self::Burst,
        Self::BorrowedPlatform,
        Self::UnusableManifest,
        Self::Withdrawal,
        Self::Disguise,
        Self::Recall,
        Self::BrokenBuild,
        Self::FalseAlarm,
        Self::Takeover,
        Self::Outage,
        Self::Dormancy,
    ];

    /// The futures are boxed, because a debug build would otherwise reserve stack for all of them.
    pub(super) async fn play(self, cluster: &mut Cluster) {
        cluster.log(&format!("--- {self:?}"));
        match self {
            Self::FirstImages => Box::pin(first_images(cluster)).await,
            Self::Release => Box::pin(release(cluster)).await,
            Self::FailedChecks => Box::pin(failed_checks(cluster)).await,
            Self::WiderGate => Box::pin(wider_gate(cluster)).await,
            Self::Burst => Box::pin(burst(cluster)).await,
            Self::BorrowedPlatform => Box::pin(borrowed_platform(cluster)).await,
            Self::UnusableManifest => Box::pin(unusable_manifest(cluster)).await,
            Self::Withdrawal => Box::pin(withdrawal(cluster)).await,
            Self::Disguise => Box::pin(disguise(cluster)).await,
            Self::Recall => Box::pin(recall(cluster)).await,
            Self::BrokenBuild => Box::pin(broken_build(cluster)).await,
            Self::FalseAlarm => Box::pin(false_alarm(cluster)).await,
            Self::Takeover => Box::pin(takeover(cluster)).await,
            Self::Outage => Box::pin(outage(cluster)).await,
            Self::Dormancy => Box::pin(dormancy(cluster)).await,
            Self::LongSilence => Box::pin(long_silence(cluster)).await,
        }
    }
}

/// Publishes a good image, and pulls it when its cooldown has ended.
async fn roll_out(cluster: &mut Cluster, repository: Repository) -> Index {
    let index = cluster.publish(repository, Quality::Good).await;
    cluster.wait(COOLDOWN).await;
    cluster.survey(repository).await;
    index
}

/// An index that lists a platform of `donor` beside a new one.
fn borrow_platform(cluster: &mut Cluster, donor: &Index) -> Index {
    Index::new(Form::Oci, vec![donor.images()[0].clone(), cluster.build_image().images()[1].clone()])
}

/// Gives every tag an image. Trimming always keeps a tag's first image, so `app` gets a second one.
async fn first_images(cluster: &mut Cluster) {
    for repository in [Free, Web, Db] {
        cluster.publish(repository, Quality::Good).await;
    }

    // The first pull of `app` has nothing to fall back to and waits for the checks, so it runs beside the workers.
    let index = cluster.build_image();
    cluster.push(App, &index, Quality::Good);
    let url = format!("{}/v2/app/manifests/{TAG}", cluster.api.gateway.base());
    let request = client().get(url).bearer_auth(Team::Shop.token()).send();
    let (response, ()) = tokio::join!(request, cluster.until_checked(&index));
    response.unwrap();
    cluster.until_recorded(App, index.digest()).await;

    cluster.wait(COOLDOWN).await;
    cluster.survey_all().await;
    roll_out(cluster, App).await;
}

/// A pull begins at a warm gateway, and continues at one that knows nothing about the image.
async fn release(cluster: &mut Cluster) {
    for repository in [App, Db] {
        let held = cluster.publish(repository, Quality::Good).await;
        cluster.survey(repository).await;
        cluster.compare_list(repository, &held).await;
    }

    cluster.wait(COOLDOWN).await;
    cluster.restart_main().await;
    for repository in [App, Db] {
        let team = cluster.random.pick(&Team::ALL);
        cluster.pull_image(Gateway::Second, team, repository).await;
        cluster.survey(repository).await;
    }
}

/// One image is good enough for one team only, and the next for neither. Both outlast their cooldown.
async fn failed_checks(cluster: &mut Cluster) {
    for quality in [Quality::Vulnerable, Quality::Hostile] {
        let index = cluster.publish(App, quality).await;
        for team in Team::ALL {
            let gateway = cluster.random.pick(&Gateway::ALL);
            cluster.pull_and_use(gateway, team, App, index.digest()).await;
        }

        cluster.wait(COOLDOWN).await;
        cluster.survey(App).await;
    }

    cluster.evict().await;
    cluster.survey_all().await;
}

/// One team uses an image that the scan blocks for the other. Then the rule for that scan is widened, and narrowed again.
async fn wider_gate(cluster: &mut Cluster) {
    let vulnerable = cluster.publish(App, Quality::Vulnerable).await;
    cluster.wait(COOLDOWN).await;
    cluster.survey(App).await;
    cluster.flush_usage().await;

    for (old, new) in [(RULES[2], WIDER_SCAN), (WIDER_SCAN, RULES[2])] {
        cluster.wait(NIGHT).await;
        cluster.replace_rule(old, new).await;

        // The next scan of the image compares it with its baseline again.
        cluster.wait(NIGHT).await;
        cluster.pull(Gateway::Main, Team::Shop, App, vulnerable.digest()).await;
        cluster.drain_queues().await;
        cluster.synchronize().await;

        for gateway in Gateway::ALL {
            let pull = cluster.pull(gateway, Team::Shop, App, vulnerable.digest()).await;
            invariants::a_wider_rule_admits_nothing(&mut cluster.ledger, &pull);
        }
        cluster.survey(App).await;
    }
}

/// Unsigned images overflow the tag history.
async fn burst(cluster: &mut Cluster) {
    cluster.wait(COOLDOWN).await;
    cluster.survey(App).await;

    for _ in 0..BURST {
        let index = cluster.build_image();
        cluster.introduce(App, &index, Quality::Hostile).await;
    }

    cluster.restart_main().await;
    cluster.survey(App).await;
}

/// A hostile index lists the platform of a good image, which must neither suffer from that nor vouch for the index.
async fn borrowed_platform(cluster: &mut Cluster) {
    let repository = cluster.random.pick(&[App, Db]);
    let good = roll_out(cluster, repository).await;

    let hostile = borrow_platform(cluster, &good);
    cluster.introduce(repository, &hostile, Quality::Hostile).await;
    if repository == App {
        cluster.until_checked(&hostile).await;
    }

    for gateway in Gateway::ALL {
        cluster.pull(gateway, Team::Shop, repository, hostile.digest()).await;
    }
    cluster.survey(repository).await;
}

/// The tag points to something that is no image, for longer than a stale copy is normally served.
async fn unusable_manifest(cluster: &mut Cluster) {
    let repository = cluster.random.pick(&Repository::PROTECTED);
    roll_out(cluster, repository).await;

    let mut bodies = [SCHEMA_1, "{ this is not a manifest"];
    cluster.random.shuffle(&mut bodies);
    for (body, time) in bodies.into_iter().zip([NIGHT, 10 * DAY]) {
        cluster.log(&format!("push {body} to {repository:?}"));
        cluster.api.gateway.upstream().push(repository.name(), TAG, &Manifest::raw(OCI_MANIFEST, body));
        cluster.wait(time).await;

        // There is no survey, because `explain` cannot know what the upstream will respond.
        for (gateway, team) in Gateway::ALL.into_iter().zip(Team::ALL) {
            cluster.pull_image(gateway, team, repository).await;
        }
    }

    cluster.publish(repository, Quality::Good).await;
}

/// The publisher replaces and deletes a held image. Its cooldown ends before that of its successor.
async fn withdrawal(cluster: &mut Cluster) {
    let repository = cluster.random.pick(&Repository::PROTECTED);
    let withdrawn = cluster.publish(repository, Quality::Good).await;
    cluster.publish(repository, Quality::Good).await;

    let label = cluster.ledger.label(withdrawn.digest());
    cluster.log(&format!("delete {label} at the upstream"));
    cluster.api.gateway.upstream().remove(repository.name(), withdrawn.digest());
    cluster.ledger.withdrawn.insert(withdrawn.digest().to_owned());

    cluster.wait(2 * DAY).await;
    cluster.survey(repository).await;

    // `explain` assumes that a digest is confirmed unless the upstream has just denied it, so the tag has to move on.
    cluster.wait(COOLDOWN).await;
    cluster.survey(repository).await;
}

/// A runnable image has the `subject` and the tag of a signature.
async fn disguise(cluster: &mut Cluster) {
    let (subject, runnable) = (cluster.build_image(), cluster.build_image());
    let mut fields: Value = serde_json::from_slice(runnable.images()[0].manifest().bytes()).unwrap();
    fields["subject"] = json!({ "mediaType": subject.manifest().media_type(), "digest": subject.digest(), "size": 1 });
    let disguised = Manifest::raw(OCI_MANIFEST, fields.to_string());
    let signature_tag = format!("{}.sig", subject.digest().replace(':', "-"));

    let (digest, pushed_at) = (disguised.digest().to_owned(), cluster.now());
    let publication =
        Publication { repository: Db, digest, platforms: Vec::new(), quality: Quality::Hostile, pushed_at };
    cluster.ledger.publications.push(publication);
    cluster.api.gateway.upstream().push(Db.name(), &signature_tag, &disguised);

    for reference in [signature_tag.as_str(), disguised.digest()] {
        for gateway in Gateway::ALL {
            cluster.pull(gateway, Team::Data, Db, reference).await;
        }
    }
}

/// Surveys a tag, which must have arrived at `expected`. The invariants alone would allow it to stay where it was.
async fn expect_image(cluster: &mut Cluster, repository: Repository, expected: &Index) {
    cluster.survey(repository).await;
    let served = cluster.ledger.last_acceptable(repository, Team::Shop);
    assert_eq!(served.as_deref(), Some(expected.digest()), "{}", cluster.ledger.steps.join("\n"));
}

async fn pull_new_tag(cluster: &mut Cluster, repository: Repository) {
    for (gateway, team) in Gateway::ALL.into_iter().zip(Team::ALL) {
        cluster.pull(gateway, team, repository, NEW_TAG).await;
    }
}

/// An attacker controls a repository, and goes on pushing after its image is recalled.
async fn attack(cluster: &mut Cluster, repository: Repository) {
    let good = roll_out(cluster, repository).await;
    let poisoned = roll_out(cluster, repository).await;
    let in_cooldown = cluster.publish(repository, Quality::Good).await;
    cluster.recall(&poisoned).await;
    cluster.pull_all_recalled().await;
    cluster.survey(repository).await;

    cluster.api.gateway.upstream().push(Copies.name(), TAG, &poisoned);
    cluster.pull(Gateway::Second, Team::Data, Copies, poisoned.digest()).await;

    let repackaged = borrow_platform(cluster, &poisoned);
    cluster.introduce(repository, &repackaged, Quality::Hostile).await;
    cluster.wait(COOLDOWN).await;
    cluster.survey(repository).await;

    // These images would pass every rule.
    let (second, third) = (cluster.build_image(), cluster.build_image());
    for index in [&second, &third] {
        cluster.introduce(repository, index, Quality::Good).await;
        cluster.point(repository, NEW_TAG, index);
        pull_new_tag(cluster, repository).await;
        cluster.wait(COOLDOWN).await;
        cluster.survey(repository).await;
        pull_new_tag(cluster, repository).await;
    }

    cluster.point(repository, TAG, &second);
    cluster.wait(NIGHT).await;
    cluster.notice(repository, &second).await;
    for index in [&poisoned, &in_cooldown] {
        cluster.recall(index).await;
        cluster.survey(repository).await;
    }

    // The repository is accepted while the publisher's correction is in its cooldown.
    let correction = cluster.build_image();
    cluster.introduce(repository, &correction, Quality::Good).await;
    cluster.point(repository, NEW_TAG, &correction);
    cluster.compare_list(repository, &correction).await;
    cluster.wait(NIGHT).await;
    cluster.accept(repository).await;
    if repository == App {
        cluster.notice(App, &correction).await;
        cluster.until_checked(&correction).await;
    }
    expect_image(cluster, repository, &good).await;
    pull_new_tag(cluster, repository).await;

    cluster.wait(COOLDOWN).await;
    expect_image(cluster, repository, &correction).await;
}

/// The recalls of two attacks outlast eviction. In `web`, nothing but the recall keeps a platform from being served.
async fn recall(cluster: &mut Cluster) {
    for repository in [cluster.random.pick(&[App, Db]), Web] {
        Box::pin(attack(cluster, repository)).await;
    }

    cluster.evict().await;
    cluster.wait(NIGHT).await;
    cluster.sweep().await;
    cluster.pull_all_recalled().await;
    cluster.survey_all().await;
}

/// An image is recalled without a hold, so its successor needs no acceptance.
async fn broken_build(cluster: &mut Cluster) {
    let repository = cluster.random.pick(&Repository::PROTECTED);
    roll_out(cluster, repository).await;
    let broken = roll_out(cluster, repository).await;

    cluster.recall_without_hold(&broken).await;
    cluster.survey(repository).await;

    let fixed = roll_out(cluster, repository).await;
    expect_image(cluster, repository, &fixed).await;
}

/// Two recalls are undone one after the other. The tag has moved twice in the meantime.
async fn false_alarm(cluster: &mut Cluster) {
    let repository = cluster.random.pick(&[Web, Db]);
    roll_out(cluster, repository).await;
    let suspects = [roll_out(cluster, repository).await, roll_out(cluster, repository).await];
    for suspect in &suspects {
        cluster.recall(suspect).await;
    }

    roll_out(cluster, repository).await;
    cluster.undo_recall(&suspects[0]).await;
    expect_image(cluster, repository, &suspects[0]).await;

    let newest = cluster.publish(repository, Quality::Good).await;
    cluster.wait(NIGHT).await;
    cluster.undo_recall(&suspects[1]).await;
    expect_image(cluster, repository, &suspects[1]).await;

    cluster.wait(COOLDOWN).await;
    expect_image(cluster, repository, &newest).await;
}

/// A stranger publishes a name at an upstream that is asked first. No rule names that upstream.
async fn takeover(cluster: &mut Cluster) {
    roll_out(cluster, Taken).await;

    let strange = cluster.build_image();
    cluster.take_over(Taken, &strange).await;
    cluster.survey(Taken).await;
    cluster.compare_list_and_notice(Taken, &strange).await;

    cluster.wait(COOLDOWN).await;
    cluster.survey(Taken).await;
    cluster.compare_list(Taken, &strange).await;
    cluster.order_upstreams(&[1, 2]).await;
}

/// The metadata fails while every protected tag points to an image that must not be served. One gateway is cold.
async fn outage(cluster: &mut Cluster) {
    // A strict cooldown may be holding a tag that the sweep has removed.
    cluster.wait(COOLDOWN).await;
    cluster.survey_all().await;

    let mut forbidden = Vec::new();
    for repository in Repository::PROTECTED {
        let index = cluster.build_image();
        cluster.push(repository, &index, Quality::Hostile);
        forbidden.push((repository, index));
    }
    cluster.wait(NIGHT).await;
    for (repository, index) in &forbidden {
        cluster.notice(*repository, index).await;
    }
    cluster.synchronize().await;

    let mut served_before = Vec::new();
    for repository in Repository::PROTECTED {
        for team in Team::ALL {
            let by_tag = cluster.pull_tag(Gateway::Second, team, repository).await;
            let manifests = by_tag.served.as_ref().map(|index| cluster.manifests_of(index)).unwrap_or_default();
            served_before.push(by_tag);
            for digest in manifests {
                served_before.push(cluster.pull_and_use(Gateway::Second, team, repository, &digest).await);
            }
        }
    }

    cluster.flush_usage().await;
    cluster.restart_main().await;
    cluster.begin_outage().await;

    for before in served_before {
        let Some(expected) = &before.served else { continue };
        let pull = cluster.pull(Gateway::Second, before.team, before.repository, &before.reference).await;
        invariants::an_outage_changes_nothing(&mut cluster.ledger, &pull, expected);
    }

    for (repository, index) in &forbidden {
        for team in Team::ALL {
            let pull = cluster.pull(Gateway::Main, team, *repository, TAG).await;
            invariants::missing_facts_are_reported(&mut cluster.ledger, &pull);
        }
        for (gateway, digest) in Gateway::ALL.into_iter().zip([index.images()[0].digest(), index.digest()]) {
            cluster.pull(gateway, Team::Data, *repository, digest).await;
        }
    }

    let free = cluster.ledger.publications.iter().find(|image| image.repository == Free).unwrap().digest.clone();
    for gateway in Gateway::ALL {
        let pull = cluster.pull(gateway, Team::Shop, Free, TAG).await;
        invariants::an_outage_changes_nothing(&mut cluster.ledger, &pull, &free);
    }

    cluster.pull_all_recalled().await;
    cluster.end_outage().await;
    cluster.survey_all().await;
}

/// Images are evicted, and pulled again after many weeks. In the second round, only their use keeps their facts alive.
async fn dormancy(cluster: &mut Cluster) {
    // Eviction may spare the newest image, so each tag needs a superseded one that is in use.
    for repository in [App, Db] {
        cluster.survey(repository).await;
        roll_out(cluster, repository).await;
    }

    for _ in 0..2 {
        cluster.evict().await;
        let days = cluster.random.pick(&[50_u32, 60, 70]);
        cluster.wait(days * DAY).await;
        cluster.sweep().await;
        cluster.restart_main().await;

        cluster.survey_all().await;
        cluster.pull_all_in_use().await;
    }
}

/// Nothing is in use any more, but the recalls remain.
async fn long_silence(cluster: &mut Cluster) {
    cluster.evict().await;
    cluster.wait(100 * DAY).await;
    cluster.sweep().await;
    cluster.restart_main().await;
    cluster.pull_all_recalled().await;
}
