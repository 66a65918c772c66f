//! The object tier and the S3 client over a bucket that fails, in paused time.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use std::sync::Mutex;

use roadstead_proto::configuration::secret::Secret;

use super::*;
use crate::blob::BlobStore as _;
use crate::cloud::client::connect_through;
use crate::config::{Cloud, S3, S3Credentials, Service};
use crate::error::StorageErrorKind;
use crate::object::{ObjectTier, ObjectTierOptions};
use crate::testing::sample::{Sample, checksum_keys};

const SIZE: usize = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Behaviour {
    Works,
    Silent,
    /// Only requests for objects get no answer.
    ObjectsAreSilent,
    /// Objects have headers and no body.
    BodiesStall,
    /// Objects arrive byte by byte.
    BodiesTrickle,
    Answers(StatusCode),
    /// All requests get `503 SlowDown`.
    Throttles,
}

/// A bucket that has the sample under every key.
#[derive(Debug, Clone)]
struct Bucket(Arc<Mutex<Behaviour>>);

impl Bucket {
    fn set(&self, behaviour: Behaviour) {
        *self.0.lock().unwrap() = behaviour;
    }
}

impl HttpConnector for Bucket {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

struct StalledBody;

impl Body for StalledBody {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        Poll::Pending
    }
}

struct TricklingBody(Bytes, tokio::time::Interval);

impl Body for TricklingBody {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        ready!(self.1.poll_tick(cx));
        Poll::Ready((!self.0.is_empty()).then(|| Ok(Frame::data(self.0.split_to(1)))))
    }
}

#[async_trait]
impl HttpService for Bucket {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let behaviour = *self.0.lock().unwrap();
        let is_object = request.uri().path().contains("/sha256/");
        let bytes = if is_object { sample().bytes } else { Bytes::from_static(b"roadstead-store 2\n") };
        let mut response = HttpResponse::new(bytes.clone().into());
        let mut headers = vec![
            ("content-length", bytes.len().to_string()),
            ("last-modified", "Mon, 01 Jan 2024 00:00:00 GMT".into()),
        ];
        // A body without an ETag is not retried. The retry window is in real time, and would never end here.
        if !matches!(behaviour, Behaviour::BodiesStall | Behaviour::BodiesTrickle) {
            headers.push(("etag", "\"1\"".into()));
        }
        if request.headers().contains_key("range") {
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
            headers.push(("content-range", format!("bytes 0-{}/{SIZE}", SIZE - 1)));
        }
        for (name, value) in headers {
            response.headers_mut().insert(name, value.parse().unwrap());
        }
        match behaviour {
            Behaviour::Silent => std::future::pending().await,
            Behaviour::ObjectsAreSilent if is_object => std::future::pending().await,
            Behaviour::BodiesStall if is_object => *response.body_mut() = HttpResponseBody::new(StalledBody),
            Behaviour::BodiesTrickle if is_object => {
                let body = TricklingBody(bytes, tokio::time::interval(Duration::from_millis(700)));
                *response.body_mut() = HttpResponseBody::new(body);
            }
            Behaviour::Answers(status) => *response.status_mut() = status,
            Behaviour::Throttles => {
                *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
                *response.body_mut() = Bytes::from_static(b"<Error><Code>SlowDown</Code></Error>").into();
            }
            _ => {}
        }
        Ok(response)
    }
}

fn sample() -> Sample {
    Sample::new(SIZE, 1)
}

async fn tier_over(behaviour: Behaviour) -> (Bucket, ObjectTier) {
    let credentials = Some(S3Credentials { access_key_id: "AKID".to_owned(), secret_access_key: Secret::new("x") });
    let s3 = S3 { bucket: "images".to_owned(), region: None, path_style: None, credentials };
    let service = Service::S3(s3);
    let prefix = String::new();
    let cloud = Cloud { service, prefix, endpoint: None, public_endpoint: None, allow_http: false, certificates: None };
    let bucket = Bucket(Arc::new(Mutex::new(behaviour)));
    let client = connect_through(&cloud, Arc::new(bucket.clone())).unwrap();
    (bucket, ObjectTier::of_bucket(client.bucket, &checksum_keys(), ObjectTierOptions::cloud(1 << 20, 1 << 20)))
}

/// Reads the sample, which must fail. Returns how many seconds that took.
async fn failed_read(tier: &ObjectTier) -> u64 {
    let began = Instant::now();
    assert_eq!(sample().read(tier).await.unwrap_err().kind(), StorageErrorKind::Unavailable);
    began.elapsed().as_secs()
}

/// Returns after how many seconds the sample can be read again.
async fn recovery(tier: &ObjectTier) -> u64 {
    let began = Instant::now();
    while sample().read(tier).await.is_err() {
        assert!(began.elapsed() < Duration::from_secs(60), "the bucket is never used again");
        sleep(Duration::from_millis(100)).await;
    }
    began.elapsed().as_secs()
}

#[tokio::test(start_paused = true)]
async fn a_silent_bucket_delays_one_request_and_is_used_again_when_it_answers() {
    let (bucket, tier) = tier_over(Behaviour::Silent).await;
    assert_eq!(failed_read(&tier).await, READ_TIMEOUT.as_secs());
    sleep(Duration::from_secs(600)).await;
    let began = Instant::now();
    let key = sample().key;
    assert_eq!(failed_read(&tier).await, 0);
    assert!(tier.put(&key, sample().body()).await.is_err());
    assert!(tier.stat(&key).await.is_err() && tier.delete(&key).await.is_err() && tier.probe().await.is_err());
    assert!(tier.segments().days().await.is_err());
    assert_eq!(began.elapsed(), Duration::ZERO, "no operation waits");
    bucket.set(Behaviour::Works);
    assert!(recovery(&tier).await <= 1);
}

