//! The stories of failed pulls: their causes, their steps, and who reads what.

use std::time::Duration;

use reqwest::Method;
use roadstead_base::config::{AnonymousPull, Timeouts};
use roadstead_base::telemetry::Telemetry;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::OwnedImages;
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Command, PutToken};
use roadstead_proto::time::Timestamp;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Auth, Config, Credentials, Effect, Fault, Kind};
use serde_json::{Value, json};

use crate::support::answer::{Answer, read};
use crate::support::api::{ApiClient, ApiFixture};
use crate::support::gateway::{GatewayFixture, OtherGateway, blob, eventually, manifest, pause_time};

impl ApiClient<'_> {
    async fn why(self, text: &str) -> Value {
        let text: String = url::form_urlencoded::byte_serialize(text.as_bytes()).collect();
        let reply = self.get(&format!("/api/v1/why?text={text}")).await;
        assert_eq!(reply.status, 200, "{:?}", reply.body);
        reply.body
    }

    /// Waits until a story fits the text, and returns it.
    pub(crate) async fn story(self, text: &str) -> Value {
        eventually("the story has arrived", async || self.why(text).await["stories"] != json!([])).await;
        self.why(text).await["stories"][0].clone()
    }
}

fn id(answer: &Answer) -> &str {
    answer.header("x-request-id")
}

fn texts(of: &Value) -> Vec<&str> {
    of["steps"].as_array().unwrap().iter().map(|step| step["text"].as_str().unwrap()).collect()
}

async fn with_image() -> (ApiFixture, Image) {
    let api = ApiFixture::open().await;
    let image = Image::builder(1).layers(&[300_000]).build();
    api.gateway.upstream().push("a", "1", &image);
    (api, image)
}

#[tokio::test]
async fn a_story_continues_the_steps_that_were_explained() {
    let gateway = GatewayFixture::with(vec![Config::default(), Config::default()], |settings| {
        settings[0].name = "first".to_owned();
        settings[1].name = "second".to_owned();
    })
    .await;
    let api = ApiFixture::over(gateway).await;
    api.gateway.upstreams[1].set_faults([Fault::status(500, "UNKNOWN")]);

    let explained = api.reader().get("/api/v1/explain?registry_id=1&image=a/b:1").await.body;
    let answer = api.gateway.get(&manifest("a/b", "1")).await;
    let story = api.maintainer().story(id(&answer)).await;

    let expected = [
        "2 upstreams can serve this name: first `first`, then `second`.",
        "The content is not in the cache.",
        "A request is sent to upstream `first`.",
        "Upstream `first` does not have it.",
        "A request is sent to upstream `second`.",
        "Upstream `second` fails: responded with 500 Internal Server Error.",
        "The client gets 502 Bad Gateway.",
    ];
    assert_eq!(texts(&story), expected);
    assert_eq!(texts(&explained), expected[..3]);
    assert_eq!((&story["summary"], &story["status"]), (&expected[5].into(), &502.into()));

    let stages: Vec<_> =
        story["outline"].as_array().unwrap().iter().map(|step| [&step["fact"], &step["reasons"]]).collect();
    let outline = json!([
        ["The client may use the registry", ["No token is required."]],
        ["2 upstreams can serve this name", ["First `first`, then `second`."]],
        [
            "The content is not in the cache",
            ["It has not been pulled before, or has since been deleted from the cache."]
        ],
        ["Upstream `second` fails", ["Responded with 500 Internal Server Error.", expected[3]]],
        ["The client gets 502 Bad Gateway", ["This is not a 404, because the image may exist."]],
    ]);
    assert_eq!(json!(stages), outline);
    assert_eq!(story["upstream"], "second");

    let advice = api.reader().why(id(&answer)).await["advice"].to_string();
    assert!(advice.contains("`roadstead upstream test second`"), "{advice}");
}

