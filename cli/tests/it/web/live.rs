//! The pages of the live activity and of the cluster.

use std::time::Duration;

use reqwest::{Method, Response};

use super::Visitor;
use crate::cluster::world::Cluster;
use crate::world::{TAG, World};
use roadstead_testkit::{Roadstead, Signal};

const PATIENCE: Duration = Duration::from_secs(30);

async fn open_stream(visitor: &Visitor) -> Response {
    let stream = visitor.request(Method::GET, "/ui/live/events").timeout(PATIENCE).send().await.unwrap();
    assert_eq!(stream.headers()["content-type"], "text/event-stream");
    stream
}

/// Reads events until they contain the text, and returns them.
async fn read_until(stream: &mut Response, text: &str) -> String {
    let mut events = String::new();
    while !events.contains(text) {
        let chunk = stream.chunk().await.unwrap().unwrap_or_else(|| panic!("no {text} in {events}"));
        events.push_str(&String::from_utf8_lossy(&chunk));
    }
    events
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_appears_on_the_open_page_and_a_reader_gets_only_its_count() {
    let world = World::new().await;
    let roadstead = world.start();
    let admin = Visitor::admin(&world, &roadstead).await;
    let reader = Visitor::with_role(&world, &roadstead, "reader").await;
    assert_eq!(admin.open("/ui/live").await.headline(), "No pull in the last minute.");
    let (mut of_admin, mut of_reader) = (open_stream(&admin).await, open_stream(&reader).await);

    world.pull(&roadstead, TAG).await;
    read_until(&mut of_admin, "<b>demo</b>:1").await;
    let events = read_until(&mut of_reader, "1 pull a minute.").await;
    assert!(!events.contains("<b>demo</b>:1"), "{events}");

    roadstead.signal(Signal::TERM);
    of_admin.bytes().await.expect("the stream ends when the gateway drains");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_ends_when_its_token_is_revoked() {
    let world = World::new().await;
    let roadstead = world.start();
    let reader = Visitor::with_role(&world, &roadstead, "reader").await;
    let mut stream = open_stream(&reader).await;
    read_until(&mut stream, "No pull").await;

    let tokens = format!("{}/api/v1/tokens", roadstead.url);
    let listed = world.client.get(&tokens).bearer_auth(world.admin_token()).send().await.unwrap();
    let listed: Vec<serde_json::Value> = serde_json::from_str(&listed.text().await.unwrap()).unwrap();
    let id = &listed.iter().find(|token| token["name"] == "reader").unwrap()["id"];
    let revoked = world.client.delete(format!("{tokens}/{id}")).bearer_auth(world.admin_token()).send().await.unwrap();
    assert_eq!(revoked.status(), 204);
    stream.bytes().await.expect("the stream ends");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_ends_when_its_visitor_signs_out() {
    let world = World::new().await;
    let roadstead = world.start();
    let admin = Visitor::admin(&world, &roadstead).await;
    let mut stream = open_stream(&admin).await;
    read_until(&mut stream, "No pull").await;

    admin.send("/ui/sign-out", &[]).await;
    stream.bytes().await.expect("the stream ends");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_gets_few_time_zones_and_does_not_take_the_streams_of_others() {
    let world = World::new().await;
    let roadstead = world.start();
    let mut reader = Visitor::with_role(&world, &roadstead, "reader").await;
    let session = reader.cookie.clone();
    let mut streams = Vec::new();
    for zone in 1..5 {
        reader.cookie = format!("{session}; roadstead-zone={zone}");
        streams.push(open_stream(&reader).await);
    }

    read_until(&mut streams[2], "No pull").await;
    read_until(&mut streams[3], "event: full").await;
    for (name, role) in [("colleague", "reader"), ("maintainer", "maintainer")] {
        let other = Visitor::named(&world, &roadstead, name, role).await;
        read_until(&mut open_stream(&other).await, "No pull").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_server_has_a_cluster_page_and_a_reader_is_told_what_it_lacks() {
    let world = World::new().await;
    let roadstead = world.start();
    let admin = Visitor::admin(&world, &roadstead).await;
    assert_eq!(admin.open("/ui/cluster").await.headline(), "The server answers.");
    assert!(admin.open("/ui/cluster/space").await.html.contains("Nothing is stored yet."));

    let page = Visitor::with_role(&world, &roadstead, "reader").await.open("/ui/cluster").await;
    assert_eq!(page.headline(), "Only admins see the gateways and nodes.");
    assert!(page.html.contains("Certificates") && !page.html.contains("Region"), "{}", page.html);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_page_names_the_leader_and_a_node_that_does_not_answer() {
    const TOKEN: &str = "rst_0123456789abcdefghijklmnopqrstuvwxyzABCD";
    let cluster = Cluster::new().await;
    let node = cluster.create();
    let mut gateway = cluster.bare_gateway("gw-a", &[&node.address, "127.0.0.1:1"]);
    gateway.env("ROADSTEAD_ADMIN_TOKEN", TOKEN);
    let gateway = Roadstead::start(gateway);

    let page = Visitor::sign_in(&cluster.world, &gateway, TOKEN).await.open("/ui/cluster").await;
    assert_eq!(page.headline(), "The node 127.0.0.1:1 does not answer.");
    assert!(page.html.contains("<b>leader</b>") && page.html.contains("the authority of the cluster"), "{}", page.html);
    assert!(page.html.contains("Changes need the only voter"), "{}", page.html);
}
