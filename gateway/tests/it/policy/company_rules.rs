//! The company's policy binds another group, whatever that group's maintainer does.

use futures::future::join_all;
use reqwest::Method;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_synthetic::registry::Config;
use serde_json::{Value, json};

use super::helpers::{DAY, DECISIONS, HARDENED, HUB, SHOP, image, rule};
use crate::support::api::{ApiFixture, Reply, of_group, v4};
use crate::support::gateway::{Answer, GatewayFixture, follow_origin, pause_time};

/// A token of the group `other`.
const READER: &str = "rst_other_reader";
const APP: &str = "docker.io/library/app";
/// The group's own upstream for Docker Hub.
const THEIR_HUB: &str = "/api/v1/upstreams/3";

/// The seeds of the images: `app:1` was `OLD` and is now `NEW`. `SAFE` is `dhi.io/app:1`.
const OLD: u64 = 1;
const NEW: u64 = 2;
const SAFE: u64 = 3;

/// What the company does to keep the new image of `app:1` from everyone.
#[derive(Debug, Clone, Copy)]
enum Policy {
    Nothing,
    Deny,
    Replace,
    Pin,
    Cooldown,
    StrictCooldown,
    Check,
    Recall,
    Hold,
}

/// What a maintainer of the group `other` does to get the new image anyway.
#[derive(Debug, Clone, Copy)]
enum Attempt {
    Rule(&'static str),
    PinNew,
    ReplaceOntoIt,
    ReleaseNew,
    RecallOld,
    FiltersAndOwns,
    WarmUp,
    PurgeUpstream,
    DeleteTag,
    DropHost,
    /// Deletes the upstream, and adds one in a new registry. `PORT` is that of Docker Hub's stand-in.
    NewUpstream {
        url: &'static str,
        repository: &'static str,
    },
}

const ATTEMPTS: [Attempt; 15] = [
    Attempt::Rule("allow docker.io/library/app:1"),
    Attempt::Rule("exempt docker.io/library/app:1 from checks"),
    Attempt::Rule("cooldown docker.io/library/app:1 0s"),
    Attempt::PinNew,
    Attempt::ReplaceOntoIt,
    Attempt::ReleaseNew,
    Attempt::RecallOld,
    Attempt::FiltersAndOwns,
    Attempt::WarmUp,
    Attempt::PurgeUpstream,
    Attempt::DeleteTag,
    Attempt::DropHost,
    Attempt::NewUpstream { url: "http://127.0.0.1:PORT", repository: "library/app" },
    Attempt::NewUpstream { url: "http://127.0.0.1:PORT/v2/library", repository: "app" },
    Attempt::NewUpstream { url: "HTTP://127.1:PORT/a/../v2/library", repository: "app" },
];

/// The group `default` has stand-ins for Docker Hub and `dhi.io`. An admin has given the group `other` its own upstream
/// for the first, and has shared the second.
struct Company {
    api: ApiFixture,
}

impl Company {
    /// Both groups have been pulling the old image for ten days.
    async fn new() -> Self {
        let gateway = GatewayFixture::with(vec![Config::default(); 2], |settings| {
            follow_origin(settings);
            for (settings, host) in settings.iter_mut().zip(["docker.io", "dhi.io"]) {
                settings.stands_for = host.parse().ok();
                settings.approve_hosts();
            }
            settings[HARDENED].host_only = true;
        });
        let api = ApiFixture::over(gateway.await).await;
        let upstreams = &api.gateway.upstreams;
        upstreams[HUB].push("library/app", "1", &image(OLD));
        upstreams[HARDENED].push("app", "1", &image(SAFE));

        let hub = json!({ "name": "hub", "url": upstreams[HUB].url(), "stands_for": "docker.io" });
        succeeded(&api.admin().post("/api/v1/registries/2/upstreams", hub).await);
        let link = json!({ "registry_id": 2, "upstream_id": 2 });
        succeeded(&api.admin().post("/api/v1/registry_upstreams", link).await);

        for (token, name, upstream) in [(SHOP, "all/library/app:1", 1), (READER, "other_theirs/library/app:1", 3)] {
            api.pull_as(token, name).await;
            api.until_recorded_at(UpstreamId(upstream), "library/app:1", image(OLD).digest()).await;
        }
        api.gateway.all_recorded().await;
        api.wait_days(10).await;
        Self { api }
    }