#[tokio::test]
async fn a_recent_failure_at_the_mirror_explains_the_error_of_the_next_registry() {
    let api = ApiFixture::open().await;
    api.reader().story(id(&api.gateway.get(&manifest("library/a", "1")).await)).await;
    let error = |image: &str| format!("failed to pull image {image}: Get https://next.example/v2/: no such host");

    let why = api.reader().why(&error("a:1")).await;
    assert_eq!((&why["cause"], &why["is_certain"]), (&"not_found".into(), &false.into()));
    for other in ["a:2", "cache.example/virtual_registries/container/1/library/a:1"] {
        assert_eq!(api.reader().why(&error(other)).await["cause"], "client_connection", "{other}");
    }
    api.gateway.clock.set(api.gateway.clock.right_time().after(Duration::from_secs(3601)));
    assert_eq!(api.reader().why(&error("a:1")).await["cause"], "client_connection");
}

#[tokio::test]
async fn an_error_of_docker_hub_without_an_image_leads_to_the_last_anonymous_failure() {
    let api = ApiFixture::open().await;
    api.reader().story(id(&api.gateway.get(&manifest("library/a", "1")).await)).await;
    let error = "Error response from daemon: Get https://registry-1.docker.io/v2/: no such host";

    let why = api.admin().why(error).await;
    assert_eq!((&why["cause"], &why["is_certain"]), (&"not_found".into(), &false.into()));
    // A reader finds the failures of other clients only by their image.
    let why = api.reader().why(error).await;
    assert_eq!((&why["stories"], &why["is_certain"]), (&json!([]), &false.into()));
    assert!(why["advice"].to_string().contains("Search for the image name"), "{why}");
}

#[tokio::test]
async fn a_failure_at_the_mirror_is_no_cause_if_the_next_registry_has_served_the_image() {
    let api = ApiFixture::open().await;
    api.reader().story(id(&api.gateway.get(&manifest("library/a", "1")).await)).await;
    let why = api.admin().why("1: Pulling from library/a\nStatus: Downloaded newer image for a:1").await;
    assert_eq!((&why["cause"], &why["stories"]), (&Value::Null, &json!([])));
    assert_eq!(why["summary"], "The text does not contain a known error that stopped a pull.");
}

#[tokio::test]
async fn the_name_of_a_compose_service_selects_a_request_only_if_its_image_has_failed() {
    let api = ApiFixture::open().await;
    for repository in ["library/redis", "library/postgres"] {
        api.reader().story(id(&api.gateway.get(&manifest(repository, "1")).await)).await;
        api.gateway.clock.set(api.gateway.clock.right_time().after(Duration::from_secs(1)));
    }

    for (service, repository) in [("db", "library/postgres"), ("redis", "library/redis")] {
        let why = api.admin().why(&format!(" {service} Pulling \nError response from daemon: manifest unknown")).await;
        assert_eq!((&why["stories"][0]["repository"], &why["is_certain"]), (&json!(repository), &json!(false)));
    }
}

#[tokio::test]
async fn a_mistyped_prefix_is_pointed_out() {
    let api = ApiFixture::open().await;
    for (repository, is_suspected) in [("cii/library/a", true), ("team/project/a", false)] {
        let answer = api.gateway.get(&manifest(repository, "1")).await;
        api.reader().story(id(&answer)).await;
        let advice = api.reader().why(id(&answer)).await["advice"].to_string();
        assert_eq!(advice.contains("If you meant it as a registry prefix"), is_suspected, "{advice}");
    }
}

