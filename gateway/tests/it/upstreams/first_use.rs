//! Upstreams that are created on first use. The end-to-end tests cover their addresses, TLS and several processes.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, select_all};
use reqwest::Method;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Auth, Config, Effect, Fault, Kind, TokenAuth, Upstream};
use serde_json::{Value, json};

use crate::support::answer::Answer;
use crate::support::api::{ApiFixture, Reply, of_group};
use crate::support::gateway::{GatewayFixture, eventually};
use crate::support::internet::PublicHosts;

const HOST: &str = "one.public.example";
const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_hours(24);

/// A registry that creates upstreams, and a public registry with the image `app:1` and the private repository `secret`.
struct Fixture {
    api: ApiFixture,
    public: Upstream,
    hosts: Arc<PublicHosts>,
    image: Image,
}

impl Fixture {
    async fn start() -> Self {
        let auth = Auth::Token(TokenAuth { private: ["secret".to_owned()].into(), ..TokenAuth::default() });
        let public = Upstream::start(Config { auth, ..Config::default() }).await.unwrap();
        let image = Image::builder(1).layers(&[1000, 2000]).build();
        public.push("app", "1", &image);
        public.push("secret", "1", &image);

        let hosts = Arc::new(PublicHosts { registry: public.addr(), asked: Default::default() });
        let mut gateway = GatewayFixture::start().await;
        gateway.public_hosts = Some(Arc::clone(&hosts));
        gateway.restart().await;

        let api = ApiFixture::over(gateway).await;
        assert_eq!(api.admin().patch("/api/v1/registries/1", json!({ "auto_upstreams": true })).await.status, 200);
        Self { api, public, hosts, image }
    }

    async fn get(&self, path: &str) -> Answer {
        self.api.gateway.request(Method::GET, path, &[("authorization", "Bearer rst_reader")]).await
    }

    /// Pulls `app:1` from a host.
    async fn pull(&self, host: &str) -> Answer {
        self.get(&format!("{host}/app/manifests/1")).await
    }

    async fn automatic(&self) -> Vec<Value> {
        let mut all = self.api.admin().get("/api/v1/upstreams").await.body.as_array().unwrap().clone();
        all.retain(|upstream| !upstream["automatic"].is_null());
        all
    }

    async fn automatic_names(&self) -> Vec<String> {
        self.automatic().await.iter().map(|upstream| upstream["name"].as_str().unwrap().to_owned()).collect()
    }

    /// Adds a person's upstream for a host with a port. It has another image as `app:1` and `team/app:1`.
    async fn add_private(&self, host: &str, owns: &[&str]) -> Image {
        let (origin, image) = (self.api.gateway.upstream(), Image::builder(2).build());
        let folder = host.replace(['.', ':'], "-");
        for repository in ["app", "team/app"] {
            origin.push(&format!("{folder}/{repository}"), "1", &image);
        }

        let url = format!("{}/v2/{folder}", origin.url());
        let fields = json!({ "name": folder, "url": url, "stands_for": host, "owns": owns });
        let created = self.api.admin().post("/api/v1/registries/1/upstreams", fields).await;
        assert_eq!(created.status, 201, "{created:?}");
        image
    }

    /// The response to a trial of `deny IMAGE`, as text.
    async fn try_denial(&self, image: &str) -> String {
        self.api.admin().get(&format!("/api/v1/groups/1/rules/trial?rule=deny+{image}")).await.body.to_string()
    }

    fn requests(&self) -> usize {
        self.hosts.asked.lock().unwrap().len()
    }

    async fn changes(&self, action: &str) -> Vec<Value> {
        let mut records = self.api.admin().audit_records("kind=change").await.body.as_array().unwrap().clone();
        records.retain(|record| record["action"] == action);
        records
    }
}

#[track_caller]
fn assert_refused(answer: &Answer, status: u16, words: &str) {
    assert!(answer.status == status && answer.message().contains(words), "{}: {}", answer.status, answer.message());
}

