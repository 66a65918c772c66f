//! Tests of the client against imperfect origins, with the default timeouts and paused time.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::join_all;
use http::{HeaderMap, HeaderName, Method, StatusCode};
use parking_lot::Mutex;
use roadstead_base::config::Timeouts;
use roadstead_base::http_exchange::{ExchangeError, ForbiddenAddress, HttpExchange, HttpRequest, HttpResponse};
use roadstead_base::limits::concurrency::Requester;
use roadstead_base::single_flight::SingleFlight;
use roadstead_metadata::snapshot::UpstreamCredentials;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings, UpstreamUrl};
use roadstead_proto::epoch::Epoch;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::time::{Monotonic, Timestamp};

use super::*;
use crate::error::{Result, UpstreamAnswer};
use crate::health::account::Circuit;
use crate::metrics::UpstreamMetrics;
use crate::passwords::Passwords;
use crate::requests::list_requests::{self, LastReferrers};
use crate::requests::manifest_requests::{self, Known};

const NEVER: u64 = 3_600_000;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A response, and the milliseconds after which it arrives.
#[derive(Clone, Default)]
struct Reply {
    status: u16,
    after: u64,
    headers: Vec<(&'static str, &'static str)>,
    body: &'static str,
}

fn reply(status: u16, after: u64) -> Reply {
    Reply { status, after, ..Reply::default() }
}

/// Gets each request, and the number of earlier ones.
type Script = Box<dyn FnMut(&HttpRequest, usize) -> Reply + Send>;

struct Origin {
    script: Mutex<Script>,
    requests: Mutex<usize>,
    began: Instant,
}

#[async_trait]
impl HttpExchange for Origin {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, ExchangeError> {
        let reply = {
            let mut requests = self.requests.lock();
            *requests += 1;
            self.script.lock()(&request, *requests - 1)
        };
        sleep(ms(reply.after)).await;

        let header = |(name, value): (_, &str)| (HeaderName::from_static(name), value.parse().unwrap());
        let headers: HeaderMap = reply.headers.into_iter().map(header).collect();
        let body = if request.method == Method::HEAD { "" } else { reply.body };
        let body = futures::stream::iter([Ok(Bytes::from_static(body.as_bytes()))]).boxed();
        let status = StatusCode::from_u16(reply.status).unwrap();
        Ok(HttpResponse { status, headers, remote: None, certificate: None, body })
    }

    async fn check_address(&self, _: &UpstreamUrl) -> Result<(), ForbiddenAddress> {
        Ok(())
    }
}

impl Clock for Origin {
    fn now(&self) -> Timestamp {
        Timestamp(1).after(self.began.elapsed())
    }

    fn monotonic(&self) -> Monotonic {
        Monotonic::START.after(self.began.elapsed())
    }
}

struct Fixture {
    origin: Arc<Origin>,
    client: Arc<UpstreamClient>,
    view: UpstreamView,
    flights: SingleFlight<(String, u64), bool>,
}

/// What became of a pull of a stored tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pull {
    Confirmed,
    /// The upstream was failing, so the pull waited only a second.
    Hurried,
    /// The request failed, or took more than four seconds.
    Failed,
}

impl Fixture {
    fn new(script: impl FnMut(&HttpRequest, usize) -> Reply + Send + 'static) -> Self {
        let origin =
            Arc::new(Origin { script: Mutex::new(Box::new(script)), requests: Mutex::new(0), began: Instant::now() });
        let passwords = Passwords::new(origin.clone(), origin.clone(), None, Box::new(|_| false));
        let metrics = UpstreamMetrics::default();
        let timeouts = Timeouts::default();
        let (client, _) =
            UpstreamClient::new(origin.clone(), origin.clone(), metrics, Arc::new(drop), timeouts, passwords);

        let upstream = Upstream {
            id: UpstreamId(1),
            group: GroupId(1),
            settings: UpstreamSettings::new("origin", "https://registry.example".parse().unwrap()),
            epoch: Epoch(1),
            created_at: Timestamp(1),
            updated_at: Timestamp(1),
        };
        let view = UpstreamView::new(upstream, Arc::default(), UpstreamCredentials::Anonymous);
        Self { origin, client: Arc::new(client), view, flights: SingleFlight::default() }
    }