#[tokio::test]
async fn the_story_of_a_joined_download_names_no_upstream_of_another_group() {
    pause_time();
    let timeouts = Timeouts { resume_pause_max: Duration::from_millis(2), ..Timeouts::default() };
    let gateway = GatewayFixture::with_timeouts_and_settings(vec![Config::default()], timeouts, |settings| {
        settings[0].name = "confidential".to_owned();
    });
    let api = ApiFixture::over(gateway.await).await;
    let gateway = &api.gateway;
    let image = Image::builder(1).layers(&[300_000]).build();
    gateway.upstream().push("a", "1", &image);
    let own = json!({ "name": "ours", "url": gateway.upstream().url(), "host_only": false });
    assert_eq!(api.other_maintainer().post("/api/v1/registries/2/upstreams", own).await.status, 201);

    gateway.upstream().set_faults([Fault::new(Effect::Hang { after: 200_000 }).on(Kind::BlobGet)]);
    let layer = crate::support::gateway::blob("a", image.layers()[0].digest());
    let _first = gateway.begin(&layer).await;
    let url = format!("{}/v2/virtual_registries/container/2/{layer}", gateway.base());
    let joined = gateway.send(Method::GET, &url, &[]).await.unwrap();
    assert_eq!(joined.status(), 200);
    let request = joined.headers()["x-request-id"].to_str().unwrap().to_owned();

    gateway.upstream().stop().await;
    assert!(joined.bytes().await.is_err());

    let story = api.other_maintainer().story(&request).await.to_string();
    assert!(story.contains("`ours`") && !story.contains("confidential"), "{story}");
}

#[tokio::test]
async fn each_answer_of_an_upstream_has_its_cause() {
    for (fault, cause) in [
        (Fault::new(Effect::Disconnect), "upstream_unavailable"),
        (Fault::status(504, "UNKNOWN"), "upstream_timeout"),
        (Fault::status(429, "TOOMANYREQUESTS"), "rate_limit"),
        (Fault::status(451, "DENIED"), "upstream_refusal"),
        (Fault::status(404, "MANIFEST_UNKNOWN"), "not_found"),
        (Fault::new(Effect::Corrupt { at: 5 }), "damaged_content"),
    ] {
        let (api, _) = with_image().await;
        api.gateway.upstream().set_faults([fault.on_manifests()]);
        // The second one gets an answer that is remembered, or meets a pause.
        for _ in 0..2 {
            let answer = api.gateway.get(&manifest("a", "1")).await;
            assert_eq!(api.reader().story(id(&answer)).await["cause"], cause);
        }
    }
}

#[tokio::test]
async fn the_status_line_of_a_refusal_has_its_reason_and_leads_to_its_story() {
    let (api, image) = with_image().await;
    let recall = json!({ "digests": [image.digest()], "reason": "steals credentials" });
    assert_eq!(api.admin().post("/api/v1/groups/1/decisions/recall", recall).await.status, 200);

    let response = api.gateway.begin(&manifest("a", "1")).await;

    let phrase = response.extensions().get::<hyper::ext::ReasonPhrase>().unwrap();
    let phrase = std::str::from_utf8(phrase.as_bytes()).unwrap();
    assert!(
        phrase.starts_with("Forbidden from Roadstead: the image was recalled: steals credentials (request "),
        "{phrase}"
    );
    assert_eq!(api.reader().story(&format!("403 {phrase}")).await["cause"], "rule");
}

#[tokio::test]
async fn a_search_for_an_unknown_cause_is_refused() {
    let api = ApiFixture::open().await;
    assert_eq!(api.reader().get("/api/v1/why?cause=unheard_of").await.status, 400);
}

/// After a 403 for a digest, containerd asks for the same digest as a blob.
#[tokio::test]
async fn containerds_second_request_does_not_hide_a_recall() {
    let (api, image) = with_image().await;
    api.gateway.get(&manifest("a", "1")).await;
    let recall = json!({ "digests": [image.digest()], "reason": "steals credentials" });
    assert_eq!(api.admin().post("/api/v1/groups/1/decisions/recall", recall).await.status, 200);

    assert_eq!(api.gateway.get(&manifest("a", image.digest())).await.status, 403);
    assert_eq!(api.gateway.get(&blob("a", image.digest())).await.status, 404);
    let later = api.gateway.get(&manifest("other", "1")).await;
    api.maintainer().story(id(&later)).await;

    let why = api.maintainer().why(&format!("a@{}", image.digest())).await;
    let causes: Vec<_> = why["stories"].as_array().unwrap().iter().map(|story| &story["cause"]).collect();
    assert_eq!(causes, ["rule"]);
}

