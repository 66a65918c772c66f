//! Endpoints AC1 and CL1: what a gateway does now, and the cluster as it sees it.

use std::time::Duration;

use reqwest::Method;
use roadstead_loadtest::image::Image;
use roadstead_loadtest::registry::{Effect, Fault, Kind};
use serde_json::{Value, json};

use crate::management_api::{ApiClient, ManagementWorld};
use crate::support::world::{World, blob, eventually, manifest};

async fn activity(client: ApiClient<'_>) -> Value {
    client.get("/api/v1/activity").await.body
}

#[tokio::test]
async fn a_group_sees_its_own_pulls_for_a_minute_and_only_maintainers_see_each() {
    let office = ManagementWorld::open().await;
    office.world.upstream().push("a", "x", &Image::builder(1).layers(&[10]).build());
    assert_eq!(office.world.get(&manifest("a", "x")).await.status, 200);
    assert_eq!(office.world.get(&manifest("a", "missing")).await.status, 404);
    let counts = json!({ "pulls": 1, "hits": 0, "failed_pulls": 1, "refused_pulls": 0 });
    eventually("both pulls are counted", async || activity(office.reader()).await["last_minute"] == counts).await;

    for client in [office.admin(), office.maintainer()] {
        let seen = activity(client).await;
        let images = seen["latest_pulls"].as_array().unwrap().iter().map(|pull| pull["image"].as_str().unwrap());
        assert_eq!(images.collect::<Vec<_>>(), ["a:missing", "a:x"]);
        assert_eq!(seen["upstreams"][0]["pulls"], 1);
    }
    assert_eq!(activity(office.reader()).await["latest_pulls"], Value::Null);
    let other = activity(office.other_maintainer()).await;
    assert_eq!(other["last_minute"]["pulls"], 0);
    assert_eq!([&other["latest_pulls"], &other["upstreams"]], [&json!([]); 2]);

    office.world.clock.advance(Duration::from_secs(61));
    let later = activity(office.reader()).await;
    assert_eq!(later["last_minute"]["pulls"], 0);
    assert!(later["history"].as_array().unwrap().iter().any(|minute| minute["counts"] == counts), "{later}");
}

#[tokio::test]
async fn a_running_download_is_shown_to_its_group_only() {
    let office = ManagementWorld::open().await;
    let image = Image::builder(1).layers(&[3_000_000]).build();
    office.world.upstream().push("a", "x", &image);
    office.world.upstream().set_faults([Fault::new(Effect::Hang { after: 1_000_000 }).on(Kind::BlobGet)]);
    let url = office.world.url(&blob("a", image.layers()[0].digest()));
    let _response = office.world.send(Method::GET, &url, &[]).await.unwrap();

    eventually("the download is listed", async || activity(office.reader()).await["download_count"] == 1).await;
    let download = &activity(office.reader()).await["downloads"][0];
    assert_eq!((&download["image"], &download["total_bytes"]), (&json!("a"), &json!(3_000_000)));
    let other = activity(office.other_maintainer()).await;
    assert_eq!((&other["download_count"], &other["downloads"]), (&json!(0), &json!([])));
}

#[tokio::test]
async fn the_cluster_has_its_gateways_and_the_limit_of_the_store() {
    let office = ManagementWorld::over(World::with_budget(1_000_000).await).await;
    let _second = office.world.second_gateway().await;
    let cluster = async || office.admin().get("/api/v1/cluster").await.body;
    eventually("both gateways are listed", async || cluster().await["gateways"].as_array().unwrap().len() == 2).await;
    eventually("the limit is known", async || cluster().await["regions"][0]["limit_bytes"] == 1_000_000).await;
    let cluster = cluster().await;
    assert_eq!((&cluster["has_leader"], &cluster["nodes"]), (&json!(true), &json!([])));
    assert_eq!(cluster["regions"][0]["eviction_bytes"], 920_000);
}
