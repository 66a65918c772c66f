//! A company's whole configuration moves to another server through `export` and `apply`.

use serde_json::{Value, json};

use super::console::{Console, said};

/// The values of the variables that hold the company's secrets.
const SECRETS: [(&str, &str); 2] = [("PASSWORD", "hunter2"), ("CHAT_URL", "http://127.0.0.1:9/hooks/hunter2")];

async fn send(console: &Console, method: &str, path: &str, body: Value) -> Value {
    let url = format!("{}/api/{path}", console.roadstead.url);
    let request = console.env.client.request(method.parse().unwrap(), url).bearer_auth(console.env.admin_token());
    let response = request.header("content-type", "application/json").body(body.to_string()).send().await.unwrap();

    let status = response.status();
    let text = response.text().await.unwrap();
    assert!(status.is_success(), "{method} {path}: {status} {text}");
    serde_json::from_str(&text).unwrap_or_default()
}

/// Creates an object, and returns its ID.
async fn create(console: &Console, path: &str, body: Value) -> Value {
    send(console, "POST", path, body).await["id"].take()
}

/// A server that was set up through the API, so that the tests do not depend on what `apply` can express.
async fn company() -> Console {
    let console = Console::new().await;
    for path in ["platform", "acme/shop", "newcomers"] {
        create(&console, "v1/groups", json!({ "path": path })).await;
    }
    add_registries(&console).await;
    add_policies(&console).await;
    add_sign_in_rules(&console).await;
    console
}

/// The platform group has no registry. It owns an upstream that the shop uses, and one that nobody uses.
async fn add_registries(console: &Console) {
    let url = console.env.upstream.url();
    let spare = json!({ "group_id": "platform", "name": "spare", "url": format!("{url}/spare") });
    create(console, "v1/upstreams", spare).await;
    let base = json!({
        "group_id": "platform", "name": "base", "url": format!("{url}/base"), "hardened": true,
        "filters": [{ "effect": "deny", "image": "legacy/**", "reason": "unsupported" }],
    });
    let base = create(console, "v1/upstreams", base).await;
    let private = json!({
        "group_id": "acme/shop", "name": "private", "url": format!("{url}/shop"), "owns": ["shop/**"],
        "username": "shop", "password": SECRETS[0].1, "ttl_seconds": 300,
    });
    let private = create(console, "v1/upstreams", private).await;

    let registry = json!({ "name": "ci", "description": "The shop's \"CI\"" });
    let registry = create(console, "v4/groups/acme%2Fshop/-/virtual_registries/container/registries", registry).await;
    let upstreams = json!({ "upstream_ids": [private, base, 1] });
    send(console, "PUT", &format!("v1/registries/{registry}/upstreams"), upstreams).await;
    let warm_up = json!({ "images": ["shop/app:1"], "platforms": ["linux/arm64"], "every_hours": 6, "pulled_days": 7 });
    send(console, "PUT", &format!("v1/registries/{registry}/warm_up"), warm_up).await;
}

async fn add_policies(console: &Console) {
    let teams = json!({ "teams": { "checkout": ["acme/checkout-*", "token:checkout"], "search": ["acme/search"] } });
    send(console, "PATCH", "v1/groups/acme%2Fshop/teams", teams).await;
    let rules = json!({ "add": [
        { "effect": "cooldown", "image": "**", "delay": "3d", "teams": ["checkout"], "registry": "ci" },
        { "effect": "pin", "image": "quay.io/acme/app", "tag": "1", "digest": format!("sha256:{}", "1".repeat(64)) },
    ] });
    send(console, "PATCH", "v1/groups/acme%2Fshop/rules", rules).await;

    let policy = json!({ "enabled": true, "keep_n_days_after_download": 45, "cadence": 14 });
    send(console, "POST", "v4/groups/acme%2Fshop/-/virtual_registries/cleanup/policy", policy).await;
    send(console, "POST", "v4/groups/platform/-/virtual_registries/cleanup/policy", json!({ "enabled": false })).await;

    let webhook = json!({ "name": "chat", "address": SECRETS[1].1, "teams": ["checkout"], "reports_moves": true });
    send(console, "PUT", "v1/groups/acme%2Fshop/webhooks", webhook).await;
}

