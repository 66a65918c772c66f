//! The direct entry of an enforcing runner redirects what Roadstead may not read, and nothing that policy keeps back.

use std::sync::Arc;

use reqwest::Method;
use roadstead_api::{NO_FALLBACK_HEADER, RuleTrial};
use roadstead_proto::clock::Clock as _;
use roadstead_proto::configuration::direct_entry::{
    ANNOUNCES_DIRECT_ENTRY, BEFORE_ORIGIN_HEADER, DirectEntry, TICKET_HEADER,
};
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Command, PutToken};
use roadstead_synthetic::registry::{Auth, Config, Fault, Profile, TokenAuth, Upstream};
use serde_json::{Value, json};

use super::helpers::{DATA, DAY, HUB, RULES, SHOP, image, rule};
use crate::support::api::ApiFixture;
use crate::support::gateway::{Answer, GatewayFixture, eventually, follow_origin, pause_time};
use crate::support::internet::PublicHosts;

/// The position of the company's own registry, `corp.example`.
const CORP: usize = 1;
/// A private repository at Docker Hub, and one at a host to which Roadstead may not connect.
const PRIVATE: &str = "docker.io/acme/app";
const LOCAL: &str = "localhost:5000/acme/app";
/// A token of the group `other`.
const OUTSIDER: &str = "rst_other_reader";

/// Like the real one, Docker Hub denies access to every repository that it does not have. It has `bitnami/redis:7`.
async fn server() -> ApiFixture {
    let gateway = GatewayFixture::with(vec![Profile::DockerHub.config(), Config::default()], |settings| {
        follow_origin(settings);
        settings[HUB].stands_for = "docker.io".parse().ok();
        settings[CORP].stands_for = "corp.example".parse().ok();
    });
    let api = ApiFixture::over(gateway.await).await;
    api.gateway.upstreams[HUB].push("bitnami/redis", "7", &image(1));
    api
}

/// Sends the requests of an engine with the two entries that `client-config install` writes.
struct Runner<'a> {
    gateway: &'a GatewayFixture,
    mirror: String,
    token: Option<&'a str>,
}

impl<'a> Runner<'a> {
    fn new(api: &'a ApiFixture, token: &'a str) -> Self {
        let prefix = if token == OUTSIDER { "other_theirs" } else { "all" };
        Self { gateway: &api.gateway, mirror: format!("{}/{prefix}", api.gateway.base()), token: Some(token) }
    }

    async fn first(&self, method: Method, name: &str, content: &str) -> Answer {
        let authorization = format!("Bearer {}", self.token.unwrap());
        let headers = [("authorization", authorization.as_str()), (NO_FALLBACK_HEADER, ANNOUNCES_DIRECT_ENTRY)];
        self.gateway.request_url(method, &format!("{}{}", self.mirror, target(name, content)), &headers).await
    }

    async fn direct(&self, method: Method, name: &str, content: &str) -> Answer {
        self.direct_at(method, &target(name, content), &[]).await
    }

    async fn direct_at(&self, method: Method, target: &str, headers: &[(&str, &str)]) -> Answer {
        let entry = DirectEntry::new(&self.mirror, self.token);
        let headers = [headers, &[(TICKET_HEADER, entry.ticket.as_str())]].concat();
        let answer = self.gateway.request_url(method, &format!("{}{target}", entry.url), &headers).await;

        assert!(answer.status != 401 && answer.header("www-authenticate").is_empty(), "{answer:?}");
        answer
    }

    /// The statuses of the direct entry for all requests of a pull of the tag `1`.
    async fn statuses(&self, name: &str) -> Vec<u16> {
        let mut statuses = Vec::new();
        for (method, content) in requests_of_pull() {
            statuses.push(self.direct(method, name, &content).await.status.as_u16());
        }
        statuses
    }

    async fn is_redirected(&self, name: &str) -> bool {
        self.statuses(name).await == [307; 5]
    }

    /// Checks that no request of a pull is redirected, and returns the refusal that the engine prints.
    async fn refusal(&self, name: &str) -> String {
        assert_eq!(self.statuses(name).await, [404, 403, 404, 403, 403], "{name}");

        let first = self.first(Method::GET, name, "manifests/1").await;
        assert_eq!(first.status, 403, "{name}: {first:?}");
        first.message()
    }
}

