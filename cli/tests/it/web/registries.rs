//! Registries, their upstreams, rules and warm-ups.

use reqwest::header::SET_COOKIE;
use roadstead_synthetic::image::{Form, Image};
use roadstead_synthetic::index::Index;
use tokio::task::JoinSet;

use super::browser::Browser;
use crate::test_env::{TAG, TestEnv};
use roadstead_testkit::TIMEOUT;

const WARM_UP: &str = "/ui/registries/1/warm-up";

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_whose_test_fails_is_added_only_on_request() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let add = async |action| {
        let times = [("ttl_seconds", "60"), ("stale_if_error_seconds", "60")];
        let fields = [("name", "down"), ("url", "http://127.0.0.1:9"), ("action", action), times[0], times[1]];
        admin.send("/ui/registries/1/add", &fields).await
    };

    assert_eq!(add("save").await.headline(), "New upstream Unreachable");
    assert_eq!(admin.open("/ui/registries/1").await.headline(), "all 1 upstream");
    assert_eq!(add("force").await.location, "/ui/registries/1");
    assert_eq!(admin.open("/ui/registries/1").await.headline(), "all 1 upstream failing");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_applies_after_its_confirmation_and_explains_the_pulls_that_it_refuses() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let rule = ("filter", "deny library/demo");

    assert_eq!(admin.send("/ui/upstreams/1/filters", &[rule]).await.headline(), "Add the filter “deny library/demo”?");
    env.pull(&roadstead, TAG).await;
    admin.send("/ui/upstreams/1/filters", &[rule, ("confirmed", "yes"), ("accept_hazards", "pulls_refused")]).await;
    assert_eq!(env.get(&roadstead, "manifests/1").await.status(), 403);
    let why = admin.send("/ui/why", &[("text", "library/demo:1")]).await;
    let why = admin.open(&why.location).await;
    assert!(why.html.contains("<b>The pull is denied: the image is blocked by filter"), "{}", why.html);

    admin.send("/ui/upstreams/1/filters/delete", &[rule]).await;
    env.pull(&roadstead, TAG).await;
    let deleted = async { while !admin.open("/ui/audit").await.html.contains("Deletes “deny library/demo”.") {} };
    tokio::time::timeout(TIMEOUT, deleted).await.expect("the audit log names the deleted rule");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_of_simultaneous_rules_is_saved_or_reported_as_not_saved() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    admin.send("/ui/settings/gitlab", &[("url", "http://127.0.0.1:1")]).await;

    for (page, list, field) in [("/ui/upstreams/1", "filters", "filter"), ("/ui/settings/gitlab", "rules", "project")] {
        let add = |number| {
            let name = format!("team-{number}");
            let sent = admin.form(&format!("{page}/{list}"), &[(field, name.as_str()), ("confirmed", "yes")]).send();
            async move { (name, sent.await.unwrap()) }
        };
        let answers = (0..8).map(add).collect::<JoinSet<_>>().join_all().await;
        let html = admin.open(page).await.html;
        for (name, answer) in answers {
            let notice = answer.headers()[SET_COOKIE].to_str().unwrap();
            assert_eq!(html.contains(&name), !notice.contains("not%20saved"), "{name}: {notice}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_of_a_registry_has_the_command_that_configures_a_runner() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let page = admin.open("/ui/registries/1").await.html;

    for client in ["docker", "containerd", "podman"] {
        let command = format!("client-config install {client} --mode fallback --url {} --registry all", roadstead.url);
        assert!(page.contains(&command), "{page}");
    }

    let gitlab = page.split_once("data-client=\"gitlab\"").unwrap().1.split_once("data-client=").unwrap().0;
    let overview = admin.open("/ui/").await.html;
    for first_steps in [gitlab, &overview] {
        assert!(first_steps.contains("client-config install docker"), "{first_steps}");
        assert!(!first_steps.contains("docker login"), "{first_steps}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_is_deleted_only_after_its_name_was_typed() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;

    assert_eq!(admin.send("/ui/registries/1/delete", &[("confirmed", "yes")]).await.headline(), "Delete “all”?");
    assert_eq!(admin.send("/ui/registries/1/delete", &[("confirmed", "all")]).await.status, 303);
    assert!(admin.open("/ui/").await.html.contains("Nothing can be pulled yet."));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warm_up_reports_each_image() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;

    let page = admin.send(WARM_UP, &[("images", "library/demo:1\nlibrary/missing:1")]).await;
    assert_eq!(page.html.matches("Cached:").count(), 1, "{}", page.html);
    assert!(page.html.contains("<b>missing</b>:1") && page.html.contains("Finished."), "{}", page.html);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warm_up_gets_the_platform_of_a_pasted_command() {
    let env = TestEnv::new().await;
    let images = [(2, "amd64"), (3, "arm64")]
        .map(|(seed, architecture)| Image::builder(seed).platform("linux", architecture).layers(&[100]).build());
    env.upstream.push("team/app", TAG, &Index::new(Form::Oci, images.to_vec()));
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let command = ("images", "docker pull --platform linux/arm64 team/app:1");

    assert!(admin.send(WARM_UP, &[command]).await.html.contains("Cached:"));
    assert_eq!(images.map(|image| env.upstream.counters().blob_gets(image.layers()[0].digest())), [0, 1]);

    admin.send(WARM_UP, &[command, ("action", "schedule"), ("every_hours", "24")]).await;
    assert!(admin.open(WARM_UP).await.html.contains(r#"value="linux/arm64""#));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_list_does_not_replace_a_warm_up_schedule() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let save =
        async |images| admin.send(WARM_UP, &[("images", images), ("action", "schedule"), ("every_hours", "24")]).await;
    assert_eq!(save("library/demo:1").await.status, 303);

    assert!(save("# nothing").await.html.contains("at least one image"));
    assert!(admin.open(WARM_UP).await.html.contains("library/demo:1"));
}
