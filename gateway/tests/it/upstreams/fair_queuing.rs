//! Clients take turns where requests for an upstream wait.

use std::sync::Arc;

use futures::future::join_all;
use reqwest::Method;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{self, Auth, Credentials, Effect, Fault, Kind};

use crate::support::gateway::{GatewayFixture, manifest};

/// More than one client may send at a time.
const FLOOD: usize = 200;

/// An upstream with a password. Clients differ by the address that a proxy reports.
async fn start_gateway() -> Arc<GatewayFixture> {
    let auth = Auth::Basic(Credentials::new("me", "secret"));
    let gateway = GatewayFixture::with(vec![registry::Config { auth, ..registry::Config::default() }], |settings| {
        settings[0].credentials = Some(GatewayFixture::credentials("me", "secret"));
    })
    .await;
    Arc::new(gateway.behind(&["127.0.0.0/8"]).await)
}

async fn get(gateway: &GatewayFixture, client: &str, path: &str) -> u16 {
    gateway.request(Method::GET, path, &[("x-forwarded-for", client)]).await.status.as_u16()
}

/// One client requests many tags, which the upstream does not answer. `sent` of these requests reach it.
async fn others_pull_during_a_flood(gateway: Arc<GatewayFixture>, sent: u64) {
    gateway.upstream().push("a", "x", &Image::builder(1).layers(&[1_000]).build());
    gateway.upstream().set_faults([Fault::new(Effect::Hold).in_repository("flood")]);
    let flood = Arc::clone(&gateway);
    let flood = tokio::spawn(async move {
        let tags: Vec<_> = (0..FLOOD).map(|number| manifest("flood", &number.to_string())).collect();
        join_all(tags.iter().map(|path| get(&flood, "192.0.2.1", path))).await
    });
    gateway.upstream().wait_for(|counters| counters.in_flight(Kind::ManifestGet) >= sent).await;

    assert_eq!(get(&gateway, "192.0.2.2", &manifest("a", "missing")).await, 404);
    assert_eq!(get(&gateway, "192.0.2.2", &manifest("a", "x")).await, 200);

    gateway.upstream().set_faults([]);
    gateway.upstream().release();
    assert!(flood.await.unwrap().iter().all(|status| *status == 404), "the others wait for their turn");
}

#[tokio::test]
async fn a_client_with_many_requests_does_not_stop_those_of_others() {
    others_pull_during_a_flood(start_gateway().await, 128).await;
}
