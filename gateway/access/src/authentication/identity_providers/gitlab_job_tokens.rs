//! Verifies GitLab job tokens by asking the configured GitLab instance for the job (`GET /api/v4/job`).
//!
//! The address comes from the configuration and never from the token, because the token is sent there. An answer is
//! cached for a minute, and for five minutes while GitLab is unavailable.

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use roadstead_base::headers::client_address::ClientNetwork;
use roadstead_base::http_exchange::HttpExchange;
use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::single_flight::SingleFlight;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::identity_provider::WebUrl;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::TokenHash;
use roadstead_proto::limits;
use roadstead_proto::time::Monotonic;
use serde::Deserialize;
use tracing::info;
use url::Url;

use super::external_identity::ExternalIdentity;
use super::request::{self, ProviderError, ProviderErrorKind, ProviderResponse};
use crate::authentication::error::AuthError;
use crate::authentication::jwt::Subject;

/// After GitLab has confirmed a job, its token is accepted for this long without asking GitLab again. This saves
/// requests, because Docker signs in for each image. A finished job can therefore still sign in for at most this long.
const JOB_TTL: Duration = Duration::from_mins(1);
/// How long a confirmed job is accepted while GitLab is unavailable. A restart of GitLab takes a few minutes.
const JOB_STALE_IF_ERROR: Duration = Duration::from_mins(5);
/// The maximum number of cached answers from GitLab. It exceeds the number of jobs expected to sign in within five
/// minutes. Each answer takes about 300 bytes.
const JOBS_IN_MEMORY: u64 = 10_000;
/// Concurrent requests to GitLab; further ones wait. This limits the load that invented tokens cause.
const CONCURRENT_JOB_REQUESTS: usize = 16;
/// GitLab's answer includes the commit's message, which may have 10 MB before it is escaped.
const JOB_RESPONSE_MAX_BYTES: usize = 32 << 20;

const JOB_TOKEN: HeaderName = HeaderName::from_static("job-token");

#[derive(Debug, Clone, PartialEq, Eq)]
struct RunningJob {
    project: Arc<str>,
    id: u64,
}

/// GitLab's answer about a job token: the job, or `None` if the token belongs to no running job.
type JobLookup = Option<RunningJob>;

type JobTokenKey = (WebUrl, TokenHash);

/// Verifies GitLab job tokens.
pub(super) struct GitLabJobs {
    exchange: Arc<dyn HttpExchange>,
    cache: Cache<JobTokenKey, (JobLookup, Monotonic)>,
    /// Caches the tokens that GitLab does not know. This is a separate cache, so that invented tokens cannot evict
    /// valid ones.
    unknown: Cache<JobTokenKey, (JobLookup, Monotonic)>,
    lookups: SingleFlight<JobTokenKey, Result<JobLookup, ProviderError>>,
    /// Limits concurrent requests to GitLab per client network, so that clients with invented tokens do not delay other
    /// clients.
    limits: ConcurrencyLimits<ClientNetwork>,
}

impl GitLabJobs {
    pub(super) fn new(exchange: Arc<dyn HttpExchange>) -> Self {
        Self {
            exchange,
            cache: Cache::new(JOBS_IN_MEMORY),
            unknown: Cache::new(JOBS_IN_MEMORY),
            lookups: SingleFlight::default(),
            limits: ConcurrencyLimits::new(CONCURRENT_JOB_REQUESTS, CONCURRENT_JOB_REQUESTS),
        }
    }

    /// Returns the job that the token belongs to.
    pub(super) async fn verify(
        &self,
        token: &Secret,
        snapshot: &Snapshot,
        client: IpAddr,
        now: Monotonic,
    ) -> Result<ExternalIdentity, AuthError> {
        let instance = snapshot.gitlab.as_ref().ok_or(AuthError::Unknown)?;
        let job = self.look_up(&instance.url, token, client, now).await;
        let job = job.map_err(|error| AuthError::Unavailable(error.to_string()))?;
        let RunningJob { project, id } = job.ok_or(AuthError::Unknown)?;

        // This only identifies the job. The caller checks whether a rule gives the job's project access. `ends_at` is
        // `None`, because GitLab does not report when the job will end.
        let name = format!("{project} job {id}").into();
        Ok(ExternalIdentity { name, subject: Subject::Project(project.to_string()), ends_at: None })
    }