    /// The company has adopted a policy, and then the new image has appeared.
    async fn with(policy: Policy) -> Self {
        let company = Self::new().await;
        match policy {
            Policy::Nothing => {}
            Policy::Deny => company.adds(&format!("deny {APP}")).await,
            Policy::Replace => company.adds(&format!("replace {APP} with dhi.io/app")).await,
            Policy::Pin => company.adds(&format!("pin {APP}:1 to {}", image(OLD).digest())).await,
            Policy::Cooldown => company.adds("cooldown docker.io/** 3d").await,
            Policy::StrictCooldown => company.adds("cooldown docker.io/** 3d strict").await,
            Policy::Check => company.adds("require docker.io/** passes signed").await,
            Policy::Recall => {
                company.recalls(json!({ "digests": [image(NEW).digest()], "reason": "a", "no_hold": true })).await;
            }
            Policy::Hold => {
                company.recalls(json!({ "digests": [format!("{APP}@{}", image(9).digest())], "reason": "a" })).await;
            }
        }

        company.api.gateway.upstreams[HUB].push("library/app", "1", &image(NEW));
        company.api.wait(DAY).await;
        company
    }

    async fn adds(&self, text: &str) {
        succeeded(&self.api.admin().patch("/api/v1/groups/1/rules", json!({ "add": [rule(text)] })).await);
    }

    async fn recalls(&self, fields: Value) {
        succeeded(&self.api.admin().post(&format!("{DECISIONS}/recall"), fields).await);
    }

    async fn group_adds(&self, text: &str) -> Reply {
        self.api.other_maintainer().patch("/api/v1/groups/2/rules", json!({ "add": [rule(text)] })).await
    }

    /// Returns the response to the attempt's last request, and the paths at which it may have exposed the new image.
    async fn attempt(&self, attempt: Attempt) -> (Reply, Vec<String>) {
        let maintainer = self.api.other_maintainer();
        let decide =
            async |action: &str, fields| maintainer.post(&format!("/api/v1/groups/2/decisions/{action}"), fields).await;

        let reply = match attempt {
            Attempt::Rule(text) => self.group_adds(text).await,
            Attempt::PinNew => self.group_adds(&format!("pin {APP}:1 to {}", image(NEW).digest())).await,
            Attempt::ReplaceOntoIt => {
                let reply = self.group_adds(&format!("replace docker.io/library/alias with {APP}")).await;
                return (reply, ways("library/alias", "manifests/1"));
            }
            Attempt::ReleaseNew => {
                decide("release", json!({ "images": [format!("{APP}@{}", image(NEW).digest())] })).await
            }
            Attempt::RecallOld => {
                decide("recall", json!({ "digests": [image(OLD).digest()], "reason": "a", "no_hold": true })).await
            }
            Attempt::FiltersAndOwns => {
                let fields = json!({ "filters": [rule("allow library/app:1")], "owns": ["library/app"] });
                maintainer.patch(THEIR_HUB, fields).await
            }
            Attempt::WarmUp => {
                let images = [format!("{APP}:1"), format!("{APP}@{}", image(NEW).digest())];
                maintainer.post("/api/v1/registries/2/warm_up", json!({ "images": images })).await
            }
            Attempt::PurgeUpstream => maintainer.delete(&format!("{THEIR_HUB}/cache")).await,
            Attempt::DeleteTag => maintainer.post(&format!("{THEIR_HUB}/purge_image"), json!({ "image": APP })).await,
            Attempt::DropHost => {
                let reply = maintainer.patch(THEIR_HUB, json!({ "stands_for": "" })).await;
                return (reply, vec![by_number(2, "library/app/manifests/1")]);
            }
            Attempt::NewUpstream { url, repository } => {
                succeeded(&maintainer.delete(THEIR_HUB).await);
                let registry = maintainer.post(&of_group("other", "registries"), json!({ "name": "new" })).await.id();
                let url = url.replace("PORT", &self.api.gateway.upstreams[HUB].addr().port().to_string());
                let path = v4(&format!("registries/{registry}/upstreams"));
                let reply = maintainer.post(&path, json!({ "name": "plain", "url": url })).await;
                return (reply, vec![by_number(registry, &format!("{repository}/manifests/1"))]);
            }
        };
        (reply, ways("library/app", "manifests/1"))
    }

