//! Upstreams that lead back to the same cluster, directly or over another one.

use roadstead_base::config::AnonymousPull;
use roadstead_base::telemetry::Telemetry;
use roadstead_proto::configuration::registry::{GroupRef, RegistryId, UpstreamId};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Command, CreateRegistry};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Fault, Kind};

use crate::support::gateway::{GatewayFixture, OtherGateway, blob, eventually, manifest};

/// The address of a virtual registry for use as an upstream.
fn registry_of(gateway: &GatewayFixture, registry: u64) -> String {
    format!("{}/v2/virtual_registries/container/{registry}", gateway.base())
}

/// Changes the URL of an upstream.
async fn lead(gateway: &GatewayFixture, upstream: u64, url: &str) {
    let settings = UpstreamSettings::new(format!("number-{upstream}"), url.parse().unwrap());
    let update = Command::UpdateUpstream { id: UpstreamId(upstream), settings, if_updated_at: None };
    gateway.meta.propose(update).await.unwrap();
}

async fn status(gateway: &GatewayFixture, path: &str) -> u16 {
    gateway.get(path).await.status.as_u16()
}

async fn pulls(gateway: &GatewayFixture) -> u64 {
    let metrics = gateway.metrics().await;
    let counts = metrics.lines().filter(|line| line.starts_with("roadstead_pulls_total"));
    counts.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

#[tokio::test]
async fn a_pull_through_upstreams_that_lead_back_causes_few_requests() {
    let gateway = GatewayFixture::with(vec![Config::default(), Config::default()], |_| {}).await;
    for (upstream, prefix) in [(1, "x"), (2, "y")] {
        lead(&gateway, upstream, &format!("{}/{prefix}", registry_of(&gateway, 1))).await;
    }
    eventually("the upstreams lead back", async || status(&gateway, &manifest("a", "seen")).await == 508).await;
    let digest = format!("sha256:{}", "0".repeat(64));
    for path in [manifest("b", "1"), manifest("b", &digest), blob("b", &digest), "b/tags/list".to_owned()] {
        let before = pulls(&gateway).await;
        let answer = gateway.get(&path).await;
        let caused = pulls(&gateway).await - before;
        assert!(caused < 20, "{path}: {caused} requests");
        assert_eq!(answer.status.as_u16(), 508, "{path}: {answer:?}");
        let message = answer.message();
        assert!(message.contains("upstream `number-1`") && message.contains("change its URL"), "{path}: {message}");
    }
    assert!(gateway.counted("roadstead_upstream_requests_total", "outcome=\"loop\"").await);
}

#[tokio::test]
async fn an_upstream_may_be_another_registry_of_the_same_cluster() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[200_000]).build();
    gateway.upstream().push("a", "x", &image);

    let create = CreateRegistry {
        group: "default".parse::<GroupRef>().unwrap(),
        create_group: false,
        name: "inner".parse().unwrap(),
        description: None,
        at_most: 10,
        auto_upstreams: false,
    };
    gateway.meta.propose(Command::CreateRegistry(create)).await.unwrap();
    lead(&gateway, 1, &registry_of(&gateway, 2)).await;
    let settings = UpstreamSettings::new("origin", gateway.upstream().url().parse().unwrap());
    gateway.meta.propose(Command::CreateUpstream { registry: RegistryId(2), settings, at_most: 10 }).await.unwrap();

    eventually("the image comes through both registries", async || status(&gateway, &manifest("a", "x")).await == 200)
        .await;
    for content in image.blobs() {
        assert_eq!(gateway.get(&blob("a", content.digest())).await.digest(), content.digest());
    }
}

#[tokio::test]
async fn clusters_may_be_upstreams_of_each_other_unless_they_form_a_loop() {
    let regional = GatewayFixture::start().await;
    let central = GatewayFixture::start().await.with_keys(&"5".repeat(64)).await;
    let image = Image::builder(2).layers(&[200_000]).build();
    central.upstream().push("a", "x", &image);
    lead(&regional, 1, &registry_of(&central, 1)).await;
    eventually("the image comes through both clusters", async || status(&regional, &manifest("a", "x")).await == 200)
        .await;
    for content in image.blobs() {
        assert_eq!(regional.get(&blob("a", content.digest())).await.digest(), content.digest());
    }
    lead(&central, 1, &registry_of(&regional, 1)).await;
    eventually("the loop is detected", async || status(&central, &manifest("b", "x")).await == 508).await;
    let before = pulls(&regional).await + pulls(&central).await;
    assert_eq!(status(&regional, &manifest("c", "x")).await, 508);
    let caused = pulls(&regional).await + pulls(&central).await - before;
    assert!(caused < 20, "{caused} requests");
}

#[tokio::test]
async fn a_blob_that_is_redirected_back_does_not_wait_for_its_own_download() {
    let gateway = GatewayFixture::start().await;
    let second = gateway.second_gateway().await;
    let [one, other] = ["1", "2"].map(|digit| blob("a", &format!("sha256:{}", digit.repeat(64))));
    for (path, target) in [(&one, gateway.url(&one)), (&other, second.url(&other))] {
        gateway.upstream().set_faults([Fault::redirect_to(&target).on(Kind::BlobGet)]);
        assert_eq!(status(&gateway, path).await, 508, "{target}");
    }
}

#[tokio::test]
async fn the_loop_of_one_client_does_not_fail_another_that_has_joined_its_download() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[1000]).build();
    gateway.upstream().push("a", "x", &image);
    let faults = [Fault::latency(std::time::Duration::from_secs(1)), Fault::status(508, "UNSUPPORTED")];
    gateway.upstream().set_faults(faults.map(|fault| fault.on(Kind::BlobGet).times(1)));
    let path = blob("a", image.layers()[0].digest());
    let second = async {
        gateway.upstream().wait_for(|counters| counters.of(Kind::BlobGet) == 1).await;
        status(&gateway, &path).await
    };
    assert_eq!(tokio::join!(status(&gateway, &path), second), (508, 200));
}

#[tokio::test]
async fn an_upstream_does_not_get_the_access_of_local_clients() {
    let gateway = GatewayFixture::start().await;
    gateway.upstream().push("a", "x", &Image::builder(1).build());
    let (mut config, components) = gateway.parts("local", Telemetry::new().unwrap());
    config.anonymous_pull = AnonymousPull::Local;
    let local = OtherGateway::start("local", config, components).await;
    assert_eq!(gateway.get_url(&local.url(&manifest("a", "x"))).await.status, 200);

    let group = "other".parse().unwrap();
    let name = "other".parse().unwrap();
    let create =
        CreateRegistry { group, create_group: true, name, description: None, at_most: 10, auto_upstreams: false };
    gateway.meta.propose(Command::CreateRegistry(create)).await.unwrap();
    let url = format!("{}/v2/virtual_registries/container/1", local.base());
    let settings = UpstreamSettings::new("theirs", url.parse().unwrap());
    gateway.meta.propose(Command::CreateUpstream { registry: RegistryId(2), settings, at_most: 10 }).await.unwrap();

    let through_upstream = format!("{}/{}", registry_of(&gateway, 2), manifest("a", "x"));
    eventually("the upstream is asked", async || {
        assert_ne!(gateway.get_url(&through_upstream).await.status, 200);
        local.counted("roadstead_pulls_total", "status=\"401\"").await
    })
    .await;
}
