//! What a maintainer can multiply: changes and their audit records, warm-ups, and renewals of passwords.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::join_all;
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::configuration::upstream::{AuthMethod, UpstreamSettings};
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Effect, Fault, Kind};
use serde_json::{Value, json};
use tracing::{Event, Metadata, Subscriber, span};

use crate::support::api::{ApiFixture, of_group, v4};
use crate::support::gateway::{GatewayFixture, eventually, pause_time};

const REGISTRY: &str = "/api/v1/registries/1";
const RULES: &str = "/api/v1/groups/1/rules";
const WARM_UP: &str = "/api/v1/registries/1/warm_up";

/// The audit log has its smallest daily limit, 2 MiB.
async fn with_small_log() -> ApiFixture {
    ApiFixture::over(GatewayFixture::with_budget(100_000_000).await).await
}

/// Ten local rules, which differ from those of other rounds. Each is a little longer than the 1,024 characters that a
/// record keeps.
fn long_rules(effect: &str, round: u32) -> Value {
    let teams: Vec<_> = (0..6).map(|team| format!("{team:0200}")).collect();
    let rule = |number| json!({ "effect": effect, "image": format!("a.example/r{round}-{number}"), "teams": teams, "registry": "default" });
    json!({ "rules": (0..10).map(rule).collect::<Vec<_>>() })
}

/// The newest hundred change records, the newest first.
async fn changes(api: &mut ApiFixture) -> Vec<Value> {
    api.gateway.restart().await;
    api.admin().audit_records("kind=change").await.body.as_array().unwrap().clone()
}

fn new_values<'a>(records: &'a [Value], field: &str) -> Vec<&'a str> {
    let changes = records.iter().filter_map(|record| record["changes"].as_array()).flatten();
    changes.filter(|change| change["field"] == field).filter_map(|change| change["new"].as_str()).collect()
}

#[tokio::test]
async fn the_rules_of_a_record_are_cut() {
    let mut api = ApiFixture::open().await;
    api.maintainer().patch(RULES, long_rules("deny", 0)).await;
    let records = changes(&mut api).await;
    assert_eq!(records[0]["rules"]["added"][0].as_str().unwrap().chars().count(), 1024 + 1);
}

#[tokio::test]
async fn other_rules_in_the_same_change_hide_no_rule_that_decides_access() {
    let mut api = ApiFixture::open().await;
    let deny = |number| json!({ "effect": "deny", "image": format!("a.example/{number}"), "registry": "default" });
    let rules: Vec<_> = (0..12).map(deny).collect();
    api.maintainer().patch(RULES, json!({ "rules": rules })).await;
    api.maintainer().patch(RULES, long_rules("warn", 0)).await;
    assert_eq!(changes(&mut api).await[0]["rules"]["removed"][11], "deny a.example/11 in default");
}

#[tokio::test]
async fn changes_of_access_keep_their_values_after_a_flood_of_other_changes() {
    let mut api = with_small_log().await;
    for round in 0..60 {
        assert_eq!(api.maintainer().patch(RULES, long_rules("warn", round)).await.status, 200);
    }
    for is_open in [true, false].repeat(12) {
        api.maintainer().patch(REGISTRY, json!({ "anonymous_pull": is_open })).await;
    }
    api.maintainer().patch("/api/v1/upstreams/1", json!({ "username": "me", "password": "secret" })).await;
    api.maintainer()
        .patch(RULES, json!({ "add": [{ "effect": "deny", "image": "**/a", "registry": "default" }] }))
        .await;

    let records = changes(&mut api).await;
    assert!(records.iter().any(|record| record["object"]["name"] == "*"), "the flood is summarised");
    assert_eq!(new_values(&records, "anonymous_pull").len(), 24);
    assert_eq!(new_values(&records, "username"), ["me"]);
    let denial = records.iter().find(|record| record["rules"]["added"] == json!(["deny **/a in default"])).unwrap();
    assert_eq!((&denial["action"], &denial["object"]["id"]), (&json!("group.update"), &json!(1)));
}

