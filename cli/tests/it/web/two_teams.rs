//! What the pages say to each role in an installation with two registries, a shared upstream, a rule and a second team.

use roadstead_synthetic::image::Form;
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::{Auth, Config, Credentials, Upstream};
use roadstead_testkit::{Roadstead, command, eventually};
use serde_json::Value;

use super::browser::{Browser, linked_pages};
use crate::test_env::{REPOSITORY, TAG, TestEnv};

/// Registry 1 asks `local` and the hardened `dhi`. Registry 2 belongs to the group `shop`, and asks `local` too. Both have pulled
/// `library/demo:1`. Only the first has pulled `library/old:1`, which `local` denies by now.
struct Installation {
    roadstead: Roadstead,
    env: TestEnv,
    hardened: Upstream,
    admin: Browser,
}

impl Installation {
    async fn new() -> Self {
        let env = TestEnv::new().await;
        env.upstream.push("library/old", TAG, &env.image);
        let hardened = Upstream::start(Config::default()).await.unwrap();
        hardened.push("demo", "1-debian13", &env.image);
        let roadstead = env.start();
        let admin = Browser::admin(&env, &roadstead).await;
        let site = Self { roadstead, env, hardened, admin };
        site.run(&format!("upstream add dhi {} --registry 1 --hardened true --host-only false", site.hardened.url()));
        let group = site.admin.send("/ui/settings/groups", &[("path", "shop"), ("registry", "all")]).await;
        assert_eq!(group.location, "/ui/registries/2", "a new group has a registry");
        site.run("upstream link local --registry 2");

        site.env.pull(&site.roadstead, TAG).await;
        site.pull_manifest(1, "library/old", &site.token("ci", "default", "reader")).await;
        site.pull_manifest(2, REPOSITORY, &site.token("checkout", "shop", "reader")).await;
        site.env.until_recorded(&site.roadstead).await;
        let filter =
            [("filter", "deny library/old"), ("confirmed", "yes"), ("accept_hazards", "pulls_refused,source_changed")];
        site.admin.send("/ui/upstreams/1/filters", &filter).await;
        until_it_shows(&site.admin, "/ui/adoption", "checkout (token)").await;
        site
    }

    /// Runs a command as the admin, and returns what it prints.
    fn run(&self, line: &str) -> String {
        self.run_with(&line.split(' ').collect::<Vec<_>>())
    }

