//! The endpoints that report the space that stored images take, what can be deleted, and what is damaged.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use reqwest::Method;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_storage::testing::faulty::{FaultKind, FaultyStore, Op, When};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Fault, Kind};
use serde_json::{Value, json};

use crate::support::api::{ApiFixture, v4};
use crate::support::gateway::{GatewayFixture, StoreKind, blob, eventually, manifest};

#[tokio::test]
async fn each_layer_counts_once_and_shared_ones_are_shown() {
    let api = ApiFixture::open().await;
    let base = Image::builder(1).layers(&[1_000_000]).build();
    let app = Image::builder(2).base(&base).layers(&[300_000]).build();
    for (repository, image) in [("base", &base), ("app", &app)] {
        api.gateway.upstream().push(repository, "1", image);
        pull(&api.gateway, repository, image).await;
    }
    let images = async || api.admin().get("/api/v1/storage?group_by=image").await.body;
    eventually("all layers are recorded", async || {
        layers(&images().await) == [(1_300_000, 1_000_000), (1_000_000, 1_000_000)]
    })
    .await;
    let upstreams = api.admin().get("/api/v1/storage").await.body;
    assert_eq!(layers(&upstreams), [(1_300_000, 0)], "the upstream has the base layer once");
    assert!(upstreams["used_bytes"].as_u64().unwrap() > 1_300_000);
    let reader = api.reader().get("/api/v1/storage?group_by=group").await;
    assert_eq!((reader.status, &reader.body["used_bytes"]), (200, &json!(null)), "the totals are for admins");
}

#[tokio::test]
async fn the_last_use_by_another_group_stays_unknown() {
    let api = ApiFixture::open().await;
    let image = Image::builder(1).layers(&[300_000]).build();
    api.gateway.upstream().push("app", "1", &image);
    pull(&api.gateway, "app", &image).await;
    let used = async |token| api.client(Some(token)).get("/api/v1/storage").await.body["uses"][0].clone();
    eventually("the image is recorded", async || used("rst_reader").await["objects"] == json!(2)).await;
    let before = used("rst_reader").await;

    let same = json!({ "name": "same", "url": api.gateway.upstream().url() });
    assert_eq!(api.other_maintainer().post(&v4("registries/2/upstreams"), same).await.status, 201);
    api.gateway.clock.advance(Duration::from_secs(2 * 24 * 3600));
    eventually("tokens are accepted", async || api.admin().get("/api/v1/whoami").await.status == 200).await;
    for path in [manifest("app", "1"), blob("app", image.layers()[0].digest())] {
        let url = api.gateway.url(&path).replace("container/1/", "container/2/");
        let headers = [("authorization", "Bearer rst_other_reader")];
        assert_eq!(api.gateway.request_url(Method::GET, &url, &headers).await.status, 200);
    }
    let is_recorded = async || used("rst_other_reader").await["objects"] == json!(2);
    eventually("the other group's use is recorded", is_recorded).await;
    assert_ne!(used("rst_other_reader").await["last_used_at"], before["last_used_at"]);
    assert_eq!(used("rst_reader").await, before);
}

#[tokio::test]
async fn a_scrub_repairs_missing_truncated_and_damaged_objects() {
    let api = ApiFixture::open().await;
    let images: Vec<Image> = (1..4).map(|seed| Image::builder(seed).layers(&[300_000, 20_000]).build()).collect();
    for (number, image) in images.iter().enumerate() {
        api.gateway.upstream().push(&format!("app{number}"), "1", image);
        pull(&api.gateway, &format!("app{number}"), image).await;
    }
    let folder = api.gateway.folder.path().join("blobs/sha256");
    let objects = || -> Vec<PathBuf> {
        let files = std::fs::read_dir(&folder).into_iter().flatten().map(|file| file.unwrap().path());
        files.filter(|path| path.extension().is_none_or(|extension| extension != "sums")).collect()
    };
    let stored = async || api.admin().get("/api/v1/storage").await.body["uses"][0]["objects"] == json!(9);
    eventually("all objects are recorded", stored).await;

    for (number, path) in objects().iter().enumerate() {
        let bytes = std::fs::read(path).unwrap();
        match number % 3 {
            0 => std::fs::remove_file(path).unwrap(),
            1 => std::fs::write(path, &bytes[..bytes.len() / 2]).unwrap(),
            _ => std::fs::write(path, vec![b'x'; bytes.len()]).unwrap(),
        }
    }

    let scrub = async || {
        let reply = api.admin().post("/api/v1/storage/scrub", json!({})).await;
        reply.body.as_array().unwrap().last().unwrap().clone()
    };
    let first = scrub().await;
    assert_eq!(
        (&first["damaged_objects"], &first["repaired_objects"], &first["is_complete"]),
        (&json!(9), &json!(9), &json!(true))
    );

    eventually("the repaired objects are recorded", stored).await;
    let second = scrub().await;
    assert_eq!((&second["verified_objects"], &second["damaged_objects"]), (&json!(9), &json!(0)));
}