fn target(name: &str, content: &str) -> String {
    let (host, repository) = name.split_once('/').unwrap();
    format!("/v2/{repository}/{content}?ns={host}")
}

fn requests_of_pull() -> [(Method, String); 5] {
    let index = image(2);
    let manifest = format!("manifests/{}", index.digest());
    [
        (Method::HEAD, "manifests/1".to_owned()),
        (Method::GET, "manifests/1".to_owned()),
        (Method::HEAD, manifest.clone()),
        (Method::GET, manifest),
        (Method::GET, format!("blobs/{}", index.images()[0].layers()[0].digest())),
    ]
}

async fn change(api: &ApiFixture, path: &str, fields: Value) {
    let changed = api.admin().patch(&format!("/api/v1/{path}"), fields).await;
    assert_eq!(changed.status, 200, "{changed:?}");
}

#[tokio::test]
async fn what_roadstead_may_not_read_goes_to_its_origin() {
    let api = server().await;
    let runner = Runner::new(&api, SHOP);

    for (name, origin) in [
        (PRIVATE, "https://registry-1.docker.io"),
        (LOCAL, "http://localhost:5000"),
        ("10.0.0.7/acme/app", "https://10.0.0.7"),
        ("unlisted.example:443/acme/app", "https://unlisted.example:443"),
    ] {
        for (method, content) in requests_of_pull() {
            assert!(runner.first(method.clone(), name, &content).await.status.is_client_error(), "{name} {content}");

            let answer = runner.direct(method, name, &content).await;
            assert_eq!(answer.status, 307, "{name} {content}: {answer:?}");
            assert_eq!(answer.header("location"), format!("{origin}/v2/acme/app/{content}"));
        }
    }
}

#[tokio::test]
async fn another_gateway_redirects_the_layers_of_a_direct_pull() {
    let api = server().await;
    let other = api.gateway.second_gateway().await;

    let runner = Runner { mirror: format!("{}/all", other.base()), ..Runner::new(&api, SHOP) };
    let [.., (method, layer)] = requests_of_pull();

    assert_eq!(runner.direct(method, PRIVATE, &layer).await.status, 307);
}

#[tokio::test]
async fn a_registry_that_creates_upstreams_redirects_only_private_hosts_and_repositories() {
    let auth = Auth::Token(TokenAuth { private: ["secret".to_owned()].into(), ..TokenAuth::default() });
    let public = Upstream::start(Config { auth, ..Config::default() }).await.unwrap();
    for repository in ["app", "secret"] {
        public.push(repository, "1", &image(2));
    }
    public.set_faults([Fault::status(503, "UNAVAILABLE").on_content().in_repository("broken")]);
    let mut gateway = GatewayFixture::start().await;
    gateway.public_hosts = Some(Arc::new(PublicHosts { registry: public.addr(), asked: Default::default() }));
    gateway.restart().await;
    let api = ApiFixture::over(gateway).await;
    change(&api, "registries/1", json!({ "auto_upstreams": true })).await;
    let (runner, closed) = (Runner::new(&api, SHOP), ["private.example/app", "one.public.example/secret"]);

    for name in closed {
        assert!(runner.is_redirected(name).await, "{name}");
    }
    for name in ["app", "missing", "broken"] {
        assert_eq!(runner.statuses(&format!("one.public.example/{name}")).await, [404; 5], "{name}");
    }
    assert_eq!(api.gateway.configuration().await.upstreams.len(), 1, "a ticket creates no upstream");

    api.add_rule("require ** passes scan").await;
    for name in closed {
        assert!(runner.refusal(name).await.contains(&format!("exempt {name} from checks")), "{name}");
    }
}

#[tokio::test]
async fn nothing_is_redirected_that_depends_on_unreadable_metadata() {
    let api = server().await;
    let runner = Runner::new(&api, SHOP);

    api.gateway.meta.set_outage(true);
    assert_eq!(runner.direct(Method::HEAD, PRIVATE, "manifests/1").await.status, 404);

    api.gateway.meta.set_outage(false);
    eventually("the pull is redirected", async || runner.is_redirected(PRIVATE).await).await;
}

