//! Stopping, resuming and dropping the upstream.

use roadstead_synthetic::registry::{Config, Effect, Fault, Kind, Redirect};

use crate::registry_fixture::{UpstreamFixture, header, manifest_path};

#[tokio::test]
async fn a_stopped_upstream_refuses_connections_and_comes_back() {
    let world = UpstreamFixture::start().await;
    let addr = world.upstream.addr();
    assert_eq!(world.get(&manifest_path("1")).await.status(), 200);
    for _ in 0..3 {
        world.upstream.stop().await;
        world.upstream.stop().await;
        let error = world.request(reqwest::Method::GET, "/v2/").send().await.unwrap_err();
        assert!(error.is_connect(), "{error:?}");
        world.upstream.resume().await.unwrap();
        world.upstream.resume().await.unwrap();
        assert_eq!(world.upstream.addr(), addr);
        assert_eq!(world.get(&manifest_path("1")).await.status(), 200);
    }
    assert_eq!(world.upstream.counters().of(Kind::ManifestGet), 4);
}

#[tokio::test]
async fn a_stop_interrupts_answers_in_progress() {
    let world = UpstreamFixture::start().await;
    world.upstream.set_faults([Fault::new(Effect::Hang { after: 1000 })]);
    let response = world.get_layer().await;
    world.upstream.stop().await;
    assert!(response.bytes().await.is_err());
    assert_eq!(world.upstream.counters().in_flight(Kind::BlobGet), 0);
}

#[tokio::test]
async fn the_other_origin_stops_too() {
    let world = UpstreamFixture::with(Config { redirect: Some(Redirect::default()), ..Config::default() }).await;
    let location = header(&world.get_layer().await, "location").unwrap().to_owned();
    world.upstream.stop().await;
    assert!(world.client.get(&location).send().await.unwrap_err().is_connect());
    world.upstream.resume().await.unwrap();
    assert_eq!(world.client.get(&location).send().await.unwrap().status(), 200);
}

#[tokio::test]
async fn a_dropped_upstream_stops_listening() {
    let UpstreamFixture { upstream, client, .. } = UpstreamFixture::start().await;
    let url = format!("{}/v2/", upstream.url());
    assert_eq!(client.get(&url).send().await.unwrap().status(), 200);
    drop(upstream);
    // The listener is closed when its task ends, which takes one more poll.
    while client.get(&url).send().await.is_ok() {}
}

#[tokio::test]
async fn hundreds_of_clients_are_served_at_once() {
    let world = UpstreamFixture::start().await;
    world.upstream.set_faults([Fault::new(Effect::Hold).on(Kind::BlobGet)]);
    let clients: Vec<_> = (0..300).map(|_| world.get_layer()).collect();
    let released = async {
        world.upstream.wait_for(|counters| counters.in_flight(Kind::BlobGet) == 300).await;
        world.upstream.release();
    };
    let (responses, ()) = tokio::join!(futures::future::join_all(clients), released);
    assert!(responses.iter().all(|response| response.status() == 200));
}
