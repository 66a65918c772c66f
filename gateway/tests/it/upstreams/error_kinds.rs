//! "Not found", "unavailable" and "access denied" are separate answers: every fault and every refusal, for every
//! operation.

use std::time::Duration;

use futures::future::join_all;
use reqwest::{Method, StatusCode};
use roadstead_base::config::Timeouts;
use roadstead_proto::configuration::upstream::OnError;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Auth, Config, Credentials, Effect, Fault, Kind, TokenAuth, TokenRefusal};

use crate::support::gateway::{Answer, GatewayFixture, blob, eventually, manifest, pause_time};

/// A short timeout for silent upstreams, and the default ones otherwise, because machines may be slow.
fn timeouts_for(case: &Case) -> Timeouts {
    let timeouts = Timeouts::default();
    if case.name.starts_with("silence") { Timeouts { answer: Duration::from_secs(2), ..timeouts } } else { timeouts }
}

/// Longer than failures are reused and than an upstream counts as failing.
const AFTER_CACHED_FAILURES: Duration = Duration::from_secs(3600);

fn image() -> Image {
    Image::builder(1).layers(&[1_000]).build()
}

/// Name, method and path.
type Operation = (&'static str, Method, String);

/// All operations, for content that only the second upstream has.
fn operations() -> Vec<Operation> {
    let digest = image().digest().to_owned();
    let layer = image().layers()[0].digest().to_owned();
    vec![
        ("tag", Method::GET, manifest("a", "x")),
        ("head of a tag", Method::HEAD, manifest("a", "x")),
        ("digest", Method::GET, manifest("a", &digest)),
        ("blob", Method::GET, blob("a", &layer)),
        ("head of a blob", Method::HEAD, blob("a", &layer)),
        ("tags", Method::GET, "a/tags/list".to_owned()),
    ]
}

/// A failure of the first upstream.
struct Case {
    name: &'static str,
    auth: Auth,
    credentials: Option<(&'static str, &'static str)>,
    faults: fn(&GatewayFixture) -> Vec<Fault>,
}

fn case(name: &'static str, faults: fn(&GatewayFixture) -> Vec<Fault>) -> Case {
    Case { name, auth: Auth::None, credentials: None, faults }
}

fn with_tokens(name: &'static str, faults: fn(&GatewayFixture) -> Vec<Fault>) -> Case {
    let auth = TokenAuth { credentials: Some(Credentials::new("user", "right")), ..TokenAuth::default() };
    Case { name, auth: Auth::Token(auth), credentials: Some(("user", "right")), faults }
}

/// A registry that answers 401 with this error, whatever credentials it receives.
fn always_unauthorized(gateway: &GatewayFixture, error: &str) -> Vec<Fault> {
    let realm = format!("{}/token", gateway.upstreams[0].url());
    let challenge = format!("Bearer realm=\"{realm}\",service=\"synthetic\",error=\"{error}\"");
    vec![Fault::status(401, "UNAUTHORIZED").on_content(), Fault::header("www-authenticate", &challenge).on_content()]
}

async fn start_gateway(case: &Case, on_error: OnError) -> GatewayFixture {
    let first = Config { auth: case.auth.clone(), ..Config::default() };
    let credentials = case.credentials.map(|(user, password)| GatewayFixture::credentials(user, password));
    let gateway =
        GatewayFixture::with_timeouts_and_settings(vec![first, Config::default()], timeouts_for(case), |settings| {
            settings[0].credentials = credentials;
            settings[0].on_error = on_error;
        })
        .await;
    gateway.upstreams[1].push("a", "x", &image());
    gateway.upstreams[0].set_faults((case.faults)(&gateway));
    gateway
}

/// Ends the gateway before its upstreams. Otherwise it would repeat a held request when the upstream's connection
/// closes, and send it to a port that may belong to another test by then.
async fn stop_gateway(mut gateway: GatewayFixture) {
    gateway.upstreams[0].set_faults([]);
    gateway.upstreams[0].release();
    gateway.stop().await;
}

/// A fault, with the expected status, the outcome in the metrics, and `Retry-After` if it is passed on from the
/// upstream.
type Expected = (Case, u16, &'static str, &'static str);

fn faults() -> Vec<Expected> {
    vec![
        (case("429", |_| vec![Fault::status(429, "TOOMANYREQUESTS")]), 429, "rate_limited", ""),
        (case("429, bare", |_| vec![Fault::bare_status(429, "Too Many Requests")]), 429, "rate_limited", ""),
        (
            case("429 with a time", |_| {
                vec![Fault::status(429, "TOOMANYREQUESTS"), Fault::header("retry-after", "17")]
            }),
            429,
            "rate_limited",
            "17",
        ),
        (case("500", |_| vec![Fault::status(500, "UNKNOWN")]), 502, "server_error", ""),
        (case("502", |_| vec![Fault::bare_status(502, "bad gateway")]), 502, "server_error", ""),
        (
            case("503 with a date", |_| {
                let date = Fault::header("retry-after", "Thu, 01 Jan 1970 00:17:10 GMT");
                vec![Fault::bare_status(503, "Remote Auto Blocked"), date]
            }),
            502,
            "server_error",
            "30",
        ),
        (case("504", |_| vec![Fault::bare_status(504, "gateway time-out")]), 504, "server_error", ""),
        (
            case("403 that is not about the repository", |_| vec![Fault::bare_status(403, "blocked")]),
            502,
            "forbidden",
            "",
        ),
        (case("401 without a challenge", |_| vec![Fault::bare_status(401, "who?")]), 502, "unauthorized", ""),
        (case("404 for everything", |_| vec![Fault::bare_status(404, "default backend")]), 502, "status", ""),
        (case("403 DENIED for everything", |_| vec![Fault::status(403, "DENIED")]), 502, "forbidden", ""),
        (
            with_tokens("a page instead of the token endpoint", |_| {
                vec![Fault::bare_status(403, "<html>blocked").on(Kind::Token)]
            }),
            502,
            "forbidden",
            "",
        ),
        (case("418", |_| vec![Fault::bare_status(418, "teapot")]), 502, "status", ""),
        (case("disconnect", |_| vec![Fault::new(Effect::Disconnect)]), 502, "connection", ""),
        (case("silence", |_| vec![Fault::new(Effect::Hold)]), 504, "timeout", ""),
        (
            case("a redirect in a circle", |_| {
                let location = Fault::header("location", "/v2/");
                vec![Fault::bare_status(302, ""), location]
            }),
            502,
            "redirect",
            "",
        ),
        (
            with_tokens("429 of the token endpoint", |_| vec![Fault::bare_status(429, "slow").on(Kind::Token)]),
            429,
            "rate_limited",
            "",
        ),
        (
            with_tokens("500 of the token endpoint", |_| vec![Fault::bare_status(500, "oops").on(Kind::Token)]),
            502,
            "server_error",
            "",
        ),
        (
            with_tokens("silence of the token endpoint", |_| vec![Fault::new(Effect::Hold).on(Kind::Token)]),
            504,
            "timeout",
            "",
        ),
        (
            with_tokens("a token endpoint that says nonsense", |_| {
                vec![Fault::bare_status(200, "hello").on(Kind::Token)]
            }),
            502,
            "bad_answer",
            "",
        ),
        (
            with_tokens("a fresh token that is no token to it", |gateway| {
                always_unauthorized(gateway, "invalid_token")
            }),
            502,
            "unauthorized",
            "",
        ),
        (
            Case {
                credentials: Some(("user", "wrong")),
                ..with_tokens("credentials that the token endpoint refuses", |_| vec![])
            },
            502,
            "credentials_refused",
            "",
        ),
        (
            Case {
                name: "credentials that the registry refuses",
                auth: Auth::Basic(Credentials::new("user", "right")),
                credentials: Some(("user", "wrong")),
                faults: |_| vec![],
            },
            502,
            "credentials_refused",
            "",
        ),
    ]
}

fn is_oci(answer: &Answer) -> bool {
    !answer.code().is_empty() && !answer.message().is_empty() && answer.header("content-type") == "application/json"
}

async fn assert_error(expected: &Expected, (operation, method, path): Operation) {
    let (case, status, outcome, retry_after) = expected;
    let gateway = start_gateway(case, OnError::Stop).await;
    let answer = gateway.request(method.clone(), &path, &[]).await;
    let what = format!("{} × {operation}", case.name);

    if ["digest", "blob", "head of a blob"].contains(&operation) {
        assert_eq!(answer.status, StatusCode::OK, "{what}: a digest is the same at every upstream");
        stop_gateway(gateway).await;
        return;
    }
    assert_eq!(answer.status.as_u16(), *status, "{what}");
    assert!(method == Method::HEAD || is_oci(&answer), "{what}");
    match *retry_after {
        "" => assert!(!answer.header("retry-after").is_empty(), "{what}"),
        named => assert_eq!(answer.header("retry-after"), named, "{what}"),
    }
    assert_eq!(gateway.upstreams[1].counters().total(), 0, "{what}: the lower upstream was asked");

    let outcome = format!("outcome=\"{outcome}\"");
    // The timeouts of the client and of the upstream request may expire in either order.
    let counted = async || gateway.counted("roadstead_upstream_requests_total", &outcome).await;
    eventually(&format!("{what}: {outcome} is counted"), counted).await;

    // The failure is not cached as "not found": once it is over, the image is served.
    gateway.upstreams[0].set_faults([]);
    if outcome.contains("credentials") {
        gateway.upstreams[0].set_auth(Auth::None);
    }
    gateway.upstreams[0].release();
    gateway.clock.advance(AFTER_CACHED_FAILURES);
    let after = gateway.request(method, &path, &[]).await;
    assert_eq!(after.status, StatusCode::OK, "{what}: the first now says that it is not there");
    stop_gateway(gateway).await;
}

#[tokio::test]
async fn row_nothing_cached_and_the_upstream_fails_is_an_error_and_no_other_upstream_is_asked_for_the_name() {
    pause_time();
    for expected in faults() {
        // In parallel, so that the test waits for a silent upstream only once.
        join_all(operations().into_iter().map(|operation| assert_error(&expected, operation))).await;
    }
}

async fn assert_skipped(case: &Case, (operation, method, path): Operation) {
    let gateway = start_gateway(case, OnError::Next).await;
    let answer = gateway.request(method, &path, &[]).await;
    assert_eq!(answer.status, StatusCode::OK, "{} × {operation}", case.name);
    stop_gateway(gateway).await;
}

#[tokio::test]
async fn on_error_next_continues_after_every_fault_for_every_operation() {
    pause_time();
    for (case, ..) in faults() {
        join_all(operations().into_iter().map(|operation| assert_skipped(&case, operation))).await;
    }
}

#[tokio::test]
async fn row_nothing_cached_and_not_here_asks_the_next_upstream() {
    let private =
        |refusal| Auth::Token(TokenAuth { private: ["a".to_owned()].into(), refusal, ..TokenAuth::default() });
    let cases = [
        case("404", |_| vec![Fault::status(404, "NAME_UNKNOWN")]),
        case("404, bare", |_| vec![Fault::bare_status(404, "not found").on_content()]),
        case("403 DENIED", |_| vec![Fault::status(403, "DENIED").on_content()]),
        with_tokens("403 DENIED to accepted credentials", |_| vec![Fault::status(403, "DENIED").on_content()]),
        with_tokens("401 insufficient_scope to accepted credentials", |gateway| {
            always_unauthorized(gateway, "insufficient_scope")
        }),
        Case { auth: private(TokenRefusal::Later), ..case("401 insufficient_scope for every token", |_| vec![]) },
        Case {
            auth: private(TokenRefusal::Unauthorized),
            ..case("401 of the token endpoint for all credentials", |_| vec![])
        },
        Case {
            auth: private(TokenRefusal::Forbidden),
            ..case("403 of the token endpoint for all credentials", |_| vec![])
        },
    ];

    for case in cases {
        for (operation, method, path) in operations() {
            let gateway = start_gateway(&case, OnError::Stop).await;
            let answer = gateway.request(method, &path, &[]).await;
            assert_eq!(answer.status, StatusCode::OK, "{} × {operation}", case.name);
        }
    }
}

#[tokio::test]
async fn row_nothing_cached_and_no_upstream_has_it_is_404_and_cached_briefly() {
    let gateway = GatewayFixture::with(vec![Config::default(), Config::default()], |_| {}).await;

    for (path, code, named) in [
        (manifest("a/b", "missing"), "MANIFEST_UNKNOWN", "a/b:missing"),
        (blob("a/b", image().digest()), "BLOB_UNKNOWN", image().digest()),
        ("a/b/tags/list".to_owned(), "NAME_UNKNOWN", "a/b"),
    ] {
        gateway.clock.advance(AFTER_CACHED_FAILURES);
        let mut requests = gateway.upstream().counters().total();
        for round in 0..3 {
            let answer = gateway.get(&path).await;
            assert_eq!((answer.status, answer.code().as_str()), (StatusCode::NOT_FOUND, code), "{path}");
            assert!(answer.message().contains(named), "{path}: {}", answer.message());
            assert_eq!(answer.header("retry-after"), "", "{path}: it is no fault");
            let now = gateway.upstream().counters().total();
            assert!(round == 0 || now == requests, "{path}: asked again at once");
            requests = now;
        }

        gateway.clock.advance(Duration::from_secs(10));
        gateway.get(&path).await;
        assert!(gateway.upstream().counters().total() > requests, "{path}: remembered for too long");
    }
}

#[tokio::test]
async fn row_nothing_cached_a_name_without_library_at_docker_hub_gets_a_hint() {
    let gateway = GatewayFixture::as_docker_hub().await;
    gateway.upstream().push("library/alpine", "3", &image());
    let answer = gateway.get(&manifest("alpine", "3")).await;
    assert_eq!((answer.status, answer.code().as_str()), (StatusCode::NOT_FOUND, "MANIFEST_UNKNOWN"));
    assert!(answer.message().contains("library/alpine"), "{}", answer.message());
    assert_eq!(gateway.get(&manifest("library/alpine", "3")).await.digest(), image().digest());
    assert!(!gateway.get(&manifest("other/alpine", "3")).await.message().contains("library/"));
}

#[tokio::test]
async fn referrers_are_an_error_when_the_upstream_of_the_image_fails() {
    pause_time();
    for (case, status, ..) in faults() {
        // Without a token the image cannot be pulled in the first place.
        if case.credentials.is_some() {
            continue;
        }

        let gateway = GatewayFixture::with_timeouts_and_settings(
            vec![Config::default(), Config::default()],
            timeouts_for(&case),
            |_| {},
        )
        .await;
        let signature = Image::artifact(2, "application/x-signature", image().manifest(), 50);
        gateway.upstreams[0].push("a", "x", &image());
        gateway.upstreams[1].push("a", "sig", &signature);
        gateway.get(&manifest("a", "x")).await;
        gateway.settle(image().digest()).await;

        gateway.upstreams[0].set_faults((case.faults)(&gateway));
        let answer = gateway.get(&format!("a/referrers/{}", image().digest())).await;
        // Some registries answer 4xx to the referrers API itself. The gateway then requests the fallback tag, which
        // fails.
        assert_eq!(answer.status.as_u16(), status, "{}", case.name);
        assert!(is_oci(&answer), "{}", case.name);
    }
}
