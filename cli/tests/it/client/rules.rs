//! `rule`, the `image` commands that pin, release and recall, and the rules of a group in files.

use roadstead_synthetic::image::Image;

use super::console::Console;
use crate::test_env::TAG;

pub(super) const IMAGE: &str = "library/demo:1";

/// The tag has pointed to the image of the environment, and points to the returned digest now.
pub(super) async fn with_moved_tag() -> (Console, String) {
    let console = Console::new().await;
    console.env.pull(&console.roadstead, TAG).await;
    let newer = Image::builder(77).layers(&[100]).build();
    console.env.upstream.push("library/demo", TAG, &newer);
    console.does(&["image", "warm", IMAGE]);
    console.until(|| console.json(&["image", "history", IMAGE])["history"][1].is_object()).await;
    (console, newer.digest().to_owned())
}

pub(super) async fn served(console: &Console) -> String {
    let response = console.env.get(&console.roadstead, &format!("manifests/{TAG}")).await;
    response.headers()["docker-content-digest"].to_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_rolls_a_tag_back_and_the_next_apply_leaves_that_alone() {
    let (console, newer) = with_moved_tag().await;
    let older = console.env.image.digest();
    let pinned = console.does(&["image", "pin", IMAGE, "--reason", "it crashes"]);
    assert!(pinned.lines().any(|line| line.starts_with(&older[..19]) && line.ends_with("  served")), "{pinned}");
    console.does(&["image", "pin", IMAGE, "--reason", "a repeated command goes back no further"]);
    assert_eq!(served(&console).await, older);

    let file = "[[registry]]\nname = 'all'\nupstreams = ['local']\n[[group]]\npath = 'default'\n\
                rules = [{ effect = 'warn', image = '**/a', teams = ['shop'], from = '2030-01-01T00:00:00Z' }]";
    let file = console.env.write("rules.toml", file);
    assert!(console.does(&["apply", "--file", &file]).contains("rule + warn **/a from 2030-01-01 for shop"));
    assert!(!console.does(&["apply", "--file", &file]).contains("rule"));
    assert_eq!(served(&console).await, older);
    let exported = console.env.write("exported.toml", &console.does(&["export"]));
    assert!(!console.does(&["apply", "--file", &exported, "--prune"]).contains("rule"));

    let pin = format!("pin {} to {older}", console.env.full_name(IMAGE));
    assert!(console.does(&["apply", "--file", &file, "--prune", "--yes"]).contains(&format!("rule - {pin}")));
    assert_eq!(served(&console).await, newer);
    assert!(console.does(&["apply", "--file", &exported]).contains(&format!("rule + {pin}")));
    assert_eq!(served(&console).await, older);

    console.does(&["image", "unpin", IMAGE]);
    assert_eq!(served(&console).await, newer);
    assert!(console.fails(1, &["image", "unpin", IMAGE]).contains("is not pinned"));
    assert!(console.fails(1, &["image", "pin", IMAGE, "zz", "--reason", "x"]).contains("roadstead image history"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recall_overrules_a_pin_and_its_digest_is_left_out_of_the_pulled_images() {
    let (console, newer) = with_moved_tag().await;
    let older = console.env.image.digest();
    assert_eq!(served(&console).await, newer);
    let pulled = |digest| format!("{}@{digest}\n", console.env.full_name(IMAGE));
    console.until(|| console.does(&["image", "pulled"]).contains(&pulled(newer.as_str()))).await;
    console.does(&["image", "pin", IMAGE, &newer, "--reason", "it works"]);
    console.does(&["group", "create", "other"]);

    let file = console.env.write("advisory.txt", &format!("\u{feff}# From the advisory\r\napp@{newer}\r\n"));
    let recalled = console.does(&["image", "recall", "--file", &file, "--reason", "it is poisoned"]);
    assert!(recalled.contains("Recalled 1 digest in all groups."), "{recalled}");
    assert!(recalled.contains(&format!("went back to {older}")), "{recalled}");
    assert_eq!(console.does(&["image", "pulled"]), pulled(older));
    assert!(console.does(&["image", "who", &newer["sha256:".len()..]]).contains("(recalled)"));
    assert!(console.does(&["image", "who", &newer[7..19]]).contains("(recalled)"));

    console.does(&["image", "unpin", IMAGE]);
    assert!(console.fails(1, &["image", "pin", IMAGE, &newer, "--reason", "x"]).contains("is recalled"));
    console.does(&["image", "recall", "--undo", &newer, older]);
    assert_eq!(served(&console).await, newer);
}

#[tokio::test(flavor = "multi_thread")]
async fn recalls_and_releases_are_listed_apart_and_undone_with_the_printed_command() {
    let (console, newer) = with_moved_tag().await;
    console.does(&["rule", "create", "cooldown ** 3d", "--yes"]);

    for (verb, other) in [("recall", "release"), ("release", "recall")] {
        let image = if verb == "recall" { newer.as_str() } else { IMAGE };
        let printed = console.does(&["image", verb, image, "--reason", "a test", "--yes"]);
        console.fails(1, &["image", other, "--undo", &newer]);
        assert!(console.does(&["image", verb, "--list"]).contains(&newer[..19]));
        assert!(console.does(&["image", other, "--list"]).starts_with("No digests"));

        let undo = printed.lines().find_map(|line| line.strip_prefix("To undo this, run: roadstead ")).unwrap();
        console.does(&undo.split(' ').collect::<Vec<_>>());
        assert!(console.does(&["image", verb, "--list"]).starts_with("No digests"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn undoing_by_tag_selects_its_only_recalled_digest() {
    let (console, newer) = with_moved_tag().await;
    console.does(&["image", "recall", console.env.image.digest(), &newer, "--reason", "a mistake"]);
    assert!(console.fails(1, &["image", "recall", "--undo", IMAGE]).contains("several digests"));

    console.does(&["image", "recall", "--undo", &newer]);
    console.does(&["image", "recall", "--undo", IMAGE]);

    assert_eq!(console.does(&["image", "recall", "--list"]), "No digests are recalled.\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pin_holds_in_all_registries_of_the_group() {
    let (console, _) = with_moved_tag().await;
    console.does(&["registry", "create", "ci"]);
    console.does(&["upstream", "link", "local", "--registry", "ci"]);
    console.does(&["image", "pin", IMAGE, "--registry", "all", "--reason", "it crashes"]);
    let url = format!("{}/v2/ci/library/demo/manifests/{TAG}", console.roadstead.url);
    let response = console.env.client.get(url).send().await.unwrap();
    assert_eq!(response.headers()["docker-content-digest"], console.env.image.digest());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_name_is_completed_unless_it_can_mean_several_images() {
    let console = Console::new().await;
    console.does(&["upstream", "update", "local", "--stands-for", "docker.io"]);
    assert!(console.does(&["rule", "try", "warn demo"]).ends_with("to add the rule: warn docker.io/library/demo\n"));
    console.does(&["rule", "add", "deny demo:1", "--registry", "all"]);
    assert_eq!(console.env.get(&console.roadstead, "manifests/1").await.status(), 403);
    let removed = console.does(&["rule", "remove", "deny demo:1 in all"]);
    assert!(removed.starts_with("Removed: deny docker.io/library/demo:1 in all\n"), "{removed}");

    console.does(&["upstream", "add", "own.example", "http://127.0.0.1:1", "--host-only", "false", "--yes"]);
    let refused = console.fails(1, &["rule", "add", "deny team/app", "--yes"]);
    assert!(refused.contains("write docker.io/team/app or own.example/team/app"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_doubtful_rule_is_added_only_with_yes() {
    let console = Console::new().await;
    let count = || console.json(&["rule", "list"]).as_array().unwrap().len();
    for (before, (rule, doubt)) in [
        ("deny qauy.io/**", "No upstream serves the host of qauy.io/**"),
        ("replace library/demo:1 with library/absent", "library/absent:1 does not exist"),
        ("deny library/demo for shpo", "No team `shpo` has pulled"),
    ]
    .into_iter()
    .enumerate()
    {
        let refused = console.fails(1, &["rule", "add", rule]);
        assert!(refused.contains(doubt) && refused.contains("--yes"), "{refused}");
        assert_eq!(count(), before);
        console.does(&["rule", "add", rule, "--yes"]);
    }
    assert_eq!(count(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edited_rule_keeps_its_place_and_a_warning_becomes_a_replacement() {
    let console = Console::new().await;
    let hardened = Image::builder(79).layers(&[100]).build();
    console.env.upstream.push("hardened/demo", TAG, &hardened);
    console.does(&["rule", "add", "warn library/demo:2", "--reason", "it is old", "--instead", "hardened/demo:1"]);
    console.does(&["rule", "add", "warn library/other"]);
    console.does(&["rule", "edit", "warn library/demo:2", "warn library/demo:1"]);
    assert_eq!(served(&console).await, console.env.image.digest());

    let rules = console.json(&["rule", "edit", "warn library/demo:1", "--replace"]);
    assert_eq!(rules.as_array().unwrap().len(), 2, "{rules}");
    assert_eq!([&rules[0]["effect"], &rules[0]["reason"]], ["replace", "it is old"]);
    assert_eq!(rules[0]["instead"], console.env.full_name("hardened/demo:1"));
    assert_eq!(served(&console).await, hardened.digest());
    assert!(
        console
            .fails(1, &["rule", "edit", "warn library/other", "--replace"])
            .contains("specify the replacement with --instead")
    );
    assert!(console.fails(1, &["rule", "edit", "warn library/demo:2", "--reason", "x"]).contains("is no rule"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cooldown_is_added_explained_released_and_removed() {
    let (console, newer) = with_moved_tag().await;
    assert!(
        console.does(&["rule", "add", "cooldown ** 72h", "--reason", "poisoned releases", "--yes"]).starts_with(
            "Added the rule `cooldown ** 3d`.\nTo undo this, run: roadstead rule delete 'cooldown ** 3d'\n"
        )
    );
    let again = console.does(&["rule", "add", "cooldown ** 3d", "--reason", "poisoned releases"]);
    assert!(again.contains("in place of `cooldown ** 3d`"), "{again}");
    assert!(console.does(&["rule", "list"]).contains("\ncooldown ** 3d\n  poisoned releases"));
    assert_eq!(served(&console).await, console.env.image.digest());
    assert!(console.does(&["image", "explain", IMAGE]).contains(&format!("The newer image {newer} is held until")));

    console.does(&["image", "release", IMAGE]);
    assert_eq!(served(&console).await, newer);
    assert!(console.does(&["rule", "remove", "cooldown ** 3d"]).starts_with("Removed: cooldown ** 3d\n"));
    assert!(console.fails(1, &["rule", "remove", "cooldown ** 3d"]).contains("is no rule"));
    assert!(console.fails(64, &["rule", "add", "replace a b"]).contains("replace IMAGE[:TAG] with IMAGE[:TAG]"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cooldown_does_not_take_back_unasked_what_clients_have_got() {
    let (console, newer) = with_moved_tag().await;
    assert_eq!(served(&console).await, newer);
    let warning =
        format!("It would roll 1 tag back to an earlier image at once, such as {}.", console.env.full_name(IMAGE));
    let hazards = |rule| console.json(&["rule", "try", rule])["hazards"].clone();
    console.until(|| hazards("cooldown ** 3d")[0]["message"] == warning).await;
    for harmless in ["cooldown ** 0s", "cooldown library/other 3d"] {
        assert!(hazards(harmless)[0].is_null(), "{harmless}");
    }
    assert!(console.fails(1, &["rule", "add", "cooldown ** 3d"]).contains("--yes"));
    let rules = "[[group]]\npath = 'default'\nrules = [{ effect = 'cooldown', image = '**', delay = '3d' }]";
    for more in ["", "[[registry]]\nname = 'new'"] {
        let file = console.env.write("rules.toml", &format!("{rules}\n{more}"));
        assert!(console.fails(1, &["apply", "--file", &file]).contains("It would roll 1 tag back"), "{more}");
    }
    assert_eq!(served(&console).await, newer);

    console.does(&["rule", "add", "cooldown ** 3d", "--yes"]);
    console.does(&["rule", "add", "cooldown ** 2d"]);
    assert_eq!(served(&console).await, console.env.image.digest());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_question_of_a_new_rule_counts_releases_and_recalls() {
    let (console, newer) = with_moved_tag().await;
    assert_eq!(served(&console).await, newer);
    console.until(|| console.json(&["rule", "try", "cooldown ** 3d"])["hazards"][0].is_object()).await;

    // The tag has no image to go back to.
    let older = console.env.image.digest();
    console.does(&["image", "recall", older, "--reason", "poisoned", "--no-hold"]);
    let question = console.fails(1, &["rule", "add", "cooldown ** 3d"]);
    assert!(question.contains("It would refuse 1 image"), "{question}");

    // A released image is served under any cooldown, so there is nothing to ask.
    console.does(&["rule", "add", "cooldown ** 3d", "--yes"]);
    console.does(&["image", "release", IMAGE]);
    console.does(&["rule", "add", "cooldown ** 4d"]);
    assert_eq!(served(&console).await, newer);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_does_not_refuse_unasked_an_image_in_use() {
    let console = Console::new().await;
    console.env.pull(&console.roadstead, TAG).await;
    let name = console.env.full_name("library/demo");
    let warning = format!("It would refuse 1 image in use at once, such as {name}");
    let hazards = |rule| console.json(&["rule", "try", rule])["hazards"].to_string();
    console.until(|| hazards("cooldown ** 3d strict").contains(&warning)).await;
    for harmless in ["deny library/demo:2", "deny other/**", "deny ** from 2100-01-01", "warn **"] {
        assert_eq!(hazards(harmless), "[]", "{harmless}");
    }
    console.does(&["rule", "add", "cooldown ** 3d"]);
    for rule in ["deny **", "deny library/demo", "deny library/demo:1", "cooldown ** 3d strict"] {
        assert!(console.fails(1, &["rule", "add", rule]).contains("It would refuse 1 image"), "{rule}");
    }
    assert_eq!(served(&console).await, console.env.image.digest());

    console.does(&["rule", "add", "cooldown ** 3d strict", "--yes"]);
    assert_eq!(console.env.get(&console.roadstead, "manifests/1").await.status(), 403);
    console.does(&["rule", "add", "cooldown ** 2d strict"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_does_not_skip_a_check_unasked() {
    let (console, newer) = with_moved_tag().await;
    console.does(&["rule", "add", "cooldown ** 3d strict", "--yes"]);
    console.does(&["rule", "add", "require ** passes signed", "--yes"]);
    let by_digest = format!("library/demo@{newer}");
    for (image, warning) in [(IMAGE, "has not passed the check `signed`"), (&by_digest, "fails a required check")] {
        let refused = console.fails(1, &["image", "release", image]).split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(refused.contains(warning) && refused.contains(&newer), "{refused}");
    }
    assert!(console.json(&["image", "history", IMAGE])["history"][0]["decision"].is_null());

    console.does(&["image", "release", IMAGE, "--yes"]);
    assert_eq!(served(&console).await, newer);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_roll_back_selects_no_held_image() {
    let (console, _) = with_moved_tag().await;
    console.does(&["rule", "add", "cooldown ** 3d", "--yes"]);
    console.does(&["image", "release", IMAGE]);
    assert!(console.fails(1, &["image", "pin", IMAGE, "--reason", "it crashes"]).contains("a cooldown holds its"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warm_up_downloads_the_held_image_too() {
    let (console, _) = with_moved_tag().await;
    console.does(&["rule", "add", "cooldown ** 3d", "--yes"]);
    let held = Image::builder(78).layers(&[100]).build();
    console.env.upstream.push("library/demo", TAG, &held);
    console.does(&["image", "warm", IMAGE]);
    console.env.upstream.clear();
    let layer = console.env.get(&console.roadstead, &format!("blobs/{}", held.layers()[0].digest())).await;
    assert_eq!(layer.status(), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_replaced_name_leaves_the_replacement_alone() {
    let (console, newer) = with_moved_tag().await;
    console.does(&["rule", "add", &format!("replace old/app:7 with {IMAGE}")]);
    assert!(console.fails(1, &["image", "delete", "old/app:7"]).contains("not cached"));
    assert_eq!(console.json(&["image", "history", IMAGE])["history"][0]["digest"], newer);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edited_rule_keeps_its_messages_only_for_the_same_image_and_names_what_it_displaces() {
    let console = Console::new().await;
    let [demo, other] = ["library/demo", "library/other"].map(|image| console.env.full_name(image));
    console.does(&["rule", "add", "warn library/demo", "--reason", "it is old", "--instead", "hardened/demo"]);
    console.does(&["rule", "add", "allow library/other"]);
    let before = console.json(&["rule", "list"]);

    let rules = console.json(&["rule", "edit", "warn library/demo", "deny library/demo"]);
    assert_eq!([&rules[0]["effect"], &rules[0]["reason"]], ["deny", "it is old"]);
    assert_eq!(rules[0]["instead"], before[0]["instead"]);

    let edited = console.does(&["rule", "edit", "deny library/demo", "deny library/other"]);
    assert!(edited.contains(&format!("in place of `allow {other}` and `deny {demo}`")), "{edited}");
    let rules = console.json(&["rule", "list"]);
    assert_eq!(rules.as_array().unwrap().len(), 1, "{rules}");
    assert!(rules[0]["reason"].is_null() && rules[0]["instead"].is_null(), "{rules}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_rule_is_explained_in_a_plain_sentence() {
    let console = Console::new().await;
    console.does(&["registry", "create", "ci"]);
    let refused = console.fails(64, &["rule", "add", "deny ** in ci", "--registry", "all"]);
    assert!(refused.contains("the rule has `in ci`, but --registry is `all`"), "{refused}");
    console.does(&["rule", "add", "deny ** in all", "--registry", "all"]);

    let refused = console.fails(1, &["rule", "add", "deny ** until 2001-01-01"]);
    assert!(refused.contains(": until must be in the future"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_warns_of_a_doubtful_rule_unless_a_dry_run_would_try_it_without_its_upstream() {
    let console = Console::new().await;
    let rules = "[[group]]\npath = 'default'\nrules = [{ effect = 'deny', image = 'own.example/**' }]\n";
    let upstream = "[[upstream]]\nname = 'own.example'\nurl = 'http://127.0.0.1:1'\n\
                    [[registry]]\nname = 'all'\nupstreams = ['local', 'own.example']";
    let warns = |text: &str, flags: &[&str]| {
        let file = console.env.write("rules.toml", text);
        let said = console.does(&[&["apply", "--file", &file], flags].concat());
        said.contains("Warning about `deny own.example/**`: No upstream serves the host")
    };
    assert!(!warns(&format!("{rules}{upstream}"), &["--dry-run"]));
    assert!(warns(rules, &["--dry-run"]));
    assert!(warns(rules, &[]));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_of_a_short_name_that_only_mirrors_pull_is_that_of_docker_hub() {
    let console = Console::new().await;
    console.does(&["upstream", "update", "local", "--stands-for", "docker.io", "--host-only", "true"]);
    console.does(&["upstream", "add", "own.example", "http://127.0.0.1:1", "--yes"]);
    let url = format!("{}/v2/library/demo/manifests/{TAG}", console.roadstead.url);
    assert_eq!(console.env.client.get(url).send().await.unwrap().status(), 200);

    let history = |name| console.json(&["image", "history", name]);
    console.until(|| history("docker.io/library/demo:1")["history"][0].is_object()).await;
    let short = history(IMAGE);
    assert_eq!(
        [&short["name"], &short["history"][0]["digest"]],
        ["docker.io/library/demo", console.env.image.digest()]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn why_names_the_image_of_a_digest_that_was_pinned_under_a_replacement() {
    let console = Console::new().await;
    let (original, replacement) = (console.env.full_name("library/old"), console.env.full_name("library/demo"));
    let digest = console.env.image.digest();
    let url = |reference: &str| format!("{}/v2/all/library/old/manifests/{reference}", console.roadstead.url);
    console.does(&["rule", "add", &format!("replace {original} with {replacement}"), "--yes"]);
    assert_eq!(console.env.status(&url("1")).await, 200);
    console.does(&["rule", "remove", &format!("replace {original} with {replacement}")]);

    assert_eq!(console.env.status(&url(digest)).await, 404);

    let advice = format!("{replacement}@{digest}");
    console.until(|| console.types(&["why", &format!("library/old@{digest}")]).out.contains(&advice)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recall_resolves_tags_and_short_digests() {
    let (console, newer) = with_moved_tag().await;
    assert_eq!(served(&console).await, newer);

    // Repeating the command must not recall the image that the tag has fallen back to.
    for _ in 0..2 {
        let recalled = console.types(&["image", "recall", IMAGE, "--reason", "poisoned"]);
        assert!(recalled.code == Some(0) && recalled.err.contains(&newer), "{recalled:?}");
        assert_eq!(served(&console).await, console.env.image.digest());
    }
    assert!(console.does(&["image", "recall", "--list"]).contains("poisoned"));

    let short = &newer[7..19];
    console.does(&["image", "recall", "--undo", short]);
    assert_eq!(served(&console).await, newer);

    console.does(&["image", "pin", IMAGE, "--reason", "it crashes"]);
    assert!(console.fails(1, &["image", "recall", IMAGE, "--reason", "poisoned"]).contains("is ambiguous"));
    console.until(|| console.does(&["image", "who", IMAGE]).contains(short)).await;
    assert!(console.types(&["image", "recall", short, "--reason", "poisoned"]).err.contains(&newer));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recall_or_rollback_does_not_guess_if_a_name_means_different_images_in_two_registries() {
    let (console, _) = with_moved_tag().await;
    let url = format!("{}/v2/hardened", console.env.upstream.url());
    console.env.upstream.push("hardened/library/demo", TAG, &Image::builder(78).layers(&[100]).build());
    console.does(&["registry", "create", "empty"]);
    console.does(&["registry", "create", "ci"]);
    console.does(&["upstream", "create", "hardened", &url, "--registry", "ci", "--host-only", "false"]);
    console.does(&["image", "warm", IMAGE, "--registry", "ci"]);
    console.until(|| console.json(&["image", "history", IMAGE, "--registry", "ci"])["history"][0].is_object()).await;

    for verb in ["recall", "pin"] {
        let refused = console.fails(1, &["image", verb, IMAGE, "--reason", "poisoned"]);
        assert!(refused.contains("hardened/library/demo (") && refused.contains("in registry `ci`"), "{refused}");
    }

    console.does(&["image", "recall", IMAGE, "--registry", "all", "--reason", "poisoned"]);
    console.does(&["image", "recall", &format!("ci/{IMAGE}"), "--reason", "poisoned"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_under_another_name_is_ambiguous_for_a_pin_but_not_for_a_recall() {
    let console = Console::new().await;
    let url = format!("{}/v2/copies", console.env.upstream.url());
    console.does(&["registry", "create", "ci"]);
    console.does(&["upstream", "create", "copies", &url, "--registry", "ci", "--host-only", "false"]);
    console.env.pull(&console.roadstead, TAG).await;

    let newer = Image::builder(77).layers(&[100]).build();
    for (registry, repository) in [("all", "library/demo"), ("ci", "copies/library/demo")] {
        console.env.upstream.push(repository, TAG, &newer);
        console.does(&["image", "warm", IMAGE, "--registry", registry]);
        let history = || console.json(&["image", "history", IMAGE, "--registry", registry]);
        console.until(|| history()["history"][0]["digest"] == newer.digest()).await;
    }

    for digest in [&[][..], &[newer.digest()]] {
        let refused = console.fails(1, &[&["image", "pin", IMAGE, "--reason", "it crashes"], digest].concat());
        assert!(refused.contains("copies/library/demo (") && refused.contains("in registry `ci`"), "{refused}");
    }

    let pin_in_ci = ["image", "pin", IMAGE, newer.digest(), "--registry", "ci", "--reason", "it works"];
    assert!(console.does(&pin_in_ci).contains("copies/library/demo:1 is pinned"));
    console.does(&["image", "unpin", IMAGE, "--registry", "ci"]);

    let only_in_all = console.env.image.digest();
    console.does(&["image", "pin", IMAGE, only_in_all, "--reason", "it works"]);
    console.does(&["image", "unpin", IMAGE]);

    console.does(&["image", "recall", IMAGE, "--reason", "poisoned"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_name_is_ambiguous_only_while_two_upstreams_for_its_host_differ() {
    const FULL_NAME: &str = "docker.io/library/demo:1";
    let console = Console::new().await;
    let url = format!("{}/v2/mirror", console.env.upstream.url());
    console.does(&["upstream", "update", "local", "--stands-for", "docker.io"]);
    console.does(&["registry", "create", "empty"]);
    console.does(&["registry", "create", "ci"]);
    console.does(&["upstream", "create", "mirror", &url, "--registry", "ci", "--stands-for", "docker.io", "--yes"]);
    let cache = async |registry: &str, repository: &str, image: &Image| {
        console.env.upstream.push(repository, TAG, image);
        console.does(&["image", "warm", FULL_NAME, "--registry", registry]);
        let history = || console.json(&["image", "history", FULL_NAME, "--registry", registry]);
        console.until(|| history()["history"][0]["digest"] == image.digest()).await;
    };
    let poisoned = Image::builder(78).layers(&[100]).build();

    cache("all", "library/demo", &console.env.image).await;
    cache("ci", "mirror/library/demo", &poisoned).await;
    let refused = console.fails(1, &["image", "recall", FULL_NAME, "--reason", "poisoned"]);
    assert!(refused.contains("is ambiguous"), "{refused}");

    cache("all", "library/demo", &poisoned).await;
    console.does(&["image", "recall", FULL_NAME, "--reason", "poisoned"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_number_selects_no_rule_and_the_error_says_what_to_type() {
    let console = Console::new().await;
    console.does(&["rule", "create", "warn **"]);
    let before = console.json(&["rule", "list"]);

    for command in [&["rule", "delete", "1", "--yes"][..], &["rule", "update", "1", "--reason", "new"]] {
        let refused = console.fails(64, command);
        assert!(refused.contains("'warn **'"), "{refused}");
    }

    assert_eq!(console.json(&["rule", "list"]), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_rule_can_be_copied_from_the_list() {
    let console = Console::new().await;
    let rule = format!("pin {} to {} until 2100-01-01", console.env.full_name(IMAGE), console.env.image.digest());
    console.does(&["rule", "create", &rule, "--reason", "the new build crashes", "--yes"]);

    let listed = console.does(&["rule", "list"]);
    console.does(&["rule", "delete", listed.lines().nth(1).unwrap()]);

    assert!(console.json(&["rule", "list"])[0].is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_the_rule_of_one_registry_keeps_the_rule_for_all() {
    let console = Console::new().await;
    console.does(&["registry", "create", "ci"]);
    console.does(&["rule", "create", "warn **"]);
    let before = console.json(&["rule", "list"]);
    console.does(&["rule", "create", "warn **", "--registry", "ci", "--yes"]);

    let delete = ["rule", "delete", "warn **", "--registry", "ci"];
    console.does(&delete);
    assert!(console.fails(1, &delete).contains("there is no rule `warn ** in ci`"));

    assert_eq!(console.json(&["rule", "list"]), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_the_wrong_rule_can_be_undone_with_the_printed_command() {
    let console = Console::new().await;
    console.does(&["rule", "create", "warn library/second", "--reason", "old", "--yes"]);
    let before = console.json(&["rule", "list"]);

    for new in ["deny library/second", "deny library/third"] {
        let printed = console.does(&["rule", "update", "warn library/second", new, "--reason", "new", "--yes"]);
        assert_ne!(console.json(&["rule", "list"]), before);

        let undo = printed.lines().find_map(|line| line.strip_prefix("To undo this, run: ")).unwrap();
        for command in undo.split(" && ") {
            let [start, rule, options] = command.split('\'').collect::<Vec<_>>()[..] else { panic!("{command}") };
            let words = start.split_whitespace().skip(1).chain([rule]).chain(options.split_whitespace());
            console.does(&words.collect::<Vec<_>>());
        }
        assert_eq!(console.json(&["rule", "list"]), before, "{undo}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pin_without_a_digest_announces_the_rollback() {
    let (console, newer) = with_moved_tag().await;
    let (current, previous) = (&newer[7..19], &console.env.image.digest()[7..19]);

    let notice = console.types(&["image", "pin", IMAGE, "--reason", "stable"]).err;
    assert!(notice.contains(&format!("back from {current} to {previous}")), "{notice}");
    assert_eq!(console.types(&["image", "pin", IMAGE, "--reason", "stable"]).err, "", "the tag is already pinned");

    let (_, command) = notice.split_once("`roadstead ").unwrap();
    console.does(&command.trim_end().trim_end_matches("`.").split(' ').collect::<Vec<_>>());
    assert_eq!(served(&console).await, newer);
}
