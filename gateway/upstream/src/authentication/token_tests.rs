use std::sync::Mutex;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt as _;
use http::header::LOCATION;
use proptest::prelude::*;
use roadstead_base::http_exchange::{ExchangeError, ForbiddenAddress};
use roadstead_metadata::snapshot::UpstreamCredentials;
use roadstead_proto::clock::ManualClock;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings, UpstreamUrl};
use roadstead_proto::epoch::Epoch;
use roadstead_proto::time::Timestamp;

use super::*;
use crate::metrics::UpstreamMetrics;

#[test]
fn credentials_stay_in_the_registrable_domain() {
    let may = |registry: &str, realm: &str| {
        may_see_credentials(&Url::parse(registry).unwrap(), None, &Url::parse(realm).unwrap())
    };
    assert!(may("https://registry-1.docker.io", "https://auth.docker.io/token"));
    assert!(may("https://ghcr.io", "https://ghcr.io/token"));
    assert!(may("http://127.0.0.1:5000", "http://127.0.0.1:5001/token"));
    assert!(!may("https://lscr.io", "https://ghcr.io/token"));
    assert!(!may("https://a.co.uk", "https://b.co.uk/token"));
    assert!(!may("https://quay.io", "http://quay.io/v2/auth"));
    assert!(!may("http://127.0.0.1:5000", "http://127.0.0.2:5000/token"));
    assert!(!may("https://10.0.0.1", "https://192.168.0.1/token"));
    assert!(!may("https://[fd00::1]", "https://[fd00::2]/token"));
    assert!(may("https://[fd00::1]", "https://[fd00::1]:8443/token"));
    assert!(!may("https://com", "https://org"));
}

#[test]
fn a_token_host_allows_that_host_alone() {
    let registry = Url::parse("https://registry.example").unwrap();
    for (host, realm, expected) in [
        ("Git.Other.example", "https://git.other.example:8443/jwt/auth", true),
        ("git.other.example:443", "https://git.other.example/", true),
        ("[fd00::1]:8443", "https://[fd00::1]:8443/", true),
        ("git.other.example", "https://registry.example/token", true),
        ("git.other.example:443", "https://git.other.example:8443/", false),
        ("git.other.example", "http://git.other.example/", false),
        ("git.other.example", "https://pages.git.other.example/", false),
        ("git.other.example", "https://www.other.example/", false),
    ] {
        let may = may_see_credentials(&registry, Some(&host.parse().unwrap()), &Url::parse(realm).unwrap());
        assert_eq!(may, expected, "{host} {realm}");
    }
}

/// Redirects the first request, and records which server led to each.
#[derive(Default)]
struct Redirecting(Mutex<Vec<Option<ReferredBy>>>);

#[async_trait]
impl HttpExchange for Redirecting {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, ExchangeError> {
        let mut seen = self.0.lock().unwrap();
        seen.push(request.referred_by);
        let (status, headers) = match seen.len() {
            1 => {
                (StatusCode::FOUND, HeaderMap::from_iter([(LOCATION, HeaderValue::from_static("https://b.example/"))]))
            }
            _ => (StatusCode::OK, HeaderMap::new()),
        };
        let body = futures::stream::iter([Ok(Bytes::from_static(b"{\"token\":\"a\"}"))]).boxed();
        Ok(HttpResponse { status, headers, remote: Some([192, 0, 2, 2].into()), certificate: None, body })
    }

    async fn check_address(&self, _: &UpstreamUrl) -> Result<(), ForbiddenAddress> {
        Ok(())
    }
}

/// Tokens from this exchange, with one request at a time, and an upstream that needs them.
fn tokens(exchange: &Arc<Redirecting>) -> (Arc<UpstreamTokens>, Arc<SourceLimits>, UpstreamView) {
    let requests = Arc::new(SourceLimits::new(2, 1, 1));
    let clock = Arc::new(ManualClock::at(Timestamp(1)));
    let metrics = UpstreamMetrics::default();
    let (guard, _refusals) = CredentialGuard::new(Arc::clone(&clock) as Arc<_>, metrics.clone());
    let passwords = Passwords::new(Arc::clone(exchange) as _, clock.clone(), None, Box::new(|_| false));
    let tokens = UpstreamTokens::new(
        Arc::clone(&requests),
        Arc::clone(exchange) as _,
        Arc::new(HealthRecords::new(metrics, clock)),
        Timeouts::default(),
        Arc::new(guard),
        Arc::default(),
        passwords,
    );
    let upstream = Upstream {
        id: UpstreamId(1),
        group: GroupId(1),
        settings: UpstreamSettings::new("a", "https://registry.example".parse().unwrap()),
        epoch: Epoch(1),
        created_at: Timestamp(1),
        updated_at: Timestamp(1),
    };
    let view = UpstreamView::new(upstream, Arc::default(), UpstreamCredentials::Anonymous);
    (tokens, requests, view)
}

fn challenge_of(server: ReferredBy) -> SentChallenge {
    let challenge = Challenge::Bearer { realm: "https://a.example/".into(), service: None, scope: None, error: None };
    SentChallenge { challenge, server, is_own: true, is_hidden: false, is_borrowed: false, scope: String::new() }
}