#[tokio::test]
async fn a_long_image_name_does_not_push_the_reason_out_of_the_status_line() {
    for (status, end_of_reason) in [(500, "shows the cause for this request id"), (451, "its upstream registry")] {
        let (api, image) = with_image().await;
        api.gateway.upstream().set_faults([Fault::status(status, "UNKNOWN")]);

        let response = api.gateway.begin(&manifest(&"a".repeat(60), image.digest())).await;

        let phrase = response.extensions().get::<hyper::ext::ReasonPhrase>().unwrap();
        let phrase = std::str::from_utf8(phrase.as_bytes()).unwrap();
        assert!(phrase.contains(end_of_reason), "{phrase}");
    }
}

#[tokio::test]
async fn the_status_line_of_a_server_error_leads_to_its_story() {
    let (api, _) = with_image().await;
    api.gateway.upstream().set_faults([Fault::status(500, "UNKNOWN")]);
    let response = api.gateway.begin(&manifest("a", "1")).await;
    let phrase = response.extensions().get::<hyper::ext::ReasonPhrase>().unwrap();
    let printed = format!("received unexpected HTTP status: 502 {}", std::str::from_utf8(phrase.as_bytes()).unwrap());
    api.gateway.get(&manifest("newer", "1")).await;
    let why = api.reader().why(&printed).await;
    let name = format!("{}/a", api.gateway.upstream().url().trim_start_matches("http://"));
    assert_eq!((&why["stories"][0]["name"], &why["is_certain"]), (&name.into(), &true.into()));
    assert_eq!(api.maintainer().why("502 Bad Gateway").await["is_certain"], false);
}

#[tokio::test]
async fn a_pull_that_succeeds_has_no_story_and_neither_has_a_challenge() {
    let api = ApiFixture::over(GatewayFixture::closed().await).await;
    let image = Image::builder(1).layers(&[1000]).build();
    api.gateway.upstream().push("a", "1", &image);
    for path in [manifest("a", "1"), blob("a", image.layers()[0].digest())] {
        assert_eq!(api.gateway.get(&path).await.status, 401);
        let signed_in = api.gateway.request(Method::GET, &path, &[("authorization", "Bearer rst_reader")]).await;
        assert_eq!(signed_in.status, 200);
    }
    assert_eq!(api.admin().why("").await["stories"], json!([]));
}

#[tokio::test]
async fn a_damaged_layer_is_found_by_what_docker_prints() {
    let (api, image) = with_image().await;
    api.gateway.upstream().set_faults([Fault::new(Effect::Corrupt { at: 5 })]);
    let response = api.gateway.begin(&blob("a", image.layers()[0].digest())).await;
    assert!(response.status() == 502 || read(response).await.is_err());
    let story = api.reader().story("1: Pulling from virtual_registries/container/1/a\nunexpected EOF").await;
    assert_eq!((&story["cause"], &story["failed"]), (&"damaged_content".into(), &true.into()));
}

#[tokio::test]
async fn a_layer_is_found_by_the_digest_that_skopeo_prints() {
    let (api, image) = with_image().await;
    let layer = image.layers()[0].digest();
    api.gateway.upstream().set_faults([Fault::status(500, "UNKNOWN")]);
    api.gateway.get(&blob("a", layer)).await;
    let newer = api.gateway.get(&manifest("newer", "1")).await;
    api.reader().story(id(&newer)).await;
    let why =
        api.reader().why(&format!("reading blob {layer}: invalid status code from registry 502 (Bad Gateway)")).await;
    assert_eq!((&why["stories"][0]["operation"], &why["is_certain"]), (&"blob".into(), &true.into()));
}

/// After the first request, the gateway sends the password without waiting for a challenge.
async fn with_password() -> ApiFixture {
    let config = Config { auth: Auth::Basic(Credentials::new("robot", "hunter2")), ..Config::default() };
    let credentials = Some(GatewayFixture::credentials("robot", "hunter2"));
    let gateway = GatewayFixture::with(vec![config], |settings| settings[0].credentials = credentials).await;
    assert_eq!(gateway.get(&manifest("first", "1")).await.status, 404);
    ApiFixture::over(gateway).await
}

