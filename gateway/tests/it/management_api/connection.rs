//! The endpoints that test the connection and the credentials of an upstream.

use std::time::{Duration, Instant};

use roadstead_base::config::Timeouts;
use roadstead_proto::limits;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{self, Auth, Credentials, Effect, Fault, Kind, TokenAuth};
use roadstead_upstream::transport::connection_settings::Transport;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;

use crate::support::api::{ApiFixture, of_group, v4};
use crate::support::gateway::{GatewayFixture, blob, eventually, manifest};

/// An upstream that issues tokens to one account only.
fn by_token() -> registry::Config {
    let credentials = Some(Credentials::new("robot", "pass:word"));
    let auth = Auth::Token(TokenAuth { credentials, anonymous: false, ..TokenAuth::default() });
    registry::Config { auth, ..registry::Config::default() }
}

impl ApiFixture {
    /// The result of a connection test of the first upstream, as a maintainer sees it.
    async fn tried(&self, more: Value) -> Value {
        let mut body = json!({ "url": self.gateway.upstream().url() });
        body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let reply = self.maintainer().post(&of_group("1", "upstreams/test"), body).await;
        assert_eq!(reply.status, 200, "{reply:?}");
        reply.body
    }
}

fn success() -> Value {
    json!({ "success": true })
}

fn failure(result: &str) -> Value {
    json!({ "success": false, "result": result })
}

#[tokio::test]
async fn credentials_are_tested_at_the_token_endpoint() {
    let api = ApiFixture::with(by_token()).await;
    let pair = |username: &str, password: &str| json!({ "username": username, "password": password });
    assert_eq!(api.tried(pair("robot", "pass:word")).await, success());
    assert_eq!(api.tried(pair("robot", "wrong")).await, failure("Error: 401 - Unauthorized"));
    assert_eq!(api.tried(json!({})).await, failure("Error: 401 - Unauthorized"));
    // The test requests a new token, although the last one worked.
    api.gateway.upstream().set_faults([Fault::status(403, "DENIED").on(Kind::Token)]);
    assert_eq!(api.tried(pair("robot", "pass:word")).await, failure("Error: 403 - Forbidden"));
    api.gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE").on(Kind::Token)]);
    assert_eq!(api.tried(pair("robot", "pass:word")).await, failure("Error: 503 - Service Unavailable"));
}

#[tokio::test]
async fn basic_and_anonymous_access_are_tested() {
    let api = ApiFixture::open().await;
    assert_eq!(api.tried(json!({})).await, success());
    let robot = json!({ "username": "robot", "password": "p" });
    assert_eq!(api.tried(robot.clone()).await, success(), "no request was expected");
    api.gateway.upstream().set_auth(Auth::Basic(Credentials::new("robot", "p")));
    assert_eq!(api.tried(robot).await, success());
    let wrong = json!({ "username": "robot", "password": "q" });
    assert_eq!(api.tried(wrong).await, failure("Error: 401 - Unauthorized"));
    assert_eq!(api.tried(json!({})).await, failure("Error: 401 - Unauthorized"));
    api.gateway.upstream().set_auth(Auth::Token(TokenAuth::default()));
    assert_eq!(api.tried(json!({})).await, success(), "tokens without a password");
    // The test requests no image.
    assert_eq!(api.gateway.upstream().counters().of(Kind::ManifestGet), 0);
}

/// With a short upstream timeout.
async fn impatient() -> ApiFixture {
    let timeouts = Timeouts { answer: Duration::from_millis(200), ..Timeouts::default() };
    ApiFixture::over(
        GatewayFixture::with_timeouts_and_settings(vec![registry::Config::default()], timeouts, |_| {}).await,
    )
    .await
}

#[tokio::test]
async fn an_admin_learns_how_a_connection_failed() {
    let api = impatient().await;
    let tried = async |url: &str| {
        let reply = api.admin().post(&of_group("1", "upstreams/test"), json!({ "url": url })).await;
        reply.body["result"].as_str().unwrap().to_owned()
    };
    api.gateway.upstream().set_faults([Fault::new(Effect::Hold)]);
    assert_eq!(tried(&api.gateway.upstream().url()).await, "Error: Connection timeout");
    let closed = tried("http://127.0.0.1:1").await;
    assert!(closed.starts_with("Error: Connection failed: "), "{closed}");
}

