//! A private name keeps its source until a person confirms a change, or makes Roadstead forget it.

use reqwest::Method;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Upstream};
use serde_json::{Value, json};

use super::console::Console;
use crate::web::browser::Browser;

const DISPLACED: &str = "the private names team/app, team/tool";

/// `local` has served `team/app:1` and `team/tool:1`. It comes before Docker Hub, where a stranger has published both.
struct Site {
    console: Console,
    hub: Upstream,
    strangers: Image,
}

impl Site {
    async fn new() -> Self {
        let console = Console::new().await;
        let hub = Upstream::start(Config::default()).await.unwrap();
        let site = Self { console, hub, strangers: Image::builder(66).layers(&[100]).build() };
        site.does(&format!("upstream create hub {} --stands-for docker.io", site.hub.url()));

        for name in ["team/app", "team/tool"] {
            site.console.env.upstream.push(name, "1", &site.console.env.image);
            site.hub.push(name, "1", &site.strangers);
            site.assert_ours(name).await;
        }
        site.console.env.until_recorded(&site.console.roadstead).await;
        site
    }

    fn does(&self, line: &str) -> String {
        unwrapped(&self.console.does(&words(line)))
    }

    fn fails(&self, line: &str) -> String {
        unwrapped(&self.console.fails(1, &words(line)))
    }

    fn source(&self, name: &str) -> Value {
        self.console.json(&["image", "explain", &format!("{name}:1")])["source"].clone()
    }

    /// The digest that a pull of the tag `1` gets.
    async fn served(&self, name: &str) -> Option<String> {
        let url = format!("{}/v2/all/{name}/manifests/1", self.console.roadstead.url);
        let response = self.console.env.client.get(url).send().await.unwrap();
        Some(response.headers().get("docker-content-digest")?.to_str().unwrap().to_owned())
    }

    async fn assert_ours(&self, name: &str) {
        assert_eq!(self.served(name).await.as_deref(), Some(self.console.env.image.digest()), "{name}");
    }

    async fn assert_strangers(&self, name: &str) {
        assert_eq!(self.served(name).await.as_deref(), Some(self.strangers.digest()), "{name}");
    }