#[tokio::test]
async fn an_unapproved_claim_to_a_host_does_not_open_it() {
    let api = server().await;
    let allowed = api.gateway.upstreams[HUB].addr();
    let settings = UpstreamSettings::new("denied.example", api.gateway.upstreams[HUB].url().parse().unwrap());
    api.gateway.meta.propose(Command::CreateUpstream { registry: RegistryId(2), settings, at_most: 9 }).await.unwrap();
    api.add_rule("deny **").await;
    api.add_rule(&format!("allow {allowed}/**")).await;

    let refusal = Runner::new(&api, OUTSIDER).refusal("denied.example/acme/app").await;

    assert!(refusal.contains("unapproved host"), "{refusal}");
}

#[tokio::test]
async fn every_rule_that_needs_to_see_the_image_refuses_it_until_the_named_exception_is_added() {
    let api = server().await;
    let runner = Runner::new(&api, SHOP);

    for name in [PRIVATE, LOCAL] {
        for (text, exception) in [
            ("cooldown ** 3d strict", "cooldown NAME 0s"),
            ("require ** passes scan", "exempt NAME from checks"),
            ("deny **:latest", "allow NAME"),
            ("allow **:1", "allow NAME"),
            ("warn **:latest", "allow NAME"),
            ("cooldown **:latest 1d", "cooldown NAME 0s"),
            ("require **:latest passes scan", "exempt NAME from checks"),
        ] {
            assert!(runner.is_redirected(name).await, "{name} before `{text}`");

            api.add_rule(text).await;
            let (refusal, exception) = (runner.refusal(name).await, exception.replace("NAME", name));
            assert!(refusal.contains(text) && refusal.contains(&format!("add `{exception}`")), "{refusal}");

            api.add_rule(&exception).await;
            assert!(runner.is_redirected(name).await, "{name} with `{text}` and `{exception}`");

            api.remove_rule(&exception).await;
            api.remove_rule(text).await;
        }
    }
}

#[tokio::test]
async fn a_denied_replaced_or_pinned_name_is_not_redirected() {
    let api = server().await;
    api.gateway.upstreams[CORP].push("safe", "1", &image(3));
    let runner = Runner::new(&api, SHOP);

    for name in [PRIVATE, LOCAL] {
        for text in [
            "deny **".to_owned(),
            format!("deny {name}"),
            format!("deny {name}:1"),
            format!("replace {name} with corp.example/safe"),
            format!("replace {name}:2 with corp.example/safe:1"),
            format!("pin {name}:2 to {}", image(3).digest()),
        ] {
            assert!(runner.is_redirected(name).await, "{name} before `{text}`");

            api.add_rule(&text).await;
            let statuses = runner.statuses(name).await;
            assert!(statuses.iter().all(|status| [403, 404].contains(status)), "{name} with `{text}`: {statuses:?}");

            api.remove_rule(&text).await;
        }
    }
}

#[tokio::test]
async fn rules_that_let_every_image_through_do_not_block() {
    let api = server().await;
    for text in
        ["cooldown ** 3d", "warn **", "deny ** from 2100-01-01", "deny quay.io/**", "require ** passes scan for nobody"]
    {
        api.add_rule(text).await;
    }

    assert!(Runner::new(&api, SHOP).is_redirected(PRIVATE).await);
}

#[tokio::test]
async fn no_spelling_of_a_host_escapes_a_denial() {
    let api = server().await;
    let runner = Runner::new(&api, SHOP);
    let names = [
        "index.docker.io/acme/app",
        "docker.io:443/acme/app",
        "GHCR.io./acme/app",
        "ghcr.io:0443/acme/app",
        "ghcr.io:8443/acme/app",
        "registry.example.:05000/acme/app",
    ];
    for name in names {
        assert!(runner.is_redirected(name).await, "{name}");
    }

    for host in ["docker.io", "ghcr.io", "registry.example:5000"] {
        api.add_rule(&format!("deny {host}/acme/**")).await;
    }

    for name in names {
        assert_eq!(runner.statuses(name).await, [404, 403, 404, 403, 403], "{name}");
    }
}