#[tokio::test]
async fn open_and_closed_ports_are_indistinguishable() {
    let api = impatient().await;
    let database = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let hangs_up = format!("http://{}", database.local_addr().unwrap());
    let serving = tokio::spawn(async move {
        loop {
            let (mut client, _) = database.accept().await.unwrap();
            client.write_all(b"5.5.5-10.4.8-MariaDB").await.unwrap();
        }
    });
    api.gateway.upstream().set_faults([Fault::new(Effect::Hold)]);
    let silent = api.gateway.upstream().url();

    let expected = failure("Error: Connection timeout");
    for url in ["http://127.0.0.1:1", "http://registry.invalid", &hangs_up, &silent] {
        let started = Instant::now();
        assert_eq!(api.tried(json!({ "url": url })).await, expected, "{url}");
        assert!(started.elapsed() >= Duration::from_millis(200), "{url} was answered sooner than a silent port");
    }

    let outcomes = async || api.maintainer().audit_records("kind=change").await.each("outcome");
    eventually("all tests are recorded", async || outcomes().await.len() == 4).await;
    let outcomes = outcomes().await;
    assert!(outcomes.iter().all(|outcome| *outcome == outcomes[0]), "{outcomes:?}");
    serving.abort();
}

#[tokio::test]
async fn a_reader_can_test_only_the_stored_address() {
    let gateway = GatewayFixture::with(vec![registry::Config::default(), registry::Config::default()], |_| {}).await;
    let api = ApiFixture::over(gateway).await;
    let [own, other] = [0, 1].map(|index| json!({ "url": api.gateway.upstreams[index].url() }));

    for path in ["/api/v1/groups/1/upstreams/test", &of_group("1", "upstreams/test")] {
        api.reader().post(path, other.clone()).await.forbidden();
    }
    for path in ["/api/v1/upstreams/1/test", &v4("upstreams/1/test")] {
        api.reader().post(path, other.clone()).await.forbidden();
        assert_eq!(api.reader().post(path, own.clone()).await.body, success(), "{path}");
    }

    assert_eq!(api.gateway.upstreams[1].counters().total(), 0);
}

#[tokio::test]
async fn stored_credentials_are_only_sent_to_their_upstream() {
    let gateway = GatewayFixture::with(vec![by_token(), by_token()], |settings| {
        settings[0].credentials = Some(GatewayFixture::credentials("robot", "pass:word"));
    })
    .await;
    let api = ApiFixture::over(gateway).await;
    let tried = async |id: u64, body: Value| {
        let reply = api.maintainer().post(&v4(&format!("upstreams/{id}/test")), body).await;
        assert_eq!(reply.status, 200, "{reply:?}");
        reply.body
    };
    let first = api.gateway.upstreams[0].url();
    let second = api.gateway.upstreams[1].url();

    assert_eq!(tried(1, json!({})).await, success());
    assert_eq!(tried(1, json!({ "url": format!("{first}/v2/") })).await, success(), "it is the same address");
    assert_eq!(tried(1, json!({ "password": "wrong" })).await, failure("Error: 401 - Unauthorized"));

    // The other upstream accepts the same credentials, but they are not sent to it.
    for said in [json!({ "url": second }), json!({ "url": second, "username": "robot" })] {
        assert_eq!(tried(1, said).await, failure("Error: 401 - Unauthorized"));
    }
    let both = json!({ "url": second, "username": "robot", "password": "pass:word" });
    assert_eq!(tried(1, both).await, success());

    assert_eq!(tried(2, json!({})).await, failure("Error: 401 - Unauthorized"));
    let reply = api.reader().post(&v4("upstreams/2/test"), json!({ "username": "robot" })).await;
    reply.refused("password", "can't be blank");

    // The test changes no settings.
    assert_eq!(api.reader().get(&v4("upstreams/1")).await.body["url"], first);
}

