//! Signs the URLs to which clients are redirected, and hands out only those that are known to work. The gateway never
//! sees the bucket's response to a client, so it could not help a client whose URL is refused.
//!
//! One URL that has worked vouches for all others. That is usually the one in the test at startup. If that test has failed,
//! the URL of a pull is tried from time to time, until one works.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use object_store::client::{HttpClient, HttpRequest, HttpRequestBody};
use object_store::path::Path;
use object_store::signer::{Method, Signer, Url};
use parking_lot::Mutex;
use reqwest::StatusCode;
use reqwest::header::{HeaderValue, RANGE};
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::limits;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::azure_sas;

/// How long a pull waits for the trial of a URL.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// The time between two warnings about URLs that do not work.
const WARN_EVERY: Duration = Duration::from_mins(10);

pub(crate) struct UrlSigner {
    /// Signs for the endpoint that clients use.
    pub(super) public: Arc<dyn Signer>,
    /// Signs for the endpoint that the gateway uses, because it may be unable to reach the other one.
    direct: Arc<dyn Signer>,
    http: HttpClient,
    /// Whether any signed URL has worked.
    is_confirmed: AtomicBool,
    failed_at: Mutex<Option<Instant>>,
    warned_at: Mutex<Option<Instant>>,
}

/// The result of reading one byte through a signed URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trial {
    Worked,
    /// The object does not exist, which says nothing about signed URLs.
    Missing,
    Failed,
}

impl UrlSigner {
    pub(super) fn new(public: Arc<dyn Signer>, direct: Arc<dyn Signer>, http: HttpClient) -> Self {
        Self {
            public,
            direct,
            http,
            is_confirmed: AtomicBool::new(false),
            failed_at: Mutex::default(),
            warned_at: Mutex::default(),
        }
    }

    /// Records that a signed URL has worked.
    pub(crate) fn confirm(&self) {
        self.is_confirmed.store(true, Ordering::Relaxed);
    }

    /// A URL for reading `path`. `None` if the bucket might refuse it.
    pub(crate) async fn working_url(&self, path: &Path, ttl: Duration) -> object_store::Result<Option<Url>> {
        if !self.is_confirmed.load(Ordering::Relaxed) && !self.passes_trial(path, ttl).await {
            return Ok(None);
        }

        let url = self.public.signed_url(Method::GET, path, ttl).await?;
        Ok((!azure_sas::has_new_key(&url, SystemClock.now())).then_some(url))
    }

    async fn passes_trial(&self, path: &Path, ttl: Duration) -> bool {
        if self.failed_at.lock().is_some_and(|at| at.elapsed() < limits::BUCKET_RETRY_PAUSE) {
            return false;
        }

        let trial = timeout(TRIAL_TIMEOUT, self.try_url(path, ttl)).await.ok().flatten().unwrap_or(Trial::Failed);
        match trial {
            Trial::Worked => self.confirm(),
            Trial::Missing => {}
            Trial::Failed => {
                *self.failed_at.lock() = Some(Instant::now());
                self.warn();
            }
        }
        trial == Trial::Worked
    }

    async fn try_url(&self, path: &Path, ttl: Duration) -> Option<Trial> {
        let direct = self.direct.signed_url(Method::GET, path, ttl).await.ok()?;

        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = direct.as_str().parse().ok()?;
        request.headers_mut().insert(RANGE, HeaderValue::from_static("bytes=0-0"));
        let response = self.http.execute(request).await.ok()?;

        let trial = match response.status() {
            StatusCode::PARTIAL_CONTENT => {
                let body = response.into_body().bytes().await.ok()?;
                if body.len() == 1 { Trial::Worked } else { Trial::Failed }
            }
            StatusCode::NOT_FOUND => Trial::Missing,
            _ => Trial::Failed,
        };
        Some(trial)
    }

    fn warn(&self) {
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_some_and(|at| at.elapsed() < WARN_EVERY) {
            return;
        }

        *warned_at = Some(Instant::now());
        warn!(
            "a signed URL of the object store did not work, so the gateway sends the layer itself; if this continues, \
             check the gateway's clock and run it with --check-storage"
        );
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

    use std::sync::atomic::{AtomicU16, AtomicUsize};

    use async_trait::async_trait;
    use object_store::ClientOptions;
    use object_store::client::{HttpConnector, HttpError, HttpResponse, HttpService};
    use roadstead_proto::configuration::secret::Secret;

    use super::*;
    use crate::cloud::client::connect_through;
    use crate::config::{Cloud, S3, S3Credentials, Service};

    /// Answers every request with one status and one byte.
    #[derive(Debug, Clone, Default)]
    struct Bucket {
        status: Arc<AtomicU16>,
        requests: Arc<AtomicUsize>,
    }

    impl HttpConnector for Bucket {
        fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
            Ok(HttpClient::new(self.clone()))
        }
    }

    #[async_trait]
    impl HttpService for Bucket {
        async fn call(&self, _: HttpRequest) -> Result<HttpResponse, HttpError> {
            self.requests.fetch_add(1, Ordering::Relaxed);
            let mut response = HttpResponse::new(vec![0].into());
            *response.status_mut() = StatusCode::from_u16(self.status.load(Ordering::Relaxed)).unwrap();
            Ok(response)
        }
    }

    impl Bucket {
        fn signer(&self, service: Service) -> Arc<UrlSigner> {
            let endpoint = Some("https://bucket.example".to_owned());
            let prefix = String::new();
            let cloud =
                Cloud { service, prefix, endpoint, public_endpoint: None, allow_http: false, certificates: None };
            connect_through(&cloud, Arc::new(self.clone())).unwrap().bucket.signer
        }

        async fn gets_redirects(&self, signer: &UrlSigner, status: u16) -> bool {
            self.status.store(status, Ordering::Relaxed);
            signer.working_url(&"sha256/ab.1".into(), Duration::from_mins(5)).await.unwrap().is_some()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn redirects_begin_once_a_throttled_bucket_works() {
        let credentials = Some(S3Credentials { access_key_id: "AKID".to_owned(), secret_access_key: Secret::new("x") });
        let bucket = Bucket::default();
        let signer =
            bucket.signer(Service::S3(S3 { bucket: "images".to_owned(), region: None, path_style: None, credentials }));

        assert!(!bucket.gets_redirects(&signer, 503).await);
        assert!(!bucket.gets_redirects(&signer, 206).await, "the bucket is left alone for a while");

        tokio::time::advance(limits::BUCKET_RETRY_PAUSE).await;
        assert!(bucket.gets_redirects(&signer, 206).await);
        assert!(bucket.gets_redirects(&signer, 206).await);
        assert_eq!(bucket.requests.load(Ordering::Relaxed), 2, "one URL vouches for the others");
    }
}
