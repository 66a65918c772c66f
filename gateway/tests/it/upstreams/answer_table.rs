//! Compares the table "What an answer means" in the operator's page with what a gateway does.

use futures::StreamExt as _;
use futures::future::join_all;
use reqwest::Method;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::Config;

use crate::support::gateway::{GatewayFixture, blob, manifest};
use crate::support::scripted_proxy::Reply::{
    self, AskForPassword, AskForToken, Code, Disconnect, Issue, Page, Pass, Redirect, Silence, Text,
};
use crate::support::scripted_proxy::To::{self, Login, RedirectTarget, Repository, Root, Token};
use crate::support::scripted_proxy::{Script, ScriptedProxy};

const PAGE: &str = include_str!("../../../../docs/reference/cache.md");
const SCHEMA_1: &str = r#"{"schemaVersion":1,"name":"a","tag":"x","fsLayers":[],"signatures":[{"protected":"e30"}]}"#;
const THROTTLED: &str = r#"{"errors":[{"code":"DENIED","message":"You have exceeded a secondary rate limit"}]}"#;

/// A registry without sign-in, whose `/v2/` works.
fn open(to: To, repository: Reply) -> Reply {
    if to == Root { Pass } else { repository }
}

/// A registry with Basic authentication, and its replies to the password.
fn basic(to: To, sent: &str, root: Reply, repository: Reply) -> Reply {
    match (to, sent) {
        (_, "") => AskForPassword,
        (Root, _) => root,
        _ => repository,
    }
}

/// A registry that asks for a token again and again, and the replies of its token endpoint.
fn tokens(to: To, login: Reply, token: Reply) -> Reply {
    match to {
        Login => login,
        Token => token,
        _ => AskForToken,
    }
}

/// A registry that asks for a token, and then denies access with a Basic challenge, as Gitea does. Its `/v2/` accepts no password.
fn gitea(to: To, sent: &str, token_endpoint: Reply) -> Reply {
    match (to, sent) {
        (Login | Token, _) => token_endpoint,
        (_, "") => AskForToken,
        (Root, "Bearer a") => Pass,
        (Root, _) => Text(401, "Failed to authenticate user"),
        _ => AskForPassword,
    }
}

/// A registry that issues a token, and then denies access without a challenge, as Harbor does for an unknown project.
fn harbor(to: To, sent: &str) -> Reply {
    match (to, sent) {
        (Login | Token, _) => Issue("a"),
        (_, "") => AskForToken,
        (Root, _) => Pass,
        _ => Code(401, "UNAUTHORIZED"),
    }
}