#[tokio::test]
async fn a_token_endpoint_on_another_domain_needs_the_setting_that_the_errors_name() {
    let credentials = Some(Credentials::new("robot", "secret"));
    let auth =
        TokenAuth { credentials, anonymous: false, realm_host: Some("localhost".into()), ..TokenAuth::default() };
    let config = registry::Config { auth: Auth::Token(auth), ..registry::Config::default() };
    let gateway = GatewayFixture::with(vec![config], |all| {
        all[0].credentials = Some(GatewayFixture::credentials("robot", "secret"))
    })
    .await;
    let api = ApiFixture::over(gateway).await;
    api.gateway.upstream().push("a", "1", &Image::builder(1).layers(&[100]).build());
    let test = v4("upstreams/1/test");

    let pull = api.gateway.get(&manifest("a", "1")).await;
    assert!(pull.message().contains("`token_host`"), "{}", pull.message());
    for caller in [api.reader(), api.admin()] {
        let result = caller.post(&test, json!({})).await.body.to_string();
        assert!(result.contains("`token_host`"), "{result}");
    }
    let without_password = api.maintainer().post(&test, json!({ "token_host": "localhost" })).await;
    assert_eq!(without_password.body, failure("Error: 401 - Unauthorized"), "the stored password is not used");

    let allowed = json!({ "token_host": "localhost", "username": "robot", "password": "secret" });
    assert_eq!(api.tried(allowed.clone()).await, success());
    assert_eq!(api.maintainer().patch("/api/v1/upstreams/1", allowed).await.body["token_host"], "localhost");
    assert_eq!(api.gateway.get(&manifest("a", "1")).await.status, 200);
    assert_eq!(api.reader().post(&test, json!({})).await.body, success());
}

/// Different errors would reveal which internal names exist.
#[tokio::test]
async fn internal_and_unknown_names_are_indistinguishable() {
    let gateway = GatewayFixture::with_transport(registry::Config::default(), |_| Transport::default()).await;
    let api = ApiFixture::over(gateway).await;

    let inside = api.tried(json!({ "url": "http://localhost:5000" })).await;
    let nowhere = api.tried(json!({ "url": "http://registry.invalid:5000" })).await;
    assert_eq!(inside, nowhere);
    let result = inside["result"].as_str().unwrap();
    assert!(
        result.starts_with("Error: Connection failed: the host is unknown, or its address is not allowed"),
        "{result}"
    );

    let other = async |url: &str| api.maintainer().post(&v4("upstreams/1/test"), json!({ "url": url })).await;
    for url in ["http://localhost:5000", "http://registry.invalid:5000"] {
        let reply = other(url).await;
        assert_eq!((reply.status, &reply.body), (200, &inside), "{url}");
    }

    // An IP address in the request is known to the caller, so the error may mention it.
    let literal = other("http://127.0.0.1:5000").await;
    assert!(literal.status == 400 && literal.body["message"]["url"].is_array(), "{literal:?}");
}

#[tokio::test]
async fn an_undecryptable_password_is_reported() {
    let gateway = GatewayFixture::with(vec![by_token()], |settings| {
        settings[0].credentials = Some(GatewayFixture::credentials("robot", "pass:word"));
    })
    .await;
    let api = ApiFixture::over(gateway.with_keys(&"ab".repeat(32)).await).await;
    for said in [json!({}), json!({ "username": "other" })] {
        let reply = api.reader().post(&v4("upstreams/1/test"), said).await;
        let result = reply.body["result"].as_str().unwrap_or_default();
        assert!(
            result.starts_with("Error: the stored password cannot be decrypted (encrypted with another key"),
            "{reply:?}"
        );
        assert_eq!((reply.status, &reply.body["success"]), (200, &json!(false)));
    }
    let both = json!({ "username": "robot", "password": "pass:word" });
    assert_eq!(api.reader().post(&v4("upstreams/1/test"), both).await.body, success());
}

