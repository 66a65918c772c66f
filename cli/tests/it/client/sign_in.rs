//! `roadstead sign-in`, and two commands for the upkeep of a server: `cache cleanup-policy` and `backup`.

use super::console::Console;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_for_jobs_are_added_listed_and_removed() {
    let console = Console::new().await;
    for line in [
        "gitlab-job project=shop/** --issuer https://gitlab.example",
        "gitlab-job project=data/** --issuer https://gitlab.example",
        "github repository=octo-org/*",
        "github repository_owner=other-org",
    ] {
        console.does(&words(&format!("sign-in add {line}")));
    }
    let providers = &console.json(&words("sign-in list"))["identity_providers"];
    assert_eq!(providers.as_array().unwrap().len(), 1);
    assert_eq!(providers[0]["audience"], console.roadstead.url);

    console.does(&words("sign-in remove shop/**"));
    let left = console.does(&words("sign-in remove 1"));
    assert!(left.contains("project=data/**") && left.contains("other-org"), "{left}");
    assert!(!left.contains("shop") && !left.contains("octo-org"), "{left}");
    assert!(console.fails(1, &words("sign-in remove shop/**")).contains("there is no rule"));
    let other = console.fails(1, &words("sign-in add gitlab-job project=a --issuer https://other.example"));
    assert!(other.contains("accepted from only one GitLab"), "{other}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_that_strangers_could_meet_is_not_added() {
    let console = Console::new().await;
    for (line, reason) in [
        ("github ref=refs/heads/main", "must name your organisation"),
        ("github repository=*/app", "must name your organisation"),
        ("github repository_owner=octo*", "must name your organisation"),
        ("gitlab ref=main --issuer https://gitlab.com", "must name your organisation"),
        ("gitlab-job project=*/app --issuer https://gitlab.com", "must name your organisation"),
        ("oidc sub=** --issuer https://id.example", "Everyone at the provider"),
        ("oidc email=*@example.com --issuer https://id.example", "email_verified"),
        ("kubernetes sub=a --issuer https://k8s.example --role maintainer", "to other registries"),
    ] {
        let refusal = console.fails(1, &words(&format!("sign-in add {line}")));
        assert!(refusal.split_whitespace().collect::<Vec<_>>().join(" ").contains(reason), "{line}: {refusal}");
    }
    assert_eq!(console.json(&words("sign-in list"))["identity_providers"], serde_json::json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cleanup_is_set_changed_and_stopped() {
    let console = Console::new().await;
    for (options, expected) in [
        ("show", "until the storage is full"),
        ("update --unused-for 30d", "pulled for 30 days are deleted. The cleanup runs every 7 days"),
        ("update --unused-for 10d --every 1d", "pulled for 10 days are deleted. The cleanup runs every 1 day"),
        ("show", "not been pulled for 10 days"),
        ("delete", "until the storage is full"),
    ] {
        let printed = console.does(&words(&format!("cache cleanup-policy {options}")));
        assert!(printed.contains(expected), "{options}: {printed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cleanup_period_below_one_day_is_refused() {
    let console = Console::new().await;
    for options in ["--unused-for 6m", "--unused-for 0", "--unused-for 30d --every 1h"] {
        let refusal = console.fails(64, &words(&format!("cache cleanup-policy update {options}")));
        assert!(refusal.contains("is less than one day"), "{options}: {refusal}");
    }
    assert!(console.does(&words("cache cleanup-policy show")).contains("until the storage is full"));

    let advised = console.does(&words("cache cleanup-policy update --unused-for 6months"));
    assert!(advised.contains("pulled for 183 days"), "{advised}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_on_request_has_the_newest_change() {
    let console = Console::new().await;
    console.does(&words("registry create newest"));
    let name = console.json(&["backup"])["name"].as_str().unwrap().to_owned();
    let listed = console.json(&["backup", "list"]);
    assert!(listed.as_array().unwrap().iter().any(|backup| backup["name"] == name), "{listed}");

    let Console { env, roadstead } = console;
    roadstead.kill();
    std::fs::remove_dir_all(env.data("node")).unwrap();
    let roadstead = roadstead_testkit::Roadstead::start(env.serve(&["--restore", &name]));
    assert!(Console { env, roadstead }.does(&words("registry list")).contains("newest"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recall_and_its_hold_survive_a_restore_and_who_says_what_the_restore_has_lost() {
    let console = Console::new().await;
    console.does(&["backup"]);
    let digest = console.env.image.digest().to_owned();
    console.env.pull(&console.roadstead, crate::test_env::TAG).await;
    console.does(&["image", "recall", &format!("library/demo@{digest}"), "--reason", "poisoned"]);
    console.until(|| console.roadstead.logged_so_far().matches("wrote a backup").count() > 1).await;
    let Console { env, roadstead } = console;
    roadstead.kill();
    std::fs::remove_dir_all(env.data("node")).unwrap();
    let console = Console { roadstead: roadstead_testkit::Roadstead::start(env.serve(&["--restore"])), env };
    assert!(console.fails(1, &["image", "accept", "library/demo"]).contains("has been held since"));
    let output = console.types(&["image", "who", &digest]);
    let who = output.out;
    assert_eq!(output.code, Some(1), "{who}");
    assert!(
        who.contains("was recalled") && who.contains("anonymous") && who.contains("a backup was restored"),
        "{who}"
    );
}