#[tokio::test]
async fn a_restriction_of_a_host_covers_its_other_ports_until_a_rule_names_one() {
    let api = server().await;
    let (runner, name) = (Runner::new(&api, SHOP), "registry.example:8443/acme/app");
    let exception = format!("allow {name}");

    for text in
        ["deny registry.example/**", "deny registry.example/acme/app", "require registry.example/** passes scan"]
    {
        assert!(runner.is_redirected(name).await, "before `{text}`");

        api.add_rule(text).await;
        let refusal = runner.refusal(name).await;
        assert!(refusal.contains(text) && refusal.contains(&format!("add `{exception}`")), "{refusal}");

        api.add_rule(&exception).await;
        assert!(runner.is_redirected(name).await, "`{text}` with `{exception}`");
        assert!(!runner.statuses("registry.example:8444/acme/app").await.contains(&307), "{text}");

        api.remove_rule(&exception).await;
        api.remove_rule(text).await;
    }

    api.recall(&format!("registry.example/acme/app@{}", image(3).digest())).await;
    assert!(runner.refusal(name).await.contains("roadstead image accept registry.example/acme/app"));
}

#[tokio::test]
async fn a_groups_rule_for_a_port_does_not_lift_the_companys_denial_of_the_host() {
    let api = server().await;
    let (runner, name) = (Runner::new(&api, OUTSIDER), "registry.example:8443/acme/app");
    api.add_rule("deny registry.example/**").await;
    change(&api, "groups/2/rules", json!({ "add": [rule(&format!("allow {name}"))] })).await;

    assert!(runner.refusal(name).await.contains(&format!("an admin can add `allow {name}`")));

    api.add_rule(&format!("allow {name}")).await;
    assert!(runner.is_redirected(name).await);
}

#[tokio::test]
async fn the_filters_of_a_host_cover_its_other_ports_unless_an_upstream_has_the_port() {
    let api = server().await;
    let (runner, name) = (Runner::new(&api, SHOP), "corp.example:8443/acme/app");
    change(&api, "upstreams/2", json!({ "filters": [rule("deny acme/**:latest")] })).await;
    assert!(runner.refusal(name).await.contains("filters of upstream `second`"));

    api.add_rule("deny corp.example/**").await;
    change(&api, "upstreams/1", json!({ "stands_for": "corp.example:8443" })).await;

    assert!(runner.is_redirected(name).await);
}

#[tokio::test]
async fn a_preview_counts_the_direct_pulls_that_its_rule_would_stop() {
    let api = server().await;
    for (token, name) in [(SHOP, PRIVATE), (SHOP, LOCAL), (DATA, LOCAL)] {
        assert_eq!(Runner::new(&api, token).direct(Method::HEAD, name, "manifests/1").await.status, 307);
    }
    let tried = async |text: &str| -> RuleTrial {
        serde_json::from_value(api.admin().get(&format!("{RULES}/trial?rule={text}")).await.body).unwrap()
    };
    eventually("the pulls are counted", async || tried("deny **").await.pulls == 3).await;

    for (text, pulls, teams) in [
        ("deny docker.io/acme/**", 1, 1),
        ("deny localhost:5000/**", 2, 2),
        ("deny localhost/**", 2, 2),
        ("deny ** for token:rst_maintainer", 1, 1),
        ("deny **:latest", 3, 2),
        ("require ** passes scan", 3, 2),
        ("deny docker.io/other/**", 0, 0),
        ("cooldown ** 3d", 0, 0),
    ] {
        let trial = tried(text).await;
        assert_eq!((trial.pulls, trial.teams, trial.upstream_pulls), (pulls, teams, 3), "{text}: {trial:?}");
        assert_eq!(trial.notes.concat().contains("direct pull"), pulls > 0, "{text}: {trial:?}");
        assert!(trial.is_complete && trial.doubts.is_empty(), "{text}: {trial:?}");
    }
}