#[tokio::test]
async fn a_connection_test_is_recorded_with_its_address() {
    let api = impatient().await;
    api.tried(json!({ "username": "robot", "password": "hunter2" })).await;
    api.maintainer().post(&v4("upstreams/1/test"), json!({ "url": "http://127.0.0.1:1" })).await;
    let found = async || api.admin().audit_records("kind=change").await;
    eventually("both are recorded", async || found().await.body.as_array().unwrap().len() == 2).await;
    let records = found().await.body;
    let of = |id: Value| records.as_array().unwrap().iter().find(|record| record["object"]["id"] == id).unwrap();
    let new = of(Value::Null);
    let stored = of(json!(1));
    assert_eq!((&new["action"], &new["outcome"]), (&json!("upstream.test"), &json!("ok")));
    assert_eq!(new["object"], json!({ "type": "upstream", "id": null, "name": api.gateway.upstream().url() }));
    assert_eq!((&new["principal"]["name"], &new["group_id"]), (&json!("rst_maintainer"), &json!(1)));
    assert_eq!(stored["object"]["name"], api.admin().get(&v4("upstreams/1")).await.body["name"]);
    assert_eq!(stored["changes"][0]["new"], "http://127.0.0.1:1");
    assert!(stored["outcome"].as_str().unwrap().starts_with("Error: Connection "), "{stored}");
    assert!(!records.to_string().contains("hunter2"));
}

/// The audit log records requests that were sent for a caller, even if the caller does not wait for the result.
#[tokio::test]
async fn a_connection_test_is_recorded_when_the_client_disconnects() {
    let api = ApiFixture::open().await;
    let upstream = api.gateway.upstream();
    upstream.set_faults([Fault::new(Effect::Hold)]);
    let path = v4("upstreams/1/test");
    tokio::select! {
        reply = api.reader().post(&path, json!({})) => panic!("the upstream has not answered: {reply:?}"),
        () = eventually("the upstream has received the test request", async || upstream.counters().total() > 0) => {}
    }
    let found = async || api.admin().audit_records("kind=change").await.each("action");
    assert_eq!(found().await, Vec::<Value>::new(), "it is not over");
    upstream.release();
    eventually("the test is in the audit log", async || found().await == [json!("upstream.test")]).await;
}

#[tokio::test]
async fn connection_tests_of_readers_delay_neither_their_maintainers_nor_other_groups() {
    let gateway = GatewayFixture::with(vec![registry::Config::default(), registry::Config::default()], |_| {}).await;
    let api = ApiFixture::over(gateway).await;
    api.gateway.upstreams[0].set_faults([Fault::new(Effect::Hold)]);
    let path = of_group("1", "upstreams/test");
    let stored = v4("upstreams/1/test");

    let hanging = (0..=limits::CONNECTION_TESTS_MAX).map(|_| api.reader().post(&stored, json!({})));
    let other = async {
        let requests = || api.gateway.upstreams[0].counters().total();
        let all = limits::CONNECTION_TESTS_OF_A_GROUP_MAX as u64;
        eventually("some of the tests have reached the upstream", async || requests() >= all).await;
        let body = json!({ "url": api.gateway.upstreams[1].url() });
        let reply = api.other_maintainer().post(&of_group("2", "upstreams/test"), body.clone()).await;
        assert_eq!((&reply.body, requests()), (&success(), all));
        assert_eq!(api.maintainer().post(&path, body).await.body, success());
    };
    tokio::select! {
        replies = futures::future::join_all(hanging) => panic!("the others had to wait: {replies:?}"),
        () = other => {}
    }
}

#[tokio::test]
async fn invalid_connection_tests_are_refused() {
    let api = ApiFixture::open().await;
    let path = of_group("1", "upstreams/test");
    api.maintainer().post(&path, json!({})).await.malformed("url is missing");
    let all_or_none = "username, password provide all or none of parameters";
    let half = json!({ "url": "http://127.0.0.1:1", "username": "u" });
    api.maintainer().post(&path, half).await.malformed(all_or_none);
    api.maintainer().post(&of_group("2", "upstreams/test"), json!({ "url": "http://127.0.0.1:1" })).await.not_found();
}

#[tokio::test]
async fn the_audit_log_does_not_show_what_only_an_admin_learns_from_a_test() {
    let api = ApiFixture::open().await;
    api.gateway.upstream().stop().await;
    let tested = api.admin().post(&v4("upstreams/1/test"), json!({})).await.body;
    assert!(tested["result"].as_str().unwrap().contains("Connection failed"), "{tested}");
    let recorded = async || api.maintainer().audit_records("kind=change").await.body.to_string();
    crate::support::gateway::eventually("the test is in the audit log", async || recorded().await.contains("Error:"))
        .await;
    assert!(!recorded().await.contains("refused"));
}

