//! With the default settings, private images are not served to clients without a token, and are not held back unasked.

use super::console::Console;
use crate::web::browser::Browser;

const ACCOUNT: &str = "--username robot --password-file password --no-test";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// The upstream `local` serves public images. `private` has the same images at the host `private.example`.
async fn with_a_private_upstream() -> (Console, String) {
    let console = Console::new().await;
    console.env.write("password", "secret");
    let url = console.env.upstream.url();
    let said = console.does(&words(&format!("upstream create private.example {url} {ACCOUNT}")));
    (console, said)
}

async fn get(console: &Console, path: &str, token: Option<&str>) -> (u16, String) {
    let mut request = console.env.client.get(format!("{}/v2/{path}", console.roadstead.url));
    if let Some(token) = token {
        request = request.bearer_auth(token);
    }
    let response = request.send().await.unwrap();
    (response.status().as_u16(), response.text().await.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_local_pull_without_a_token_gets_nothing_from_an_upstream_with_an_account() {
    let (console, said) = with_a_private_upstream().await;
    assert!(said.contains("`roadstead login`"), "{said}");
    let image = &console.env.image;
    let token = console.env.admin_token();

    for path in [
        "manifests/1".to_owned(),
        format!("manifests/{}", image.digest()),
        format!("blobs/{}", image.layers()[0].digest()),
        format!("referrers/{}", image.digest()),
        "tags/list".to_owned(),
    ] {
        // The token's pull comes first, so that the content is cached.
        let private = format!("all/private.example/library/demo/{path}");
        assert_eq!(get(&console, &private, Some(&token)).await.0, 200, "{path}");

        let (status, body) = get(&console, &private, None).await;
        assert!(status == 401 && body.contains("`roadstead login`"), "{path}: {status} {body}");
        assert_eq!(get(&console, &format!("all/library/demo/{path}"), None).await.0, 200, "{path}");
    }

    // Without this challenge, Docker would not send the token that it has.
    assert_eq!(get(&console, "", None).await.0, 401);
    let needs_token = |name| console.json(&["image", "explain", name])["needs_token"] == true;
    assert!(needs_token("private.example/library/demo:1") && !needs_token("library/demo:1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_token_of_another_group_does_not_help_but_the_operator_can_allow_anonymous_pulls() {
    let (console, _) = with_a_private_upstream().await;
    console.does(&words("group create other"));
    console.does(&words("token create stranger --group other --out stranger.token"));
    let token = std::fs::read_to_string(console.env.path("stranger.token")).unwrap();
    let path = "all/private.example/library/demo/manifests/1";
    assert_eq!(get(&console, path, Some(token.trim())).await.0, 401);

    console.does(&words("registry update all --anonymous-pull true --accept account_published"));

    assert_eq!(get(&console, path, None).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_explanation_lists_only_those_whom_the_rules_let_pull() {
    let console = Console::new().await;
    console.does(&words("token create insider --out insider.token"));
    console.does(&words("token create outsider --out outsider.token"));
    console.does(&words("team create platform token:insider"));
    console.does(&["rule", "create", "deny **", "--yes"]);
    console.does(&["rule", "create", "allow ** for platform", "--yes"]);

    let explained = console.json(&words("image explain library/demo:1"));

    let pullers = explained["who_may_pull"].as_array().unwrap();
    let names: Vec<_> = pullers.iter().map(|puller| puller["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["insider"]);
    assert_eq!(explained["needs_token"], true);
    assert_ne!(get(&console, "all/library/demo/manifests/1", None).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_account_closes_an_upstream_to_local_pulls() {
    let console = Console::new().await;
    console.env.write("password", "secret");

    let said = console.does(&words(&format!("upstream update local {ACCOUNT}")));

    assert!(said.contains("`roadstead login`"), "{said}");
    assert_eq!(get(&console, "all/library/demo/manifests/1", None).await.0, 401);
    assert_eq!(console.json(&words("registry show all"))["needs_token"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_upstream_serves_only_the_names_that_the_command_prints() {
    let console = Console::new().await;
    let upstream = &console.env.upstream;
    upstream.push("project/team/app", "1", &console.env.image);

    let said = console.does(&words(&format!("upstream create harbor {}/v2/project", upstream.url())));

    assert!(said.contains("begin with all/127.0.0.1/project/."), "{said}");
    assert_eq!(get(&console, "all/127.0.0.1/project/team/app/manifests/1", None).await.0, 200);
    assert_eq!(get(&console, "all/team/app/manifests/1", None).await.0, 404);

    let said = console.does(&words("upstream create near http://127.0.0.1:1 --stands-for registry:5000"));
    assert!(said.contains("cannot be part of an image name") && said.contains("--owns"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn owned_names_are_not_put_under_a_cooldown_unasked() {
    let console = Console::new().await;
    console.does(&["rule", "create", "cooldown ** 3d"]);
    console.does(&words("upstream create later https://later.example"));
    let declared = "[[upstream]]\nname = 'later'\nurl = 'https://later.example'\nowns = ['team/**']";
    console.env.write("owns.toml", declared);
    let before = console.does(&["export"]);

    let create = words("upstream create own https://own.example:5000 --owns platform/**");
    for command in [&create, &words("upstream update later --owns team/**"), &words("apply -f owns.toml")] {
        let refusal = console.fails(1, command).split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(refusal.contains("previous image") && refusal.contains("/** 0s`"), "{refusal}");
    }
    let admin = Browser::admin(&console.env, &console.roadstead).await;
    let form = [
        ("name", "own"),
        ("url", "https://own.example"),
        ("owns", "platform/**"),
        ("stale_if_error_seconds", "60"),
        ("on_error", "stop"),
        ("on_not_found", "stale"),
        ("action", "force"),
    ];
    let page = admin.send("/ui/registries/1/add", &form).await;
    assert!(page.html.contains("previous image"), "{}", page.html);
    assert_eq!(console.does(&["export"]), before);

    console.does(&["rule", "create", "cooldown own.example:5000/platform/** 0s", "--yes"]);
    console.does(&create);
    console.does(&words("upstream update later --owns team/** --accept source_changed"));
    console.does(&words("registry create copy --from all"));
}