#[tokio::test]
async fn a_recall_is_announced_to_the_teams_that_have_pulled_the_image_directly() {
    pause_time();
    let api = server().await;
    let digest = image(2).digest().to_owned();
    let shop = api.add_webhook(json!({ "name": "a", "teams": [format!("token:{SHOP}")] })).await;
    let data = api.add_webhook(json!({ "name": "b", "teams": [format!("token:{DATA}")] })).await;
    assert!(Runner::new(&api, SHOP).is_redirected(LOCAL).await);
    assert_eq!(Runner::new(&api, DATA).direct(Method::HEAD, LOCAL, "manifests/other").await.status, 307);
    let who = async || api.admin().get(&format!("/api/v1/pullers?image={digest}")).await.body["pullers"].clone();
    eventually("the pull is recorded", async || who().await[0]["is_direct"] == true).await;

    api.recall(&digest).await;

    let notices = api.next_notices(&shop, 1).await;
    let notice = &notices[0];
    assert_eq!([&notice["kind"], &notice["image"], &notice["digest"]], ["recalled", LOCAL, digest.as_str()]);
    assert_eq!(notice["teams"], json!([format!("token:{SHOP}")]));
    assert!(data.notices().is_empty());
}

#[tokio::test]
async fn a_recall_refuses_its_digest_and_a_hold_its_repository() {
    let api = server().await;
    let (runner, digest) = (Runner::new(&api, SHOP), image(2).digest().to_owned());

    api.recall(&digest).await;
    for name in [PRIVATE, LOCAL] {
        assert_eq!(runner.statuses(name).await, [307, 307, 404, 403, 307], "{name}");
        assert_eq!(runner.direct(Method::GET, name, &format!("blobs/{digest}")).await.status, 403);
        let first = runner.first(Method::GET, name, &format!("manifests/{digest}")).await;
        assert!(first.message().contains("it is poisoned"), "{first:?}");
    }

    for name in [PRIVATE, LOCAL] {
        api.recall(&format!("{name}@{}", image(3).digest())).await;
        assert!(runner.refusal(name).await.contains(&format!("roadstead image accept {name}")));

        api.accept(name).await;
        assert_eq!(runner.direct(Method::HEAD, name, "manifests/1").await.status, 307);
    }
}

#[tokio::test]
async fn an_engine_that_would_try_the_origin_next_gets_an_empty_manifest_instead_of_an_error() {
    let api = server().await;
    let runner = Runner::new(&api, SHOP);
    let manifest = target(PRIVATE, &format!("manifests/{}", image(2).digest()));
    let request = async |method| runner.direct_at(method, &manifest, &[(BEFORE_ORIGIN_HEADER, "true")]).await;
    assert_eq!(request(Method::GET).await.status, 307);

    api.recall(image(2).digest()).await;

    let answer = request(Method::GET).await;
    assert_eq!((answer.status.as_u16(), answer.body.len()), (200, 0));
    assert_eq!(request(Method::HEAD).await.status, 404);
}

#[tokio::test]
async fn a_name_that_a_filter_or_owns_covers_is_refused() {
    let api = server().await;
    let runner = Runner::new(&api, SHOP);

    for (upstream, field, value, cause) in [
        (1, "filters", json!([rule("deny acme/**")]), "filter"),
        (1, "filters", json!([rule("allow library/**")]), "filter"),
        (1, "filters", json!([rule("deny acme/**:latest")]), "filters of upstream `first`"),
        (1, "filters", json!([rule("allow acme/app:1")]), "filters of upstream `first`"),
        (1, "owns", json!(["acme/**"]), "`owns` of upstream `first`"),
        (1, "owns", json!(["bitnami/**"]), "`owns` of upstream `first`"),
        (2, "owns", json!(["acme/**"]), "`owns` of upstream `second`"),
    ] {
        assert!(runner.is_redirected(PRIVATE).await, "before {field} {value}");

        change(&api, &format!("upstreams/{upstream}"), json!({ field: value })).await;
        let refusal = runner.refusal(PRIVATE).await;
        assert!(refusal.contains(cause), "{field} {value}: {refusal}");
        assert!(runner.is_redirected(LOCAL).await, "another host has other images");

        change(&api, &format!("upstreams/{upstream}"), json!({ field: [] })).await;
    }
}

