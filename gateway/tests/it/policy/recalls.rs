//! A recalled digest is served under no name, and its tags fall back to the last good image.

use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_synthetic::image::{Form, Manifest};
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::Fault;
use serde_json::{Value, json};

use super::helpers::{DECISIONS, HARDENED, SHOP, image, with_one_upstream, with_python};
use crate::support::api::ApiFixture;
use crate::support::gateway::eventually;

/// `app:1` had the good image 1, and has the poisoned image 2 now. A client has pulled both.
pub(super) async fn with_poison() -> ApiFixture {
    let api = with_one_upstream().await;
    for seed in [1, 2] {
        assert_eq!(api.pull_after_a_night_with(&image(seed)).await, image(seed).digest());
    }
    api
}

pub(super) fn platform(index: &Index, position: usize) -> String {
    index.images()[position].digest().to_owned()
}

fn sorted(mut digests: Vec<String>) -> Value {
    digests.sort();
    json!(digests)
}

#[tokio::test]
async fn a_recall_stops_the_digest_and_its_platforms_and_says_what_has_changed() {
    let api = with_poison().await;
    api.gateway.upstream().push("app", "2", &image(2));
    api.pull_as(SHOP, "app:2").await;
    api.until_recorded_at(UpstreamId(1), "app:2", image(2).digest()).await;

    let effects = api.recall(image(2).digest()).await;
    let tags = json!([{ "image": "corp.example/app:1", "digest": image(1).digest() }, { "image": "corp.example/app:2", "digest": null }]);
    assert_eq!(effects["tags"], tags);
    assert_eq!(effects["also_recalled"], sorted(vec![platform(&image(2), 0), platform(&image(2), 1)]));
    assert_eq!(effects["pulled"]["pullers"][0]["who"], "token:rst_reader");

    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
    for reference in ["2", image(2).digest(), &platform(&image(2), 0), &platform(&image(2), 1)] {
        let refused = api.by_digest(reference).await;
        assert!(refused.status == 403 && refused.message().contains("it is poisoned"), "{reference}: {refused:?}");
    }
    let listed: Value = serde_json::from_slice(&api.request_as(SHOP, "app/tags/list").await.body).unwrap();
    assert_eq!(listed["tags"], json!(["1"]));
    assert_eq!(api.explained("app:1").await["digest"], image(1).digest());
}

#[tokio::test]
async fn a_recall_holds_against_a_pin_an_outage_a_restart_and_an_eviction() {
    let mut api = with_poison().await;
    api.add_rule(&format!("pin corp.example/app:1 to {}", image(2).digest())).await;
    api.recall(image(2).digest()).await;
    api.evict_all().await;
    api.gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);
    api.gateway.restart().await;
    api.wait_days(2).await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());

    api.gateway.meta.set_outage(true);
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
    assert_eq!(api.by_digest(image(2).digest()).await.status, 403);
}

#[tokio::test]
async fn a_recalled_digest_is_no_replacement_and_comes_under_no_other_name() {
    let api = with_python().await;
    api.add_rule("replace docker.io/library/python:3.9 with dhi.io/python:3.13").await;
    api.gateway.upstreams[HARDENED].push("copy", "1", &image(2));
    api.pull_as(SHOP, "library/python:3.9").await;
    api.recall(image(2).digest()).await;
    let by_digest = format!("library/python/manifests/{}", image(2).digest());
    for path in ["library/python/manifests/3.9", "all/dhi.io/python/manifests/3.13", "all/copy/manifests/1", &by_digest]
    {
        assert_eq!(api.request_as(SHOP, path).await.status, 403, "{path}");
    }
}

#[tokio::test]
async fn a_digest_is_recalled_before_it_was_seen_and_the_recall_is_undone() {
    let api = with_one_upstream().await;
    api.pull_after_a_night_with(&image(1)).await;
    let effects = api.recall(image(2).digest()).await;
    assert_eq!([&effects["tags"], &effects["uncached"]], [&json!([]), &json!([image(2).digest()])]);
    api.gateway.upstream().push("app", "1", &image(2));
    api.wait_days(1).await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
    eventually("its platforms are recalled", async || api.by_digest(&platform(&image(2), 0)).await.status == 403).await;

    api.judge("undo", json!({ "digests": [image(2).digest()] })).await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(2).digest());
    assert_eq!(api.reader().get(DECISIONS).await.body, json!([]));
}

