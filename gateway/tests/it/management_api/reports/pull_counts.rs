//! Every report counts a pull once, whichever requests the client makes for it.

use reqwest::Method;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::index::Index;
use serde_json::{Value, json};

use crate::support::api::ApiFixture;
use crate::support::gateway::{blob, eventually, manifest};

/// Repository `a` has an index of two platforms as `multi`, and one image as `single`.
async fn with_images() -> (ApiFixture, Index, Image) {
    let api = ApiFixture::open().await;
    let index = Index::of_platforms(1, &[("linux", "amd64"), ("linux", "arm64")], &[10]);
    let image = Image::builder(9).layers(&[10]).build();
    api.gateway.upstream().push("a", "multi", &index);
    api.gateway.upstream().push("a", "single", &image);
    (api, index, image)
}

impl ApiFixture {
    async fn request_manifests(&self, requests: &[(Method, &str)]) {
        for (method, reference) in requests {
            self.gateway.request(method.clone(), &manifest("a", reference), &[]).await;
        }
    }

    /// Returns the counts once all earlier requests are in them. Requests are counted in order, and a rule refuses this last one.
    async fn counts_after_all_requests(&self) -> Value {
        let rules = json!({ "filters": [{ "effect": "deny", "image": "last" }] });
        assert_eq!(self.admin().patch("/api/v1/upstreams/1", rules).await.status, 200);
        assert_eq!(self.gateway.get(&manifest("last", "x")).await.status, 403);
        let counts = async || self.admin().get("/api/v1/traffic?step=total").await.body["periods"][0].take();
        eventually("the last request is counted", async || counts().await["refused_pulls"] == 1).await;
        counts().await
    }

    /// The pulls of each tag, after checking that all stored reports agree on their sum.
    async fn pulls_by_tag(&self, total: u64) -> Value {
        for (path, field) in [
            ("traffic?step=total", "/periods/0/pulls"),
            ("traffic/savings", "/total/pulls"),
            ("usage?group_by=day", "/0/pulls"),
            ("adoption", "/total/pulls"),
            ("upstreams/1/filters/trial?rule=deny+a", "/pulls"),
        ] {
            let report = self.admin().get(&format!("/api/v1/{path}")).await.body;
            assert_eq!(report.pointer(field), Some(&json!(total)), "{path}: {report}");
        }
        let rows = self.admin().get("/api/v1/usage?group_by=image").await.body;
        let pulled = rows.as_array().unwrap().iter().filter(|row| row["pulls"] != 0);
        pulled.map(|row| (row["tag"].as_str().unwrap_or("by digest"), row["pulls"].clone())).collect()
    }
}

#[tokio::test]
async fn a_pull_counts_once_however_a_client_reaches_the_image() {
    let (api, index, image) = with_images().await;
    let platform = index.images()[0].digest();

    for requests in [
        &[(Method::HEAD, "multi"), (Method::GET, index.digest()), (Method::GET, platform)][..],
        &[(Method::GET, "multi"), (Method::GET, platform)],
        &[(Method::HEAD, "multi"), (Method::GET, "multi"), (Method::HEAD, platform), (Method::GET, platform)],
        &[(Method::HEAD, "single"), (Method::GET, image.digest())],
        &[(Method::HEAD, "single"), (Method::GET, "single")],
        &[(Method::GET, index.digest()), (Method::GET, platform)],
        &[(Method::GET, image.digest())],
    ] {
        api.request_manifests(requests).await;
        // A request is a hit only once the earlier download is recorded.
        api.gateway.all_recorded().await;
    }

    let counts = api.counts_after_all_requests().await;
    assert_eq!(counts["hits"], 5, "the first pull of each tag waited");
    assert_eq!(api.pulls_by_tag(7).await, json!({ "multi": 3, "single": 2, "by digest": 2 }));
    let metrics = api.gateway.metrics().await;
    assert!(metrics.lines().any(|line| line.starts_with("roadstead_registry_pulls_total") && line.ends_with(" 7")));
}

#[tokio::test]
async fn a_pull_counts_once_and_for_its_tag_if_two_gateways_answer_its_requests() {
    let (api, index, _) = with_images().await;
    let second = api.gateway.second_gateway().await;
    for _ in 0..2 {
        api.request_manifests(&[(Method::HEAD, "multi"), (Method::GET, index.digest())]).await;
        assert_eq!(api.gateway.get_url(&second.url(&manifest("a", index.images()[0].digest()))).await.status, 200);
    }
    second.stop().await;
    api.counts_after_all_requests().await;
    assert_eq!(api.pulls_by_tag(2).await, json!({ "multi": 2 }));
}