#[tokio::test]
async fn a_story_distinguishes_denied_access_from_a_missing_tag() {
    let api = with_password().await;
    api.gateway.upstream().set_faults([Fault::status(403, "DENIED").on_manifests()]);
    let story = api.reader().story(id(&api.gateway.get(&manifest("a", "1")).await)).await;
    assert!(texts(&story).iter().any(|text| text.contains("denies access")), "{story}");

    // This request is answered from the cache of negative answers.
    let again = api.gateway.get(&manifest("a", "1")).await;
    api.reader().story(id(&again)).await;
    let why = api.reader().why(id(&again)).await;
    assert!(why["summary"].as_str().unwrap().starts_with("Access to this image was denied by upstream"), "{why}");
    assert!(why["advice"].as_str().unwrap().contains("`roadstead upstream update "), "{why}");
}

#[tokio::test]
async fn credentials_that_an_upstream_repeats_reach_neither_the_client_nor_the_story() {
    for secret in ["hunter2", "cm9ib3Q6aHVudGVyMg==", "cm9ib3Q6aHVudGVyMg%3D%3D"] {
        let api = with_password().await;
        api.gateway.upstream().set_faults([Fault::bare_status(451, &format!("blocked for {secret}")).on_manifests()]);
        let answer = api.gateway.get(&manifest("a", "1")).await;
        let story = api.admin().story(id(&answer)).await;
        assert_eq!(story["cause"], "upstream_refusal");
        assert!(!answer.message().contains(secret) && !story.to_string().contains(secret), "{story}");
    }
}

#[tokio::test]
async fn a_download_that_is_resumed_leaves_a_story() {
    let (api, image) = with_image().await;
    api.gateway.upstream().set_faults([Fault::new(Effect::Reset { after: 100_000 }).on(Kind::BlobGet).times(1)]);
    assert_eq!(api.gateway.get(&blob("a", image.layers()[0].digest())).await.status, 200);
    let story = api.reader().story("a").await;
    assert_eq!((&story["cause"], &story["failed"]), (&"upstream_unavailable".into(), &false.into()));
}

#[tokio::test]
async fn a_full_disk_fails_no_pull_and_leaves_a_story() {
    let api = ApiFixture::over(GatewayFixture::start().await.with_full_disk().await).await;
    let image = Image::builder(1).layers(&[20_000_000]).build();
    api.gateway.upstream().push("a", "1", &image);
    assert_eq!(api.gateway.get(&blob("a", image.layers()[0].digest())).await.status, 200);
    let story = api.reader().story("a").await;
    assert_eq!((&story["cause"], &story["failed"]), (&"storage".into(), &false.into()));
    let why = api.reader().why("1: Pulling from a\nwrite /var/lib/docker/tmp/1: no space left on device").await;
    assert_eq!((&why["cause"], &why["stories"]), (&"client_disk_full".into(), &json!([])));
}

#[tokio::test]
async fn the_story_of_a_download_that_a_drain_ended_outlasts_its_gateway() {
    let (api, image) = with_image().await;
    let (mut config, components) = api.gateway.parts("stopping", Telemetry::new().unwrap());
    config.drain_timeout = Duration::from_millis(50);
    let stopping = OtherGateway::start("stopping", config, components).await;
    api.gateway.upstream().set_faults([Fault::new(Effect::Hang { after: 100_000 }).on(Kind::BlobGet)]);
    let url = stopping.url(&blob("a", image.layers()[0].digest()));
    let response = crate::support::gateway::client().get(url).send().await.unwrap();
    stopping.stop().await;
    assert!(read(response).await.is_err());
    let why = api.reader().why("a").await;
    assert_eq!((&why["cause"], &why["stories"][0]["gateway"]), (&"gateway_stopped".into(), &"stopping".into()));
}

