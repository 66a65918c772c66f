//! Follows each guide from top to bottom on a new installation, and checks that it ends as it promises.

mod docker_desktop;
mod github_actions;
pub mod installation;

use roadstead_testkit::Sandbox;
use roadstead_testkit::documentation::page;

use self::installation::{Installation, follow};
use crate::support::engines::start_docker;
use crate::support::public_registries::{self, CA_FILE};
use crate::support::start_webhook_receiver;

/// The digests that `docker pull` has printed.
pub fn pulled(printed: &str) -> Vec<&str> {
    printed.lines().filter_map(|line| line.strip_prefix("Digest: ")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_readme_and_the_quick_start_lead_to_a_pull_and_an_explained_failure() {
    let sandbox = Sandbox::new();
    let _upstreams = public_registries::start(&sandbox).await;
    let _docker = start_docker(&sandbox, "{}");
    let _roadstead = sandbox.serve(&format!("--upstream-ca {CA_FILE}"));
    // The job `runners` follows the README's transcript, which needs a newer Docker.
    follow(&sandbox, &page("../README").chapter("Try it"));
    let printed = follow(&sandbox, &page("start/quick-start"));
    assert!(printed.split_once("The pull is denied").unwrap().1.contains("end of life"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_production_server_serves_only_clients_with_a_token() {
    let installation = Installation::start().await;
    let sandbox = &installation.sandbox;
    sandbox.run("docker logout images.example.com");
    assert!(sandbox.fails("docker pull images.example.com/all/library/alpine:3.20").contains("unauthorized"));
    sandbox.run(&page("running/one-server").block_after("<!-- commands: pull -->").commands().join("\n"));
    assert!(follow(sandbox, &page("running/one-server").chapter("5. Add your upstreams")).contains("public.ecr.aws"));
    installation.follow("reference/api");
    assert!(installation.follow("reference/endpoints").contains("next_cursor"));
    assert!(installation.follow("reference/audit").contains("laptop"));

    // This comes last, because the page also rotates the admin token.
    installation.follow("running/security");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fleet_pulls_anonymously_through_the_mirror_and_by_name_with_the_prefix() {
    let installation = Installation::start().await;
    installation.follow("guides/docker-hub-limit");
    let sandbox = &installation.sandbox;
    installation.follow("guides/prefix-and-mirror");
    // The job `runners` follows the other chapters, which need a newer Docker.
    follow(sandbox, &page("guides/ci-fleet").chapter("Check the result"));

    sandbox.until("roadstead audit --kind pull --registry all | grep anonymous");
    sandbox.until("roadstead audit --kind pull --registry ci | grep runners");
}

#[tokio::test(flavor = "multi_thread")]
async fn private_images_reach_only_their_team_and_their_group() {
    let installation = Installation::start().await;
    let sandbox = &installation.sandbox;
    sandbox.run("roadstead token create runners --out runners.token");
    installation.follow("guides/private-registries");

    sandbox.run(
        "docker login -u ci --password-stdin images.example.com <runners.token
         docker pull images.example.com/all/library/alpine:3.20",
    );
    for name in ["platform/app:1.0", "registry.example.com/platform/app:1.0"] {
        let refused = sandbox.fails(&format!("docker pull images.example.com/all/{name}"));
        assert!(refused.contains("deny registry.example.com/**"), "{refused}");
    }

    installation.follow("guides/groups");
    let refused = sandbox.fails("docker pull images.example.com/all/platform/app:1.0");
    assert!(refused.contains("the virtual registry does not exist"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guides_to_groups_private_registries_and_the_company_work_one_after_the_other() {
    let installation = Installation::start().await;
    let sandbox = &installation.sandbox;
    let (address, _messages) = start_webhook_receiver().await;
    for file in ["platform-chat.url", "shop-chat.url"] {
        sandbox.write(file, &address);
    }

    installation.follow("guides/groups");
    installation.follow("guides/private-registries");
    follow(sandbox, &page("guides/company").with(r#"username = "acme""#, r#"username = "user""#));
    assert_eq!(sandbox.run("roadstead apply -f acme.toml"), "Nothing to do.");

    let pull = |token: &str, image: &str| {
        format!(
            "docker login -u ci --password-stdin images.example.com <{token}.token
             docker pull images.example.com/{image}"
        )
    };
    sandbox.run(&pull("platform-ci", "all/platform/app:1.0"));
    sandbox.run(&pull("team-b-ci", "team-b_all/team-b/app:1.0"));
    sandbox.run(&pull("team-b-ci", "team-b_all/library/alpine:3.20"));
    assert!(sandbox.fails(&pull("shop-runners", "all/platform/app:1.0")).contains("only for the platform team"));
    assert!(sandbox.fails(&pull("team-b-ci", "team-b_all/library/centos:7")).contains("end of life"));

    // The group's own account at the denied host is of no use until the company makes an exception.
    sandbox.run(
        "roadstead upstream create platform https://registry.example.com --registry team-b \
             --username robot --password-file robot.password --yes",
    );
    let private = pull("team-b-ci", "team-b_all/registry.example.com/platform/app:1.0");
    assert!(sandbox.fails(&private).contains("only for the platform team"));
    sandbox.run("roadstead rule create 'allow registry.example.com/** for group:team-b'");
    sandbox.run(&private);
}

#[tokio::test(flavor = "multi_thread")]
async fn cloud_registries_get_the_sign_in_of_their_cloud() {
    let installation = Installation::start().await;
    installation.follow("guides/cloud-registries");
    for (name, cloud) in [("ecr", "aws"), ("gar", "google"), ("acr", "azure")] {
        assert_eq!(installation.sandbox.json(&format!("roadstead upstream show {name} --output json"))["auth"], cloud);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_is_rolled_back_held_and_released() {
    let installation = Installation::start().await;
    let mut digests = Vec::new();
    for seed in [30, 31] {
        let digest = installation.rebuild_python(seed);
        installation.sandbox.run("roadstead image warm python:3.13");
        installation
            .sandbox
            .until(&format!("roadstead image history library/python:3.13 --output json | grep {digest}"));
        digests.push(digest);
    }
    // The fix is published in advance, and must be found only where the guide looks for it.
    installation.sandbox.run("roadstead upstream update docker-hub --ttl 24h");
    let fixed = installation.rebuild_python(32);
    let printed = installation.follow("guides/cooldown-and-rollback");
    assert_eq!(pulled(&printed), [&digests[0], &digests[1], &digests[0], &fixed]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compromised_image_is_recalled_and_traced() {
    let installation = Installation::start().await;
    installation.sandbox.run(
        "roadstead token create shop --output json | jq -r .token >shop.token
         docker login -u shop --password-stdin images.example.com <shop.token",
    );

    // The attacker has pushed the last two images, and the advisory names only one.
    let mut digests = Vec::new();
    for seed in [30, 31, 32] {
        digests.push(installation.rebuild_python(seed));
        installation
            .sandbox
            .run("roadstead image warm python:3.13; docker pull images.example.com/all/library/python:3.13");
    }
    installation.sandbox.set("OTHER", &digests[1]);
    installation.sandbox.set("DIGEST", &digests[2]);
    let lists_compromised_image = "docker image ls --all --digests --no-trunc | grep $DIGEST";
    installation.sandbox.run(lists_compromised_image);

    let printed = installation.follow("fixing/compromised-image");
    assert!(
        printed.contains(&format!("docker.io/library/python:3.13 went back to {}", digests[0]))
            && printed.contains("token:shop")
    );
    assert_eq!(pulled(&printed), [&digests[0]]);
    installation.sandbox.fails(lists_compromised_image);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_without_a_signature_is_refused() {
    let installation = Installation::start().await;
    installation.sandbox.run("COSIGN_PASSWORD= cosign generate-key-pair --output-key-prefix vendor");
    let printed = installation.follow("guides/checks");
    assert!(printed.contains("prometheus:v3.0.0") && pulled(&printed).is_empty(), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_hears_of_a_rule_that_will_hit_it() {
    let installation = Installation::start().await;
    let (address, messages) = start_webhook_receiver().await;
    installation.sandbox.write("chat.url", &address);
    installation.follow("guides/notices");
    roadstead_testkit::eventually("the notice follows the test", async || messages.lock().unwrap().len() == 2).await;
    let text = messages.lock().unwrap()[1]["text"].to_string();
    assert!(text.contains("`docker.io/library/alpine:3.20` will be refused from"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sign_in_page_offers_the_identity_provider() {
    let settings = page("guides/single-sign-on").block_after("## 2. Configure the server").0;
    let installation = Installation::with_tables(&settings[settings.find("[oidc]").unwrap()..]).await;
    installation.follow("guides/single-sign-on");
    installation.sandbox.run("curl -fsSL $ROADSTEAD_URL/ui/ | grep 'Continue with GitLab'");
}

#[tokio::test(flavor = "multi_thread")]
async fn images_are_warmed_up_and_deleted() {
    let installation = Installation::start().await;
    installation.follow("guides/warm-up-and-cleanup");
    let cached = installation.sandbox.run("roadstead cache list");
    assert!(cached.contains("library/alpine") && !cached.contains("prometheus"), "{cached}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_applied_as_its_plan_says() {
    Installation::start().await.follow("guides/configuration-as-code");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_file_of_the_company_plan_applies_completely_and_its_rules_take_effect() {
    let installation = Installation::start().await;
    let sandbox = &installation.sandbox;
    let (address, messages) = start_webhook_receiver().await;
    for file in ["platform-chat.url", "shop-chat.url"] {
        sandbox.write(file, &address);
    }

    follow(sandbox, &page("guides/company").with(r#"username = "acme""#, r#"username = "user""#));
    assert_eq!(sandbox.run("roadstead apply -f acme.toml"), "Nothing to do.");

    let pull = |token: &str, image: &str| {
        format!(
            "docker login -u ci --password-stdin images.example.com <{token}.token
             docker pull images.example.com/all/{image}"
        )
    };
    let hardened = sandbox.run(&pull("shop-runners", "dhi.io/python:3.13"));
    let replaced = sandbox.run(&pull("shop-runners", "library/python:3.13"));
    // The guide has rotated this pool's token.
    let original = sandbox.run(&pull("linux-runners", "library/python:3.13"));
    assert_eq!(pulled(&replaced), pulled(&hardened));
    assert_ne!(pulled(&original), pulled(&hardened));
    assert!(sandbox.fails(&pull("linux-runners", "library/centos:7")).contains("end of life"));

    sandbox.run("roadstead webhook test shop");
    assert!(!messages.lock().unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_image_names_of_other_caches_keep_working_and_so_do_those_of_a_server_in_use() {
    let installation = Installation::start().await;
    let (_ghcr, tool) = installation.start_ghcr().await;
    let sandbox = &installation.sandbox;
    let earlier_pulls =
        "for name in alpine:3.20 all/python:3.13 all/ghcr.io/org/tool:1 all/quay.io/prometheus/prometheus:v3.0.0
                         do docker pull images.example.com/$name; done";
    let before = sandbox.run(earlier_pulls);

    let printed = installation.follow("guides/migrate");

    let [alpine, python, ..] = pulled(&before)[..] else { panic!("{before}") };
    assert_eq!(pulled(&printed), [alpine, python, &tool]);
    assert_eq!(pulled(&sandbox.run(earlier_pulls)), pulled(&before));
    sandbox.fails("docker pull images.example.com/all/org/tool:1");
    // A project that is named after its host needs no registry.
    assert_eq!(pulled(&sandbox.run("docker pull images.example.com/ghcr.io/org/tool:1")), [&tool]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_tag_is_explained() {
    let installation = Installation::start().await;
    installation.sandbox.run("docker pull images.example.com/all/library/alpine:3.20");
    assert!(installation.follow("fixing/my-pull-fails").contains("does not exist there"));
}

#[tokio::test(flavor = "multi_thread")]
async fn on_a_terminal_a_deletion_waits_for_a_yes() {
    let installation = Installation::start().await;
    let sandbox = &installation.sandbox;
    let answer =
        |answer: &str| sandbox.output(&format!("script -qec 'roadstead upstream delete quay' /dev/null <<<{answer}"));
    for declined in [answer("''"), answer("no")] {
        assert!(declined.code == Some(1) && declined.printed.contains("Continue? [y/N]"), "{declined:?}");
    }
    assert!(answer("y").printed.contains("Deleted upstream `quay`"));
}

/// Runs a command on a terminal, where `answer` is typed. Returns the exit code, and the output as one line.
fn on_a_terminal(sandbox: &Sandbox, command: &str, answer: &str) -> (Option<i32>, String) {
    let ended = sandbox.output(&format!("script -qec '{command}' /dev/null <<<{answer}"));
    (ended.code, ended.printed.split_whitespace().collect::<Vec<_>>().join(" "))
}

#[test]
fn only_on_a_terminal_revoking_a_token_in_use_waits_for_a_yes() {
    let sandbox = Sandbox::new();
    let _roadstead = sandbox.serve("--upstream unused=http://127.0.0.1:9");
    sandbox.set("ROADSTEAD_TOKEN", sandbox.read("roadstead-data/admin-token"));
    sandbox.run("roadstead token create unused");
    for name in ["asked", "confirmed", "scripted"] {
        sandbox.run(&format!("roadstead token create {name} --out {name}.token"));
        sandbox.run(&format!("curl -u ci:$(cat {name}.token) http://127.0.0.1:8080/v2/all/app/manifests/1"));
    }
    sandbox.until("roadstead token show scripted --output json | jq -e .last_used_at");

    let (code, question) = on_a_terminal(&sandbox, "roadstead token revoke asked", "no");
    assert!(code == Some(1) && question.contains("Token `asked` was last used at 2"), "{question}");

    for (arguments, answer) in [("asked", "y"), ("unused", "no"), ("confirmed --yes", "no")] {
        let (code, printed) = on_a_terminal(&sandbox, &format!("roadstead token revoke {arguments}"), answer);
        assert!(code == Some(0) && printed.contains("Revoked token"), "{arguments}: {printed}");
    }
    sandbox.run("roadstead token revoke scripted");
}

#[tokio::test(flavor = "multi_thread")]
async fn on_a_terminal_a_pin_without_a_digest_waits_for_a_yes() {
    const PIN: &str = "roadstead image pin library/python:3.13 --reason broken";
    let installation = Installation::start().await;
    let sandbox = &installation.sandbox;
    let mut digests = Vec::new();
    for seed in [30, 31] {
        let digest = installation.rebuild_python(seed);
        sandbox.run("roadstead image warm python:3.13");
        sandbox.until(&format!("roadstead image history library/python:3.13 --output json | grep {digest}"));
        digests.push(digest);
    }
    let (previous, current) = (&digests[0], &digests[1]);
    let rules = || sandbox.json("roadstead rule list --output json");
    let before = rules();

    let (code, printed) = on_a_terminal(sandbox, PIN, "no");
    assert!(code == Some(1) && printed.contains("Continue? [y/N]"), "{printed}");
    assert!(printed.contains(&format!("back from {} to {}", &current[7..19], &previous[7..19])), "{printed}");
    assert_eq!(rules(), before);

    // With `--yes`, the command does not read the answer.
    for (command, answer) in [(PIN, "y"), (&format!("{PIN} --yes"), "no")] {
        let (code, printed) = on_a_terminal(sandbox, command, answer);
        assert_eq!(code, Some(0), "{printed}");
        assert_eq!(rules()[0]["digest"], previous.as_str());
        sandbox.run("roadstead image unpin library/python:3.13");
    }
}