#[tokio::test(start_paused = true)]
async fn a_silent_write_spares_the_next_read_its_wait() {
    let (_, tier) = tier_over(Behaviour::Silent).await;
    let began = Instant::now();
    assert!(tier.put(&sample().key, sample().body()).await.is_err());
    assert_eq!((began.elapsed().as_secs(), failed_read(&tier).await), (WRITE_TIMEOUT.as_secs(), 0));
}

#[tokio::test(start_paused = true)]
async fn an_object_without_an_answer_does_not_pause_the_bucket() {
    let (_, tier) = tier_over(Behaviour::ObjectsAreSilent).await;
    failed_read(&tier).await;
    sleep(Duration::from_millis(10)).await;
    tier.probe().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn stalled_bodies_delay_two_requests() {
    let (bucket, tier) = tier_over(Behaviour::BodiesStall).await;
    let waits = [failed_read(&tier).await, failed_read(&tier).await, failed_read(&tier).await];
    assert_eq!(waits, [READ_TIMEOUT.as_secs(), READ_TIMEOUT.as_secs(), 0]);
    bucket.set(Behaviour::Works);
    assert!(recovery(&tier).await <= 10);
}

#[tokio::test(start_paused = true)]
async fn a_body_that_trickles_counts_as_stalled() {
    let (_, tier) = tier_over(Behaviour::BodiesTrickle).await;
    assert_eq!(failed_read(&tier).await, READ_TIMEOUT.as_secs());
}

#[tokio::test(start_paused = true)]
async fn requests_are_not_retried_while_all_of_them_fail() {
    let (bucket, tier) = tier_over(Behaviour::Answers(StatusCode::SERVICE_UNAVAILABLE)).await;
    failed_read(&tier).await;
    let began = Instant::now();
    let error = sample().read(&tier).await.unwrap_err();
    assert_eq!(began.elapsed(), Duration::ZERO);
    assert!(with_causes(&error).contains("503"), "{}", with_causes(&error));
    bucket.set(Behaviour::Works);
    assert!(recovery(&tier).await <= 1);
}

/// Writes the sample, which must fail. Returns how long that took.
async fn failed_write(tier: &ObjectTier) -> Duration {
    let began = Instant::now();
    assert!(tier.put(&sample().key, sample().body()).await.is_err());
    began.elapsed()
}

/// More than the ordinary retries of a request, and of the clean-up after it, can take.
const ORDINARY_RETRIES: Duration = Duration::from_secs(2);

#[tokio::test(start_paused = true)]
async fn a_write_waits_for_throttling_to_end_and_reads_do_not() {
    for has_opened_breaker in [false, true] {
        for behaviour in [Behaviour::Throttles, Behaviour::Answers(StatusCode::TOO_MANY_REQUESTS)] {
            let (bucket, tier) = tier_over(behaviour).await;
            if has_opened_breaker {
                for _ in 0..3 {
                    assert!(failed_read(&tier).await < ORDINARY_RETRIES.as_secs());
                }
            }

            let recover = async {
                sleep(Duration::from_secs(20)).await;
                bucket.set(Behaviour::Works);
            };
            let sample = sample();
            let (written, ()) = tokio::join!(tier.put(&sample.key, sample.body()), recover);
            assert!(written.is_ok(), "{behaviour:?}, {has_opened_breaker}: {written:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn writes_do_not_wait_for_a_bucket_that_is_down() {
    let (_, tier) = tier_over(Behaviour::Answers(StatusCode::SERVICE_UNAVAILABLE)).await;
    assert!(failed_write(&tier).await < ORDINARY_RETRIES);

    // Throttling that does not end is an outage too.
    let (bucket, tier) = tier_over(Behaviour::Throttles).await;
    assert!((THROTTLING_WAIT..THROTTLING_WAIT + 3 * ORDINARY_RETRIES).contains(&failed_write(&tier).await));
    assert!(failed_write(&tier).await < ORDINARY_RETRIES);

    // After a successful write, the next throttling is waited for again.
    bucket.set(Behaviour::Works);
    tier.put(&sample().key, sample().body()).await.unwrap();
    bucket.set(Behaviour::Throttles);
    assert!(failed_write(&tier).await >= THROTTLING_WAIT);
}

#[test]
fn large_parts_and_their_completion_get_more_time() {
    for (method, target, length, seconds) in [
        (Method::GET, "/b/sha256/a.1", 0, 5),
        (Method::HEAD, "/b/sha256/a.1", 0, 5),
        (Method::GET, "/b?list-type=2", 0, 30),
        (Method::DELETE, "/b/sha256/a.1", 0, 30),
        (Method::POST, "/b/sha256/a.1?uploads=", 0, 10),
        (Method::PUT, "/b/sha256/a.1?partNumber=1&uploadId=u", 8 << 20, 42),
        (Method::PUT, "/b/sha256/a.1?partNumber=1&uploadId=u", 64 << 20, 266),
        (Method::POST, "/b/sha256/a.1?uploadId=u", 1 << 20, 1054),
        (Method::PUT, "/b/sha256/a.1?comp=blocklist", 1 << 20, 1054),
    ] {
        let mut request = HttpRequest::new(vec![0; length].into());
        *request.method_mut() = method;
        *request.uri_mut() = target.parse().unwrap();
        assert_eq!(time_limit(&request).as_secs(), seconds, "{target}");
    }
}
