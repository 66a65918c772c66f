//! The endpoints for warm-ups: images that are downloaded before a client pulls them.

use std::time::Duration;

use roadstead_proto::cache::object::ObjectsQuery;
use roadstead_proto::clock::Clock as _;
use roadstead_proto::configuration::registry::{RegionId, RegistryId, WarmUp, WarmUpRun};
use roadstead_proto::metadata::command::{Command, UpdateRegistry};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaStore as _, MetaStoreExt as _};
use roadstead_synthetic::image::{Form, Image, Manifest};
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::{Effect, Fault, Kind};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;

use crate::support::api::{ApiFixture, of_group, v4};
use crate::support::gateway::{GatewayFixture, blob, eventually, manifest, pause_time};

const PATH: &str = "/api/v1/registries/1/warm_up";

fn last<'a>(lines: &'a Value, image: &str) -> &'a Value {
    lines.as_array().unwrap().iter().rfind(|line| line["image"] == image).unwrap_or_else(|| panic!("{image}: {lines}"))
}

#[tokio::test]
async fn a_warm_image_is_pulled_without_the_upstream() {
    let api = ApiFixture::open().await;
    let gateway = &api.gateway;
    let upstream = api.gateway.upstream();
    let image = Image::builder(1).layers(&[1_000_000, 300_000]).build();
    upstream.push("team/app", "1", &image);

    let lines =
        api.maintainer().post(PATH, json!({ "images": ["team/app:1", "team/none", "Team", "quay.io/a/b"] })).await;
    assert_eq!((lines.status, &lines.headers["content-type"]), (200, &"application/x-ndjson".parse().unwrap()));
    let warm = last(&lines.body, "team/app:1");
    assert_eq!(
        (&warm["is_complete"], &warm["digest"], &warm["stored_bytes"]),
        (&json!(true), &json!(image.digest()), &warm["bytes"])
    );
    for (image, part) in [
        ("team/none", "no upstream"),
        ("Team", "not a valid image reference"),
        ("quay.io/a/b", "roadstead upstream create quay.io"),
    ] {
        let line = last(&lines.body, image);
        assert!(line["error"].as_str().unwrap().contains(part) && line["is_complete"] == false, "{line}");
    }

    let before = upstream.counters().total();
    assert_eq!(gateway.get(&manifest("team/app", "1")).await.digest(), image.digest());
    for layer in image.blobs() {
        let pulled = gateway.get(&blob("team/app", layer.digest())).await;
        assert_eq!((pulled.digest().as_str(), pulled.header("cache-status")), (layer.digest(), "roadstead; hit"));
    }
    assert_eq!(upstream.counters().total(), before);
}

/// The last line of a warm-up of one image.
async fn warm_up(api: &ApiFixture, image: &str) -> Value {
    last(&api.maintainer().post(PATH, json!({ "images": [image] })).await.body, image).clone()
}

/// An index whose entries state no platform.
fn index_without_platforms(entry: &Manifest) -> Manifest {
    let media_type = "application/vnd.oci.image.index.v1+json";
    let entry = json!({ "mediaType": entry.media_type(), "digest": entry.digest(), "size": entry.bytes().len() });
    Manifest::raw(media_type, json!({ "schemaVersion": 2, "mediaType": media_type, "manifests": [entry] }).to_string())
}

#[tokio::test]
async fn a_warm_up_checks_a_fresh_tag_and_one_that_was_just_missing() {
    let api = ApiFixture::open().await;
    let gateway = &api.gateway;
    assert_eq!(gateway.get(&manifest("team/app", "1")).await.status, 404);
    for seed in [1, 2] {
        let image = Image::builder(seed).layers(&[300_000]).build();
        gateway.upstream().push("team/app", "1", &image);
        assert_eq!(warm_up(&api, "team/app:1").await["digest"], image.digest());
        assert_eq!(gateway.upstream().counters().blob_gets(image.layers()[0].digest()), 1);
        assert_eq!(gateway.get(&manifest("team/app", "1")).await.digest(), image.digest());
    }
}