    async fn look_up(
        &self,
        instance: &WebUrl,
        token: &Secret,
        client: IpAddr,
        now: Monotonic,
    ) -> Result<JobLookup, ProviderError> {
        let key = (instance.clone(), TokenHash::of(token.expose()));
        let cached = self.cache.get(&key).or_else(|| self.unknown.get(&key));
        if let Some((job, at)) = &cached
            && is_fresh(job, *at, now)
        {
            return Ok(job.clone());
        }

        let exchange = Arc::clone(&self.exchange);
        let limits = self.limits.clone();
        let cache = self.cache.clone();
        let unknown = self.unknown.clone();
        let cache_key = key.clone();
        let token = token.clone();
        // The queued request to GitLab holds a weak reference to `waiting`. If the client disconnects, `waiting` is
        // dropped, and the request is not sent.
        let waiting = Arc::new(());
        let client = JobRequester { network: client.into(), waiting: Arc::downgrade(&waiting) };
        let request = move || async move {
            if let Some((job, at)) = cache.get(&cache_key).or_else(|| unknown.get(&cache_key))
                && is_fresh(&job, at, now)
            {
                return Ok(job);
            }

            let (instance, _) = &cache_key;
            let job = request_limited(&limits, &client, &*exchange, instance, &token).await?;
            let (answers, others) = if job.is_some() { (cache, unknown) } else { (unknown, cache) };
            others.remove(&cache_key);
            answers.insert(cache_key, (job.clone(), now));
            Ok(job)
        };

        let stale = cached.filter(|(job, at)| job.is_some() && now.since(*at) < JOB_STALE_IF_ERROR);
        let lookup = self.lookups.run(key, request);
        let lookup = async {
            // Keeps `waiting` alive until the lookup ends. The queued request to GitLab checks it to see whether the
            // client is still connected.
            let _waiting = waiting;
            match lookup.await {
                Ok((job, _)) => job,
                Err(_) => Err(ProviderError::of(instance, ProviderErrorKind::Cancelled)),
            }
        };
        let Some((stale, _)) = stale else { return lookup.await };

        // The cached answer is still usable, so the client waits only briefly for GitLab.
        match tokio::time::timeout(limits::UPSTREAM_STALE_DEADLINE, lookup).await {
            Ok(Ok(job)) => Ok(job),
            Ok(Err(_)) | Err(_) => Ok(stale),
        }
    }
}

fn is_fresh(job: &JobLookup, at: Monotonic, now: Monotonic) -> bool {
    // "Unknown token" is cached only briefly, because a new token may not have reached GitLab's database replica yet.
    let ttl = if job.is_some() { JOB_TTL } else { limits::NOT_HERE_TTL };
    now.since(at) < ttl
}

struct JobRequester {
    network: ClientNetwork,
    waiting: Weak<()>,
}

/// Waits until the concurrency limit allows another request, and then asks GitLab for the token's job.
async fn request_limited(
    requests: &ConcurrencyLimits<ClientNetwork>,
    client: &JobRequester,
    exchange: &dyn HttpExchange,
    instance: &WebUrl,
    token: &Secret,
) -> Result<JobLookup, ProviderError> {
    let response = async {
        let _slot = requests.take(&client.network).await;
        if client.waiting.strong_count() == 0 {
            return Err(ProviderError::of(instance, ProviderErrorKind::Cancelled));
        }
        request_job(exchange, instance, token).await
    };

    let timeout = limits::IDENTITY_TIMEOUT;
    tokio::time::timeout(timeout, response)
        .await
        .unwrap_or_else(|_| Err(ProviderError::of(instance, ProviderErrorKind::Timeout(timeout))))
}