#[tokio::test]
async fn a_group_that_has_used_its_part_of_the_log_is_refused_and_others_are_not() {
    let api = with_small_log().await;
    let mut round = 0;
    while api.maintainer().patch(RULES, long_rules("deny", round)).await.status == 200 {
        round += 1;
        assert!(round < 60, "the changes are not limited");
    }
    let refused = api.maintainer().patch(RULES, long_rules("deny", round)).await;
    assert!(refused.body.to_string().contains("too many changes were made today"), "{refused:?}");
    assert_eq!(api.maintainer().patch(REGISTRY, json!({ "anonymous_pull": true })).await.status, 200);
    assert_eq!(api.admin().patch(RULES, long_rules("deny", round)).await.status, 200);
    let theirs = json!({ "add": [{ "effect": "allow", "image": "**/a" }] });
    assert_eq!(api.other_maintainer().patch("/api/v1/groups/2/rules", theirs).await.status, 200);
    api.gateway.clock.advance(std::time::Duration::from_secs(24 * 3600));
    eventually("the gateway has heard from the metadata", async || api.reader().get(REGISTRY).await.status == 200)
        .await;
    assert_eq!(api.maintainer().patch(RULES, long_rules("deny", 0)).await.status, 200);
}

#[tokio::test]
async fn a_group_without_room_in_the_log_can_still_block_images_and_that_is_recorded() {
    let mut api = with_small_log().await;
    let mut round = 0;
    while api.maintainer().patch(RULES, long_rules("deny", round)).await.status == 200 {
        round += 1;
        assert!(round < 60, "the changes of rules are not limited");
    }
    // Hundreds of small changes follow, and each would parse the long rules several times.
    assert_eq!(api.admin().patch(RULES, json!({ "rules": [] })).await.status, 200);
    while api.maintainer().patch(REGISTRY, json!({ "anonymous_pull": round % 2 == 0 })).await.status == 200 {
        round += 1;
        assert!(round < 5000, "the changes are not limited");
    }

    let digests = [format!("sha256:{:064}", 1)];
    let recall = json!({ "digests": digests, "reason": "stolen" });
    assert_eq!(api.maintainer().post("/api/v1/groups/1/decisions/recall", recall).await.status, 200);
    let deny = json!({ "add": [{ "effect": "deny", "image": "**/a", "registry": "default" }] });
    assert_eq!(api.maintainer().patch(RULES, deny).await.status, 200);
    let undo = api.maintainer().post("/api/v1/groups/1/decisions/undo", json!({ "digests": digests })).await;
    assert_eq!(undo.status, 400);

    let records = changes(&mut api).await;
    assert!(
        records
            .iter()
            .any(|record| record["rules"]["added"] == json!(["deny **/a in default"]) && record["outcome"] == "ok")
    );
    assert!(records.iter().any(|record| record["action"].to_string().contains("recall") && record["outcome"] == "ok"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_changes_do_not_hide_the_values_of_each_other() {
    let mut api = ApiFixture::open().await;
    let path = v4("registries/1");
    join_all((0..100).map(|number| api.maintainer().patch(&path, json!({ "name": format!("n{number}") })))).await;
    let records = changes(&mut api).await;
    assert_eq!(BTreeSet::from_iter(new_values(&records, "name")).len(), 100);
}

#[tokio::test]
async fn a_record_tells_upstreams_of_the_same_name_apart() {
    let mut api = ApiFixture::open().await;
    let twin = json!({ "group_id": 1, "name": "second", "url": "http://127.0.0.1:1" });
    let twin = api.maintainer().post("/api/v1/upstreams", twin).await.id();
    api.maintainer().patch(&v4(&format!("upstreams/{twin}")), json!({ "name": "first" })).await;
    api.maintainer().put(&format!("{REGISTRY}/upstreams"), json!({ "upstream_ids": [twin] })).await;
    assert_eq!(new_values(&changes(&mut api).await, "upstreams"), ["first (2)"]);
}

/// The number of registries of a group that have the result of a scheduled warm-up.
async fn warmed_registries(api: &ApiFixture, group: u64) -> usize {
    let registries = api.gateway.configuration().await.registries;
    let of_group = registries.iter().filter(|registry| registry.group == GroupId(group));
    of_group.filter_map(|registry| registry.warm_up.as_ref()?.last_run.as_ref()).count()
}

#[tokio::test]
async fn the_scheduled_warm_ups_of_a_group_take_turns() {
    pause_time();
    let mut api = ApiFixture::open().await;
    let images = json!({ "images": ["a/b:1"] });
    for number in 0..24 {
        let id =
            api.maintainer().post(&of_group("1", "registries"), json!({ "name": format!("r{number}") })).await.id();
        api.maintainer().put(&format!("/api/v1/registries/{id}/warm_up"), images.clone()).await;
    }
    api.other_maintainer().put("/api/v1/registries/2/warm_up", images).await;
    // All lists are then due at the same time.
    api.gateway.restart().await;
    eventually("the other group has its result", async || warmed_registries(&api, 2).await == 1).await;
    assert!(warmed_registries(&api, 1).await <= 12);
    eventually("each registry has had its turn", async || warmed_registries(&api, 1).await == 24).await;
}

#[tokio::test]
async fn the_failures_of_a_scheduled_warm_up_do_not_exceed_the_size_of_the_configuration() {
    pause_time();
    let mut api = ApiFixture::open().await;
    api.maintainer().put(WARM_UP, json!({ "images": ["team/none:1"] })).await;
    api.gateway.limits.configuration_per_group = 100;
    api.gateway.restart().await;
    eventually("the run ends", async || warmed_registries(&api, 1).await == 1).await;
    let run = api.reader().get(WARM_UP).await.body["last_run"].clone();
    assert_eq!((&run["failed"], &run["failures"]), (&json!(1), &json!([])));
}

/// Counts the log lines of warm-ups.
struct WarmUpLines(Arc<AtomicUsize>);

impl Subscriber for WarmUpLines {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().contains("warm_up") && metadata.fields().field("error").is_some()
    }

    fn event(&self, _: &Event<'_>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[tokio::test]
async fn a_warm_up_logs_only_its_first_failures() {
    pause_time();
    let lines = Arc::new(AtomicUsize::new(0));
    let _subscriber = tracing::subscriber::set_default(WarmUpLines(Arc::clone(&lines)));
    let api = ApiFixture::open().await;
    api.gateway.upstream().push("team/app", "1", &Image::builder(1).layers(&[1000]).build());
    // It is asked for the signatures of each image.
    api.upstream("unreachable").await;
    let images = ["unknown.example/a/b:1", "team/app:1"].repeat(15);
    let images = json!({ "images": images });
    api.maintainer().post(WARM_UP, images.clone()).await;
    let of_request = lines.swap(0, Ordering::Relaxed);
    api.maintainer().put(WARM_UP, images).await;
    eventually("the run ends", async || warmed_registries(&api, 1).await == 1).await;
    let counts = [of_request, lines.load(Ordering::Relaxed)];
    assert!(counts.iter().all(|count| *count <= 10 + 1), "{counts:?}");
}

#[tokio::test]
async fn the_requested_warm_ups_of_a_group_take_turns() {
    pause_time();
    let api = ApiFixture::open().await;
    let upstream = api.gateway.upstream();
    for seed in 0..12 {
        upstream.push(&format!("team/n{seed}"), "1", &Image::builder(seed).layers(&[1000]).build());
    }
    upstream.set_faults([Fault::new(Effect::Hold).on(Kind::BlobGet)]);

    let request = |seed| api.maintainer().post(WARM_UP, json!({ "images": [format!("team/n{seed}:1")] }));
    let meanwhile = async {
        eventually("eight images wait for their blobs", async || upstream.counters().of(Kind::BlobGet) >= 16).await;
        let of_other_group = json!({ "images": ["a/b:1"] });
        assert_eq!(api.other_maintainer().post("/api/v1/registries/2/warm_up", of_other_group).await.status, 200);
        assert_eq!(upstream.counters().of(Kind::ManifestGet), 8);
    };
    tokio::select! {
        _ = join_all((0..12).map(request)) => panic!("the downloads are held"),
        () = meanwhile => {}
    }
}

#[tokio::test]
async fn the_passwords_of_a_group_are_renewed_a_few_at_a_time() {
    pause_time();
    let mut gateway = GatewayFixture::start().await;
    gateway.stop().await;
    for number in 0..24 {
        // Their address belongs to no cloud, so each renewal fails without a request.
        let mut settings = UpstreamSettings::new("cloud", format!("http://127.0.0.1:1/{number}").parse().unwrap());
        settings.auth.method = AuthMethod::Aws;
        gateway.meta.propose(Command::CreateUpstream { registry: RegistryId(1), settings, at_most: 30 }).await.unwrap();
    }
    gateway.start_again().await;
    let is_failing = |line: &&str| line.starts_with("roadstead_upstream_renewal_failing") && line.ends_with(" 1");
    let failing = async || gateway.metrics().await.lines().filter(is_failing).count();
    eventually("the first renewals have failed", async || failing().await > 0).await;
    assert!(failing().await <= 12);
    eventually("each upstream has had its turn", async || failing().await == 24).await;
}
