//! Bandwidth limits.

use std::time::{Duration, Instant};

use roadstead_synthetic::registry::{Bandwidth, Config};

use crate::registry_fixture::RegistryFixture;

async fn start_registry(bandwidth: Bandwidth) -> RegistryFixture {
    RegistryFixture::with(Config { bandwidth, ..Config::default() }).await
}

/// Two clients download 100 000 bytes each at the same time.
async fn download_twice(registry: &RegistryFixture) -> Duration {
    let started = Instant::now();
    let fetch = || async { registry.get_layer().await.bytes().await.unwrap().len() };
    assert_eq!(tokio::join!(fetch(), fetch()), (100_000, 100_000));
    started.elapsed()
}

#[tokio::test]
async fn the_total_limit_applies_to_all_connections() {
    let registry = start_registry(Bandwidth::total(500_000)).await;
    let elapsed = download_twice(&registry).await;
    assert!(elapsed >= Duration::from_millis(350), "{elapsed:?}");
}

#[tokio::test]
async fn the_connection_limit_applies_to_each_connection() {
    let registry = start_registry(Bandwidth { total: None, per_connection: Some(500_000) }).await;
    let elapsed = download_twice(&registry).await;
    assert!(elapsed >= Duration::from_millis(150), "{elapsed:?}");
}

#[tokio::test]
async fn a_limit_can_be_removed_while_a_body_is_sent() {
    let registry = start_registry(Bandwidth::total(1_000)).await;
    let mut response = registry.get_layer().await;
    assert!(response.chunk().await.unwrap().is_some());
    registry.upstream.set_bandwidth(Bandwidth::default());
    let started = Instant::now();
    while response.chunk().await.unwrap().is_some() {}
    // With the old limit it would take more than 90 seconds.
    assert!(started.elapsed() < Duration::from_secs(60));
}