async fn request_job(
    exchange: &dyn HttpExchange,
    instance: &WebUrl,
    token: &Secret,
) -> Result<JobLookup, ProviderError> {
    // A token that is not a valid header value is not a job token.
    let Ok(mut value) = HeaderValue::from_str(token.expose()) else { return Ok(None) };
    value.set_sensitive(true);

    let base = request::parse(instance)?;
    let url = request::below(base.clone(), &["api", "v4", "job"]);
    let ProviderResponse { status, body } =
        request::send(exchange, &url, HeaderMap::from_iter([(JOB_TOKEN, value)]), None, JOB_RESPONSE_MAX_BYTES).await?;

    match status {
        StatusCode::OK => {
            parse(&base, &body).map_err(|reason| ProviderError::new(&url, ProviderErrorKind::Content(reason)))
        }
        // The job has ended or never existed. Some GitLab versions answer 404.
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND => {
            info!(%url, %status, "GitLab has no running job for this token");
            Ok(None)
        }
        status => Err(ProviderError::new(&url, ProviderErrorKind::Status(status))),
    }
}

/// The fields of GitLab's answer that are used. The path of the project appears only in `web_url`.
#[derive(Deserialize)]
struct JobResponse {
    id: u64,
    status: String,
    web_url: String,
}

const NOT_A_JOB: &str = "it is not a job";
const OTHER_URL: &str =
    "the job's web_url is outside the configured GitLab URL; configure the external_url of the GitLab instance";