#[tokio::test]
async fn a_tag_that_its_upstream_does_not_confirm_is_not_reported_as_warm() {
    let api = ApiFixture::open().await;
    let image = Image::builder(1).layers(&[300_000]).build();
    api.gateway.upstream().push("team/app", "1", &image);
    api.gateway.get(&manifest("team/app", "1")).await;
    api.gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE").on(Kind::ManifestHead)]);
    let line = warm_up(&api, "team/app:1").await;
    assert!(line["error"].as_str().unwrap().contains("has not confirmed the tag"), "{line}");
    assert_eq!(api.gateway.upstream().counters().blob_gets(image.layers()[0].digest()), 1, "clients get this image");
}

#[tokio::test]
async fn indexes_without_platforms_and_nested_ones_are_followed() {
    let api = ApiFixture::open().await;
    let upstream = api.gateway.upstream();
    let [plain, nested, other] = [(1, "amd64"), (2, "amd64"), (3, "arm64")]
        .map(|(seed, architecture)| Image::builder(seed).platform("linux", architecture).layers(&[1000]).build());
    let inner = Index::new(Form::Oci, vec![nested.clone(), other.clone()]);
    upstream.push("team/app", "image", &plain);
    upstream.push("team/app", "inner", &inner);
    upstream.push("team/app", "plain", &index_without_platforms(plain.manifest()));
    upstream.push("team/app", "nested", &index_without_platforms(inner.manifest()));
    for tag in ["plain", "nested"] {
        assert_eq!(warm_up(&api, &format!("team/app:{tag}")).await["is_complete"], true, "{tag}");
    }
    let downloads = [plain, nested, other].map(|image| upstream.counters().blob_gets(image.layers()[0].digest()));
    assert_eq!(downloads, [1, 1, 0]);
}

