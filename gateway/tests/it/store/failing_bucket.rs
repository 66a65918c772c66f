//! What a gateway sends to its bucket when it is idle, and while the bucket fails or has another owner.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::limits;
use roadstead_storage::testing::faulty::{FaultKind, FaultyStore, Op, When};
use roadstead_synthetic::image::Image;
use tokio::time::{sleep, timeout};

use crate::support::api::ApiFixture;
use crate::support::gateway::{GatewayFixture, StoreKind, eventually, pause_time_with_step};

/// Longer than the time between two checks of the store.
const NEXT_CHECK: Duration = Duration::from_secs(90);
/// These tests wait for minutes, and measure no speeds.
const TIME_STEP: Duration = Duration::from_millis(10);

async fn start_over(bucket: &Arc<FaultyStore>) -> ApiFixture {
    let gateway = GatewayFixture::start().await.with_store(StoreKind::WholeBucket(Arc::clone(bucket))).await;
    ApiFixture::over(gateway).await
}

/// A flag of this gateway's region in the cluster report.
async fn reports(api: &ApiFixture, flag: &str) -> bool {
    api.admin().get("/api/v1/cluster").await.body["regions"][0][flag].as_bool().unwrap()
}

async fn until_reported(api: &ApiFixture, flag: &str, expected: bool) {
    let reported = async {
        while reports(api, flag).await != expected {
            sleep(Duration::from_secs(1)).await;
        }
    };
    assert!(timeout(NEXT_CHECK, reported).await.is_ok(), "{flag} does not become {expected}");
}

async fn readiness(gateway: &GatewayFixture) -> String {
    let response = gateway.get_url(&format!("{}/readyz", gateway.base())).await;
    assert_eq!(response.status, 200);
    String::from_utf8(response.body.to_vec()).unwrap()
}

async fn pull_new_image(gateway: &GatewayFixture, seed: u64) {
    let image = Image::builder(seed).layers(&[300_000]).build();
    let tag = seed.to_string();
    gateway.upstream().push("a", &tag, &image);
    gateway.pull_image(&tag, &image).await;
}

/// Lets a probe and an upload of the audit log become due.
async fn pass_time(gateway: &GatewayFixture) {
    for _ in 0..3 {
        gateway.clock.advance(limits::AUDIT_SEGMENT_AGE);
        sleep(NEXT_CHECK / 3).await;
    }
}

/// The requests since the last call that were not reads.
fn take_writes(bucket: &FaultyStore) -> BTreeMap<Op, usize> {
    let mut requests = bucket.take_requests();
    requests.retain(|op, _| ![Op::Head, Op::Get, Op::List].contains(op));
    requests
}

#[tokio::test]
async fn an_idle_gateway_behind_a_load_balancer_sends_a_few_requests_a_minute() {
    const MINUTES: usize = 10;
    pause_time_with_step(TIME_STEP);
    let bucket = FaultyStore::in_memory_bucket();
    let api = start_over(&bucket).await;
    // The work that follows a start is not counted.
    sleep(NEXT_CHECK).await;
    bucket.take_requests();

    for _ in 0..MINUTES * 30 {
        assert!(!readiness(&api.gateway).await.contains("object store"));
        sleep(Duration::from_secs(2)).await;
    }

    let requests = bucket.take_requests();
    assert!(requests.values().sum::<usize>() <= 5 * MINUTES, "{requests:?}");
    assert!(requests[&Op::Put] <= MINUTES + 2, "{requests:?}");
}

#[tokio::test]
async fn an_idle_gateway_reports_a_failing_bucket_and_its_recovery() {
    pause_time_with_step(TIME_STEP);
    let bucket = FaultyStore::in_memory_bucket();
    let api = start_over(&bucket).await;
    assert!(!reports(&api, "is_failing").await);

    let hang = FaultKind::Latency(Duration::from_secs(3600));
    for (op, fault) in [(Op::Put, FaultKind::Refused), (Op::Head, FaultKind::Unavailable), (Op::Head, hang)] {
        let is_hanging = matches!(fault, FaultKind::Latency(_));
        bucket.fail(op, When::Always, fault);
        if is_hanging {
            // This bucket has no time limits of its own, so the whole check has to time out.
            sleep(Duration::from_mins(1)).await;
        }
        until_reported(&api, "is_failing", true).await;
        assert!(readiness(&api.gateway).await.contains("the object store is not usable"));

        bucket.heal();
        until_reported(&api, "is_failing", false).await;
    }
}

#[tokio::test]
async fn nothing_is_written_until_the_owner_is_read_and_is_this_cluster() {
    pause_time_with_step(TIME_STEP);
    let bucket = FaultyStore::in_memory_bucket();
    bucket.cluster_objects().set_owner("another cluster").await.unwrap();
    bucket.fail_at(Op::Get, "roadstead-owner", When::Always, FaultKind::Refused);
    let api = start_over(&bucket).await;
    assert_eq!(take_writes(&bucket), [(Op::Put, 2)].into(), "only this test has written: the owner and the marker");

    pull_new_image(&api.gateway, 1).await;
    pass_time(&api.gateway).await;
    assert!(reports(&api, "is_failing").await);
    assert_eq!(take_writes(&bucket), [].into());

    bucket.heal();
    until_reported(&api, "has_other_owner", true).await;
    pull_new_image(&api.gateway, 2).await;
    pass_time(&api.gateway).await;
    assert_eq!(take_writes(&bucket), [].into());

    api.admin().put("/api/v1/storage/owner", serde_json::json!({})).await;
    until_reported(&api, "is_failing", false).await;
    pull_new_image(&api.gateway, 3).await;
    eventually("the image is stored", async || bucket.objects().await.len() >= 3).await;
    let has_audit_log = async || !api.gateway.segments.as_ref().unwrap().days().await.unwrap().is_empty();
    sleep(limits::WORK_RETRY_PAUSE_MAX).await;
    eventually("the audit records that have waited are uploaded", has_audit_log).await;
}