/// Parses GitLab's response to `GET /api/v4/job`. `base` is the URL of the GitLab instance.
fn parse(base: &Url, body: &[u8]) -> Result<JobLookup, &'static str> {
    let job: JobResponse = serde_json::from_slice(body).map_err(|_| NOT_A_JOB)?;
    // A job that is being cancelled still runs its `after_script`, and GitLab still accepts its token.
    if !matches!(job.status.as_str(), "running" | "canceling") {
        return Ok(None);
    }

    let url = Url::parse(&job.web_url).map_err(|_| NOT_A_JOB)?;
    if url.host() != base.host() {
        return Err(OTHER_URL);
    }
    let prefix = base.path().trim_end_matches('/');
    let path = url.path().strip_prefix(prefix).and_then(|path| path.strip_prefix('/')).ok_or(OTHER_URL)?;
    let project = path.strip_suffix(&format!("/-/jobs/{}", job.id)).ok_or(NOT_A_JOB)?;

    // Only the characters that GitLab allows in project paths are accepted, so that access rules are never matched
    // against anything but a real project path.
    let is_valid = |segment: &str| {
        !segment.is_empty() && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte))
    };
    if project.contains('/') && project.split('/').all(is_valid) {
        Ok(Some(RunningJob { project: project.into(), id: job.id }))
    } else {
        Err(NOT_A_JOB)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use async_trait::async_trait;
    use futures::FutureExt as _;
    use roadstead_proto::configuration::upstream::UpstreamUrl;
    use serde_json::json;

    use super::*;
    use roadstead_base::http_exchange::ForbiddenAddress;
    use roadstead_base::http_exchange::{ExchangeError, HttpRequest, HttpResponse};

    /// Never answers.
    #[derive(Default)]
    struct Silent(AtomicUsize);

    #[async_trait]
    impl HttpExchange for Silent {
        async fn send(&self, _: HttpRequest) -> Result<HttpResponse, ExchangeError> {
            self.0.fetch_add(1, Ordering::SeqCst);
            std::future::pending().await
        }

        async fn check_address(&self, _: &UpstreamUrl) -> Result<(), ForbiddenAddress> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn invented_tokens_leave_slots_for_real_jobs() {
        let limits = ConcurrencyLimits::new(CONCURRENT_JOB_REQUESTS, CONCURRENT_JOB_REQUESTS);
        let gitlab = Silent::default();
        let instance = "https://gitlab.example".parse().unwrap();
        let token = Secret::new("glcbt-x");
        let waiting = Arc::new(());
        let client =
            |last| JobRequester { network: IpAddr::from([10, 0, 0, last]).into(), waiting: Arc::downgrade(&waiting) };
        let attacker = client(1);
        let job = client(2);

        let mut pending = Vec::new();
        for _ in 0..50 {
            let mut request = Box::pin(request_limited(&limits, &attacker, &gitlab, &instance, &token));
            assert!(request.as_mut().now_or_never().is_none());
            pending.push(request);
        }
        let of_attacker = gitlab.0.load(Ordering::SeqCst);
        assert!(of_attacker < CONCURRENT_JOB_REQUESTS);

        assert!(request_limited(&limits, &job, &gitlab, &instance, &token).now_or_never().is_none());
        assert_eq!(gitlab.0.load(Ordering::SeqCst), of_attacker + 1, "the request for the real job is sent at once");

        drop(waiting);
        assert!(
            request_limited(&limits, &job, &gitlab, &instance, &token).await.is_err(),
            "the client has disconnected"
        );
        assert_eq!(gitlab.0.load(Ordering::SeqCst), of_attacker + 1);
    }

    fn parsed(base: &str, job: &serde_json::Value) -> Result<Option<String>, &'static str> {
        let job = parse(&Url::parse(base).unwrap(), job.to_string().as_bytes());
        job.map(|job| job.map(|RunningJob { project, id }| format!("{project} {id}")))
    }

    /// A response of GitLab, as in the documentation of its jobs API.
    fn job(web_url: &str, status: &str) -> serde_json::Value {
        json!({
            "id": 8, "name": "rubocop", "status": status, "stage": "test", "ref": "main", "tag": false,
            "web_url": web_url, "commit": {"id": "0ff3ae198f8601a285adcf5c0fff204ee6fba5fd", "short_id": "0ff3ae19"},
            "pipeline": {"id": 6, "project_id": 1, "ref": "main", "status": "pending"},
            "project": {"ci_job_token_scope_enabled": false}, "user": {"id": 1, "username": "root", "state": "active"},
            "finished_at": null, "artifacts": [], "runner": null,
        })
    }

    #[test]
    fn the_project_is_read_from_the_url_of_the_job() {
        for (base, web_url, project) in [
            ("https://gitlab.example", "https://gitlab.example/foo/bar/-/jobs/8", Ok("foo/bar 8")),
            ("https://gitlab.example/", "https://gitlab.example/a/b/c.d/-/jobs/8", Ok("a/b/c.d 8")),
            ("http://gitlab.example:8080", "https://gitlab.example/foo/bar/-/jobs/8", Ok("foo/bar 8")),
            ("https://host/gitlab", "https://host/gitlab/foo/bar/-/jobs/8", Ok("foo/bar 8")),
            ("https://host/gitlab/", "https://host/gitlab/foo/bar/-/jobs/8", Ok("foo/bar 8")),
            ("https://host/gitlab", "https://host/foo/bar/-/jobs/8", Err(OTHER_URL)),
            ("https://host/gitlab", "https://host/gitlabber/foo/bar/-/jobs/8", Err(OTHER_URL)),
            ("https://gitlab.example", "https://evil.example/foo/bar/-/jobs/8", Err(OTHER_URL)),
            ("https://gitlab.example", "https://gitlab.example@evil.example/foo/bar/-/jobs/8", Err(OTHER_URL)),
            ("https://gitlab.example", "https://gitlab.example/foo/bar/-/jobs/9", Err(NOT_A_JOB)),
            ("https://gitlab.example", "https://gitlab.example/foo/bar/jobs/8", Err(NOT_A_JOB)),
            ("https://gitlab.example", "https://gitlab.example/foo/-/jobs/8", Err(NOT_A_JOB)),
            ("https://gitlab.example", "https://gitlab.example/foo//bar/-/jobs/8", Err(NOT_A_JOB)),
            ("https://gitlab.example", "https://gitlab.example/foo/b%2far/-/jobs/8", Err(NOT_A_JOB)),
            ("https://gitlab.example", "foo/bar/-/jobs/8", Err(NOT_A_JOB)),
        ] {
            let parsed = parsed(base, &job(web_url, "running"));
            assert_eq!(parsed, project.map(|project| Some(project.to_owned())), "{base} {web_url}");
        }
    }

    #[test]
    fn only_running_jobs_are_accepted() {
        let of = |status: &str| parsed("https://host", &job("https://host/a/b/-/jobs/8", status));
        for status in ["running", "canceling"] {
            assert_eq!(of(status), Ok(Some("a/b 8".to_owned())), "{status}");
        }
        for status in ["success", "failed", "canceled", "pending", "created", "RUNNING", ""] {
            assert_eq!(of(status), Ok(None), "{status}");
        }
        for other in
            [json!({}), json!([]), json!({"id": "8", "status": "running", "web_url": "https://host/a/b/-/jobs/8"})]
        {
            assert_eq!(parsed("https://host", &other), Err(NOT_A_JOB), "{other}");
        }
    }
}