    fn run_with(&self, arguments: &[&str]) -> String {
        let mut command = command(&self.env.path(""), arguments);
        command.env("ROADSTEAD_URL", &self.roadstead.url).env("ROADSTEAD_TOKEN", self.env.admin_token());
        let output = command.output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn token(&self, name: &str, group: &str, role: &str) -> String {
        let created = self.run(&format!("token create {name} --group {group} --role {role} --output json"));
        serde_json::from_str::<Value>(&created).unwrap()["token"].as_str().unwrap().to_owned()
    }

    async fn member(&self, group: &str, role: &str) -> Browser {
        Browser::sign_in(&self.env, &self.roadstead, &self.token(&format!("{group}-{role}"), group, role)).await
    }

    async fn pull_manifest(&self, registry: u64, repository: &str, token: &str) {
        let url =
            format!("{}/v2/virtual_registries/container/{registry}/{repository}/manifests/{TAG}", self.roadstead.url);
        let response = self.env.client.get(url).bearer_auth(token).send().await.unwrap();
        response.error_for_status().unwrap().bytes().await.unwrap();
    }
}

async fn until_it_shows(browser: &Browser, target: &str, text: &str) {
    eventually(&format!("{target} shows {text}"), async || browser.open(target).await.html.contains(text)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_role_can_open_all_its_links_and_reads_nothing_false() {
    let site = Installation::new().await;

    for (group, role) in [
        ("default", "admin"),
        ("default", "maintainer"),
        ("default", "reader"),
        ("shop", "maintainer"),
        ("shop", "reader"),
    ] {
        let pages = linked_pages(&site.member(group, role).await).await;
        assert!(pages.len() > 15, "{role} of {group} has only {} pages", pages.len());
        for (target, page) in pages {
            assert!(page.status < 400, "{role} of {group} gets {} at {target}", page.status);
            for text in ["No image is cached", "Nothing is stored", "$0.00", ">ever<"] {
                assert!(!page.html.contains(text), "{role} of {group} reads “{text}” at {target}");
            }
        }
    }

    assert!(site.admin.open("/ui/registries/1").await.html.contains("all (shop"), "equal names are told apart");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_second_team_sees_its_own_pulls_from_the_shared_upstream_and_no_others() {
    let site = Installation::new().await;
    let shop = site.member("shop", "maintainer").await;
    let list = shop.open("/ui/images").await;
    assert!(list.html.contains("Your group pulled 1 image from shared upstreams"), "{}", list.html);
    assert!(list.html.contains("<b>demo</b>:1") && !list.html.contains("<b>old</b>"), "{}", list.html);
    let name = site.env.full_name("library/demo:1");
    assert_eq!(shop.open("/ui/search?q=demo").await.location, format!("/ui/images/{name}?registry=2"));
    let headline = shop.open("/ui/images/library/demo").await.headline();
    assert_eq!(headline, format!("{name} Serving"));
    assert!(shop.open("/ui/cluster/space").await.html.contains("uses no storage of its own"));
    assert!(shop.open("/ui/upstreams/1").await.html.contains("ask a maintainer of that group"));
    let adoption = site.admin.open("/ui/adoption/team?name=token:checkout&group=2").await;
    assert_eq!(adoption.headline(), "checkout (token) No hardened upstream");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_questions_about_a_shared_upstream_name_the_other_group() {
    let site = Installation::new().await;
    let owner = site.member("default", "maintainer").await;
    let rule = owner.send("/ui/upstreams/1/filters", &[("filter", "deny library/demo")]).await;
    assert!(rule.html.contains("This counts only your group"), "{}", rule.html);
    for (target, is_shared) in [("1/delete", true), ("1/purge", true), ("2/delete", false)] {
        let question = owner.send(&format!("/ui/upstreams/{target}"), &[]).await;
        assert_eq!(question.html.contains("Other groups use this upstream too"), is_shared, "{target}");
    }
    let shop = site.member("shop", "maintainer").await;
    let question = shop.send("/ui/upstreams/1/remove", &[("registry", "2")]).await;
    assert!(question.html.contains("only an admin can add it again"), "{}", question.html);
}

#[tokio::test(flavor = "multi_thread")]
async fn adoption_names_a_counterpart_with_the_host_that_a_pull_needs() {
    let site = Installation::new().await;
    site.run("upstream update dhi --stands-for dhi.io --host-only true");
    site.pull_manifest(1, REPOSITORY, &site.token("build", "default", "reader")).await;
    until_it_shows(&site.admin, "/ui/adoption/team?name=token:build&group=1", "/ui/images/dhi.io/demo:1-debian13")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_image_has_no_pull_command_and_an_allowed_one_has_its_platforms() {
    let site = Installation::new().await;
    let denied = site.admin.open("/ui/images/library/old:1?registry=1").await;
    assert_eq!(denied.headline(), "library/old:1 Denied");
    assert!(denied.html.contains("is denied by a filter of “local”."), "{}", denied.html);
    assert!(!denied.html.contains("Download now") && !denied.html.contains("docker pull"), "{}", denied.html);

    site.env.upstream.push(REPOSITORY, "2", &Index::new(Form::Oci, vec![site.env.image.clone()]));
    site.run("image warm library/demo:2");
    let allowed = "/ui/images/library/demo:1?registry=1";
    until_it_shows(&site.admin, allowed, "amd64</td><td class=\"n\">1.05\u{a0}MB").await;
    assert!(site.admin.open(allowed).await.html.contains("podman pull --tls-verify=false"));

    let name = site.env.full_name(REPOSITORY);
    let of_team = format!("deny {name}:1 for data");
    site.run_with(&["rule", "add", &of_team, "--yes"]);
    until_it_shows(&site.admin, allowed, &format!("applies to some teams: “{of_team}”")).await;
    let reader = site.member("default", "reader").await;
    assert!(!reader.open("/ui/images?q=demo").await.html.contains("All tags denied"));
    site.run_with(&["rule", "add", &format!("deny {name} in all"), "--yes"]);
    until_it_shows(&reader, "/ui/images?q=demo", "All tags denied").await;
    assert!(!site.admin.open("/ui/images?q=demo").await.html.contains("All tags denied"), "registry 2 allows it");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_links_an_image_of_a_shared_upstream_by_its_full_name() {
    let site = Installation::new().await;
    site.hardened.push("tool", TAG, &site.env.image);
    site.run("upstream update dhi --stands-for dhi.io --host-only true");
    site.run("upstream link dhi --registry 2");
    site.pull_manifest(2, "dhi.io/tool", &site.token("build", "shop", "reader")).await;
    let shop = site.member("shop", "maintainer").await;
    until_it_shows(&shop, "/ui/images", "/ui/images/dhi.io/tool:1?registry=2").await;
    until_it_shows(&shop, "/ui/images/dhi.io/tool:1?registry=2", "/dhi.io/tool:1</pre>").await;
    assert!(shop.open("/ui/registries/2").await.html.contains("only for image names that start with its host"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_that_is_added_with_a_refused_password_is_a_problem_of_its_group() {
    let site = Installation::new().await;
    let auth = Auth::Basic(Credentials::new("robot", "right"));
    let private = Upstream::start(Config { auth, ..Config::default() }).await.unwrap();
    let url = private.url();
    let add = async |browser: &Browser, action| {
        let times = [("ttl_seconds", "60"), ("stale_if_error_seconds", "60")];
        let fields = [("name", "own"), ("url", &url), ("username", "robot"), ("password", "wrong"), ("action", action)];
        browser.send("/ui/registries/2/add", &[&fields[..], &times[..]].concat()).await.html
    };
    let maintainer = site.member("shop", "maintainer").await;
    let reader = site.member("shop", "reader").await;
    let other_group = site.member("default", "reader").await;
    for (browser, sees_address) in [(&site.admin, true), (&maintainer, false)] {
        let test = add(browser, "test").await;
        assert!(test.contains("/v2/ responded in"), "{test}");
        assert_eq!(test.contains("<p>to 127.0.0.1</p>"), sees_address);
    }

    add(&maintainer, "force").await;
    for (browser, advice) in [(&maintainer, "Replace the password"), (&reader, "Tell a maintainer.")] {
        let overview = browser.open("/ui/").await;
        assert_eq!(overview.headline(), "Overview Needs attention");
        assert!(overview.html.contains("Upstream <code>own</code> refuses its credentials."), "{}", overview.html);
        assert!(overview.html.contains(advice), "{}", overview.html);
    }
    assert!(!other_group.open("/ui/").await.html.contains("<code>own</code>"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_warm_up_is_shown_by_the_overview_the_registry_and_the_command() {
    let site = Installation::new().await;
    let reader = site.member("shop", "reader").await;
    site.run("cache warm-up update library/demo:1 library/dmeo:1 --registry 2 --every 24h");
    until_it_shows(&reader, "/ui/", "The warm-up of registry <code>all</code> could not download 1 image.").await;
    let registry = reader.open("/ui/registries/2").await;
    assert_eq!(registry.headline(), "all Warm-up failed");
    assert!(registry.html.contains("<b>dmeo</b>:1"), "{}", registry.html);
    assert!(site.run("cache warm-up show --registry 2").contains("1 of them failed:\n  library/dmeo:1: "));
}
