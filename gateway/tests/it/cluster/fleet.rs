//! State that gateways exchange every second: rate budgets, retry times, and load.

use std::time::Duration;

use roadstead_proto::cache::lease::GatewayId;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::metadata::Leases as _;
use roadstead_proto::metadata::fleet::{FleetMember, Registration, Report};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Auth, Effect, Fault, Kind, TokenAuth};

use crate::support::gateway::{GatewayFixture, OtherGateway, blob, eventually, manifest, read};

/// Two gateways, of which the second has sent a request to the upstream. Its gauges have the upstream's name only
/// after that.
async fn two(image: &Image) -> (GatewayFixture, OtherGateway) {
    let gateway = GatewayFixture::start().await;
    let second = gateway.second_gateway().await;
    gateway.upstream().push("a", "x", image);
    gateway.upstream().push("b", "y", &Image::builder(99).build());
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
    gateway.tag_recorded("a", "x").await;
    assert_eq!(gateway.get_url(&second.url(&manifest("b", "y"))).await.status.as_u16(), 200);
    (gateway, second)
}

/// The gateways in the report that another one receives.
async fn gateways(gateway: &GatewayFixture) -> Vec<FleetMember> {
    let observer = Registration::alone(GatewayId("observer".into()), RegionId::default_region());
    let session = gateway.meta.open_session(&observer).await.unwrap();
    let mut fleet = gateway.meta.keep_alive(session, &Report::default()).await.unwrap();
    gateway.meta.close_session(session).await.unwrap();
    fleet.gateways.retain(|member| member.session != session);
    fleet.gateways
}

async fn report_of(gateway: &GatewayFixture, name: &str) -> Option<Report> {
    let gateways = gateways(gateway).await;
    gateways.into_iter().find(|member| member.registration.gateway.0 == name).and_then(|member| member.report)
}

#[tokio::test]
async fn all_gateways_respect_the_retry_after_of_a_token_endpoint() {
    let (gateway, second) = two(&Image::builder(1).build()).await;
    let limited =
        [Fault::status(429, "TOOMANYREQUESTS").on(Kind::Token), Fault::header("retry-after", "30").on(Kind::Token)];
    gateway.upstream().set_auth(Auth::Token(TokenAuth::default()));
    gateway.upstream().set_faults(limited);
    assert_eq!(gateway.get(&manifest("a", "cold")).await.status.as_u16(), 429);

    // A rate budget shows when the second gateway has received a later report.
    gateway.upstream().set_faults([Fault::header("ratelimit-remaining", "77;w=60")]);
    gateway.get(&manifest("b", "cold")).await;
    let knows = async || second.counted("roadstead_upstream_rate_remaining", "} 77").await;
    eventually("the other gateway has received the report", knows).await;

    let tokens = gateway.upstream().counters().of(Kind::Token);
    let refused = gateway.get_url(&second.url(&manifest("a", "cold"))).await;
    assert_eq!((refused.status.as_u16(), refused.header("retry-after")), (429, "30"));
    assert_eq!(gateway.upstream().counters().of(Kind::Token), tokens);

    gateway.clock.advance(Duration::from_secs(30));
    assert_eq!(gateway.get_url(&second.url(&manifest("a", "cold"))).await.status.as_u16(), 404);
}

#[tokio::test]
async fn all_gateways_learn_of_a_low_rate_budget() {
    let image = Image::builder(2).build();
    let (gateway, second) = two(&image).await;
    let left = [("ratelimit-limit", "100;w=21600"), ("ratelimit-remaining", "5;w=21600")];
    gateway.upstream().set_faults(left.map(|(name, value)| Fault::header(name, value).on_manifests()));
    gateway.upstream().push("b", "cold", &Image::builder(3).build());
    assert_eq!(gateway.get(&manifest("b", "cold")).await.status.as_u16(), 200);
    let knows = async || second.counted("roadstead_upstream_rate_remaining", "} 5").await;
    eventually("the other gateway has received the report", knows).await;
}

#[tokio::test]
async fn the_fleet_lists_gateways_with_their_load() {
    let gateway = GatewayFixture::start().await;
    let mut second = gateway.second_gateway().await;
    eventually("both gateways are in the fleet", async || gateways(&gateway).await.len() == 2).await;
    let both = gateways(&gateway).await;
    let first = both.iter().find(|member| member.registration.gateway.0 == "test").unwrap();
    assert_eq!(first.registration.version, env!("CARGO_PKG_VERSION"));
    eventually("both gateways see each other", async || {
        second.counted("roadstead_fleet_gateways", " 2").await && second.counted("roadstead_fleet_present", " 1").await
    })
    .await;

    let image = Image::builder(4).layers(&[300_000]).build();
    gateway.upstream().push("a", "x", &image);
    gateway.upstream().set_faults([Fault::new(Effect::Hang { after: 200_000 }).on(Kind::BlobGet)]);
    let layer = image.layers()[0].digest();
    let pull = gateway.begin(&blob("a", layer)).await;
    let busy =
        async || report_of(&gateway, "test").await.is_some_and(|report| (report.downloads, report.requests) == (1, 1));
    eventually("the report shows the download and its client", busy).await;

    second.begin_stop();
    eventually("the gateway drains or has ended", async || {
        report_of(&gateway, "second").await.is_none_or(|report| report.draining)
    })
    .await;

    gateway.upstream().set_faults([]);
    gateway.upstream().release();
    assert_eq!(read(pull).await.unwrap().len(), 300_000);
    let idle =
        async || report_of(&gateway, "test").await.is_some_and(|report| (report.downloads, report.requests) == (0, 0));
    eventually("the report shows no more downloads", idle).await;

    second.ended().await;
    eventually("the stopped gateway has left the fleet", async || gateways(&gateway).await.len() == 1).await;
}

#[tokio::test]
async fn a_gateway_detects_a_metadata_outage() {
    let gateway = GatewayFixture::start().await;
    eventually("the gateway is connected to the metadata", async || {
        gateway.counted("roadstead_fleet_present", " 1").await
    })
    .await;
    gateway.meta.set_outage(true);
    let alone = async || gateway.counted("roadstead_fleet_present", " 0").await;
    eventually("the gateway has detected the outage", alone).await;
    gateway.meta.set_outage(false);
    eventually("the gateway has reconnected to the metadata", async || {
        gateway.counted("roadstead_fleet_present", " 1").await
    })
    .await;
}