#[tokio::test(start_paused = true)]
async fn a_token_request_waits_for_its_turn() {
    let exchange = Arc::new(Redirecting::default());
    let (tokens, requests, view) = tokens(&exchange);
    let deadline = Deadline::after(Duration::from_secs(1));
    let other = deadline.turn(&requests, &view.source).await.unwrap();
    let realm = challenge_of(ReferredBy(None));
    let mut answer = Box::pin(tokens.answer(&view, &realm, "a", None, &deadline));
    assert!(tokio::time::timeout(Duration::from_millis(1), &mut answer).await.is_err());
    drop(other);
    assert!(matches!(answer.await, Ok(UpstreamAnswer::Here(_))));
}

#[tokio::test]
async fn a_redirect_is_attributed_to_the_server_that_sent_it() {
    let exchange = Arc::new(Redirecting::default());
    let (tokens, _, view) = tokens(&exchange);
    let registry = ReferredBy(Some([192, 0, 2, 1].into()));
    let realm = challenge_of(registry);
    let deadline = Deadline::after(Duration::from_secs(1));
    let answer = tokens.answer(&view, &realm, "a", None, &deadline).await;
    assert!(matches!(answer, Ok(UpstreamAnswer::Here(_))));
    assert_eq!(*exchange.0.lock().unwrap(), [Some(registry), Some(ReferredBy(Some([192, 0, 2, 2].into())))]);
}

fn parsed(body: &str) -> Option<(String, u64)> {
    let (header, lifetime) = parse_response(body.as_bytes()).ok()?;
    Some((header.to_str().unwrap().to_owned(), lifetime.as_secs()))
}

#[test]
fn responses_of_token_endpoints_are_parsed() {
    let token = |seconds| Some(("Bearer a".to_owned(), seconds));

    for (body, expected) in [
        (r#"{"token":"a"}"#, token(60)),
        (r#"{"access_token":"a","token":"b","expires_in":300,"issued_at":"now"}"#, token(300)),
        (r#"{"access_token":"","token":"a"}"#, token(60)),
        (r#"{"access_token":null,"token":"a","expires_in":null}"#, token(60)),
        (r#"{"token":"a","expires_in":"3600"}"#, token(60)),
        (r#"{"token":"a","expires_in":-1}"#, token(60)),
        (r#"{"token":"a","expires_in":0}"#, token(0)),
        (r#"{"token":"a","expires_in":18446744073709551615}"#, token(u64::MAX)),
        (r#"{"token":""}"#, None),
        (r#"{"token":"a\r\nx: y"}"#, None),
        (r#"{"token":7}"#, None),
        (r#"{}"#, None),
        ("<html>", None),
    ] {
        assert_eq!(parsed(body), expected, "{body}");
    }
}

proptest! {
    /// Credentials are shared only below the same registrable domain. An address shares them only with itself.
    #[test]
    fn credentials_are_sent_only_below_the_domain_of_the_registry(
        below in prop::sample::select(vec!["com", "co.uk", "internal", "io"]),
        (one, other) in ("[ab]", "[ab]"),
        (left, right) in ("([xy]\\.){0,2}", "([xy]\\.){0,2}"),
        (a, b) in any::<([u8; 4], [u8; 4])>(),
    ) {
        let may = |a: &str, b: &str| may_see_credentials(&Url::parse(a).unwrap(), None, &Url::parse(b).unwrap());
        let name = |left: &str, domain: &str| format!("https://{left}{domain}.{below}");
        prop_assert_eq!(may(&name(&left, &one), &name(&right, &other)), one == other);
        let address = |bytes: [u8; 4]| format!("https://{}", std::net::Ipv4Addr::from(bytes));
        prop_assert_eq!(may(&address(a), &address(b)), a == b);
        prop_assert!(!may(&name(&left, &one), &address(a)) && !may(&address(a), &name(&left, &one)));
    }

    /// Any token gives exactly one header with its value, or none.
    #[test]
    fn a_token_is_one_header_or_none(token in "[ -~]{0,20}|\\PC{0,9}|[a\r\n\t\x00]{0,6}", seconds in prop::option::of(any::<u64>())) {
        let body = serde_json::json!({ "token": token, "expires_in": seconds }).to_string();
        // Non-ASCII characters are sent unchanged; they do not end a line.
        let fits = !token.is_empty() && token.chars().all(|c| !c.is_ascii_control() || c == '\t');
        let expected = fits.then(|| (format!("Bearer {token}"), seconds.unwrap_or(60)));
        let read = parse_response(body.as_bytes()).ok();
        let read = read.map(|(header, lifetime)| (String::from_utf8(header.as_bytes().to_vec()).unwrap(), lifetime.as_secs()));
        prop_assert_eq!(read, expected);
    }

    #[test]
    fn arbitrary_responses_never_panic(body in prop::collection::vec(any::<u8>(), 0..60), text in "[{}\\[\\]\":,a0ntoke_expirs -]{0,40}") {
        let _ = (parse_response(&body), parse_response(text.as_bytes()));
    }
}