#[tokio::test]
async fn only_the_group_of_an_expired_token_learns_that_it_has_expired() {
    let api = ApiFixture::over(GatewayFixture::closed().await).await;
    let hash = TokenHash::of("rst_old");
    let put = PutToken {
        name: "old".into(),
        hash,
        group: GroupId(2),
        role: Role::Reader,
        expires_at: Some(Timestamp(1_001_000)),
    };
    api.gateway.meta.propose(Command::PutToken(put)).await.unwrap();
    let old = api.client(Some("rst_old"));
    eventually("the gateway has the token", async || old.get("/api/v1/whoami").await.status == 200).await;

    api.gateway.clock.advance(Duration::from_secs(2));
    let url = format!("{}/jwt/auth?scope=repository:virtual_registries/container/1/a:pull", api.gateway.base());
    let answer = api.gateway.request_url(Method::GET, &url, &[("authorization", "Bearer rst_old")]).await;
    assert!(answer.message().contains("unknown, revoked or expired"));

    let story = api.other_maintainer().story(id(&answer)).await;
    assert_eq!(story["summary"], "The client's token expired at 1970-01-01T00:16:41.000Z.");
    assert_eq!(story["who"], "token:old");
    assert_eq!(api.maintainer().why(id(&answer)).await["cause"], Value::Null);
}

#[tokio::test]
async fn a_local_client_with_a_rotated_token_is_identified_if_the_image_needs_a_token() {
    let gateway = GatewayFixture::with(vec![Config::default(), Config::default()], |settings| {
        settings[0].name = "corp.example".to_owned();
        settings[0].owns = OwnedImages::parse(&["team/**"]).unwrap();
        settings[0].credentials = Some(GatewayFixture::credentials("robot", "hunter2"));
    });
    let api = ApiFixture::over(gateway.await).await;

    let created = api.admin().post("/api/v1/tokens", json!({ "name": "ci", "group_id": 1, "role": "reader" })).await;
    let rotate = format!("/api/v1/tokens/{}/rotate", created.id());
    assert!(api.admin().post(&rotate, json!({ "overlap_seconds": 0 })).await.body["token"].is_string());
    let previous = format!("Bearer {}", created.body["token"].as_str().unwrap());

    let (mut config, components) = api.gateway.parts("local", Telemetry::new().unwrap());
    config.anonymous_pull = AnonymousPull::Local;
    let local = OtherGateway::start("local", config, components).await;
    let sign_in = async |image: &str| {
        let url = format!("{}/jwt/auth?scope=repository:virtual_registries/container/1/{image}:pull", local.base());
        api.gateway.request_url(Method::GET, &url, &[("authorization", &previous)]).await
    };
    assert_eq!(sign_in("public/app").await.status, 200);
    let refused = sign_in("corp.example/team/app").await;
    assert!(refused.status == 401 && refused.message().contains("the password is not a valid token"), "{refused:?}");

    let story = api.admin().story(id(&refused)).await;
    assert_eq!(story["summary"], "The client's token has been rotated, and its previous secret is rejected.");
    assert_eq!((&story["who"], &story["name"]), (&json!("token:ci"), &json!("corp.example/team/app")));
}

#[tokio::test]
async fn a_name_with_a_port_in_the_middle_is_corrected() {
    let api = ApiFixture::open().await;

    for (text, advice) in [
        ("cache.example/all/corp.example:5000/team/app:1", "pull cache.example/all/corp.example/team/app:1 instead"),
        ("invalid reference format", "leave out the port"),
    ] {
        let why = api.reader().why(text).await;
        assert_eq!(why["cause"], "invalid_request");
        assert!(why["advice"].as_str().unwrap().contains(advice), "{why}");
    }
}