#[tokio::test]
async fn what_a_scrub_cannot_repair_is_repaired_by_the_next_one() {
    let api = ApiFixture::open().await;
    let image = Image::builder(1).layers(&[300_000]).build();
    api.gateway.upstream().push("app", "1", &image);
    pull(&api.gateway, "app", &image).await;
    let stored = async || api.admin().get("/api/v1/storage").await.body["uses"][0]["objects"] == json!(2);
    eventually("the image is recorded", stored).await;

    std::fs::remove_file(object(&api.gateway, image.layers()[0].digest())).unwrap();
    let scrub = async || {
        let reply = api.admin().post("/api/v1/storage/scrub", json!({})).await;
        let last = reply.body.as_array().unwrap().last().unwrap().clone();
        ["damaged_objects", "repaired_objects"].map(|field| last[field].as_u64().unwrap())
    };

    api.gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);
    assert_eq!(scrub().await, [1, 0]);

    api.gateway.upstream().set_faults([]);
    // The upstream no longer counts as failing.
    api.gateway.clock.advance(Duration::from_secs(60));
    assert_eq!(scrub().await, [1, 1]);
    assert_eq!(scrub().await, [0, 0]);
}

#[tokio::test]
async fn a_scrub_repairs_a_manifest_that_is_still_in_memory() {
    let api = ApiFixture::open().await;
    let [image, other] = [1, 2].map(|seed| Image::builder(seed).layers(&[20_000]).build());
    for (repository, image) in [("app", &image), ("other", &other)] {
        api.gateway.upstream().push(repository, "1", image);
        pull(&api.gateway, repository, image).await;
    }
    let stored = async || api.admin().get("/api/v1/storage").await.body["uses"][0]["objects"] == json!(4);
    eventually("both images are recorded", stored).await;

    let requests = || api.gateway.upstream().counters().of(Kind::ManifestGet);
    let before = requests();
    let purged = EntryRef {
        upstream: UpstreamId(1),
        repository: "other".parse().unwrap(),
        reference: Reference::Digest(other.digest().parse().unwrap()),
    };
    api.gateway.meta.propose(Command::PurgeEntry(purged)).await.unwrap();
    eventually("the gateway has received the purge", async || {
        api.gateway.get(&manifest("other", "1")).await;
        requests() > before
    })
    .await;

    std::fs::write(object(&api.gateway, image.digest()), "damaged").unwrap();
    let before = requests();
    let reply = api.admin().post("/api/v1/storage/scrub", json!({})).await;
    assert_eq!(reply.body.as_array().unwrap().last().unwrap()["repaired_objects"], json!(1));
    assert_eq!(requests(), before + 1);
}

#[tokio::test]
async fn a_scrub_repairs_all_objects_of_a_store_that_is_nearly_full() {
    let api = ApiFixture::over(GatewayFixture::with_budget(4_000_000).await).await;
    let images: Vec<Image> = (1..10).map(|seed| Image::builder(seed).layers(&[390_000]).build()).collect();
    for (number, image) in images.iter().enumerate() {
        api.gateway.upstream().push(&format!("app{number}"), "1", image);
        pull(&api.gateway, &format!("app{number}"), image).await;
    }
    let stored = async || api.admin().get("/api/v1/storage").await.body["uses"][0]["objects"] == json!(18);
    eventually("all objects are recorded", stored).await;
    for image in &images {
        std::fs::remove_file(object(&api.gateway, image.layers()[0].digest())).unwrap();
    }
    let reply = api.admin().post("/api/v1/storage/scrub", json!({})).await;
    let last = reply.body.as_array().unwrap().last().unwrap().clone();
    assert!(last["damaged_objects"].as_u64().unwrap() >= 8, "{last}");
    assert_eq!(last["repaired_objects"], last["damaged_objects"]);
}

#[tokio::test]
async fn nothing_is_deleted_from_the_bucket_of_another_cluster() {
    let bucket = FaultyStore::in_memory_bucket();
    bucket.cluster_objects().set_owner("cluster 1").await.unwrap();
    let gateway = GatewayFixture::start().await.with_store(StoreKind::Bucket(Arc::clone(&bucket))).await;
    let api = ApiFixture::over(gateway).await;
    let collect = async |fields| {
        let reply = api.admin().post("/api/v1/storage/gc", fields).await;
        reply.body.as_array().unwrap().last().unwrap().clone()
    };
    let refused = collect(json!({})).await;
    assert!(refused["error"].as_str().unwrap().contains("belongs to cluster 1, and this is cluster "), "{refused}");
    assert_eq!(collect(json!({"dry_run": true})).await["is_complete"], json!(true));
}