    fn answer_with(&self, reply: Reply) {
        *self.origin.script.lock() = Box::new(move |_, _| reply.clone());
    }

    fn requests(&self) -> usize {
        *self.origin.requests.lock()
    }

    fn is_failing(&self, circuit: Circuit, repository: &str) -> bool {
        self.client.is_failing(&self.view, circuit, &repository.parse().unwrap())
    }

    fn delay(&self) -> Option<String> {
        let failure = self.client.failing_sources("gateway").pop()?.failure?;
        failure.delays_revalidations.then_some(failure.cause)
    }

    /// Revalidates a tag as the cache does: pulls share a request for a second, and it outlives them.
    async fn pull_stored(&self, name: &str) -> Pull {
        let repository: RepositoryName = name.parse().unwrap();
        let (client, view, asked) = (Arc::clone(&self.client), self.view.clone(), repository.clone());
        let revalidate = |requesters| async move {
            let deadline = Deadline::of(&requesters, Timeouts::default().answer);
            let known = Known { has_fallback: true, miss: None };
            let tag = Reference::Tag("main".parse().unwrap());
            manifest_requests::head_again(&client, &view, &asked, &tag, known, &deadline).await.is_ok()
        };
        let key = (name.to_owned(), self.origin.began.elapsed().as_secs());

        tokio::select! {
            biased;
            answer = self.flights.run_for(Requester::background(GroupId(1)), key, revalidate) => {
                if answer.unwrap().0 { Pull::Confirmed } else { Pull::Failed }
            }
            () = self.client.keeps_failing(&self.view, &repository) => Pull::Hurried,
            () = sleep(ms(4001)) => Pull::Failed,
        }
    }

    /// Starts `count` pulls, `gap` milliseconds apart, that are spread over `repositories` namespaces.
    async fn pull_many(&self, count: u64, gap: u64, repositories: u64) -> Vec<Pull> {
        let pull = async |number: u64| {
            sleep(ms(number * gap)).await;
            self.pull_stored(&format!("team{}/app", number % repositories)).await
        };
        join_all((0..count).map(pull)).await
    }

    async fn fetch(&self, kind: RequestKind, repository: &str, path: &str) -> Result<()> {
        let deadline = Deadline::after(Timeouts::default().answer);
        let repository = repository.parse().unwrap();
        let request = UpstreamRequest::new(kind, &repository, path.to_owned(), &deadline);
        if let UpstreamAnswer::Here(response) = request.send(&self.client, &self.view).await? {
            response.body.count().await;
        }
        Ok(())
    }

    async fn pull_new(&self, repository: &str) -> Result<()> {
        self.fetch(RequestKind::ManifestGet, repository, "manifests/new").await
    }
}

fn count(pulls: &[Pull], kind: Pull) -> usize {
    pulls.iter().filter(|pull| **pull == kind).count()
}

/// A number below 20 that looks random.
fn dice(number: usize) -> u8 {
    let digest = Digest::sha256(&number.to_be_bytes()).to_string();
    (u32::from_str_radix(&digest[7..13], 16).unwrap() % 20) as u8
}

/// An origin that allows one request in `gap` milliseconds, without bursts.
fn limited_to_one_in(gap: u64) -> Fixture {
    let mut allowed_at = Instant::now();
    Fixture::new(move |_, _| {
        if Instant::now() < allowed_at {
            return reply(429, 5);
        }
        allowed_at = Instant::now() + ms(gap);
        reply(200, 50)
    })
}