#[tokio::test]
async fn signatures_and_warm_ups_are_no_pulls_and_a_missing_signature_is_no_failure() {
    let (api, _, image) = with_images().await;
    let cosign = |end| format!("{}.{end}", image.digest().replace(':', "-"));
    let referrer = Image::artifact(2, "application/vnd.example.sbom", image.manifest(), 10);
    api.gateway.upstream().push("a", &cosign("sig"), &Image::builder(3).layers(&[10]).build());
    api.gateway.upstream().push("a", "sbom", &referrer);
    api.maintainer().post("/api/v1/registries/1/warm_up", json!({ "images": ["a:multi"] })).await;
    let references = ["single", &cosign("sig"), &cosign("att"), referrer.digest()];
    api.request_manifests(&references.map(|reference| (Method::GET, reference))).await;
    assert_eq!(api.counts_after_all_requests().await["failed_pulls"], 0);
    assert_eq!(api.pulls_by_tag(1).await, json!({ "single": 1 }));
}

#[tokio::test]
async fn a_pull_that_falls_back_to_the_origin_is_one_failure_or_one_refusal() {
    let (api, index, _) = with_images().await;
    let rules = json!({ "filters": [{ "effect": "deny", "image": "denied" }] });
    assert_eq!(api.admin().patch("/api/v1/upstreams/1", rules).await.status, 200);
    let platform = &index.images()[0];

    // A client can fall back only if it uses Roadstead as a mirror.
    let ask_mirror = async |method, path: String| {
        let url = format!("{}/virtual_registries/container/1/v2/{path}", api.gateway.base());
        assert!(api.gateway.request_url(method, &url, &[]).await.status.is_client_error());
    };
    for repository in ["private", "denied", "private", "denied"] {
        ask_mirror(Method::HEAD, manifest(repository, "x")).await;
        for digest in [index.digest(), platform.digest()] {
            ask_mirror(Method::GET, manifest(repository, digest)).await;
        }
        for part in platform.blobs() {
            ask_mirror(Method::GET, blob(repository, part.digest())).await;
        }
    }
    api.request_manifests(&[(Method::GET, "single")]).await;

    let counts = async || api.admin().get("/api/v1/traffic?step=total").await.body["periods"][0].take();
    eventually("the last request is counted", async || counts().await["pulls"] == 1).await;
    let counts = counts().await;
    assert_eq!((&counts["failed_pulls"], &counts["refused_pulls"]), (&json!(2), &json!(2)));
}

#[tokio::test]
async fn a_failed_head_and_the_get_that_repeats_it_are_one_failure() {
    let (api, ..) = with_images().await;
    api.request_manifests(&[(Method::HEAD, "absent"), (Method::GET, "absent"), (Method::GET, "absent")]).await;
    assert_eq!(api.counts_after_all_requests().await["failed_pulls"], 2);
}

#[tokio::test]
async fn all_reports_count_a_runner_that_only_revalidates_like_one_that_downloads() {
    let (api, index, image) = with_images().await;
    let platform = index.images()[0].digest();
    for requests in [
        // containerd downloads a pinned image, and then finds that it has it.
        &[(Method::HEAD, image.digest()), (Method::GET, image.digest())][..],
        &[(Method::HEAD, image.digest())],
        // Docker and podman do the same with a tag.
        &[(Method::HEAD, "multi"), (Method::GET, index.digest()), (Method::GET, platform)],
        &[(Method::GET, "multi"), (Method::GET, platform)],
        &[(Method::GET, "multi")],
        &[(Method::HEAD, "multi")],
        &[(Method::HEAD, "multi")],
        &[(Method::HEAD, "single")],
    ] {
        api.request_manifests(requests).await;
    }
    api.counts_after_all_requests().await;
    assert_eq!(api.pulls_by_tag(8).await, json!({ "multi": 5, "single": 1, "by digest": 2 }));

    let metrics = api.gateway.metrics().await;
    assert!(metrics.lines().any(|line| line.starts_with("roadstead_registry_pulls_total") && line.ends_with(" 8")));
    eventually("the list of clients agrees", async || {
        let answer = api.maintainer().get("/api/v1/pullers").await.body;
        answer["pullers"].as_array().unwrap().iter().filter_map(|puller| puller["pulls"].as_u64()).sum::<u64>() == 8
    })
    .await;
}

#[tokio::test]
async fn an_image_that_is_not_downloaded_again_is_a_hit_whether_its_tag_is_revalidated_or_stale() {
    let (api, ..) = with_images().await;
    let pull_a_day_later = async || {
        api.gateway.all_recorded().await;
        api.gateway.clock.advance(std::time::Duration::from_hours(24));
        api.gateway.get(&manifest("a", "single")).await
    };

    api.gateway.get(&manifest("a", "single")).await;
    assert!(pull_a_day_later().await.header("cache-status").ends_with("revalidated"));
    api.gateway.upstream().stop().await;
    assert!(pull_a_day_later().await.header("cache-status").ends_with("connection"));

    eventually("three pulls are counted", async || api.gateway.counted("roadstead_registry_pulls_total", "} 3").await)
        .await;
    assert!(api.gateway.counted("roadstead_registry_hits_total", "} 2").await);
}