#[tokio::test]
async fn a_scrub_without_object_store_is_an_error() {
    let bucket = FaultyStore::in_memory_bucket();
    let api =
        ApiFixture::over(GatewayFixture::start().await.with_store(StoreKind::Bucket(Arc::clone(&bucket))).await).await;
    let image = Image::builder(1).layers(&[300_000]).build();
    api.gateway.upstream().push("app", "1", &image);
    pull(&api.gateway, "app", &image).await;
    let stored = async || api.admin().get("/api/v1/storage").await.body["uses"][0]["objects"] == json!(2);
    eventually("the image is recorded", stored).await;
    bucket.fail(Op::Get, When::Always, FaultKind::Unavailable);
    let reply = api.admin().post("/api/v1/storage/scrub", json!({})).await;
    let last = reply.body.as_array().unwrap().last().unwrap().clone();
    assert_eq!((&last["verified_objects"], &last["is_complete"]), (&json!(0), &json!(false)));
    assert!(last["error"].as_str().unwrap().contains("not all objects could be read"), "{last}");
}

async fn pull(gateway: &GatewayFixture, repository: &str, image: &Image) {
    assert_eq!(gateway.get(&manifest(repository, "1")).await.status, 200);
    for layer in image.layers() {
        assert_eq!(gateway.get(&blob(repository, layer.digest())).await.status, 200);
    }
}

/// The file of a stored object.
fn object(gateway: &GatewayFixture, digest: &str) -> PathBuf {
    let files = std::fs::read_dir(gateway.folder.path().join("blobs/sha256")).unwrap();
    let mut files = files.map(|file| file.unwrap().path());
    files.find(|path| path.to_str().unwrap().contains(&digest["sha256:".len()..])).unwrap()
}

/// Size and shared size of each use, without the manifests, which take some hundred bytes.
fn layers(storage: &Value) -> Vec<(u64, u64)> {
    let rounded = |value: &Value| value.as_u64().unwrap() / 10_000 * 10_000;
    let uses = storage["uses"].as_array().unwrap();
    uses.iter().map(|usage| (rounded(&usage["bytes"]), rounded(&usage["shared_bytes"]))).collect()
}

#[tokio::test]
async fn one_word_protects_an_official_image_at_a_mirror_of_docker_hub() {
    let mut gateway = GatewayFixture::with_budget(4_000_000).await;
    gateway.storage.protected_images = vec!["group default nginx:1".parse().unwrap()];
    gateway.restart().await;
    let api = ApiFixture::over(gateway).await;
    api.admin().patch("/api/v1/upstreams/1", json!({ "stands_for": "docker.io" })).await;
    let explained =
        async |name: &str| api.admin().get(&format!("/api/v1/explain?registry_id=1&image={name}:1")).await.body;
    let others = (1..13).map(|number| format!("team/app{number}"));
    for (seed, name) in (1..).zip(["library/nginx".to_owned()].into_iter().chain(others)) {
        let image = Image::builder(seed).layers(&[300_000]).build();
        api.gateway.upstream().push(&name, "1", &image);
        pull(&api.gateway, &name, &image).await;
        eventually("the image is recorded", async || explained(&name).await["stored"] == true).await;
        api.gateway.clock.advance(Duration::from_secs(1));
    }
    eventually("the second oldest image is evicted", async || explained("team/app1").await["stored"] == false).await;
    assert_eq!(explained("library/nginx").await["stored"], true);
}

#[tokio::test]
async fn a_dry_run_shows_what_a_garbage_collection_deletes() {
    let api = ApiFixture::open().await;
    let folder = api.gateway.folder.path().join("blobs/sha256");
    std::fs::create_dir_all(&folder).unwrap();
    let unknown = folder.join(format!("{}.7", "ab".repeat(32)));
    std::fs::write(&unknown, "nothing refers to it").unwrap();
    std::fs::File::options().write(true).open(&unknown).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    let collected_bytes = async |dry_run| {
        let reply = api.admin().post("/api/v1/storage/gc", json!({ "dry_run": dry_run })).await;
        reply.body.as_array().unwrap().last().unwrap()["unknown_bytes"].clone()
    };
    assert_eq!(collected_bytes(true).await, 20);
    assert_eq!(api.admin().get("/api/v1/storage").await.body["reclaimable_bytes"], 0);
    assert!(unknown.exists(), "a dry run deletes nothing");
    assert_eq!(collected_bytes(false).await, 20);
    eventually("the object is deleted", async || !unknown.exists()).await;
}
