//! A wall clock that jumps, while the upstream has the right time.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use async_trait::async_trait;
use roadstead_base::http_exchange::{ExchangeError, ForbiddenAddress, HttpExchange, HttpRequest, HttpResponse};
use roadstead_proto::clock::ManualClock;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::UpstreamUrl;
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::{Consistency, TagEntryQuery};
use roadstead_proto::time::Timestamp;
use roadstead_synthetic::image::Image;
use serde_json::json;

use crate::support::api::{ApiFixture, is_time, v4};
use crate::support::gateway::{GatewayFixture, eventually, manifest};

const DAY: Duration = Duration::from_secs(24 * 3600);
const POLICY: &str = "/api/v4/groups/1/-/virtual_registries/cleanup/policy";

/// Gives the responses of upstreams the date of the test.
pub(crate) struct CorrectDate(pub(crate) Arc<dyn HttpExchange>, pub(crate) Arc<ManualClock>);

#[async_trait]
impl HttpExchange for CorrectDate {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, ExchangeError> {
        let mut response = self.0.send(request).await?;
        let date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(self.1.right_time().0));
        response.headers.insert("date", date.parse().unwrap());
        Ok(response)
    }

    async fn check_address(&self, url: &UpstreamUrl) -> Result<(), ForbiddenAddress> {
        self.0.check_address(url).await
    }

    async fn reveals_network(&self, url: &UpstreamUrl) -> bool {
        self.0.reveals_network(url).await
    }
}

impl GatewayFixture {
    fn set_clock_ahead(&self, by: Duration) {
        self.clock.set(self.clock.right_time().after(by));
    }

    /// Pushes a new image under the tag `a:x`, and returns its digest.
    fn move_tag(&self, seed: u64) -> String {
        let image = Image::builder(seed).layers(&[10]).build();
        self.upstream().push("a", "x", &image);
        image.digest().to_owned()
    }

    async fn pull_tag(&self) -> String {
        let digest = self.get(&manifest("a", "x")).await.digest();
        let repository = "a".parse().unwrap();
        let tag = "x".parse().unwrap();
        eventually("the tag is recorded", async || {
            let query = TagEntryQuery::new(UpstreamId(1), &repository, &tag);
            let entry = self.meta.query(&query, Consistency::Local).await.unwrap();
            entry.is_some_and(|entry| entry.digest.to_string() == digest)
        })
        .await;
        digest
    }
}

#[tokio::test]
async fn a_tag_that_was_checked_in_the_future_is_checked_again() {
    let mut gateway = GatewayFixture::start().await;
    gateway.set_clock_ahead(300 * DAY);
    assert_eq!(gateway.move_tag(1), gateway.pull_tag().await);
    gateway.set_clock_ahead(Duration::ZERO);
    assert_eq!(gateway.move_tag(2), gateway.pull_tag().await, "by the gateway that has it in memory");
    gateway.restart().await;
    gateway.clock.advance(DAY);
    assert_eq!(gateway.move_tag(3), gateway.pull_tag().await, "by one that reads it from the metadata");
}

#[tokio::test]
async fn a_tag_from_the_future_is_served_while_its_upstream_is_down() {
    let mut gateway = GatewayFixture::start().await;
    gateway.set_clock_ahead(300 * DAY);
    let digest = gateway.move_tag(1);
    gateway.pull_tag().await;
    gateway.upstream().stop().await;
    gateway.set_clock_ahead(Duration::ZERO);
    gateway.restart().await;
    assert_eq!(gateway.pull_tag().await, digest);
}

#[tokio::test]
async fn tags_are_still_cached_while_the_clock_is_behind() {
    let gateway = GatewayFixture::start().await;
    gateway.clock.advance(10 * DAY);
    gateway.move_tag(1);
    gateway.pull_tag().await;
    gateway.clock.set(Timestamp(0));
    assert_eq!(gateway.move_tag(2), gateway.pull_tag().await);
    assert_eq!(gateway.get(&manifest("a", "x")).await.header("cache-status"), "roadstead; hit");
}

#[tokio::test]
async fn a_remembered_answer_ends_in_time_although_the_clock_is_set_back() {
    let gateway = GatewayFixture::start().await;
    gateway.clock.advance(DAY);
    assert_eq!(gateway.get(&manifest("a", "x")).await.status, 404);
    gateway.clock.set(Timestamp(0));
    let digest = gateway.move_tag(1);
    gateway.clock.advance(Duration::from_secs(11));
    assert_eq!(gateway.pull_tag().await, digest);
}

#[tokio::test]
async fn a_wrong_clock_is_reported_until_it_is_right() {
    let gateway = GatewayFixture::start().await;
    gateway.move_tag(1);
    gateway.pull_tag().await;
    let readyz = format!("{}/readyz", gateway.base());
    let is_reported =
        async || String::from_utf8_lossy(&gateway.get_url(&readyz).await.body).contains("a clock differs");
    gateway.set_clock_ahead(DAY);
    assert!(is_reported().await);
    eventually("the metric says so", async || gateway.counted("roadstead_wrong_clocks", " 1").await).await;
    gateway.set_clock_ahead(Duration::ZERO);
    assert!(!is_reported().await);
}

#[tokio::test]
async fn a_cleanup_waits_while_the_clock_disagrees_with_the_upstream() {
    let mut api = ApiFixture::open().await;
    api.gateway.move_tag(1);
    api.gateway.pull_tag().await;
    api.maintainer().post(POLICY, json!({ "enabled": true, "cadence": 1, "keep_n_days_after_download": 30 })).await;
    api.gateway.clock.advance(2 * DAY);
    api.gateway.set_clock_ahead(300 * DAY);
    api.gateway.restart().await;
    // The gateway knows the time of the upstream only because the cleanup has asked for it.
    eventually("the cleanup has compared the clocks", async || {
        api.gateway.counted("roadstead_wrong_clocks", " 1").await
    })
    .await;
    assert!(!is_time(&api.reader().get(POLICY).await.body["last_run_at"]));

    api.gateway.set_clock_ahead(Duration::ZERO);
    api.gateway.restart().await;
    let next_run = async || api.reader().get(POLICY).await.body["next_run_at"].clone();
    eventually("the cleanup has run", async || next_run().await == "1970-01-04T00:16:40.000Z").await;
    let entries = api.reader().get(&v4("upstreams/1/cache_entries")).await;
    assert_eq!(entries.each("id").len(), 2, "the tag and its manifest");
}