#[tokio::test]
async fn any_spelling_of_a_host_leads_to_one_upstream() {
    let fixture = Fixture::start().await;
    let digest = fixture.image.digest();

    for path in [
        format!("app/manifests/{digest}?ns=ONE.Public.example.:443"),
        format!("app/manifests/1?ns={HOST}"),
        format!("{HOST}/app/manifests/1"),
    ] {
        assert_eq!(fixture.get(&path).await.digest(), digest, "{path}");
    }
    let layer = fixture.image.layers()[0].digest();
    assert_eq!(fixture.get(&format!("{HOST}/app/blobs/{layer}")).await.digest(), layer);

    let [upstream] = &fixture.automatic().await[..] else { panic!("expected one upstream") };
    assert_eq!(upstream["automatic"], json!({ "registry_id": 1, "created_for": "token:rst_reader" }));
    assert_eq!((&upstream["url"], &upstream["host_only"]), (&json!(format!("https://{HOST}")), &json!(true)));
    assert_eq!(fixture.get("app/manifests/1").await.status, 404, "a name without a host is not sent there");

    let [record] = &fixture.changes("upstream.first_use").await[..] else { panic!("expected one record") };
    assert_eq!((&record["object"]["name"], &record["principal"]["name"]), (&json!(HOST), &json!("rst_reader")));
}

#[tokio::test]
async fn a_host_that_serves_no_manifest_gets_a_clear_error_and_no_upstream() {
    let fixture = Fixture::start().await;
    let own_port = format!("app/manifests/1?ns=localhost:{}", fixture.public.addr().port());
    let layer = format!("{HOST}/app/blobs/{}", fixture.image.layers()[0].digest());
    fixture.public.set_faults([Fault::status(500, "UNKNOWN").of("broken")]);

    for (path, status, words) in [
        ("typo.example/app/manifests/1", 404, "is misspelt or has no public address"),
        ("private.example/app/manifests/1", 404, "is misspelt or has no public address"),
        (&own_port, 404, "only for public hosts on port 443"),
        ("docker.io/library/app/manifests/1", 404, "Docker Hub gets no automatic upstream"),
        ("one.public.example/app/manifests/2", 404, "does not have the image"),
        ("one.public.example/secret/manifests/1", 403, "denies access to the image without an account"),
        ("one.public.example/other/manifests/broken", 502, "responded with 500"),
        ("one.public.example/missing/tags/list", 404, "does not have the image"),
        ("one.public.example/secret/tags/list", 403, "denies access to the image without an account"),
        (&layer, 404, "no image has been pulled from the host yet"),
    ] {
        assert_refused(&fixture.get(path).await, status, words);
    }

    assert_eq!(fixture.automatic().await, [] as [Value; 0]);
    assert!(!fixture.api.gateway.metrics().await.contains(".example"));
    assert_eq!(fixture.pull(HOST).await.status, 200, "the failures of other repositories do not block the host");
}

#[tokio::test]
async fn a_negative_answer_is_reused_within_its_second() {
    let fixture = Fixture::start().await;
    let paths = [
        "private.example/app/manifests/1",
        "one.public.example/secret/manifests/1",
        "one.public.example/app/manifests/2",
    ];
    join_all(paths.map(|path| fixture.get(path))).await;
    let requests = fixture.requests();

    join_all(paths.repeat(60).into_iter().map(|path| fixture.get(path))).await;

    assert_eq!(fixture.requests(), requests);
}

#[tokio::test]
async fn a_first_request_is_repeated_like_any_other() {
    for (status, code) in [(503, "UNAVAILABLE"), (429, "TOOMANYREQUESTS")] {
        for content in ["manifests/1", "tags/list"] {
            let fixture = Fixture::start().await;
            fixture.public.set_faults([Fault::status(status, code).on_content().times(1)]);

            assert_eq!(fixture.get(&format!("{HOST}/app/{content}")).await.status, 200, "{status} for {content}");
        }
    }
}