#[tokio::test]
async fn a_manifest_without_known_content_is_not_reported_as_warm() {
    let api = ApiFixture::open().await;
    let empty = Manifest::raw("application/vnd.oci.image.index.v1+json", r#"{"schemaVersion":2,"manifests":[]}"#);
    api.gateway.upstream().push("team/app", "1", &empty);
    let line = warm_up(&api, "team/app:1").await;
    assert!(line["error"].as_str().unwrap().contains("does not list layers or other manifests"), "{line}");
}

#[tokio::test]
async fn a_scheduled_warm_up_counts_what_fails_and_goes_on() {
    pause_time();
    let api = ApiFixture::open().await;
    let [old, new] = [1, 2].map(|seed| Image::builder(seed).layers(&[1000]).build());
    api.gateway.upstream().push("team/app", "1", &old);
    api.gateway.get(&manifest("team/app", "1")).await;
    api.gateway.upstream().push("team/app", "1", &new);
    api.maintainer().put(PATH, json!({ "images": ["team/gone:1", "team/app:1"] })).await;
    let counted = async |outcome| api.gateway.counted("roadstead_scheduled_warm_ups_total", outcome).await;
    eventually("the warm-up has ended", async || counted("outcome=\"stored\"").await).await;
    assert!(counted("outcome=\"failed\"").await);
    assert_eq!(api.gateway.get(&manifest("team/app", "1")).await.digest(), new.digest());
}

#[tokio::test]
async fn a_warm_up_ends_when_the_token_of_its_caller_is_revoked() {
    let api = ApiFixture::open().await;
    let upstream = api.gateway.upstream();
    upstream.push("team/app", "1", &Image::builder(1).layers(&[300_000]).build());
    upstream.set_faults([Fault::new(Effect::Hold).on(Kind::BlobGet)]);
    let revoke = async {
        eventually("the download has begun", async || upstream.counters().of(Kind::BlobGet) > 0).await;
        let configuration = api.gateway.configuration().await;
        let token = configuration.tokens.iter().find(|token| token.name == "rst_maintainer").unwrap();
        api.gateway.meta.propose(Command::RevokeToken(token.id)).await.unwrap();
    };
    let (lines, ()) = tokio::join!(api.maintainer().post(PATH, json!({ "images": ["team/app:1"] })), revoke);
    let mut results = lines.body.as_array().into_iter().flatten();
    assert!(results.all(|line| line["is_complete"] == false && line["error"].is_null()), "{lines:?}");
}

#[tokio::test]
async fn an_image_that_is_kept_warm_is_in_use() {
    let mut api = ApiFixture::open().await;
    api.gateway.upstream().push("team/app", "1", &Image::builder(1).layers(&[300_000]).build());
    let warm_up = async |api: &ApiFixture| {
        let lines = api.maintainer().post(PATH, json!({ "images": ["team/app:1"] })).await;
        assert_eq!(last(&lines.body, "team/app:1")["is_complete"], true);
    };

    warm_up(&api).await;
    api.gateway.clock.advance(Duration::from_secs(2 * 3600));
    // Its last answer from the metadata is two hours old, too.
    eventually("the gateway accepts tokens again", async || api.reader().get(PATH).await.status == 200).await;
    warm_up(&api).await;

    // Sends the recorded uses.
    api.gateway.stop().await;
    let query = ObjectsQuery::all(RegionId::default_region());
    let objects = api.gateway.meta.query(&query, Consistency::Local).await.unwrap().objects;
    let now = api.gateway.clock.now();
    let ages: Vec<Duration> = objects.iter().map(|object| now.since(object.stored.last_used)).collect();
    assert!(ages.len() == 3 && ages.iter().all(|age| *age < Duration::from_secs(60)), "{ages:?}");
}

#[tokio::test]
async fn images_that_do_not_fit_into_the_budget_are_not_reported_as_warm() {
    pause_time();
    let api = ApiFixture::over(GatewayFixture::with_budget(4_000_000).await).await;
    for seed in 0..12 {
        let image = Image::builder(seed).layers(&[600_000]).build();
        api.gateway.upstream().push(&format!("team/app{seed}"), "1", &image);
    }
    let images: Vec<String> = (0..12).map(|number| format!("team/app{number}:1")).collect();
    let lines = api.maintainer().post(PATH, json!({ "images": images })).await;
    let first = last(&lines.body, "team/app0:1");
    assert!(first["error"].as_str().unwrap().contains("exceed the storage budget"), "{first}");
    assert_eq!(last(&lines.body, "team/app11:1")["is_complete"], true);
}

#[tokio::test]
async fn only_the_requested_platforms_are_downloaded() {
    let api = ApiFixture::open().await;
    let of = |seed, architecture| Image::builder(seed).platform("linux", architecture).layers(&[500_000]).build();
    let amd = of(1, "amd64");
    let arm = of(2, "arm64");
    api.gateway.upstream().push("team/app", "1", &Index::new(Form::Oci, vec![amd.clone(), arm.clone()]));
    let gets = |image: &Image| api.gateway.upstream().counters().blob_gets(image.layers()[0].digest());
    let image = json!(["team/app:1"]);
    api.maintainer().post(PATH, json!({ "images": image })).await;
    assert_eq!((gets(&amd), gets(&arm)), (1, 0));
    let lines =
        api.maintainer().post(PATH, json!({ "images": image, "platforms": ["linux/s390x", "linux/arm64"] })).await;
    assert_eq!((gets(&amd), gets(&arm)), (1, 1), "a missing platform does not stop the others");
    assert_eq!(last(&lines.body, "team/app:1")["error"], "the image has no manifest for linux/s390x");
}

#[tokio::test]
async fn a_request_for_too_much_is_refused() {
    let api = ApiFixture::open().await;
    let texts = |text: &str, count: usize| vec![text.to_owned(); count];
    for (field, reason, body) in [
        ("images", "must have at most 1000 entries", json!({ "images": texts("a", 1001) })),
        ("images", "must have at most 512 characters", json!({ "images": texts(&"a".repeat(513), 1) })),
        (
            "platforms",
            "must have at most 20 entries",
            json!({ "images": ["a"], "platforms": texts("linux/amd64", 21) }),
        ),
    ] {
        api.maintainer().post(PATH, body.clone()).await.refused(field, reason);
        api.maintainer().put(PATH, body).await.refused(field, reason);
    }
    let rarely = json!({ "images": ["a"], "every_hours": 721 });
    api.maintainer().put(PATH, rarely).await.refused("every_hours", "must be 1 to 720");
}

#[tokio::test]
async fn a_scheduled_image_is_downloaded_without_a_request() {
    pause_time();
    let api = ApiFixture::open().await;
    let image = Image::builder(1).layers(&[300_000]).build();
    api.gateway.upstream().push("team/app", "1", &image);
    assert_eq!(api.reader().get(PATH).await.body["images"], json!([]));

    let scheduled = json!({ "images": ["team/app:1"], "platforms": ["linux/amd64"], "every_hours": 24 });
    let put = api.maintainer().put(PATH, json!({ "images": ["podman pull --creds me:secret team/app:1"] })).await;
    assert_eq!((put.status, &put.body), (200, &scheduled));
    assert_eq!(api.reader().get(PATH).await.body, scheduled);

    api.maintainer()
        .put(PATH, json!({ "images": ["A"] }))
        .await
        .refused("images", "\"A\" is not a valid image reference");
    let unknown = json!({ "images": ["a"], "platforms": ["amd64"] });
    let reason = "\"amd64\" is not a valid platform: write linux/amd64 or linux/arm/v7";
    api.maintainer().put(PATH, unknown).await.refused("platforms", reason);

    let layer = image.layers()[0].digest();
    eventually("the layer is downloaded", async || api.gateway.upstream().counters().of(Kind::BlobGet) >= 2).await;
    assert_eq!(api.gateway.upstream().counters().blob_gets(layer), 1);

    assert_eq!(api.maintainer().delete(PATH).await.status, 204);
    assert_eq!(api.reader().get(PATH).await.body["images"], json!([]));
}

#[tokio::test]
async fn the_failures_of_a_scheduled_run_are_shown_until_the_list_changes() {
    pause_time();
    let api = ApiFixture::open().await;
    let images: Vec<_> = (0..12).map(|tag| format!("team/none:{tag}")).collect();
    let save = async |images: &[String]| api.maintainer().put(PATH, json!({ "images": images })).await.body;
    save(&images).await;
    eventually("the run ends", async || api.reader().get(PATH).await.body["last_run"]["failed"] == 12).await;
    let failures = save(&images).await["last_run"]["failures"].clone();
    assert_eq!((failures.as_array().unwrap().len(), &failures[0]["image"]), (10, &json!("team/none:0")));
    assert_eq!(save(&images[..1]).await["last_run"], Value::Null);

    let platforms = vec!["linux/amd64".to_owned()];
    let late_result =
        WarmUp { pulled_days: None, images, platforms, every_hours: 24, last_run: Some(WarmUpRun::default()) };
    let update = UpdateRegistry { warm_up: Some(Some(late_result)), ..UpdateRegistry::of(RegistryId(1)) };
    api.gateway.meta.propose(Command::UpdateRegistry(update)).await.unwrap();
    assert_eq!(api.reader().get(PATH).await.body["images"], json!(["team/none:0"]));
}

#[tokio::test]
async fn a_failed_warm_up_tells_only_admins_about_the_network() {
    let api = ApiFixture::open().await;
    // An internal service that is no registry.
    let service = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let open = format!("http://{}", service.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut connection, _)) = service.accept().await {
            let _ = connection.write_all(b"SSH-2.0-internal\r\n").await;
        }
    });

    let errors = async |name: &str, url: &str| {
        let maintainer = api.maintainer();
        let registry = maintainer.post(&of_group("1", "registries"), json!({ "name": name })).await.id();
        let upstream = json!({ "name": "inner", "url": url });
        assert_eq!(maintainer.post(&v4(&format!("registries/{registry}/upstreams")), upstream).await.status, 201);
        let path = format!("/api/v1/registries/{registry}/warm_up");
        let images = json!({ "images": ["a/b:1"] });
        let error = |lines: &Value| last(lines, "a/b:1")["error"].as_str().unwrap().to_owned();
        let shown = error(&maintainer.post(&path, images.clone()).await.body);
        (shown, error(&api.admin().post(&path, images).await.body))
    };

    let (closed, cause) = errors("closed", "http://127.0.0.1:1").await;
    assert_eq!(closed, errors("open", &open).await.0);
    assert!(closed.starts_with("upstream inner: did not respond; an admin can see"), "{closed}");
    assert!(cause.contains("connection failed"), "{cause}");
}