#[tokio::test]
async fn a_platform_of_an_earlier_image_is_spared_and_a_later_index_with_the_poison_is_refused() {
    let api = with_one_upstream().await;
    let with = |first: u64, second: u64| {
        Index::new(Form::Oci, vec![image(first).images()[0].clone(), image(second).images()[1].clone()])
    };
    let (poisoned, disguised) = (with(2, 1), with(2, 3));
    api.pull_after_a_night_with(&image(1)).await;
    api.pull_after_a_night_with(&poisoned).await;
    let effects = api.recall_without_hold(poisoned.digest()).await;
    assert_eq!(
        [&effects["also_recalled"], &effects["spared"]],
        [&json!([platform(&poisoned, 0)]), &json!([platform(&image(1), 1)])]
    );
    assert_eq!(api.by_digest(&platform(&image(1), 1)).await.status, 200);

    api.gateway.upstream().push("app", "1", &disguised);
    api.wait_days(1).await;
    eventually("the tag falls back", async || api.by_digest("1").await.digest() == image(1).digest()).await;
}

#[tokio::test]
async fn a_recalled_platform_takes_its_index_with_it() {
    let api = with_poison().await;
    let effects = api.recall(&platform(&image(2), 0)).await;
    assert_eq!((&effects["tags"][0]["digest"], &effects["spared"]), (&json!(image(1).digest()), &json!([])));
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
}

#[tokio::test]
async fn a_groups_recall_neither_reaches_another_group_nor_reveals_its_images() {
    let api = with_poison().await;
    let recall = json!({ "digests": [image(2).digest()], "reason": "a guess" });
    let guessed = api.other_maintainer().post("/api/v1/groups/2/decisions/recall", recall.clone()).await.body;
    assert_eq!(
        [&guessed["tags"], &guessed["also_recalled"], &guessed["spared"], &guessed["pulled"]["pullers"]],
        [&json!([]); 4]
    );
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(2).digest());

    let everywhere = json!({ "digests": [image(2).digest()], "reason": "a fact", "all_groups": true });
    api.other_maintainer().post("/api/v1/groups/2/decisions/recall", everywhere.clone()).await.forbidden();
    api.admin().post("/api/v1/groups/2/decisions/recall", everywhere).await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
    let undo = api.maintainer().post(&format!("{DECISIONS}/undo"), json!({ "digests": [image(2).digest()] })).await;
    undo.refused(
        "base",
        &format!("{} is recalled for all groups, which only an admin can undo, with --all-groups", image(2).digest()),
    );
}

#[tokio::test]
async fn undoing_a_release_never_lifts_a_recall() {
    let api = with_poison().await;
    let (good, poisoned) = (image(1), image(2));
    api.release(&good).await;
    api.release(&poisoned).await;
    api.recall(poisoned.digest()).await;
    let before = api.reader().get(DECISIONS).await.body;

    for recalled in [poisoned.digest().to_owned(), platform(&poisoned, 0)] {
        let undo = json!({ "digests": [good.digest(), recalled], "kind": "released" });
        let answer = api.maintainer().post(&format!("{DECISIONS}/undo"), undo).await;
        answer.refused("base", &format!("{recalled} is recalled, which already overrules any release"));
    }
    assert_eq!(api.reader().get(DECISIONS).await.body, before);

    api.judge("undo", json!({ "digests": [good.digest(), poisoned.digest()], "kind": "recalled" })).await;
    let left = api.reader().get(DECISIONS).await.body;
    assert!(left[0]["digest"] == good.digest() && left[1].is_null(), "{left}");
}

#[tokio::test]
async fn bad_input_is_refused_and_changes_nothing() {
    let api = with_poison().await;
    let recall = json!({ "digests": [image(2).digest()], "reason": "why not" });

    api.reader().post(&format!("{DECISIONS}/recall"), recall.clone()).await.forbidden();
    api.other_maintainer().post(&format!("{DECISIONS}/recall"), recall).await.not_found();

    for (action, change, field, reason) in [
        (
            "recall",
            json!({ "digests": [image(2).digest(), "sha256:12"], "reason": "a" }),
            "digests",
            "contains `sha256:12`, which is not sha256: followed by 64 hexadecimal digits",
        ),
        ("release", json!({ "images": [image(2).digest()] }), "images", "must be full image names with a digest"),
        ("undo", json!({ "digests": [] }), "digests", "must have 1 to 1000 entries"),
    ] {
        api.maintainer().post(&format!("{DECISIONS}/{action}"), change).await.refused(field, reason);
    }

    let unexplained = json!({ "digests": [image(2).digest()] });
    api.maintainer().post(&format!("{DECISIONS}/recall"), unexplained).await.malformed("reason is missing");
    assert_eq!(api.reader().get(DECISIONS).await.body, json!([]));
}