#[tokio::test]
async fn a_failure_or_a_refusal_fails_no_pull_a_second_later() {
    for fault in [Fault::status(503, "UNAVAILABLE"), Fault::status(403, "DENIED")] {
        let fixture = Fixture::start().await;
        fixture.public.set_faults([fault.clone().on_content()]);
        assert_ne!(fixture.pull(HOST).await.status, 200);

        fixture.public.set_faults([]);
        fixture.api.gateway.clock.advance(SECOND);

        assert_eq!(fixture.pull(HOST).await.status, 200, "{fault:?}");
    }
}

#[tokio::test]
async fn a_broken_tag_or_a_refused_tag_list_does_not_fail_the_rest_of_the_repository() {
    let fixture = Fixture::start().await;
    fixture.public.set_faults([Fault::status(500, "UNKNOWN").of("2"), Fault::status(403, "DENIED").on(Kind::Tags)]);

    assert_eq!(fixture.get(&format!("{HOST}/app/manifests/2")).await.status, 502);
    assert_eq!(fixture.get(&format!("{HOST}/app/tags/list")).await.status, 403);

    assert_eq!(fixture.pull(HOST).await.status, 200);
}

#[tokio::test]
async fn a_firewalls_page_gets_the_same_status_as_at_a_host_with_an_upstream() {
    let fixture = Fixture::start().await;
    fixture.pull("known.public.example").await;
    fixture.api.add_rule(&format!("replace old.public.example/** with {HOST}/**")).await;

    for (of_firewall, expected) in [(403, 502), (404, 404), (200, 502)] {
        let page = Fault::bare_status(of_firewall, "<html>Blocked</html>");
        fixture.public.set_faults([page, Fault::header("content-type", "text/html")]);

        for host in ["known.public.example", HOST, "old.public.example"] {
            let answer = fixture.get(&format!("{host}/app/manifests/{of_firewall}")).await;

            assert_eq!(answer.status, expected, "{of_firewall} at {host}: {}", answer.message());
            assert!(!answer.header("retry-after").is_empty(), "{of_firewall} at {host} is not final");
        }
    }
    assert_eq!(fixture.automatic_names().await, ["known.public.example"]);
}

#[tokio::test]
async fn the_first_pull_downloads_its_manifest_once() {
    let fixture = Fixture::start().await;
    let size = fixture.image.manifest().bytes().len() as u64;

    assert_eq!(fixture.pull(HOST).await.digest(), fixture.image.digest());

    assert_eq!(fixture.public.counters().bytes_of(fixture.image.digest()), size);
}

#[tokio::test]
async fn a_registry_that_refuses_head_or_names_no_digest_gets_an_upstream() {
    for quirk in [Fault::refuse_head(), Fault::new(Effect::OmitDigest)] {
        let fixture = Fixture::start().await;
        fixture.public.set_faults([quirk.clone()]);

        assert_eq!(fixture.pull(HOST).await.digest(), fixture.image.digest(), "{quirk:?}");
    }
}

