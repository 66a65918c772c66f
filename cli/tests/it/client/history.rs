//! The commands that show an image's past or act on it ignore today's rules, and find the image's registry.

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Upstream};

use super::console::Console;
use super::rules::{IMAGE, with_moved_tag};
use crate::test_env::{REPOSITORY, TAG};

fn recalled(console: &Console) -> String {
    console.json(&["image", "recall", "--list"]).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_image_keeps_its_history_and_can_be_recalled_and_deleted() {
    for denial in [&["rule", "create"][..], &["upstream", "filter", "create", "local"]] {
        let (console, newer) = with_moved_tag().await;
        console.does(&[denial, &["deny library/demo", "--yes"]].concat());

        let history = console.does(&["image", "history", IMAGE]);
        assert!(history.contains(&newer[..19]) && history.contains("Refused"), "{history}");

        let result = console.does(&["image", "recall", IMAGE, "--reason", "it is poisoned"]);
        assert!(result.contains("is still denied by the") && !result.contains("went back"), "{result}");
        assert!(recalled(&console).contains(&newer), "{denial:?}");

        console.does(&["image", "delete", IMAGE, "--yes"]);
        assert!(!console.json(&["cache", "list"]).to_string().contains(&format!("manifests/{newer}")), "{denial:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_act_on_a_replaced_image_and_not_on_its_replacement() {
    let (console, original) = with_moved_tag().await;
    let replacement = Image::builder(5).layers(&[100]).build();
    console.env.upstream.push("acme/demo", TAG, &replacement);
    let [from, to] = [REPOSITORY, "acme/demo"].map(|name| console.env.full_name(name));
    console.does(&["rule", "create", &format!("replace {from} with {to}"), "--yes"]);
    console.does(&["image", "warm", IMAGE]);
    console.until(|| console.json(&["image", "history", "acme/demo:1"])["history"][0].is_object()).await;

    let history = console.does(&["image", "history", IMAGE]);
    assert!(history.contains(&original[..19]) && !history.contains(&replacement.digest()[..19]), "{history}");
    assert!(history.contains(&format!("pulls get {to}:1 instead")), "{history}");
    assert!(console.fails(1, &["image", "pin", IMAGE, "--reason", "it crashes"]).contains("a rule replaces"));

    let result = console.does(&["image", "recall", IMAGE, "--reason", "it is poisoned"]);
    assert!(result.contains("is still replaced by the rule") && !result.contains("went back"), "{result}");
    assert!(recalled(&console).contains(&original) && !recalled(&console).contains(replacement.digest()));

    console.does(&["image", "delete", IMAGE, "--yes"]);
    let cached = console.json(&["cache", "list"]).to_string();
    let is_cached = |digest: &str| cached.contains(&format!("manifests/{digest}"));
    assert!(is_cached(replacement.digest()) && !is_cached(&original), "{cached}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_finds_the_only_registry_that_has_served_it() {
    let console = Console::new().await;
    let private = Upstream::start(Config::default()).await.unwrap();
    let image = Image::builder(5).layers(&[100]).build();
    private.push("shop/web", "41", &image);
    console.does(&["registry", "create", "dev"]);
    let url = private.url();
    let options = ["--registry=dev", "--stands-for=corp.example", "--owns=shop/**", "--yes"];
    console.does(&[&["upstream", "create", "own", url.as_str()][..], &options[..]].concat());
    let full = "corp.example/shop/web:41";
    console.does(&["image", "warm", full]);
    console.until(|| console.json(&["image", "history", full, "--registry=dev"])["history"][0].is_object()).await;

    for name in [full, "shop/web:41"] {
        let history = console.does(&["image", "history", name]);
        assert!(history.contains(&image.digest()[..19]) && history.contains("Registry: dev"), "{history}");
    }
    let advice = console.does(&["image", "explain", full, "--registry=all"]);
    assert!(advice.contains("--registry dev") && !advice.contains("upstream create"), "{advice}");

    console.does(&["image", "recall", full, "--reason", "it corrupts orders", "--no-hold"]);
    assert!(recalled(&console).contains(image.digest()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_names_the_rules_of_teams_and_what_a_recall_has_done() {
    let (console, _) = with_moved_tag().await;
    console.does(&["rule", "create", "cooldown ** 3d for shop", "--yes"]);
    console.does(&["image", "pin", IMAGE, "--reason", "it crashes"]);

    let printed = console.does(&["image", "recall", console.env.image.digest(), "--reason", "it is poisoned"]);

    assert!(printed.contains("overrules the pin of"), "{printed}");
    let history = console.does(&["image", "history", IMAGE]);
    for expected in ["For some teams: cooldown", "Overruled by a recall: pin", "Held:"] {
        assert!(history.contains(expected), "{expected}: {history}");
    }
}

async fn with_a_pull() -> Console {
    let console = Console::new().await;
    console.env.pull(&console.roadstead, TAG).await;
    console.env.until_recorded(&console.roadstead).await;
    console
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_log_finds_a_pull_by_the_names_that_clients_use() {
    let console = with_a_pull().await;
    let digest = console.env.image.digest();
    let finds = |image: &str| console.does(&["audit", "--image", image]).contains(REPOSITORY);

    for image in [
        format!("cache.example/all/{IMAGE}"),
        format!("cache.example:5000/all/{REPOSITORY}@{digest}"),
        format!("docker-pullable://cache.example/all/{REPOSITORY}@{digest}"),
    ] {
        assert!(finds(&image), "{image}");
    }
    assert!(!finds(&format!("cache.example/all/{REPOSITORY}:other")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistyped_question_gets_no_all_clear() {
    let console = with_a_pull().await;
    let short = &console.env.image.digest()[..15];

    for command in [&["image", "who", IMAGE][..], &["image", "pulled"], &["audit"]] {
        for period in [["--from", "1d", "--to", "7d"], ["--from", "2027-01-05", "--to", "2027-01-04"]] {
            let refusal = console.fails(1, &[command, &period].concat());
            assert!(refusal.contains("must be after the start"), "{command:?}: {refusal}");
        }
    }
    for command in [&["image", "who", &short["sha256:".len()..]][..], &["audit", "--image", short]] {
        assert!(console.fails(1, command).contains("first 12 digits"), "{command:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_period_that_ends_in_the_future_includes_today() {
    let console = with_a_pull().await;

    assert!(console.does(&["audit", "--to", "2999-03-31 12:00 UTC"]).contains(REPOSITORY));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_is_found_whatever_its_case() {
    let console = with_a_pull().await;

    let found = console.json(&["image", "who", IMAGE, "--team", "Anonymous"]);

    assert_eq!(found["pullers"][0]["team"], "anonymous");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_tag_leads_to_the_record_of_its_pulls() {
    let console = with_a_pull().await;
    console.does(&["image", "delete", IMAGE]);

    assert!(console.does(&["image", "history", IMAGE]).contains("image who"));
    assert!(console.fails(1, &["image", "recall", IMAGE, "--reason", "it is poisoned"]).contains("image who"));
    assert!(console.does(&["image", "who", IMAGE]).contains(&console.env.image.digest()[7..19]));
}