#[tokio::test]
async fn a_name_with_a_private_source_is_not_sent_to_docker_hub() {
    let api = server().await;
    let runner = Runner::new(&api, SHOP);
    assert!(runner.is_redirected(PRIVATE).await);

    api.gateway.upstreams[CORP].push("acme/app", "1", &image(3));
    api.pull_as(SHOP, "all/acme/app:1").await;

    assert!(runner.refusal(PRIVATE).await.contains("roadstead image forget-source acme/app"));
}

#[tokio::test]
async fn the_rules_of_the_tokens_teams_apply() {
    let api = server().await;
    change(&api, "groups/1/teams", json!({ "teams": { "shop": [format!("token:{SHOP}")] } })).await;
    api.add_rule("deny **").await;
    api.add_rule("allow docker.io/acme/** for shop").await;
    let anonymous = Runner { token: None, ..Runner::new(&api, SHOP) };

    assert!(Runner::new(&api, SHOP).is_redirected(PRIVATE).await);
    assert!(Runner::new(&api, DATA).refusal(PRIVATE).await.contains("deny **"));
    assert!(!anonymous.statuses(PRIVATE).await.contains(&307));
}

#[tokio::test]
async fn another_group_has_to_satisfy_the_company_and_itself() {
    let api = server().await;
    let runner = Runner::new(&api, OUTSIDER);
    let exceptions = [rule(&format!("allow {LOCAL}")), rule(&format!("exempt {LOCAL} from checks"))];
    change(&api, "groups/2/rules", json!({ "add": exceptions })).await;

    for text in ["deny **", "require ** passes scan", "cooldown ** 1d strict"] {
        assert!(runner.is_redirected(LOCAL).await, "before `{text}`");

        api.add_rule(text).await;
        assert!(runner.refusal(LOCAL).await.contains(&format!("rule `{text}` of group `default`")));
        api.remove_rule(text).await;
    }

    change(&api, "groups/2/rules", json!({ "add": [rule("cooldown ** 1d strict")] })).await;
    assert!(runner.refusal(LOCAL).await.contains("a maintainer can add"));
    assert!(Runner::new(&api, SHOP).is_redirected(LOCAL).await);
}

#[tokio::test]
async fn an_images_name_cannot_select_a_registry_with_other_rules() {
    let api = server().await;
    let lenient = api.add_registry(&[1]).await;
    api.add_rule("deny ** in default").await;
    let runner = Runner { mirror: api.gateway.base(), ..Runner::new(&api, SHOP) };

    for name in [format!("localhost:5000/virtual_registries/container/{lenient}/app"), "localhost:5000/ci/app".into()] {
        assert!(!runner.statuses(&name).await.contains(&307), "{name}");
    }
    assert!(Runner { mirror: format!("{}/ci", api.gateway.base()), ..runner }.is_redirected(LOCAL).await);
}

#[tokio::test]
async fn a_failure_or_a_missing_tag_is_never_redirected() {
    for status in [404, 429, 500, 503, 504] {
        let api = server().await;
        let code = if status == 404 { "MANIFEST_UNKNOWN" } else { "UNAVAILABLE" };
        api.gateway.upstreams[CORP].set_faults([Fault::status(status, code).on_content()]);

        assert_eq!(Runner::new(&api, SHOP).statuses("corp.example/acme/app").await, [404; 5], "{status}");
    }
}

#[tokio::test]
async fn a_repository_that_was_served_is_not_redirected_when_its_origin_denies_access() {
    let mut api = server().await;
    let name = "docker.io/bitnami/redis";
    assert_eq!(Runner::new(&api, SHOP).first(Method::GET, name, "manifests/7").await.status, 200);
    api.gateway.restart().await;

    api.gateway.upstreams[HUB].set_faults([Fault::status(403, "DENIED").on_content()]);

    let runner = Runner::new(&api, SHOP);
    assert_eq!(runner.statuses(name).await, [404; 5]);
    assert!(runner.is_redirected(PRIVATE).await);
}