#[tokio::test]
async fn a_recall_waits_for_the_other_gateways_and_names_one_that_has_lost_contact() {
    let api = with_poison().await;
    let (second, lost) = (api.gateway.peer_named("second").await, api.gateway.peer_named("lost").await);
    let at_second = async || api.request_at(second.base(), super::helpers::DATA, "app/manifests/1").await.digest();
    assert_eq!(at_second().await, image(2).digest());
    let gateways = async || api.admin().get("/api/v1/cluster").await.body["gateways"].as_array().unwrap().len();
    eventually("all gateways know each other", async || gateways().await == 3).await;
    lost.kill_and_end_session(&api.gateway).await;

    let effects = api.recall(image(2).digest()).await;
    assert_eq!(effects["unconfirmed_gateways"], json!(["lost"]));
    assert_eq!(effects["pulled"]["pullers"][0]["who"], "token:rst_maintainer", "it has pulled at the second gateway");
    assert!(effects["pulled"]["missing"][0].as_str().unwrap().starts_with("Records of gateway lost in region"));
    assert_eq!(at_second().await, image(1).digest());
}

#[tokio::test]
async fn only_a_person_gives_back_a_platform_that_an_evicted_image_shares_with_the_poison() {
    let mut api = with_one_upstream().await;
    let poisoned = Index::new(Form::Oci, vec![image(2).images()[0].clone(), image(1).images()[1].clone()]);
    api.pull_after_a_night_with(&image(1)).await;
    api.evict_all().await;
    api.gateway.restart().await;
    api.pull_after_a_night_with(&poisoned).await;
    api.recall(poisoned.digest()).await;
    let refused = api.by_digest("1").await;
    assert_eq!(refused.status, 403, "{refused:?}");

    api.judge("undo", json!({ "digests": [platform(&image(1), 1)] })).await;
    api.recall(poisoned.digest()).await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
    assert_eq!(api.by_digest(&platform(&poisoned, 0)).await.status, 403);
}

#[tokio::test]
async fn the_platforms_of_a_recalled_index_are_recalled_only_in_its_repository() {
    let api = with_poison().await;
    api.gateway.upstream().push("other", "1", &image(2).images()[0]);
    api.recall(image(2).digest()).await;
    assert_eq!(api.by_digest(&platform(&image(2), 0)).await.status, 403);
    assert_eq!(api.request_as(SHOP, "other/manifests/1").await.status, 200);
}

#[tokio::test]
async fn a_recall_for_all_groups_does_not_reveal_the_repositories_of_one_to_another() {
    let api = with_one_upstream().await;
    let private = json!({ "stands_for": "ghcr.io" });
    assert_eq!(api.admin().patch("/api/v1/upstreams/1", private).await.status, 200);
    api.pull_after_a_night_with(&image(1)).await;
    let recall = json!({ "digests": [image(1).digest()], "reason": "a", "all_groups": true });
    assert_eq!(api.admin().post(&format!("{DECISIONS}/recall"), recall).await.status, 200);

    let digest = platform(&image(1), 0);
    let who = format!("/api/v1/pullers?image={digest}");
    assert_eq!(api.admin().get(&who).await.body["decision"]["name"], "ghcr.io/app");
    assert_eq!(api.maintainer().get(&who).await.body["decision"]["name"], "ghcr.io/app");

    let stranger = api.other_maintainer();
    for path in [who.as_str(), "/api/v1/groups/2/decisions"] {
        let answer = stranger.get(path).await;
        assert!(answer.status == 200 && !answer.body.to_string().contains("ghcr.io/app"), "{answer:?}");
    }
    assert_eq!(stranger.get(&format!("/api/v1/pullers?image={}", &digest[..19])).await.status, 400);
}