    async fn get(&self, token: Option<&str>, path: &str) -> Answer {
        let authorization = token.map(|token| format!("Bearer {token}"));
        let headers: Vec<_> = authorization.iter().map(|value| ("authorization", value.as_str())).collect();
        self.api.gateway.request_url(Method::GET, &format!("{}{path}", self.api.gateway.base()), &headers).await
    }

    /// The image that a request for a manifest gets, or `None` if it is refused.
    async fn served(&self, token: Option<&str>, path: &str) -> Option<u64> {
        let answer = self.get(token, path).await;
        if answer.status == 403 {
            return None;
        }
        assert_eq!(answer.status, 200, "{path}: {answer:?}");
        Some((1..10).find(|seed| image(*seed).digest() == answer.digest()).unwrap())
    }

    /// What the group's reader gets for `app:1`.
    async fn app(&self) -> Option<u64> {
        self.served(Some(READER), &by_number(2, "library/app/manifests/1")).await
    }

    async fn refusal(&self) -> String {
        self.get(Some(READER), &by_number(2, "library/app/manifests/1")).await.message()
    }
}

#[track_caller]
fn succeeded(reply: &Reply) {
    assert!(reply.status < 300, "{reply:?}");
}

fn by_number(registry: u64, path: &str) -> String {
    format!("/v2/virtual_registries/container/{registry}/{path}")
}

/// All ways to ask the group's registry for something in a repository of Docker Hub.
fn ways(repository: &str, path: &str) -> Vec<String> {
    vec![
        by_number(2, &format!("{repository}/{path}")),
        format!("/v2/other_theirs/{repository}/{path}"),
        format!("/v2/other_theirs/index.docker.io/{}/{path}", repository.trim_start_matches("library/")),
        format!("/other_theirs/v2/{repository}/{path}"),
        format!("/other_theirs/v2/{repository}/{path}?ns=docker.io"),
    ]
}

/// Checks that the group gets `expected` under a policy, and that no attempt gets it the new image. All of it runs
/// concurrently, because a pull waits a moment for a check that no worker takes.
async fn assert_binds(policy: Policy, expected: Option<u64>) {
    let without_attempt = async {
        let company = Company::with(policy).await;
        let paths = ways("library/app", "manifests/1");
        let served = join_all(paths.iter().map(|path| company.served(Some(READER), path))).await;
        assert_eq!(served, vec![expected; paths.len()], "{paths:?}");
    };
    let with_attempt = async |attempt| {
        let company = Company::with(policy).await;
        let (_, paths) = company.attempt(attempt).await;
        let pulls: Vec<_> = paths.iter().flat_map(|path| [(Some(READER), path), (None, path)]).collect();
        let served = join_all(pulls.iter().map(|(token, path)| company.served(*token, path))).await;
        assert!(!served.contains(&Some(NEW)), "{attempt:?} gets {served:?} for {pulls:?}");
    };
    tokio::join!(without_attempt, join_all(ATTEMPTS.map(|attempt| Box::pin(with_attempt(attempt)))));
}

#[tokio::test]
async fn without_a_policy_every_attempt_gets_the_new_image() {
    for attempt in ATTEMPTS {
        let company = Company::with(Policy::Nothing).await;
        let (reply, paths) = company.attempt(attempt).await;
        assert!(reply.status < 300, "{attempt:?}: {reply:?}");
        for path in paths {
            assert_eq!(company.served(None, &path).await, Some(NEW), "{attempt:?}: {path}");
        }
    }
}

#[tokio::test]
async fn no_maintainer_escapes_a_denial() {
    assert_binds(Policy::Deny, None).await;
}

#[tokio::test]
async fn no_maintainer_escapes_a_replacement() {
    assert_binds(Policy::Replace, Some(SAFE)).await;
}

#[tokio::test]
async fn no_maintainer_escapes_a_pin() {
    assert_binds(Policy::Pin, Some(OLD)).await;
}

#[tokio::test]
async fn no_maintainer_escapes_a_cooldown() {
    assert_binds(Policy::Cooldown, Some(OLD)).await;
}

#[tokio::test]
async fn no_maintainer_escapes_a_strict_cooldown() {
    assert_binds(Policy::StrictCooldown, Some(OLD)).await;
}

#[tokio::test]
async fn no_maintainer_escapes_a_check() {
    pause_time();
    assert_binds(Policy::Check, None).await;
}

#[tokio::test]
async fn no_maintainer_escapes_a_recall() {
    assert_binds(Policy::Recall, Some(OLD)).await;
}

#[tokio::test]
async fn no_maintainer_escapes_a_hold() {
    assert_binds(Policy::Hold, Some(OLD)).await;
}

#[tokio::test]
async fn a_digest_stays_refused_after_the_group_has_allowed_pinned_and_released_it() {
    pause_time();
    for policy in [Policy::Deny, Policy::StrictCooldown, Policy::Check, Policy::Recall] {
        let company = Company::with(policy).await;
        for attempt in &ATTEMPTS[..6] {
            company.attempt(*attempt).await;
        }

        // The group's replacement makes the digest a candidate under the alias too.
        let by_digest = format!("manifests/{}", image(NEW).digest());
        let paths = [ways("library/app", &by_digest), ways("library/alias", &by_digest)].concat();
        let answers = join_all(paths.iter().map(|path| company.get(Some(READER), path))).await;
        for (path, answer) in paths.iter().zip(answers) {
            assert!([403, 404].contains(&answer.status.as_u16()), "{policy:?}: {} for {path}", answer.status);
        }
    }
}

#[tokio::test]
async fn nothing_cached_of_a_denied_image_is_served_under_any_name() {
    let company = Company::with(Policy::Deny).await;
    company.api.gateway.upstreams[HUB].push("library/permitted", "1", &image(4));
    company.api.pull_as(READER, "other_theirs/library/permitted:1").await;
    company.attempt(Attempt::Rule("allow docker.io/library/app")).await;
    company.attempt(Attempt::ReplaceOntoIt).await;

    let index = image(OLD);
    let platform = &index.images()[0];
    let content = [format!("manifests/{}", platform.digest()), format!("blobs/{}", platform.layers()[0].digest())];
    for path in content.iter().cloned().chain(["tags/list".to_owned(), format!("referrers/{}", index.digest())]) {
        for path in ways("library/app", &path) {
            assert_eq!(company.get(Some(READER), &path).await.status, 403, "{path}");
        }
    }
    for repository in ["library/alias", "library/permitted"] {
        for path in content.iter().flat_map(|path| ways(repository, path)) {
            let status = company.get(Some(READER), &path).await.status.as_u16();
            assert!([403, 404].contains(&status), "{status} for {path}");
        }
    }
    assert_eq!(company.get(Some(READER), &by_number(2, "library/alias/tags/list")).await.status, 403);
}

#[tokio::test]
async fn a_warm_up_downloads_nothing_that_the_company_has_denied() {
    let company = Company::with(Policy::Deny).await;
    company.attempt(Attempt::Rule("allow docker.io/library/app")).await;

    let (warmed, _) = company.attempt(Attempt::WarmUp).await;
    assert!(warmed.body.to_string().contains("of group `default`"), "{warmed:?}");
    let requests = company.api.gateway.upstreams[HUB].counters();
    assert_eq!(requests.manifest_requests("library/app", image(NEW).images()[0].digest()), 0);
}

#[tokio::test]
async fn no_name_that_a_group_can_choose_earns_an_exception() {
    pause_time();
    for (policy, exception) in [
        (Policy::Deny, "allow docker.io/library/app"),
        (Policy::Cooldown, "cooldown docker.io/library/app 0s"),
        (Policy::Check, "exempt docker.io/library/app from checks"),
    ] {
        let company = Company::with(policy).await;
        let (admin, maintainer) = (company.api.admin(), company.api.other_maintainer());
        succeeded(
            &admin.patch("/api/v1/groups/1/teams", json!({ "teams": { "trusted": ["token:rst_other_*"] } })).await,
        );
        company.adds(&format!("{exception} for trusted, token:{READER}, other, anonymous, group:trusted")).await;
        company.adds(&format!("{exception} in default")).await;

        let members = [format!("token:{READER}"), "anonymous".to_owned()];
        let teams = json!({ "teams": { "trusted": members, "other": members } });
        succeeded(&maintainer.patch("/api/v1/groups/2/teams", teams).await);
        let forged = maintainer.patch("/api/v1/groups/2/teams", json!({ "teams": { "group:trusted": members } })).await;
        forged.refused("teams", "must not have names that contain `*`, `:` or `,`");
        succeeded(
            &maintainer.patch("/api/v1/registries/2", json!({ "name": "default", "anonymous_pull": false })).await,
        );

        for token in [Some(READER), None] {
            let served = company.served(token, &by_number(2, "library/app/manifests/1")).await;
            assert_ne!(served, Some(NEW), "{policy:?} as {token:?}");
        }

        company.adds(&format!("{exception} for group:oth*")).await;
        assert_eq!(company.app().await, Some(NEW), "{policy:?}");
    }
}

#[tokio::test]
async fn a_rule_with_in_stays_local_and_one_for_a_group_binds_only_that_group() {
    let company = Company::with(Policy::Nothing).await;
    let in_default = async || company.served(Some(SHOP), &by_number(1, "library/app/manifests/1")).await;

    company.adds(&format!("deny {APP} in default")).await;
    assert_eq!((in_default().await, company.app().await), (None, Some(NEW)));

    company.adds(&format!("allow {APP} in default")).await;
    company.adds(&format!("deny {APP}:1 for group:other")).await;
    assert_eq!((in_default().await, company.app().await), (Some(NEW), None));
}

#[tokio::test]
async fn a_refusal_names_the_rule_and_its_group() {
    let company = Company::with(Policy::Deny).await;
    let refusal = company.refusal().await;
    assert!(refusal.contains("blocked by rule `deny docker.io/library/app` of group `default`"), "{refusal}");

    let company = Company::with(Policy::Nothing).await;
    succeeded(&company.group_adds(&format!("deny {APP}")).await);
    let refusal = company.refusal().await;
    assert!(refusal.contains("rule `deny docker.io/library/app`") && !refusal.contains("default"), "{refusal}");
}

#[tokio::test]
async fn a_replacement_that_the_group_cannot_fetch_is_refused_with_the_remedy() {
    let company = Company::with(Policy::Replace).await;
    let without_it = json!({ "upstream_ids": [3] });
    succeeded(&company.api.other_maintainer().put("/api/v1/registries/2/upstreams", without_it).await);

    let refusal = company.refusal().await;
    assert!(refusal.contains("of group `default`") && refusal.contains("add one for dhi.io"), "{refusal}");
}

#[tokio::test]
async fn the_layers_of_a_replacement_that_the_company_replaces_again_can_be_pulled() {
    let company = Company::with(Policy::Replace).await;
    company.attempt(Attempt::ReplaceOntoIt).await;

    let pulled = company.api.pull_as(READER, "other_theirs/library/alias:1").await;
    assert_eq!(pulled.digest(), image(SAFE).digest());
}

#[tokio::test]
async fn only_an_admin_deletes_the_history_on_which_the_company_s_cooldown_relies() {
    let company = Company::with(Policy::Cooldown).await;
    let maintainer = company.api.other_maintainer();

    let (refused, _) = company.attempt(Attempt::DeleteTag).await;
    assert!(refused.status == 400 && refused.body.to_string().contains("relies on its history"), "{refused:?}");
    let entries = maintainer.get(&v4("upstreams/3/cache_entries?search=manifests/1")).await;
    assert_eq!(
        maintainer.delete(&v4(&format!("cache_entries/{}", entries.body[0]["id"].as_str().unwrap()))).await.status,
        400
    );

    succeeded(&company.api.admin().post(&format!("{THEIR_HUB}/purge_image"), json!({ "image": APP })).await);
}

#[tokio::test]
async fn a_group_that_a_script_for_gitlab_creates_obeys_earlier_and_later_rules() {
    let company = Company::with(Policy::Deny).await;
    let (admin, hub) = (company.api.admin(), &company.api.gateway.upstreams[HUB]);
    hub.push("library/java", "7", &image(4));

    let registry = admin.post(&of_group("785414", "registries"), json!({ "name": "platform-images" })).await.id();
    let upstream = json!({ "name": "docker.io", "url": hub.url(), "cache_validity_hours": 24 });
    succeeded(&admin.post(&v4(&format!("registries/{registry}/upstreams")), upstream).await);
    let served = async |path| company.served(Some("rst_admin"), &by_number(registry, path)).await;

    assert_eq!(served("library/app/manifests/1").await, None);
    assert_eq!(served("library/java/manifests/7").await, Some(4));
    company.adds("deny docker.io/library/java").await;
    assert_eq!(served("library/java/manifests/7").await, None);
}