    /// Sends a request with the admin token. Returns the status and the body.
    async fn send(&self, method: Method, path: &str, headers: &[(&str, &str)], body: Value) -> (u16, String) {
        let Console { env, roadstead } = &self.console;
        let mut request = env.client.request(method, format!("{}{path}", roadstead.url)).bearer_auth(env.admin_token());
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = request.header("content-type", "application/json").body(body.to_string()).send().await.unwrap();
        (response.status().as_u16(), response.text().await.unwrap())
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn unwrapped(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The link of `local` in the GitLab-compatible API.
const GITLAB_LINK: &str = "/api/v4/virtual_registries/container/registry_upstreams/1";

#[tokio::test(flavor = "multi_thread")]
async fn a_confirmed_change_lets_private_names_follow_the_new_order() {
    for line in
        ["upstream move hub 1", "upstream unlink local", "upstream update local --host-only", "apply -f new.toml"]
    {
        let site = Site::new().await;
        site.console.env.write("new.toml", "[[registry]]\nname = 'all'\nupstreams = ['hub', 'local']");

        let refusal = site.fails(&format!("{line} --accept source_changed,pulls_refused"));
        assert!(refusal.contains(DISPLACED) && refusal.contains("ownership_lost"), "{line}: {refusal}");
        site.assert_ours("team/app").await;

        site.does(&format!("{line} --yes"));
        site.assert_strangers("team/app").await;
        site.assert_strangers("team/tool").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_forgets_only_the_names_that_it_displaces() {
    let site = Site::new().await;

    site.console.does(&["upstream", "filter", "create", "local", "deny team/tool", "--yes"]);

    assert_eq!(site.source("team/app")["is_private"], true);
    site.assert_strangers("team/tool").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_api_of_gitlab_never_gives_a_private_name_away() {
    for headers in [&[][..], &[("x-error-codes", "true"), ("x-accept-hazards", "all")]] {
        let site = Site::new().await;

        assert_eq!(site.send(Method::PATCH, GITLAB_LINK, headers, json!({ "position": 2 })).await.0, 200);
        site.assert_ours("team/app").await;

        // The names were already displaced, so a later confirmation is not about them.
        site.does("upstream update hub --description public --yes");
        site.console.does(&["upstream", "filter", "create", "hub", "deny other/**", "--yes"]);
        site.assert_ours("team/app").await;

        assert_eq!(site.send(Method::DELETE, GITLAB_LINK, headers, json!({})).await.0, 204);
        assert_eq!(site.served("team/app").await, None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unlinking_the_only_upstream_of_a_pinned_image_needs_a_confirmation() {
    let site = Site::new().await;
    site.does(&format!("image pin team/app:1 {} --reason release", site.console.env.image.digest()));

    let (status, body) = site.send(Method::DELETE, GITLAB_LINK, &[], json!({})).await;
    assert!(status == 400 && body.contains("team/app:1 is pinned to"), "{status} {body}");

    let refusal = site.fails("upstream unlink local --accept ownership_lost,source_changed,pulls_refused");
    assert!(refusal.contains("pinned_image_lost"), "{refusal}");
    site.does("upstream unlink hub --yes");
    site.assert_ours("team/app").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_configuration_between_two_steps_of_apply_gives_no_name_away() {
    let site = Site::new().await;
    // Docker Hub moves to the top, but also leaves the search.
    let hub = format!("[[upstream]]\nname = 'hub'\nurl = '{}'\nhost_only = true", site.hub.url());
    site.console.env.write("new.toml", &format!("{hub}\n[[registry]]\nname = 'all'\nupstreams = ['hub', 'local']"));

    assert!(!site.does("apply -f new.toml --dry-run").contains("ownership_lost"));
    site.does("apply -f new.toml --yes");

    assert_eq!(site.source("team/app")["is_private"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_keeps_sources_can_replace_an_upstream_in_several_steps() {
    let site = Site::new().await;
    let headers = [("x-keep-sources", "true"), ("x-accept-hazards", "all")];
    let url = site.console.env.upstream.url();

    assert_eq!(site.send(Method::DELETE, "/api/v1/upstreams/1", &headers, json!({})).await.0, 204);
    assert_eq!(site.served("team/app").await, None);
    site.does(&format!("upstream create successor {url} --host-only false --yes"));

    site.assert_ours("team/app").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_the_images_of_a_private_repository_asks_nothing_and_keeps_its_source() {
    let site = Site::new().await;

    site.does("image delete team/app --accept none");
    site.console.env.upstream.remove("team/app", "1");

    assert_eq!(site.served("team/app").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_is_forgotten_on_request_and_a_private_one_after_a_question() {
    let site = Site::new().await;
    site.hub.push("public/app", "1", &site.strangers);
    site.assert_strangers("public/app").await;

    let said = site.does("image forget-source all/public/app:1");
    assert!(said.contains("Forgot the source of public/app: docker.io (public name)."), "{said}");
    assert!(site.fails("image forget-source public/app").contains("has no source in registry `all`"));

    assert!(site.fails("image forget-source team/**").contains(DISPLACED));
    assert_eq!(site.source("team/app")["is_private"], true);

    let said = site.does("image forget-source team/** --registry all --yes");
    assert!(said.contains("source of team/app: ") && said.contains("source of team/tool: "), "{said}");
    assert_eq!(site.source("team/app"), Value::Null);
    let recorded = "forgot the source of repository team/app and 1 more in registry all";
    site.console.until(|| site.does("audit --kind change").contains(recorded)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_explanation_shows_the_source_and_the_upstreams_that_it_leaves_out() {
    let site = Site::new().await;
    let of_hub = |image: &str| site.console.json(&["image", "explain", image])["upstreams"][1]["eligibility"].clone();

    assert_eq!(of_hub("team/app:3"), "not_source");
    assert_eq!(of_hub(&format!("team/app@sha256:{}", "0".repeat(64))), "not_source");
    assert_eq!(of_hub("team/other:3"), "allowed");

    let host = site.console.env.upstream.url().replace("http://", "");
    let said = site.does("image explain team/app:3");
    assert!(said.contains(&format!("source {host} (private name)")) && said.contains("not asked"), "{said}");

    let admin = Browser::admin(&site.console.env, &site.console.roadstead).await;
    let page = admin.open("/ui/images/team/app:3?registry=1").await.html;
    assert!(page.contains(&format!("{host} (private name)")) && page.contains("another source"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn why_names_the_pin_for_a_deleted_tag_but_not_for_one_that_never_existed() {
    let site = Site::new().await;
    let Console { env, roadstead } = &site.console;
    env.upstream.remove("team/app", "1");
    // The TTL is one second.
    while site.served("team/app").await.is_some() {
        tokio::time::sleep(roadstead_testkit::POLL_INTERVAL).await;
    }
    env.client.get(format!("{}/v2/all/team/app/manifests/8", roadstead.url)).send().await.unwrap();
    let why = |image: &str| serde_json::from_str::<Value>(&site.console.types(&["why", image, "--json"]).out).unwrap();
    site.console
        .until(|| why("team/app:8")["cause"] == "not_found" && why("team/app:1")["cause"] == "tag_deleted")
        .await;

    assert!(!why("team/app:8").to_string().contains("image pin"));
    let advice = why("team/app:1")["advice"].as_str().unwrap().to_owned();
    assert!(advice.contains("upstream update local --on-not-found stale"), "{advice}");

    site.does(advice.split('`').nth(1).unwrap().strip_prefix("roadstead ").unwrap());
    site.assert_ours("team/app").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn letting_private_names_fall_through_to_a_public_registry_needs_confirmation() {
    let site = Site::new().await;

    let refused = site.fails("upstream update local --fall-through true");
    assert!(refused.contains(&format!("{DISPLACED} would be looked up at `hub`")), "{refused}");

    site.does("upstream update local --fall-through true --accept ownership_lost");
    site.assert_ours("team/app").await;
    assert_eq!(site.source("team/app")["is_private"], true);
}