#[tokio::test]
async fn the_recall_of_an_image_id_fails_with_an_explanation_unless_it_is_forced() {
    let api = with_poison().await;
    let id = image(2).images()[0].config().digest().to_owned();
    let refused =
        api.maintainer().post(&format!("{DECISIONS}/recall"), json!({ "digests": [id], "reason": "a" })).await;
    assert!(refused.status >= 400 && refused.body.to_string().contains("an image ID or a layer"), "{refused:?}");
    api.judge("recall", json!({ "digests": [id], "reason": "a", "force": true })).await;
}

#[tokio::test]
async fn a_tag_that_a_recall_leaves_without_an_image_gets_the_corrected_one_before_its_ttl_ends() {
    let api = with_one_upstream().await;
    api.use_long_ttl().await;
    api.pull_after_a_night_with(&image(1)).await;
    api.recall_without_hold(image(1).digest()).await;
    assert_eq!(api.by_digest("1").await.status, 403);

    api.gateway.upstream().push("app", "1", &image(2));
    api.wait(roadstead_proto::limits::NOT_HERE_TTL).await;
    assert_eq!(api.by_digest("1").await.digest(), image(2).digest());
}

#[tokio::test]
async fn a_good_image_for_one_platform_is_spared_if_the_poisoned_index_includes_it() {
    let api = with_one_upstream().await;
    let good = image(1).images()[0].clone();
    api.gateway.upstream().push("app", "1", &good);
    api.by_digest("1").await;
    api.until_recorded_at(UpstreamId(1), "app:1", good.digest()).await;
    let poisoned = Index::new(Form::Oci, vec![good.clone(), image(2).images()[1].clone()]);
    api.pull_after_a_night_with(&poisoned).await;
    assert_eq!(api.recall(poisoned.digest()).await["spared"], json!([good.digest()]));
    assert_eq!(api.by_digest("1").await.digest(), good.digest());
}

/// An index that lists `entries` under the key `key`.
fn index_of(key: &str, entries: &[&Manifest]) -> Manifest {
    let describe = |entry: &&Manifest| json!({ "mediaType": entry.media_type(), "digest": entry.digest(), "size": entry.bytes().len() });
    let index = json!({ "schemaVersion": 2, key: entries.iter().map(describe).collect::<Vec<_>>() });
    Manifest::raw("application/vnd.oci.image.index.v1+json", index.to_string())
}

#[tokio::test]
async fn a_tag_does_not_move_to_an_index_that_hides_a_recalled_platform() {
    let api = with_one_upstream().await;
    api.pull_after_a_night_with(&image(1)).await;
    let poisoned = image(2);
    api.gateway.upstream().push("app", "donor", &poisoned);
    api.recall_without_hold(&platform(&poisoned, 0)).await;

    let nested = index_of("manifests", &[poisoned.manifest()]);
    for hostile in
        [index_of("Manifests", &[poisoned.images()[0].manifest()]), index_of("manifests", &[&nested]), nested.clone()]
    {
        api.gateway.upstream().push("app", "inner", &nested);
        api.gateway.upstream().push("app", "1", &hostile);
        api.wait_days(1).await;

        assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
        api.until_recorded_at(UpstreamId(1), "app:1", hostile.digest()).await;
        assert_eq!(api.by_digest(hostile.digest()).await.status, 403);
        assert_eq!(api.explained("app:1").await["digest"], image(1).digest());
    }
}

#[tokio::test]
async fn a_recall_takes_the_images_of_inner_indexes_and_spares_those_of_other_tags() {
    let api = with_one_upstream().await;
    let (innocent, cached, uncached) = (image(1), image(2), image(3));
    api.pull_after_a_night_with(&innocent).await;
    let outer = index_of("manifests", &[innocent.manifest(), cached.manifest(), uncached.manifest()]);
    for (tag, inner) in [("a", &cached), ("b", &uncached)] {
        api.gateway.upstream().push("app", tag, inner);
    }
    api.gateway.upstream().push("app", "2", &outer);
    for reference in ["2", cached.digest(), &platform(&cached, 0)] {
        assert_eq!(api.by_digest(reference).await.status, 200);
    }
    api.wait_days(1).await;

    api.recall(outer.digest()).await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), innocent.digest());
    assert_eq!(api.by_digest(&platform(&cached, 0)).await.status, 403);
    assert_eq!(api.by_digest(uncached.digest()).await.status, 403);
    eventually("the platform is recalled", async || api.by_digest(&platform(&uncached, 1)).await.status == 403).await;
}