#[tokio::test]
async fn a_missing_tag_stays_not_found_under_a_rule_that_blocks_direct_pulls() {
    let api = server().await;
    api.add_rule("deny **:latest").await;
    let (runner, name) = (Runner::new(&api, SHOP), "docker.io/bitnami/redis");

    assert_eq!(runner.first(Method::GET, name, "manifests/8").await.status, 404);
    assert_eq!(runner.direct(Method::GET, name, "manifests/8").await.status, 404);
}

#[tokio::test]
async fn only_the_ticket_of_a_valid_token_is_redirected() {
    let api = ApiFixture::over(GatewayFixture::closed().await).await;
    let (hash, expires_at) = (TokenHash::of("rst_brief"), Some(api.gateway.clock.now().after(DAY)));
    let brief = PutToken { name: "brief".into(), hash, group: GroupId(1), role: Role::Reader, expires_at };
    api.gateway.meta.propose(Command::PutToken(brief)).await.unwrap();
    let created = api.admin().post("/api/v1/tokens", json!({ "name": "old", "group_id": 1, "role": "reader" })).await;
    let (expiring, revoked) =
        (Runner::new(&api, "rst_brief"), Runner::new(&api, created.body["token"].as_str().unwrap()));
    assert!(expiring.is_redirected(LOCAL).await && revoked.is_redirected(LOCAL).await);

    api.admin().delete(&format!("/api/v1/tokens/{}", created.id())).await;
    api.wait_days(2).await;

    let anonymous = Runner { token: None, ..Runner::new(&api, SHOP) };
    for runner in [expiring, revoked, anonymous, Runner::new(&api, "rst_invented")] {
        assert_eq!(runner.statuses(LOCAL).await, [403; 5], "{:?}", runner.token);
        assert_eq!(runner.direct(Method::POST, LOCAL, "blobs/uploads/").await.status, 403);
        assert_eq!(runner.direct_at(Method::GET, "/v2/", &[]).await.status, 403);
    }

    let runner = Runner::new(&api, SHOP);
    assert_eq!(runner.direct_at(Method::GET, "/v2/", &[]).await.status, 200);
    assert_eq!(Runner { token: Some(OUTSIDER), ..runner }.statuses(LOCAL).await, [404; 5]);
    assert!(!Runner::new(&api, api.worker_token("scan").await).statuses(LOCAL).await.contains(&307));
}

#[tokio::test]
async fn a_link_is_not_redirected_and_a_ticket_is_no_password() {
    let api = server().await;
    let anonymous = Runner { token: None, ..Runner::new(&api, SHOP) };
    let entry = DirectEntry::new(&anonymous.mirror, Some(SHOP));
    assert!(anonymous.is_redirected(LOCAL).await);

    let link = format!("{}{}", entry.url, target(LOCAL, "manifests/1"));
    assert_eq!(api.gateway.get_url(&link).await.status, 403);
    assert_eq!(api.request_as(&entry.ticket, "").await.status, 401);
}

#[tokio::test]
async fn a_push_under_a_denial_uploads_to_the_origin_and_resolves_nothing() {
    let api = server().await;
    api.add_rule("deny **").await;
    let runner = Runner::new(&api, SHOP);

    for content in ["manifests/1".to_owned(), format!("blobs/{}", image(2).digest())] {
        assert_eq!(runner.direct(Method::HEAD, LOCAL, &content).await.status, 404);
    }

    let mount = runner.direct_at(Method::POST, "/v2/app/blobs/uploads/?from=base&ns=localhost%3A5000", &[]).await;
    assert_eq!(mount.header("location"), "http://localhost:5000/v2/app/blobs/uploads/?from=base");
    let manifest = runner.direct(Method::PUT, PRIVATE, "manifests/1").await;
    assert_eq!(manifest.status, 307);
    assert_eq!(manifest.header("location"), "https://registry-1.docker.io/v2/acme/app/manifests/1");
}

#[tokio::test]
async fn an_upload_with_a_relative_address_is_redirected_too() {
    let api = server().await;
    let url = format!("{}/artifacts-uploads/7?digest=a%3Ab&ns=push.example", api.gateway.base());
    let ticket = DirectEntry::new("", Some(SHOP)).ticket;

    let layer = "x".repeat(8 << 20);
    let sent = api.gateway.send_body(Method::PUT, &url, &[(TICKET_HEADER, &ticket)], layer).await.unwrap();

    assert_eq!(sent.headers()["location"], "https://push.example/artifacts-uploads/7?digest=a%3Ab");
    assert_eq!(api.gateway.request_url(Method::PUT, &url, &[]).await.status, 405);
}