async fn add_sign_in_rules(console: &Console) {
    let github = json!({
        "name": "github", "kind": "github", "issuer": "https://token.actions.githubusercontent.com", "audience": "acme",
    });
    let github = create(console, "v1/identity_providers", github).await;
    let cluster = json!({
        "name": "build cluster", "kind": "kubernetes", "issuer": "https://cluster.example", "audience": "acme",
        "jwks_url": "https://cluster.example/keys",
    });
    let cluster = create(console, "v1/identity_providers", cluster).await;

    for (provider, claims, group, role) in [
        (&cluster, json!({ "kubernetes.io.namespace": "builds" }), "default", "reader"),
        (&github, json!({ "repository": "acme/*" }), "acme/shop", "reader"),
        (&github, json!({ "repository": "acme/infra", "ref": "refs/heads/main" }), "platform", "maintainer"),
    ] {
        let rule = json!({ "provider_id": provider, "claims": claims, "group_id": group, "role": role });
        create(console, "v1/sign_in_rules", rule).await;
    }

    let rules = json!([{ "project": "new/**", "group_id": "newcomers", "role": "reader" }]);
    send(console, "PUT", "v1/gitlab", json!({ "url": "https://gitlab.example", "rules": rules })).await;
}

/// Applies a file with `--prune`, and with these variables set.
fn apply(console: &Console, file: &str, variables: &[(&str, &str)]) -> String {
    let file = console.env.write("company.toml", file);
    let mut command = console.command(&["apply", "--file", &file, "--prune", "--yes"]);
    command.envs(variables.iter().copied());

    let said = said(command);
    assert!(said.code == Some(0) && !said.out.contains("hunter2") && !said.out.contains("whsec_"), "{said:?}");
    said.out
}

#[tokio::test(flavor = "multi_thread")]
async fn a_company_applied_to_an_empty_server_exports_identically() {
    let old = company().await;
    let exported = old.does(&["export"]);
    assert!(!exported.contains("hunter2"), "{exported}");
    for part in [
        "name = \"spare\"",
        "legacy/**",
        "warm_up.pulled_days = 7",
        "token:checkout",
        "quay.io/acme/app",
        "cleanup_policy.cadence = 14",
        "reports_moves = true",
        "https://cluster.example/keys",
        "refs/heads/main",
        "{ project = \"new/**\", group = \"newcomers\", role = \"reader\" }",
    ] {
        assert!(exported.contains(part), "{part} is not in:\n{exported}");
    }

    let file = exported
        .replace("# password_env = \"…\"", "password_env = \"PASSWORD\"")
        .replace("# address_env = \"…\"", "address_env = \"CHAT_URL\"");
    let new = Console::new().await;
    apply(&new, &file, &SECRETS);

    assert_eq!(new.does(&["export"]), exported);
    assert_eq!(apply(&new, &file, &SECRETS), "Nothing to do.\n");
    assert_eq!(apply(&old, &exported, &[]), "Nothing to do.\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edited_export_is_applied_without_any_secret() {
    let console = company().await;
    let mut file = console.does(&["export"]);
    for (old, new) in [
        ("\nteams = [\"checkout\"]", "\nteams = [\"search\"]"),
        ("warm_up.pulled_days = 7\n", ""),
        ("cleanup_policy.cadence = 14", "cleanup_policy.cadence = 30"),
        ("https://cluster.example/keys", ""),
        ("\"builds\"", "\"jobs\""),
        ("role = \"maintainer\"", "role = \"reader\""),
        ("new/**", "newer/**"),
    ] {
        assert!(file.contains(old), "{old} is not in:\n{file}");
        file = file.replace(old, new);
    }

    apply(&console, &file, &[]);
    assert_eq!(console.does(&["export"]), file);
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_lists_delete_webhooks_providers_and_warm_ups() {
    let console = company().await;
    let file = "webhook = []\nidentity_provider = []\n\
                [[registry]]\ngroup = 'acme/shop'\nname = 'ci'\nwarm_up.images = []";
    apply(&console, file, &[]);

    let exported = console.does(&["export"]);
    for deleted in ["[[webhook]]", "[[identity_provider]]", "warm_up"] {
        assert!(!exported.contains(deleted), "{exported}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_asks_before_it_deletes_webhooks_or_changes_who_signs_in() {
    let console = company().await;
    let before = console.does(&["export"]);
    let gitlab = "[gitlab]\nurl = 'https://gitlab.example'\n";
    for (text, expected) in [
        ("identity_provider = []".to_owned(), "will no longer be able to sign in"),
        (
            format!("{gitlab}rules = [{{ project = 'a/**', role = 'reader' }}]"),
            "GitLab jobs of `new/**` will be deleted",
        ),
        ("webhook = []\n[[group]]\npath = 'acme/shop'".to_owned(), "with its address and signing secret"),
    ] {
        let file = console.env.write("change.toml", &text);
        let refusal = console.fails(1, &["apply", "--file", &file, "--prune"]);
        assert!(refusal.split_whitespace().collect::<Vec<_>>().join(" ").contains(expected), "{refusal}");
    }
    assert_eq!(console.does(&["export"]), before);
}
