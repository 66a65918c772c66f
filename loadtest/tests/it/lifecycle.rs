//! Stopping, resuming and dropping the upstream.

use roadstead_synthetic::registry::{Config, Effect, Fault, Kind, Redirect};

use crate::registry_fixture::{RegistryFixture, header, manifest_path};

#[tokio::test]
async fn a_stopped_upstream_refuses_connections_and_comes_back() {
    let registry = RegistryFixture::start().await;
    let addr = registry.upstream.addr();
    assert_eq!(registry.get(&manifest_path("1")).await.status(), 200);
    for _ in 0..3 {
        registry.upstream.stop().await;
        registry.upstream.stop().await;
        let error = registry.request(reqwest::Method::GET, "/v2/").send().await.unwrap_err();
        assert!(error.is_connect(), "{error:?}");
        registry.upstream.resume().await.unwrap();
        registry.upstream.resume().await.unwrap();
        assert_eq!(registry.upstream.addr(), addr);
        assert_eq!(registry.get(&manifest_path("1")).await.status(), 200);
    }
    assert_eq!(registry.upstream.counters().of(Kind::ManifestGet), 4);
}

#[tokio::test]
async fn a_stop_interrupts_answers_in_progress() {
    let registry = RegistryFixture::start().await;
    registry.upstream.set_faults([Fault::new(Effect::Hang { after: 1000 })]);
    let response = registry.get_layer().await;
    registry.upstream.stop().await;
    assert!(response.bytes().await.is_err());
    assert_eq!(registry.upstream.counters().in_flight(Kind::BlobGet), 0);
}

#[tokio::test]
async fn the_other_origin_stops_too() {
    let registry = RegistryFixture::with(Config { redirect: Some(Redirect::default()), ..Config::default() }).await;
    let location = header(&registry.get_layer().await, "location").unwrap().to_owned();
    registry.upstream.stop().await;
    assert!(registry.client.get(&location).send().await.unwrap_err().is_connect());
    registry.upstream.resume().await.unwrap();
    assert_eq!(registry.client.get(&location).send().await.unwrap().status(), 200);
}

#[tokio::test]
async fn a_dropped_upstream_stops_listening() {
    let RegistryFixture { upstream, client, .. } = RegistryFixture::start().await;
    let url = format!("{}/v2/", upstream.url());
    assert_eq!(client.get(&url).send().await.unwrap().status(), 200);
    drop(upstream);
    // The listener is closed when its task ends, which takes one more poll.
    while client.get(&url).send().await.is_ok() {}
}

#[tokio::test]
async fn hundreds_of_clients_are_served_at_once() {
    let registry = RegistryFixture::start().await;
    registry.upstream.set_faults([Fault::new(Effect::Hold).on(Kind::BlobGet)]);
    let clients: Vec<_> = (0..300).map(|_| registry.get_layer()).collect();
    let released = async {
        registry.upstream.wait_for(|counters| counters.in_flight(Kind::BlobGet) == 300).await;
        registry.upstream.release();
    };
    let (responses, ()) = tokio::join!(futures::future::join_all(clients), released);
    assert!(responses.iter().all(|response| response.status() == 200));
}