#[tokio::test]
async fn a_push_that_names_no_host_is_told_the_remedy() {
    let api = server().await;
    let runner = Runner::new(&api, SHOP);

    assert_eq!(runner.direct_at(Method::HEAD, "/v2/acme/app/manifests/1", &[]).await.status, 404);
    let upload = runner.direct_at(Method::POST, "/v2/acme/app/blobs/uploads/", &[]).await;
    assert!(upload.message().contains("client-config install docker --include HOST"), "{upload:?}");
}

#[tokio::test]
async fn a_prefixed_name_goes_back_to_roadstead() {
    let api = server().await;
    api.add_rule("deny **").await;
    let (runner, base) = (Runner::new(&api, SHOP), api.gateway.base());
    let own = base.trim_start_matches("http://");

    let answer = runner.direct(Method::HEAD, &format!("{own}/all/bitnami/redis"), "manifests/7").await;

    assert_eq!(answer.header("location"), format!("{base}/v2/all/bitnami/redis/manifests/7"));
    assert_eq!(api.gateway.get_url(answer.header("location")).await.status, 403);
}

#[tokio::test]
async fn a_direct_pull_is_recorded_as_one_pull_and_not_as_a_failure() {
    let api = server().await;
    let (runner, index) = (Runner::new(&api, SHOP), image(2));
    let push = [("accept", "application/vnd.oci.image.index.v1+json, */*")];
    assert_eq!(runner.direct_at(Method::HEAD, &target(LOCAL, "manifests/pushed"), &push).await.status, 307);

    for name in [PRIVATE, LOCAL] {
        for (method, content) in [
            (Method::HEAD, "manifests/1".to_owned()),
            (Method::GET, format!("manifests/{}", index.digest())),
            (Method::GET, format!("manifests/{}", index.images()[0].digest())),
            (Method::GET, format!("blobs/{}", index.images()[0].layers()[0].digest())),
        ] {
            runner.first(method.clone(), name, &content).await;
            assert_eq!(runner.direct(method, name, &content).await.status, 307);
        }
    }

    let who = async |image: &str| -> Vec<String> {
        let answer = api.admin().get(&format!("/api/v1/pullers?image={image}")).await.body;
        let line = |puller: &Value| format!("{} {} {}", puller["who"], puller["name"], puller["is_direct"]);
        answer["pullers"].as_array().unwrap().iter().map(|puller| line(puller).replace('"', "")).collect()
    };
    let expected = [PRIVATE, LOCAL].map(|name| format!("token:{SHOP} {name} true"));
    eventually("both are found by digest", async || who(index.images()[0].digest()).await == expected).await;
    assert_eq!(who(&format!("{LOCAL}:1")).await, expected[1..]);
    assert_eq!(who(&format!("{LOCAL}:pushed")).await, [""; 0]);

    let events =
        async |query: &str| api.admin().get(&format!("/api/v1/audit/events?{query}")).await.body["events"].clone();
    let has_all_records = |event: &Value| event["records"].as_array().is_some_and(|records| records.len() == 3);
    eventually("the log has both pulls", async || {
        let pulls = events("kind=pull").await;
        has_all_records(&pulls[0]) && has_all_records(&pulls[1])
    })
    .await;
    let pulls = events("kind=pull").await;
    assert_eq!((&pulls[0]["records"][0]["cache"], &pulls[2]), (&json!("direct"), &Value::Null), "{pulls}");
    let event: roadstead_api::AuditEvent = serde_json::from_value(pulls[0].clone()).unwrap();
    assert!(event.what().starts_with("was sent to the origin for "), "{}", event.what());
    let all = events("").await;
    assert!(all.as_array().unwrap().iter().all(|event| event["kind"] != "failed_pull"), "{all}");
    assert!(!api.gateway.counted("roadstead_failed_pulls", "").await);
}