/// The beginning of a row, whether credentials are stored, and an upstream that the row describes.
#[rustfmt::skip]
const EXAMPLES: &[(&str, bool, Script)] = &[
    ("404 or 410 from the registry", false, |_, _| Pass),
    ("404 or 410 from the registry", false, |to, _| open(to, Text(404, "not found"))),
    ("404 or 410 from the registry", false, |to, _| open(to, Code(410, "MANIFEST_UNKNOWN"))),
    ("400 with the code `NAME_INVALID`", false, |to, _| open(to, Code(400, "NAME_INVALID"))),
    ("403 with the code `DENIED`", false, |to, _| open(to, Code(403, "DENIED"))),
    ("401 for this repository", false, |to, _| tokens(to, Issue("a"), Issue("a"))),
    ("401 for this repository", true, |to, _| tokens(to, Issue("a"), Code(401, "UNAUTHORIZED"))),
    ("401 for this repository", true, |to, sent| basic(to, sent, Pass, AskForPassword)),
    ("401 for this repository", true, |to, sent| gitea(to, sent, Issue("a"))),
    ("401 for this repository", false, |to, sent| gitea(to, sent, Issue("a"))),
    ("403 with one of those codes", true, |to, sent| basic(to, sent, Pass, Code(403, "DENIED"))),
    ("403 with one of those codes", true, |to, _| tokens(to, Issue("a"), Code(403, "DENIED"))),
    ("403 with one of those codes", true, |to, sent| basic(to, sent, Pass, Code(403, "FORBIDDEN"))),
    ("403 with the code `DENIED`", false, |to, _| open(to, Code(403, "FORBIDDEN"))),
    ("403 with one of those codes", true, |to, _| if to == Repository { Code(403, "UNAUTHORIZED") } else { tokens(to, Issue("a"), Issue("a")) }),
    ("403 with the code `DENIED`", false, |to, _| open(to, Code(403, "UNAUTHORIZED"))),
    ("401 for this repository", true, harbor),
    ("401 for this repository", false, harbor),
    ("the token endpoint refuses", false, |to, _| tokens(to, Issue("a"), Text(401, "Auth failed."))),
    ("the token endpoint refuses", false, |to, _| tokens(to, Issue("a"), Code(403, "DENIED"))),
    ("the token endpoint rejects", true, |to, _| tokens(to, Issue("a"), Code(400, "BAD_REQUEST"))),
    ("the token endpoint rejects", true, |to, _| tokens(to, Text(400, "a scope is required"), Code(402, "EXPIRED"))),
    ("the token endpoint rejects", false, |to, _| tokens(to, Issue("a"), Code(400, "BAD_REQUEST"))),
    ("403 with one of those codes", true, |to, _| tokens(to, Code(400, "NO_SCOPE"), Code(403, "DENIED"))),
    ("412, 451", false, |_, _| Code(451, "DENIED")),
    ("508", false, |_, _| Code(508, "UNSUPPORTED")),
    ("a signed schema 1", false, |_, _| Text(200, SCHEMA_1)),
    ("429 from", false, |_, _| Page(429)),
    ("429 from", true, |to, sent| basic(to, sent, Pass, Text(403, THROTTLED))),
    ("429 from", false, |to, _| tokens(to, Page(429), Page(429))),
    ("429 from", true, |to, _| if to == Root { Page(429) } else { Code(404, "NAME_UNKNOWN") }),
    ("5xx", false, |_, _| Page(503)),
    ("no connection", false, |_, _| Disconnect),
    ("no response before the timeout", false, |_, _| Silence),
    ("the stored credentials", true, |_, _| AskForPassword),
    ("the stored credentials", true, |to, _| open(to, AskForPassword)),
    ("the stored credentials", true, |to, sent| gitea(to, sent, Text(401, "Failed to authenticate user"))),
    ("the stored credentials", true, |to, _| tokens(to, Code(403, "DENIED"), Code(403, "DENIED"))),
    ("the stored credentials", true, |to, _| if to == Root { AskForPassword } else { Code(404, "NAME_UNKNOWN") }),
    ("the stored credentials", true, |to, _| tokens(to, Code(403, "FORBIDDEN"), Code(400, "BAD_REQUEST"))),
    ("the stored credentials", true, |to, _| tokens(to, Code(400, "BAD_REQUEST"), Code(400, "BAD_REQUEST"))),
    ("any other 401 or 403", false, |_, _| Code(403, "DENIED")),
    ("any other 401 or 403", true, |to, sent| basic(to, sent, Page(403), Page(403))),
    ("any other 401 or 403", true, |to, _| tokens(to, Page(401), Page(401))),
    ("any other 401 or 403", true, |to, _| if to == Repository { AskForToken } else { Code(403, "DENIED") }),
    ("any other 401 or 403", false, |to, _| tokens(to, Pass, Text(403, r#"{"code":"Blocked"}"#))),
    ("any other 401 or 403", false, |to, _| tokens(to, Pass, Text(403, r#"{"code":"FORBIDDEN"}"#))),
    ("any other 404", false, |_, _| Text(404, r#"{"code":"NOT_FOUND"}"#)),
    ("any other 404", false, |to, _| open(to, Page(404))),
    ("any other 404", false, |_, _| Text(404, r#"{"code":"NoRoute"}"#)),
    ("200 with", false, |_, _| Page(200)),
    ("200 with", false, |_, _| Text(200, r#"{"status":"maintenance"}"#)),
    ("200 with", true, |to, _| if to == Root { Page(200) } else { Code(404, "NAME_UNKNOWN") }),
    ("anything else", true, |to, _| tokens(to, Code(408, "TIMEOUT"), Code(408, "TIMEOUT"))),
    ("anything else", true, |to, _| tokens(to, Page(400), Page(400))),
    ("anything else", false, |to, _| open(to, if to == RedirectTarget { Text(404, "") } else { Redirect })),
];

/// The cells of each row. A full queue is no answer of an upstream; `fair_queuing` tests it.
fn rows() -> Vec<Vec<&'static str>> {
    let table = PAGE.lines().skip_while(|line| !line.starts_with("| Upstream response | Meaning |")).skip(2);
    let rows = table.take_while(|line| line.starts_with('|')).filter(|line| !line.contains("`queue_full`"));
    rows.map(|line| line.split('|').skip(1).map(str::trim).collect()).collect()
}

/// What the gateway does, if the row says something else. Only the second upstream has the image.
async fn deviation(row: &[&str], has_credentials: bool, script: Script, path: &str) -> Option<String> {
    let credentials = has_credentials.then(|| GatewayFixture::credentials("robot", "secret"));
    let gateway =
        GatewayFixture::with(vec![Config::default(); 2], |settings| settings[0].credentials = credentials).await;
    gateway.upstreams[1].push("a", "x", &Image::builder(1).layers(&[10]).build());
    let (proxy, proxied) = ScriptedProxy::start(&gateway, script).await;
    let answer = gateway.get_url(&proxied.url(path)).await;
    join_all(["b", "c", "d", "e", "f"].map(async |other| gateway.get_url(&proxied.url(&manifest(other, "x"))).await))
        .await;
    let means = if proxy.has_seen_other_upstream() {
        "not here"
    } else if answer.header("retry-after").is_empty() {
        "refused"
    } else if proxied.counted("roadstead_upstream_credentials_refused", "} 1").await {
        "a fault of the account"
    } else if proxied.counted("roadstead_upstream_breaker", "} 2").await {
        "a fault of the upstream"
    } else if answer.status == 429 {
        "a rate limit"
    } else {
        "a fault of the image"
    };
    let mut is_counted = false;
    for outcome in row[2].split('`').skip(1).step_by(2) {
        is_counted |= proxied.counted("roadstead_upstream_requests_total", &format!("outcome=\"{outcome}\"")).await;
    }
    let gets = if answer.status.is_success() { "the next upstream's" } else { answer.status.as_str() };
    let is_same = row[1].starts_with(means) && is_counted && row[3].starts_with(gets);
    (!is_same).then(|| format!("{path}: {means}, {gets}, counted as documented: {is_counted}"))
}

#[tokio::test]
async fn every_answer_means_what_the_table_says() {
    let rows = rows();
    for row in &rows {
        assert!(EXAMPLES.iter().any(|(start, ..)| row[0].starts_with(start)), "no example for: {}", row[0]);
    }

    let mut trials = Vec::new();
    for (number, (start, has_credentials, script)) in EXAMPLES.iter().enumerate() {
        let row = rows.iter().find(|row| row[0].starts_with(start)).expect(start);
        for path in ["a/manifests/x", "a/tags/list"].into_iter().take(if start.contains("schema") { 1 } else { 2 }) {
            trials.push(async move {
                let found = deviation(row, *has_credentials, *script, path).await?;
                Some(format!("example {number} ({start}): {found}"))
            });
        }
    }

    // Pulls wait for seconds at a rate limit.
    let results: Vec<_> = futures::stream::iter(trials).buffer_unordered(8).collect().await;
    let deviations: Vec<_> = results.into_iter().flatten().collect();
    assert!(deviations.is_empty(), "{deviations:#?}");
}

#[tokio::test]
async fn a_page_is_no_blob_and_no_list_of_referrers() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[10]).build();
    let (_proxy, proxied) = ScriptedProxy::start(&gateway, |_, _| Page(200)).await;
    for path in [blob("a", image.layers()[0].digest()), format!("a/referrers/{}", image.digest())] {
        for method in [Method::HEAD, Method::GET] {
            assert_eq!(gateway.request_url(method, &proxied.url(&path), &[]).await.status.as_u16(), 502, "{path}");
        }
    }
}

#[tokio::test]
async fn the_404_page_of_the_last_upstream_is_passed_on_and_not_remembered() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[10]).build();
    gateway.upstream().push("a", "x", &image);
    let (proxy, proxied) = ScriptedProxy::start(&gateway, |_, _| Page(404)).await;
    let answer = gateway.get_url(&proxied.url(&manifest("a", "x"))).await;
    assert_eq!((answer.status.as_u16(), answer.header("retry-after")), (404, "5"));
    assert!(answer.message().contains("may exist"), "{}", answer.message());
    proxy.set(|_, _| Pass);
    assert_eq!(gateway.get_url(&proxied.url(&manifest("a", "x"))).await.digest(), image.digest());
}