#[tokio::test]
async fn each_role_reads_its_part_of_a_story() {
    let (api, _) = with_image().await;
    api.gateway.upstream().set_faults([Fault::new(Effect::Disconnect)]);
    let pull = async |token: &str| {
        let header = format!("Bearer {token}");
        api.gateway.request(Method::GET, &manifest("a", "1"), &[("authorization", &header)]).await
    };

    let of_colleague = pull("rst_maintainer").await;
    let seen = async |client: ApiClient<'_>, answer| {
        let story = client.story(id(answer)).await;
        let has_detail = story["steps"].as_array().unwrap().iter().any(|step| !step["detail"].is_null());
        assert_eq!(story["outline"].to_string().contains("onnection failed"), has_detail, "{story}");
        (story["who"].clone(), story["client"].clone(), has_detail)
    };
    let named = |name: &str| (json!(format!("token:{name}")), json!("127.0.0.1"), false);

    assert!(seen(api.admin(), &of_colleague).await.2);
    assert_eq!(seen(api.maintainer(), &of_colleague).await, named("rst_maintainer"));
    assert_eq!(seen(api.reader(), &of_colleague).await, (Value::Null, Value::Null, false));
    for text in ["", "502 Bad Gateway", "502 Bad Gateway (request invented)"] {
        assert_eq!(api.reader().why(text).await["stories"], json!([]), "a reader lists only its own");
    }
    for client in [api.other_maintainer(), api.client(None)] {
        let why = client.why(id(&of_colleague)).await;
        assert_eq!((&why["stories"], &why["last_hour"]), (&json!([]), &json!([])));
    }

    let own = pull("rst_reader").await;
    assert_eq!(seen(api.reader(), &own).await, named("rst_reader"));

    let anonymous = api.gateway.get(&manifest("a", "1")).await;
    assert_eq!(api.client(None).story(id(&anonymous)).await["who"], "anonymous");
    api.client(None).get("/api/v1/why?text=502+Bad+Gateway").await.unauthorized();
}

#[tokio::test]
async fn without_a_token_the_stories_of_a_closed_registry_stay_hidden() {
    let api = ApiFixture::over(GatewayFixture::closed().await).await;
    let url = format!("{}/jwt/auth?scope=repository:virtual_registries/container/1/a:pull", api.gateway.base());
    let token: Value = serde_json::from_slice(&api.gateway.get_url(&url).await.body).unwrap();
    let header = format!("Bearer {}", token["token"].as_str().unwrap());
    let answer = api.gateway.request(Method::GET, &manifest("a", "1"), &[("authorization", &header)]).await;
    assert_eq!(api.maintainer().story(id(&answer)).await["cause"], "sign_in");
    assert_eq!(api.client(None).why(id(&answer)).await["stories"], json!([]));
    assert_eq!(api.client(None).why("unauthorized: the password is not a valid token").await["cause"], "sign_in");
}

#[tokio::test]
async fn the_headline_of_missing_content_says_what_the_upstreams_have_answered() {
    let gateway = GatewayFixture::with(vec![Config::default(), Config::default()], |settings| {
        settings[0].name = "internal".to_owned();
        settings[0].owns = OwnedImages::parse(&["acme/**"]).unwrap();
        settings[1].name = "public".to_owned();
    })
    .await;
    let api = ApiFixture::over(gateway).await;
    let explain = async |path: String| {
        let answer = api.gateway.get(&path).await;
        assert_eq!(answer.status.as_u16(), 404);
        api.admin().story(id(&answer)).await;
        api.admin().why(id(&answer)).await
    };

    // The second request is answered from the cache of negative answers.
    for _ in 0..2 {
        let why = explain(manifest("team/app", "1")).await;
        assert_eq!(why["summary"], "Roadstead asked upstream `public`, but this image does not exist there.");
        assert!(!why["advice"].to_string().contains("internal"), "{why}");
        assert!(why["stories"][0]["outline"].to_string().contains("`internal` was skipped"), "{why}");
    }

    let why = explain(blob("team/app", Image::builder(1).build().digest())).await;
    assert_eq!(why["summary"], "Roadstead asked upstream `public`, but this layer does not exist there.");
    assert!(why["advice"].to_string().contains("Push the image again"), "{why}");
}