#[tokio::test]
async fn a_server_that_answers_everything_with_200_gets_no_upstream() {
    let fixture = Fixture::start().await;
    fixture.public.set_faults([Fault::bare_status(200, r#"{"name": "app", "tags": []}"#)]);

    assert_refused(&fixture.pull(HOST).await, 502, "does not respond like a registry");
    assert_refused(&fixture.get(&format!("{HOST}/app/tags/list")).await, 404, "does not have the image");

    assert_eq!(fixture.automatic().await, [] as [Value; 0]);
}

#[tokio::test]
async fn a_tag_list_creates_the_upstream() {
    let fixture = Fixture::start().await;

    let list = fixture.get(&format!("{HOST}/app/tags/list")).await;

    assert_eq!(serde_json::from_slice::<Value>(&list.body).unwrap()["tags"], json!(["1"]));
    let [record] = &fixture.changes("upstream.first_use").await[..] else { panic!("expected one record") };
    assert_eq!((&record["object"]["name"], &record["principal"]["name"]), (&json!(HOST), &json!("rst_reader")));
}

#[tokio::test]
async fn pulls_that_only_wait_for_a_first_request_leave_room_for_other_hosts() {
    let fixture = Fixture::start().await;
    fixture.public.push("app", "slow", &fixture.image);
    fixture.public.set_faults([Fault::new(Effect::Hold).on(Kind::ManifestHead).of("slow").times(1)]);
    let path = format!("{HOST}/app/manifests/slow");

    let crowd = join_all((0..50).map(|_| fixture.get(&path)));
    let other = async {
        eventually("the host is asked", async || fixture.public.counters().in_flight(Kind::ManifestHead) == 1).await;
        let answer = fixture.pull("two.public.example").await;
        fixture.public.release();
        answer
    };
    let (crowd, other) = tokio::join!(crowd, other);

    assert_eq!(other.status, 200);
    assert!(crowd.iter().all(|answer| answer.status == 200));
}

#[tokio::test]
async fn a_client_has_only_eight_first_requests_running() {
    let fixture = Fixture::start().await;
    fixture.public.set_faults([Fault::new(Effect::Hold).on_manifests()]);
    let hosts: Vec<String> = (0..9).map(|number| format!("silent-{number}.public.example")).collect();

    let (first_to_end, ..) = select_all(hosts.iter().map(|host| Box::pin(fixture.pull(host)))).await;

    assert_refused(&first_to_end, 429, "has named too many hosts");
    assert_eq!(fixture.requests(), 8);
}

#[tokio::test]
async fn without_a_quorum_a_new_host_gets_503() {
    let fixture = Fixture::start().await;

    fixture.api.gateway.meta.set_outage(true);

    assert_refused(&fixture.pull(HOST).await, 503, "could not be stored");
}

#[tokio::test]
async fn a_pull_token_covers_a_host_that_has_no_upstream_yet() {
    let fixture = Fixture::start().await;
    let gateway = &fixture.api.gateway;
    let url = format!("{}/jwt/auth?scope=repository:virtual_registries/container/1/{HOST}/app:pull", gateway.base());
    let issued = gateway.request_url(Method::GET, &url, &[("authorization", "Bearer rst_reader")]).await;
    let bearer =
        format!("Bearer {}", serde_json::from_slice::<Value>(&issued.body).unwrap()["token"].as_str().unwrap());

    let headers = [("authorization", bearer.as_str()), ("x-forwarded-for", "203.0.113.1")];
    let answer = gateway.request(Method::GET, &format!("{HOST}/app/manifests/1"), &headers).await;

    assert_eq!(answer.digest(), fixture.image.digest());
    assert_eq!(fixture.automatic().await[0]["automatic"]["created_for"], "token:rst_reader");
}

#[tokio::test]
async fn private_repositories_at_the_host_do_not_make_its_upstream_look_broken() {
    let fixture = Fixture::start().await;
    fixture.pull(HOST).await;

    for tag in 0..20 {
        assert!(fixture.get(&format!("{HOST}/secret/manifests/{tag}")).await.status != 200);
    }

    let attention = fixture.api.admin().get("/api/v1/attention").await.body;
    assert!(!attention.to_string().contains(HOST), "{attention}");
    fixture.public.push("app", "2", &fixture.image);
    assert_eq!(fixture.get(&format!("{HOST}/app/manifests/2")).await.status, 200);
}

#[tokio::test]
async fn a_client_that_invents_hosts_is_stopped_and_stops_nobody_else() {
    let fixture = Fixture::start().await;

    let mut last = None;
    for number in 0..1000 {
        last = Some(fixture.pull(&format!("host-{number}.example")).await);
    }

    assert_refused(&last.unwrap(), 429, "has named too many hosts");
    assert_eq!(fixture.requests(), 60);
    let path = format!("{HOST}/app/manifests/1");
    let other = fixture.api.gateway.request(Method::GET, &path, &[("authorization", "Bearer rst_maintainer")]).await;
    assert_eq!(other.status, 200);

    fixture.api.gateway.clock.advance(SECOND);
    assert_eq!(fixture.pull("two.public.example").await.status, 200);
}

#[tokio::test]
async fn only_a_member_of_the_group_or_a_local_client_creates_an_upstream() {
    let fixture = Fixture::start().await;
    let (gateway, path) = (&fixture.api.gateway, format!("{HOST}/app/manifests/1"));
    let remote = ("x-forwarded-for", "203.0.113.1");

    for headers in [&[remote][..], &[remote, ("authorization", "Bearer rst_other_reader")]] {
        for path in [&path, &format!("{HOST}/app/tags/list")] {
            assert_refused(&gateway.request(Method::GET, path, headers).await, 404, "only a pull with a token");
        }
    }
    assert_eq!(fixture.requests(), 0);

    assert_eq!(gateway.get(&path).await.status, 200);
    assert_eq!(gateway.request(Method::GET, &path, &[remote]).await.status, 200);
}

#[tokio::test]
async fn the_rules_of_the_company_and_the_group_apply_before_any_request() {
    let fixture = Fixture::start().await;
    let api = &fixture.api;
    api.admin().patch("/api/v1/registries/2", json!({ "auto_upstreams": true })).await;
    api.add_rule("deny **").await;
    api.add_rule(&format!("allow {HOST}/**")).await;
    let own = json!({ "add": [{ "effect": "deny", "image": format!("{HOST}/app") }] });
    assert_eq!(api.other_maintainer().patch("/api/v1/groups/2/rules", own).await.status, 200);
    let recalled = Image::builder(2).build();
    let recall = json!({ "digests": [recalled.digest()], "reason": "it is poisoned" });
    assert_eq!(api.admin().post("/api/v1/groups/1/decisions/recall", recall).await.status, 200);

    assert_refused(&fixture.pull("two.public.example").await, 403, "deny **");
    assert_refused(&fixture.get("two.public.example/app/tags/list").await, 403, "deny **");
    assert_refused(&fixture.get("app/manifests/1?ns=Two.public.example.:443").await, 403, "deny **");
    assert_refused(&fixture.get(&format!("{HOST}/app/manifests/{}", recalled.digest())).await, 403, "poisoned");
    for host in [HOST, "two.public.example"] {
        let url = format!("{}/v2/virtual_registries/container/2/{host}/app/manifests/1", api.gateway.base());
        let answer = api.gateway.request_url(Method::GET, &url, &[("authorization", "Bearer rst_other_reader")]).await;
        assert_refused(&answer, 403, "deny");
    }

    assert_eq!(fixture.requests(), 0);
    assert_eq!(fixture.pull(HOST).await.status, 200);
}

#[tokio::test]
async fn a_replacement_or_a_pin_decides_what_the_new_host_is_asked_for() {
    let fixture = Fixture::start().await;
    fixture.api.add_rule(&format!("replace old.public.example/app with {HOST}/app")).await;
    fixture.api.add_rule(&format!("pin two.public.example/app:gone to {}", fixture.image.digest())).await;

    let layer = fixture.image.layers()[0].digest();
    assert_eq!(fixture.pull("old.public.example").await.digest(), fixture.image.digest());
    assert_eq!(fixture.get(&format!("old.public.example/app/blobs/{layer}")).await.digest(), layer);
    assert_eq!(fixture.get("two.public.example/app/manifests/gone").await.digest(), fixture.image.digest());

    assert_eq!(fixture.automatic_names().await, [HOST, "two.public.example"]);
    assert!(!fixture.hosts.asked.lock().unwrap().iter().any(|host| host.starts_with("old.")));
}

#[tokio::test]
async fn an_automatic_upstream_takes_no_names_from_those_that_people_have_configured() {
    let fixture = Fixture::start().await;
    let (api, own) = (&fixture.api, Image::builder(2).build());
    let url = api.gateway.upstream().url();
    for (name, fields) in [
        ("owner", json!({ "url": format!("{url}/v2/one"), "stands_for": HOST, "owns": ["team/**"] })),
        ("dotted", json!({ "url": format!("{url}/v2/two"), "owns": ["two.public.example/team/**"] })),
        ("path", json!({ "url": "https://three.public.example/v2/team" })),
    ] {
        let mut fields = fields;
        fields["name"] = json!(name);
        assert_eq!(api.admin().post("/api/v1/registries/1/upstreams", fields).await.status, 201, "{name}");
    }
    api.gateway.upstream().push("one/team/app", "1", &own);
    api.gateway.upstream().push("two/two.public.example/team/app", "1", &own);
    fixture.public.push("team/app", "1", &fixture.image);

    for host in [HOST, "two.public.example", "three.public.example"] {
        assert_eq!(fixture.pull(host).await.digest(), fixture.image.digest(), "{host}");
    }
    let requests = fixture.requests();

    assert_eq!(fixture.get(&format!("{HOST}/team/app/manifests/1")).await.digest(), own.digest());
    assert_eq!(fixture.get("two.public.example/team/app/manifests/1").await.digest(), own.digest());
    assert_eq!(fixture.get("three.public.example/team/app/manifests/1").await.status, 200);
    assert_eq!(fixture.requests(), requests);
}

#[tokio::test]
async fn an_automatic_upstream_keeps_its_names_and_rules_when_another_port_gets_an_upstream() {
    let fixture = Fixture::start().await;
    fixture.pull(HOST).await;
    fixture.pull("two.public.example").await;

    let private = fixture.add_private(&format!("{HOST}:5000"), &[]).await;
    fixture.add_private("two.public.example:5000", &["team/**"]).await;

    assert_eq!(fixture.pull(HOST).await.digest(), fixture.image.digest());
    assert_eq!(fixture.get(&format!("app/manifests/1?ns={HOST}:5000")).await.digest(), private.digest());
    assert_eq!(fixture.pull("two.public.example").await.digest(), fixture.image.digest());
    assert_eq!(fixture.get("two.public.example/team/app/manifests/1").await.digest(), private.digest());
    let trial = fixture.try_denial(&format!("{HOST}/app")).await;
    assert!(trial.contains(&format!(r#""rule":"deny {HOST}/app""#)) && !trial.contains(":5000"), "{trial}");
}

#[tokio::test]
async fn an_upstream_with_a_port_keeps_its_names_whatever_is_added_later() {
    let fixture = Fixture::start().await;
    let private = fixture.add_private(&format!("{HOST}:5000"), &[]).await;

    fixture.add_private(&format!("{HOST}:4000"), &["other/**"]).await;
    assert_eq!(fixture.pull(HOST).await.digest(), private.digest());
    assert_eq!(fixture.requests(), 0);

    assert_eq!(fixture.get(&format!("app/manifests/1?ns={HOST}")).await.digest(), fixture.image.digest());
    let requests = fixture.requests();
    assert_eq!(fixture.pull(HOST).await.digest(), private.digest());
    assert_eq!(fixture.requests(), requests);
}

#[tokio::test]
async fn a_rule_needs_the_port_if_its_name_can_mean_two_images() {
    let fixture = Fixture::start().await;
    fixture.add_private(&format!("{HOST}:5000"), &[]).await;

    let trial = fixture.try_denial(&format!("{HOST}/app")).await;
    assert!(trial.contains(&format!("; write {HOST}:5000/app")) && !trial.contains(":443"), "{trial}");
    for (written, stored) in [(":5000", ":5000"), (":443", "")] {
        let trial = fixture.try_denial(&format!("{HOST}{written}/app")).await;
        assert!(trial.contains(&format!(r#""rule":"deny {HOST}{stored}/app""#)), "{trial}");
    }

    fixture.api.admin().patch("/api/v1/registries/1", json!({ "auto_upstreams": false })).await;
    let trial = fixture.try_denial(&format!("{HOST}/app")).await;
    assert!(trial.contains(&format!(r#""rule":"deny {HOST}:5000/app""#)), "{trial}");
}

#[tokio::test]
async fn a_rule_is_offered_both_ports_if_both_have_an_upstream() {
    let fixture = Fixture::start().await;
    fixture.add_private(&format!("{HOST}:5000"), &[]).await;
    assert_eq!(fixture.get(&format!("app/manifests/1?ns={HOST}")).await.digest(), fixture.image.digest());

    let trial = fixture.try_denial(&format!("{HOST}/app")).await;
    assert!(trial.contains(&format!("is ambiguous; write {HOST}:5000/app or {HOST}:443/app")), "{trial}");
    for port in [5000, 443] {
        let trial = fixture.try_denial(&format!("{HOST}:{port}/app")).await;
        assert!(trial.contains(r#""doubts":[]"#), "{trial}");
    }
}

#[tokio::test]
async fn an_upstream_that_would_escape_a_rule_through_its_port_is_a_hazard() {
    let fixture = Fixture::start().await;
    fixture.api.add_rule(&format!("deny {HOST}/**")).await;
    let create = async |name: &str, port: u16| {
        let url = format!("{}/api/v1/registries/1/upstreams", fixture.api.gateway.base());
        let headers = [("private-token", "rst_admin"), ("content-type", "application/json")];
        let fields = json!({ "name": name, "url": format!("https://{HOST}:{port}") }).to_string();
        Reply::of(fixture.api.gateway.send_body(Method::POST, &url, &headers, fields).await.unwrap()).await
    };

    let refused = create("corp", 5000).await;
    assert_eq!((refused.status, &refused.body["hazards"][0]["kind"]), (409, &json!("access_widened")));

    // Both pieces of the advice work.
    fixture.api.add_rule(&format!("deny {HOST}:5000/**")).await;
    assert_eq!(create("corp", 5000).await.status, 201);
    assert_eq!(create(HOST, 5001).await.status, 201);
}

#[tokio::test]
async fn a_rule_that_lacks_the_port_of_a_later_upstream_is_reported() {
    let fixture = Fixture::start().await;
    fixture.api.add_rule(&format!("deny {HOST}/**")).await;
    fixture.add_private(&format!("{HOST}:5000"), &[]).await;

    let items = fixture.api.admin().get("/api/v1/attention").await.body["items"].to_string();
    assert!(items.contains(&format!("does not apply to {HOST}:5000, because it leaves out the port")), "{items}");
}

#[tokio::test]
async fn each_refusal_has_its_own_advice() {
    let fixture = Fixture::start().await;

    for (name, advice, suggests_upstream) in [
        ("typo.example/app", "check the spelling", true),
        ("private.example/app", "--allow-upstream-network", true),
        ("one.public.example/missing", "check the image's name and tag", false),
        ("one.public.example/secret", "--username NAME --password-file FILE", true),
    ] {
        let message = fixture.get(&format!("{name}/manifests/1")).await.message();

        assert!(message.contains(advice) && !message.contains("--stands-for"), "{message}");
        assert_eq!(message.contains("upstream create"), suggests_upstream, "{message}");
    }
}

#[tokio::test]
async fn a_removed_host_gets_no_upstream_until_it_is_restored() {
    let fixture = Fixture::start().await;
    let maintainer = fixture.api.maintainer();
    fixture.pull(HOST).await;

    let id = &fixture.automatic().await[0]["id"];
    assert_eq!(maintainer.delete(&format!("/api/v1/upstreams/{id}")).await.status, 204);

    assert_refused(&fixture.pull(HOST).await, 404, &format!("registry restore-host {HOST} --registry "));
    assert_eq!(maintainer.get("/api/v1/registries/1").await.body["removed_hosts"], json!([HOST]));

    let restored = maintainer.post("/api/v1/registries/1/restore_host", json!({ "host": HOST })).await;
    assert_eq!(restored.body["removed_hosts"], json!([]));
    assert_eq!(fixture.pull(HOST).await.status, 200);

    let repeated = maintainer.post("/api/v1/registries/1/restore_host", json!({ "host": HOST })).await;
    assert!(repeated.status == 400 && repeated.body.to_string().contains("removed hosts"), "{repeated:?}");
}

#[tokio::test]
async fn a_pull_changes_nothing_that_a_file_or_a_transaction_depends_on() {
    let fixture = Fixture::start().await;
    let admin = fixture.api.admin();
    let before = admin.get("/api/v1/configuration").await.body;
    let last_revocation = fixture.api.gateway.configuration().await.last_revocation;

    assert_eq!(fixture.pull(HOST).await.status, 200);

    assert_eq!(admin.get("/api/v1/configuration").await.body, before);
    assert_eq!(fixture.api.gateway.configuration().await.last_revocation, last_revocation, "no backup is due");
    assert_eq!(admin.get(&of_group("1", "upstreams")).await.each("name"), ["first"]);

    // The transaction was planned before the pull, and gives the host an upstream of the same name.
    let step = |operation, id, body: Value| json!({ "operation": operation, "id": id, "body": body.to_string() });
    let new = roadstead_proto::metadata::query::DRY_RUN_IDS + 1;
    let steps = [
        step("createUnlinkedUpstream", "", json!({ "group_id": 1, "name": HOST, "url": format!("https://{HOST}") })),
        step("replaceRegistryUpstreams", "1", json!({ "upstream_ids": [1, new], "if_upstream_ids": [1] })),
    ];
    let body = json!({ "steps": steps, "if_version": before["version"] }).to_string();
    let headers = [("private-token", "rst_admin"), ("content-type", "application/json")];
    let url = format!("{}/api/v1/transactions", fixture.api.gateway.base());
    let applied = fixture.api.gateway.send_body(Method::POST, &url, &headers, body).await.unwrap();

    assert!(applied.status().is_success(), "{:?}", applied.text().await);
    assert_eq!(fixture.automatic().await, [] as [Value; 0]);
    assert_eq!(fixture.pull(HOST).await.status, 200);
}

#[tokio::test]
async fn only_the_first_registry_of_a_group_creates_upstreams_by_default() {
    let api = ApiFixture::open().await;
    let create = async |path: &str, name: &str| {
        let id = api.admin().post(path, json!({ "name": name })).await.id();
        api.admin().get(&format!("/api/v1/registries/{id}")).await.body["creates_upstreams"].clone()
    };

    assert_eq!(create("/api/v1/groups/shop/registries", "first").await, true);
    assert_eq!(create("/api/v1/groups/shop/registries", "second").await, false);
    assert_eq!(create(&of_group("77", "registries"), "gitlab").await, false);
}

#[tokio::test]
async fn a_warm_up_creates_the_upstream_and_an_explanation_does_not() {
    let fixture = Fixture::start().await;
    let maintainer = fixture.api.maintainer();
    fixture.api.add_rule("deny two.public.example/**").await;
    let explain =
        async |host: &str| maintainer.get(&format!("/api/v1/explain?registry_id=1&image={host}/app:1")).await.body;

    let (allowed, denied) = (explain(HOST).await, explain("two.public.example").await);

    assert_eq!((&allowed["name"], &allowed["refused"]), (&json!(format!("{HOST}/app")), &Value::Null), "{allowed}");
    assert!(allowed["steps"][0]["text"].as_str().unwrap().contains("an upstream is created"), "{allowed}");
    assert_eq!((&allowed["creates_upstream"], &denied["creates_upstream"]), (&json!(true), &json!(false)));
    assert!(allowed["who_may_pull"].to_string().contains("rst_reader"), "{allowed}");
    assert!(denied["refused"].as_str().unwrap().contains("deny two.public.example/**"), "{denied}");
    assert_eq!(fixture.requests(), 0);

    let lines = maintainer.post("/api/v1/registries/1/warm_up", json!({ "images": [format!("{HOST}/app:1")] })).await;
    assert_eq!(lines.body.as_array().unwrap().last().unwrap()["is_complete"], true, "{lines:?}");
    assert_eq!(fixture.automatic_names().await, [HOST]);
}

#[tokio::test]
async fn an_upstream_that_nobody_uses_for_ninety_days_is_removed_and_can_come_back() {
    let fixture = Fixture::start().await;
    fixture.pull(HOST).await;
    fixture.pull("two.public.example").await;
    fixture.api.add_rule(&format!("pin two.public.example/app:1 to {}", fixture.image.digest())).await;

    fixture.api.gateway.clock.advance(91 * DAY);

    eventually("the expiry is recorded", async || !fixture.changes("upstream.expire").await.is_empty()).await;
    assert_eq!(fixture.automatic_names().await, ["two.public.example"]);
    assert_eq!(fixture.pull(HOST).await.status, 200);
}