#[tokio::test(start_paused = true)]
async fn a_revalidation_survives_one_failure_of_any_kind() {
    let page = Reply { headers: vec![("content-type", "text/html")], ..reply(200, 0) };
    let later = Reply { headers: vec![("retry-after", "1")], ..reply(429, 0) };
    for failure in [reply(500, 0), reply(503, 0), reply(429, 0), later, page, reply(200, NEVER)] {
        let status = failure.status;
        let fixture = Fixture::new(move |_, earlier| if earlier == 0 { failure.clone() } else { reply(200, 1900) });

        assert_eq!((fixture.pull_stored("a").await, fixture.requests()), (Pull::Confirmed, 2), "{status}");
        assert_eq!((fixture.pull_stored("a").await, fixture.requests()), (Pull::Confirmed, 3), "{status}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_request_can_still_win_after_the_second_has_begun() {
    let fixture = Fixture::new(|_, earlier| reply(200, if earlier == 0 { 2500 } else { NEVER }));

    assert_eq!((fixture.pull_stored("a").await, fixture.requests()), (Pull::Confirmed, 2));
}

/// An origin that wants a token, and needs `after` milliseconds for everything but the first token.
fn with_tokens(after: u64, first_token: u64) -> Fixture {
    Fixture::new(token_script(after, first_token))
}

fn token_script(after: u64, first_token: u64) -> Script {
    let mut token_after = first_token;
    Box::new(move |request, _| {
        if request.url.path() == "/token" {
            Reply { body: r#"{"token":"a"}"#, ..reply(200, std::mem::replace(&mut token_after, after)) }
        } else if request.headers.contains_key("authorization") {
            reply(200, after)
        } else {
            let headers = vec![("www-authenticate", r#"Bearer realm="https://registry.example/token""#)];
            Reply { headers, ..reply(401, after) }
        }
    })
}

#[tokio::test(start_paused = true)]
async fn each_step_of_a_sign_in_gets_two_seconds_and_a_stuck_one_is_overtaken() {
    let far_away = with_tokens(1300, 1300);
    assert_eq!((far_away.pull_stored("a").await, far_away.requests()), (Pull::Confirmed, 3));

    assert_eq!(with_tokens(10, NEVER).pull_stored("a").await, Pull::Confirmed);
}

#[tokio::test(start_paused = true)]
async fn a_missing_tag_is_found_missing_under_a_limit_of_one_request_a_second() {
    let mut next_allowed = Instant::now();
    let mut fixture = Fixture::new(move |request, _| {
        if request.url.path() == "/token" {
            Reply { body: r#"{"token":"a"}"#, ..reply(200, 0) }
        } else if !request.headers.contains_key("authorization") {
            let headers = vec![("www-authenticate", r#"Bearer realm="https://registry.example/token""#)];
            Reply { headers, ..reply(401, 0) }
        } else if Instant::now() < next_allowed {
            reply(429, 0)
        } else {
            next_allowed = Instant::now() + ms(1000);
            Reply { body: r#"{"errors":[{"code":"MANIFEST_UNKNOWN"}]}"#, ..reply(404, 0) }
        }
    });
    fixture.view.upstream.settings.ttl = ms(1000);

    for _ in 0..3 {
        fixture.pull_new("a").await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_stored_list_of_referrers_is_revalidated_like_a_tag() {
    for failure in [reply(503, 0), reply(200, NEVER)] {
        let list = Reply { body: r#"{"schemaVersion":2,"manifests":[]}"#, ..reply(200, 0) };
        let fixture = Fixture::new(move |_, earlier| if earlier == 0 { failure.clone() } else { list.clone() });
        let Fixture { client, view, .. } = &fixture;
        let deadline = Deadline::after(ms(4000));

        let repository = "a".parse().unwrap();
        let subject = Digest::sha256(b"image");
        let answer = list_requests::referrers(client, view, &repository, &subject, LastReferrers::Listed, &deadline);

        assert!(answer.await.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn an_origin_that_fails_one_request_in_twenty_never_counts_as_failing() {
    for failure in [reply(503, 0), reply(429, 0), reply(200, NEVER)] {
        for (pulls, gap, repositories) in [(1000, 1500, 1), (1000, 20, 50), (100, 0, 100)] {
            let status = failure.status;
            let failure = failure.clone();
            let fixture = Fixture::new(move |_, earlier| match dice(earlier) {
                0 => failure.clone(),
                1 => reply(200, 1300),
                _ => reply(200, 150),
            });

            let pulls = fixture.pull_many(pulls, gap, repositories).await;

            assert_eq!(count(&pulls, Pull::Hurried), 0, "{status}, every {gap} ms");
            // A pull fails if two attempts are stuck, or if all three fail.
            assert!(count(&pulls, Pull::Failed) <= 5, "{status}, every {gap} ms");
            assert!(!fixture.is_failing(Circuit::Manifests, "team0/app"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_origin_that_is_down_gets_a_request_a_second_for_each_tag_and_is_used_as_soon_as_it_is_back() {
    for (outage, tags) in [(reply(503, 0), 1), (reply(503, 0), 7), (reply(403, 0), 1), (reply(200, NEVER), 1)] {
        let fixture = Fixture::new(|_, _| reply(200, 0));
        let per_attempt = if outage.status == 403 { 2 } else { 1 };
        fixture.answer_with(outage);

        let measure = async {
            sleep(ms(10_000)).await;
            let before = fixture.requests();
            sleep(ms(30_000)).await;
            fixture.answer_with(reply(200, 0));
            fixture.requests() - before
        };
        let (pulls, requests) = tokio::join!(fixture.pull_many(500, 100, tags), measure);

        assert!((20..=31).contains(&(requests as u64 / per_attempt / tags)), "{requests}");
        assert_eq!(count(&pulls[411..], Pull::Confirmed), 89);
    }
}

#[tokio::test(start_paused = true)]
async fn a_steadily_slow_origin_is_waited_for() {
    let fixture = Fixture::new(|_, _| reply(200, 3000));

    let pulls = fixture.pull_many(200, 100, 5).await;

    assert_eq!((count(&pulls, Pull::Confirmed), fixture.delay()), (200, None));
}

#[tokio::test(start_paused = true)]
async fn an_origin_that_hangs_costs_each_of_thousands_of_tags_a_second_until_it_answers_again() {
    let slowly: Script = Box::new(|_, _| reply(200, 3000));
    for (has_tokens, afterwards) in [(false, slowly), (true, token_script(10, 10))] {
        let fixture = with_tokens(10, 10);
        if has_tokens {
            fixture.pull_stored("first/app").await;
        }
        fixture.answer_with(reply(200, NEVER));

        let outage = async {
            sleep(ms(60_000)).await;
            *fixture.origin.script.lock() = afterwards;
            fixture.delay()
        };
        let (pulls, delay) = tokio::join!(fixture.pull_many(2400, 33, 2400), outage);

        assert_eq!((count(&pulls[150..1750], Pull::Hurried), delay.as_deref()), (1600, Some("is slow")));
        assert_eq!(count(&pulls[2100..], Pull::Confirmed), 300, "with tokens: {has_tokens}");
    }
}

#[tokio::test(start_paused = true)]
async fn repositories_that_stay_broken_do_not_hurry_the_pulls_of_a_slow_origin() {
    let fixture =
        Fixture::new(|request, _| if request.url.path().contains("broken") { reply(503, 0) } else { reply(200, 2300) });
    let retries = join_all(["a/broken", "b/broken", "c/broken"].map(async |repository| {
        for _ in 0..100 {
            tokio::join!(fixture.pull_stored(repository), sleep(ms(300)));
        }
    }));

    let (_, pulls) = tokio::join!(retries, fixture.pull_many(12, 2500, 3));

    assert_eq!(pulls, [Pull::Confirmed; 12]);
}

#[tokio::test(start_paused = true)]
async fn pulls_that_join_a_dead_request_are_served_within_two_seconds_of_the_outage() {
    for kind in [RequestKind::ManifestGet, RequestKind::TagsList, RequestKind::BlobGet] {
        let ends_at = Instant::now() + ms(10_500);
        let fixture = Fixture::new(move |_, _| reply(200, if Instant::now() < ends_at { NEVER } else { 0 }));
        let deadline = Deadline::after(Timeouts::default().answer);
        let repository = "a".parse().unwrap();
        let request = UpstreamRequest::new(kind, &repository, "new".to_owned(), &deadline);
        let pulls = async {
            loop {
                sleep(ms(300)).await;
                deadline.requesters().add(&Requester::background(GroupId(1)));
            }
        };

        tokio::select! {
            answer = request.send(&fixture.client, &fixture.view) => assert!(answer.is_ok(), "{kind:?}"),
            never = pulls => never,
        }

        assert!(ends_at.elapsed() <= ms(2000) && fixture.requests() <= 6, "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_dead_requests_of_an_outage_do_not_make_the_origin_fail_after_it() {
    let fixture = Fixture::new(|_, _| reply(200, NEVER));
    fixture.pull_many(50, 200, 50).await;
    fixture.answer_with(reply(200, 0));
    assert_eq!(fixture.pull_stored("team0/app").await, Pull::Confirmed);

    for second in 0..25 {
        sleep(ms(1000)).await;
        let failures = fixture.client.failing_sources("gateway");
        assert!(failures.is_empty(), "after {second} s: {failures:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_limited_token_service_stops_only_the_requests_that_need_a_new_token() {
    for headers in [vec![], vec![("retry-after", "120")]] {
        let requested = !headers.is_empty();
        let fixture = with_tokens(10, 10);
        fixture.pull_stored("team/app").await;
        let mut registry = token_script(10, 10);
        *fixture.origin.script.lock() = Box::new(move |request, earlier| match request.url.path() {
            "/token" => Reply { headers: headers.clone(), ..reply(429, 0) },
            "/v2/team/app/manifests/missing" => reply(404, 0),
            _ => registry(request, earlier),
        });

        for other in ["team/a", "team/b", "other/c"] {
            assert_eq!(fixture.pull_stored(other).await, Pull::Failed);
            assert!(fixture.pull_new(other).await.is_err());
        }
        sleep(ms(11_000)).await;
        drop(fixture.fetch(RequestKind::ManifestGet, "team/app", "manifests/missing").await);

        assert_eq!(fixture.pull_stored("team/app").await, Pull::Confirmed);
        assert_eq!(fixture.pull_new("team/app").await, Ok(()));
        if requested {
            let before = fixture.requests();
            assert!(fixture.pull_new("team/a").await.is_err());
            assert_eq!(fixture.requests(), before);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_retry_after_of_a_failing_origin_pauses_only_what_it_was_sent_for() {
    let fixture = Fixture::new(|request, _| match request.url.path().ends_with("broken") {
        true => Reply { headers: vec![("retry-after", "60")], ..reply(503, 0) },
        false => reply(200, 0),
    });
    let download = |blob| fixture.fetch(RequestKind::BlobGet, "a/b", blob);

    for _ in 0..20 {
        assert!(download("blobs/broken").await.is_err());
    }
    assert_eq!((fixture.requests(), download("blobs/healthy").await), (5, Ok(())));

    fixture.answer_with(reply(200, 0));
    sleep(ms(60_000)).await;
    assert_eq!(download("blobs/broken").await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn new_images_come_first_at_a_rate_limit() {
    for (gap, repositories) in [(1000, 1), (1000, 10), (200, 10)] {
        let fixture = limited_to_one_in(gap);
        let new_images = join_all((0..12).map(async |number| {
            sleep(ms(2000 + number / 3 * 8000)).await;
            fixture.pull_new("team0/new").await
        }));

        let (_, new_images) = tokio::join!(fixture.pull_many(800, 50, repositories), new_images);

        assert_eq!(new_images, vec![Ok(()); 12], "one in {gap} ms");
        assert!(fixture.requests() < 800, "{}", fixture.requests());
        assert_eq!(fixture.delay().as_deref(), Some("limits the rate of requests"));

        fixture.answer_with(reply(200, 0));
        sleep(ms(1000)).await;
        assert_eq!(count(&fixture.pull_many(100, 1, repositories).await, Pull::Confirmed), 100, "nothing is rationed");
    }
}

#[tokio::test(start_paused = true)]
async fn a_limit_pauses_the_revalidations_of_its_namespace_for_retry_after() {
    let fixture = Fixture::new(|_, _| Reply { headers: vec![("retry-after", "30")], ..reply(429, 0) });

    assert_eq!((fixture.pull_many(4, 100, 1).await, fixture.requests()), (vec![Pull::Failed; 4], 3));

    fixture.answer_with(reply(200, 0));
    assert_eq!(fixture.pull_stored("other/app").await, Pull::Confirmed);
    sleep(ms(29_000)).await;
    assert_eq!(fixture.pull_many(2, 1000, 1).await, [Pull::Failed, Pull::Confirmed]);
}

#[tokio::test(start_paused = true)]
async fn a_403_that_names_a_rate_limit_is_one() {
    let body = r#"{"errors":[{"code":"DENIED","message":"You have exceeded a secondary rate limit"}]}"#;
    let fixture = Fixture::new(move |_, _| Reply { body, ..reply(403, 0) });

    assert_eq!((fixture.pull_many(2, 500, 1).await, fixture.requests()), (vec![Pull::Failed; 2], 6));
    let fault = fixture.pull_new("team0/app").await.unwrap_err();
    assert_eq!(fault.to_string(), "responded with 403 Forbidden because of a rate limit");
}

#[tokio::test(start_paused = true)]
async fn a_new_image_waits_at_a_limit_unless_that_is_pointless() {
    for (headers, seconds, requests) in [
        (vec![], 4, 8),
        (vec![("retry-after", "2")], 4, 3),
        (vec![("retry-after", "60")], 0, 1),
        (vec![("ratelimit-remaining", "0;w=3600")], 0, 1),
    ] {
        let fixture = Fixture::new(move |_, _| Reply { headers: headers.clone(), ..reply(429, 0) });

        assert!(fixture.pull_new("a/b").await.is_err());
        assert_eq!((fixture.origin.began.elapsed().as_secs(), fixture.requests()), (seconds, requests));

        fixture.answer_with(reply(200, 0));
        assert_eq!(fixture.pull_stored("a/b").await, Pull::Confirmed, "only GET is limited");
        assert_eq!(fixture.pull_new("other/b").await, Ok(()));
        assert_eq!(fixture.pull_new("a/c").await.is_ok(), seconds > 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_crowd_takes_turns_at_a_limit_and_is_served_when_it_ends() {
    let ends_at = Instant::now() + ms(3000);
    let fixture = Fixture::new(move |_, _| reply(if Instant::now() < ends_at { 429 } else { 200 }, 100));

    let pulls = join_all((0..100).map(|_| fixture.pull_new("a/b"))).await;

    assert_eq!(pulls, vec![Ok(()); 100]);
    assert!(fixture.requests() <= 220, "{}", fixture.requests());
}

#[tokio::test(start_paused = true)]
async fn a_layer_that_fails_is_requested_once_a_second_and_no_retry_is_refused() {
    let fixture = Fixture::new(|_, _| reply(503, 0));
    let download = || fixture.fetch(RequestKind::BlobGet, "a/b", "blobs/layer");

    for _ in 0..10 {
        assert!(download().await.is_err());
    }
    assert_eq!((fixture.origin.began.elapsed().as_secs(), fixture.requests()), (9, 3 + 3 + 8));
    assert!(fixture.is_failing(Circuit::Blobs, "a/b"));
    assert!(!fixture.is_failing(Circuit::Manifests, "a/b") && !fixture.is_failing(Circuit::Blobs, "a/c"));

    fixture.answer_with(reply(200, 0));
    assert_eq!((download().await, fixture.is_failing(Circuit::Blobs, "a/b")), (Ok(()), false));
}

#[tokio::test(start_paused = true)]
async fn a_tag_list_is_fetched_without_a_page_size_that_the_registry_refuses() {
    for status in [400, 413] {
        let fixture = Fixture::new(move |request, _| match request.url.query() {
            Some(_) => reply(status, 0),
            None => Reply { body: r#"{"name":"a","tags":["v1"]}"#, ..reply(200, 0) },
        });
        let deadline = Deadline::after(ms(1000));

        let list = list_requests::tags(&fixture.client, &fixture.view, &"a".parse().unwrap(), &deadline).await;

        assert!(matches!(list, Ok(UpstreamAnswer::Here(tags)) if tags.len() == 1), "{status}");
    }
}
