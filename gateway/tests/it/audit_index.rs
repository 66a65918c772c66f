//! The index of the audit log, as a running gateway builds it.

use std::time::Duration;

use reqwest::Method;
use roadstead_synthetic::image::Image;

use crate::support::gateway::{GatewayFixture, eventually, manifest};

#[tokio::test]
async fn a_gateway_indexes_a_finished_day() {
    let mut gateway = GatewayFixture::start().await;
    gateway.upstream().push("a/b", "x", &Image::builder(1).build());
    assert_eq!(gateway.request(Method::GET, &manifest("a/b", "x"), &[]).await.status, 200);
    gateway.stop().await;

    gateway.clock.advance(Duration::from_hours(25));
    gateway.start_again().await;

    let indexes = gateway.segments.as_ref().unwrap().indexes();
    let has_day =
        async || indexes.all().await.unwrap().iter().any(|index| index.is_complete() && index.name.span.is_day());
    eventually("the day is indexed", has_day).await;
}