#[tokio::test]
async fn an_admin_gets_the_same_cause_everywhere_and_others_get_it_nowhere() {
    for (url, cause) in [
        ("http://registry.invalid", "the host name does not resolve"),
        ("http://127.0.0.1:1", "Connection refused"),
        ("http://10.1.2.3", "10.1.2.3 is not an allowed upstream address"),
    ] {
        let gateway = GatewayFixture::with(vec![registry::Config::default()], |settings| {
            settings[0].url = url.parse().unwrap();
        });
        let api = ApiFixture::over(gateway.await).await;
        let pull = api.gateway.get(&manifest("app", "1")).await;
        let why = format!("/api/v1/why?text={}", pull.header("x-request-id"));

        let tested = api.admin().post("/api/v1/upstreams/1/test", json!({})).await.body;
        assert!(tested["failure"]["reason"].as_str().unwrap().contains(cause), "{tested}");

        for (path, pointer) in [
            (why.as_str(), "/summary"),
            ("/api/v1/attention", "/items"),
            ("/api/v1/upstreams/1", "/failure/cause"),
            ("/api/v1/audit/events?kind=change", "/events/0/records/0/outcome"),
        ] {
            let has_cause = async || {
                api.admin().get(path).await.body.pointer(pointer).is_some_and(|text| text.to_string().contains(cause))
            };
            eventually(&format!("{path} says: {cause}"), has_cause).await;

            let of_maintainer = api.maintainer().get(path).await;
            assert!(
                of_maintainer.status == 200 && !of_maintainer.body.to_string().contains(cause),
                "{of_maintainer:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_blocked_host_of_the_layers_is_named_by_the_test_and_by_the_story_of_a_pull() {
    let timeouts = Timeouts { answer: Duration::from_secs(2), ..Timeouts::default() };
    let api =
        ApiFixture::over(GatewayFixture::start().await.with_timeouts(timeouts, Duration::from_secs(20)).await).await;
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let filter = registry::Upstream::start(registry::Config::default()).await.unwrap();
    filter.set_faults([Fault::bare_status(403, "blocked by policy")]);
    let hosts = ["127.0.0.1:1", "10.1.2.3", &silent.local_addr().unwrap().to_string(), &filter.addr().to_string()]
        .map(str::to_owned);

    for (seed, host) in (1..).zip(hosts) {
        let image = Image::builder(seed).layers(&[1000]).build();
        let name = format!("app{seed}");
        api.gateway.upstream().push(&name, "1", &image);
        let location = format!("http://{host}{{target}}?signature=secret");
        api.gateway.upstream().set_faults([Fault::new(Effect::RedirectTo { location, status: 307 }).on(Kind::BlobGet)]);

        api.gateway.clock.advance(Duration::from_secs(10));
        api.gateway.get(&manifest(&name, "1")).await;
        api.gateway.settle(image.digest()).await;
        let pull = api.gateway.get(&blob(&name, image.layers()[0].digest())).await;

        let tested = api.admin().post(&v4("upstreams/1/test"), json!({})).await.body.to_string();
        assert!(tested.contains(&host) && tested.contains("layers") && !tested.contains("secret"), "{tested}");
        let why = format!("/api/v1/why?text={}", pull.header("x-request-id"));
        eventually("the story names the host", async || api.admin().get(&why).await.body.to_string().contains(&host))
            .await;
    }

    api.gateway.upstream().set_faults([]);
    let tested = api.admin().post(&v4("upstreams/1/test"), json!({ "details": true })).await.body;
    assert_eq!(tested["details"]["layer_host"], api.gateway.upstream().addr().to_string());
}

#[tokio::test]
async fn v1_gives_the_code_of_a_failed_test() {
    let api = ApiFixture::with(by_token()).await;
    let fields =
        |password: &str| json!({ "url": api.gateway.upstream().url(), "username": "robot", "password": password });

    for path in ["/api/v1/groups/1/upstreams/test", "/api/v1/upstreams/1/test"] {
        let passed = api.maintainer().post(path, fields("pass:word")).await;
        assert_eq!(passed.body, success(), "{path}");

        let failed = api.maintainer().post(path, fields("wrong")).await;
        assert_eq!(failed.body["failure"]["code"], "credentials_refused", "{path}");
    }
}
