//! Registries, upstreams, tokens and caches.

use std::sync::Arc;

use roadstead_synthetic::registry::{Authority, Config, Tls, Upstream};

use super::console::{Console, run_with_input, said};
use crate::test_env::{REPOSITORY, TAG};
use roadstead_testkit::command;

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_is_created_changed_and_deleted() {
    let console = Console::new().await;
    let made = console.does(&["registry", "create", "ci", "--description", "for jobs", "--anonymous-pull", "true"]);
    assert!(made.contains("Next: roadstead upstream create NAME URL --registry ci"), "{made}");
    let listed = console.json(&["registry", "list"]);
    assert_eq!(listed[1]["name"], "ci");
    assert!(console.does(&["registry", "show", "ci"]).contains("for jobs"));

    console.does(&["registry", "update", "ci", "--name", "nightly", "--anonymous-pull", "false"]);
    let shown = console.json(&["registry", "show", "nightly"]);
    assert_eq!(
        (&shown["id"], &shown["anonymous_pull"], &shown["description"]),
        (&2.into(), &false.into(), &"for jobs".into())
    );
    console.does(&["registry", "purge", "2", "--yes"]);
    assert_eq!(console.does(&["registry", "delete", "nightly", "--yes"]), "Deleted registry `nightly`.\n");
    let absent = console.fails(1, &["registry", "show", "nightly"]);
    assert!(absent.contains("there is no registry `nightly`; see `roadstead registry list`"), "{absent}");
    assert!(console.fails(1, &["registry", "show", "2"]).contains("registry `2` does not exist"));
}

#[tokio::test(flavor = "multi_thread")]
async fn upstreams_are_added_ordered_and_linked() {
    let console = Console::new().await;
    let url = console.env.upstream.url();
    let second = format!("{url}/second");

    console.does(&["upstream", "add", "second", &second, "--registry", "1", "--ttl", "90m", "--on-error", "next"]);

    let names = || {
        let listed = console.json(&["upstream", "list", "--registry", "1"]);
        listed.as_array().unwrap().iter().map(|entry| entry["name"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(names(), ["local", "second"]);

    assert_eq!(
        console.does(&["upstream", "move", "second", "1", "--registry", "1"]),
        "Upstream `second` is now at position 1 in registry `all`.\n"
    );
    assert_eq!(names(), ["second", "local"]);

    let shown = console.does(&["upstream", "show", "second"]);
    assert!(shown.contains("90m") && shown.contains("next"), "{shown}");

    console.does(&["registry", "create", "ci"]);
    console.does(&["upstream", "link", "second", "--registry", "ci"]);
    console.does(&["upstream", "unlink", "second", "--registry", "1"]);
    assert_eq!(names(), ["local"]);
    let absent = console.fails(1, &["upstream", "unlink", "second", "--registry", "1"]);
    assert!(absent.contains("there is no upstream `second` in that registry"), "{absent}");
    console.does(&["upstream", "update", "second", "--name", "other"]);
    console.does(&["upstream", "purge", "other", "--yes"]);
    console.does(&["upstream", "delete", "other", "--yes"]);
    assert_eq!(console.json(&["upstream", "list"]).as_array().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_with_a_private_authority_is_added() {
    let console = Console::new().await;
    let authority = Arc::new(Authority::new("private"));
    let tls = Some(Tls::new(Arc::clone(&authority)));
    let private = Upstream::start(Config { tls, ..Config::default() }).await.unwrap();
    console.does(&["upstream", "add", "private", &private.url(), "--registry", "1"]);

    let refused = console.fails(1, &["upstream", "test", "private"]);
    assert!(refused.contains("`--upstream-ca FILE`"), "{refused}");

    let file = console.env.write("ca.pem", &authority.pem());
    console.does(&["upstream", "update", "private", "--upstream-ca", &file]);
    console.does(&["upstream", "test", "private"]);

    // A file for `apply` contains the authority.
    let exported = console.env.write("exported.toml", &console.does(&["export"]));
    assert_eq!(console.does(&["apply", "-f", &exported]), "Nothing to do.\n");

    console.does(&["upstream", "update", "private", "--upstream-ca", ""]);
    assert!(console.does(&["apply", "-f", &exported]).contains("ca nothing -> one certificate"));

    let invalid = console.env.write("invalid.pem", "-----BEGIN CERTIFICATE-----");
    let refused = console.fails(1, &["upstream", "update", "private", "--upstream-ca", &invalid]);
    assert!(refused.contains("ca it contains no readable PEM certificate"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn passwords_are_read_from_stdin_a_file_or_the_environment() {
    let console = Console::new().await;
    let url = console.env.upstream.url();
    console.env.write("password", "hunter2\n");
    let with_password = |name: &str, option: &[&str]| {
        let url = format!("{url}/{name}");
        let args = ["upstream", "add", name, &url, "--no-test", "--username", "me"];
        console.command(&[&args[..], option].concat())
    };
    let mut of_variable = with_password("variable", &["--password-env", "HUB_PASSWORD"]);
    of_variable.env("HUB_PASSWORD", "hunter2");

    for said in [
        run_with_input(with_password("input", &["--password-stdin"]), "hunter2\n"),
        said(with_password("file", &["--password-file", "password"])),
        said(of_variable),
    ] {
        assert_eq!(said.code, Some(0), "{said:?}");
        assert!(said.out.starts_with("Created upstream") && !said.out.contains("hunter2"), "{said:?}");

        let name = said.out.split('`').nth(1).unwrap();
        assert_eq!(console.json(&["upstream", "show", name])["username"], "me");
    }

    let refused = said(with_password("absent", &["--password-env", "HUB_PASSWORD"]));
    assert_eq!(refused.code, Some(64));
    assert!(refused.err.contains("HUB_PASSWORD, which is not set"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_credentials_are_changed_and_removed() {
    let console = Console::new().await;
    let url = format!("{}/private", console.env.upstream.url());
    let add = ["upstream", "add", "private", &url, "--no-test", "--username", "me", "--password-stdin"];
    assert_eq!(run_with_input(console.command(&add), "hunter2\n").code, Some(0));
    let password = run_with_input(console.command(&["upstream", "update", "private", "--password-stdin"]), "hunter3\n");
    assert!(password.out.starts_with("Updated upstream `private`.\n"), "{password:?}");
    assert_eq!(console.json(&["upstream", "show", "private"])["username"], "me", "the stored user stays");
    let changed = console.json(&["upstream", "update", "private", "--username", "", "--on-error", "next"]);
    assert_eq!((&changed["username"], &changed["on_error"]), (&serde_json::Value::Null, &"next".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_configuration_of_clients_is_printed_without_a_server() {
    let console = Console::new().await;
    let mut command = console.command(&["client-config", "k3s", "--url", "https://images.example", "--registry", "7"]);
    command.env_remove("ROADSTEAD_TOKEN");
    let said = said(command);
    assert!(said.out.contains("virtual_registries/container/7/$1"), "{said:?}");
    assert!(said.err.contains("/etc/rancher/k3s/registries.yaml"), "{said:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_connection_can_be_tested() {
    let console = Console::new().await;
    assert!(console.does(&["upstream", "test", "local"]).contains("works"));
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let refused = console.fails(1, &["upstream", "test", "local", "--upstream-url", &format!("http://{closed}")]);
    assert!(refused.contains("the connection test failed: "), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_are_created_listed_and_deleted() {
    let console = Console::new().await;
    let filter = |words: &[&str]| console.types(&[&["upstream", "filter"], words].concat());
    assert_eq!(filter(&["list", "local"]).out, "No filters: all images may be pulled.\n");
    let created = filter(&["create", "local", "allow library/**", "deny library/secret:1.*"]);
    assert!(created.out.contains("library/secret  1.*"), "{created:?}");

    assert!(filter(&["delete", "local", "deny old/**"]).err.contains("has no filter"));
    assert_eq!(filter(&["delete", "local", "allow library/**"]).code, Some(0));
    let now = console.json(&["upstream", "filter", "list", "local"]);
    assert_eq!((now.as_array().unwrap().len(), &now[0]["image"]), (1, &"library/secret".into()));

    let add = ["upstream", "add", "new", "http://127.0.0.1:1", "--registry", "1", "--filter", "deny old/**"];
    let new = console.json(&add);
    assert_eq!((&new["filters"][0]["image"], &new["created_at"]), (&"old/**".into(), &new["updated_at"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_valid_until_it_is_revoked() {
    let console = Console::new().await;
    let made = console.json(&["token", "create", "pipeline", "--role", "reader", "--expires-in", "90d"]);
    let token = made["token"].as_str().unwrap();
    let with_it = |args: &[&str]| {
        let mut command = console.command(args);
        command.env("ROADSTEAD_TOKEN", token);
        said(command)
    };
    assert_eq!(with_it(&["registry", "list"]).code, Some(0));
    let refused = with_it(&["registry", "create", "ci"]);
    assert!(refused.err.contains("the token's role is too low"), "{refused:?}");
    let listed = console.does(&["token", "list"]);
    assert!(listed.contains("pipeline") && !listed.contains(token), "{listed}");
    console.does(&["token", "revoke", made["name"].as_str().unwrap()]);
    assert_eq!(with_it(&["registry", "list"]).code, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn pulled_content_is_listed_until_it_is_deleted() {
    let console = Console::new().await;
    assert_eq!(console.does(&["cache", "list", "local", "--layers"]), "Nothing is cached.\n");
    console.env.pull(&console.roadstead, TAG).await;
    let name = format!("{REPOSITORY}:{TAG}");
    let search = ["cache", "list", "local", "--search", &name];
    console.until(|| console.does(&search).contains(&name)).await;
    let entries = console.json(&search);
    assert_eq!(
        (entries.as_array().unwrap().len(), &entries[0]["relative_path"]),
        (1, &format!("{REPOSITORY}/manifests/{TAG}").into())
    );
    console.does(&["image", "delete", entries[0]["id"].as_str().unwrap()]);
    assert_eq!(
        console.does(&["cache", "list", "local", "--layers"]),
        "Nothing is cached.\n",
        "the layers went with the image"
    );

    let full = format!("{}{REPOSITORY}:{TAG}", console.roadstead.prefix);
    for image in [format!("{REPOSITORY}:{TAG}"), REPOSITORY.to_owned(), full] {
        console.env.pull(&console.roadstead, TAG).await;
        console.until(|| console.does(&search).contains(&name)).await;
        console.does(&["image", "delete", &image, "--yes"]);
        assert_eq!(console.does(&["cache", "list", "local", "--layers"]), "Nothing is cached.\n");
        assert!(console.fails(1, &["image", "delete", &image, "--yes"]).contains("not cached"));
    }
    console.env.pull(&console.roadstead, TAG).await;
    console.until(|| console.does(&search).contains(&name)).await;
    let error = console.fails(1, &["image", "delete", "other/image", REPOSITORY, "another/image", "--yes"]);
    assert!(error.contains("not cached: other/image, another/image;"), "{error}");
    assert_eq!(console.does(&["cache", "list", "local", "--layers"]), "Nothing is cached.\n", "the others are deleted");
    assert!(console.fails(1, &["image", "delete", "No Image"]).contains("is not an image name"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_is_explained_before_and_after_its_pull() {
    let console = Console::new().await;
    let image = format!("{REPOSITORY}:{TAG}");
    let explained = console.does(&["image", "explain", &image]);
    assert!(explained.contains("is not cached."), "{explained}");
    console.env.pull(&console.roadstead, TAG).await;
    let explains = |part: &str| console.does(&["image", "explain", &image]).contains(part);
    console.until(|| explains(" is cached") && explains("from “local”")).await;
    assert!(explains("Pulls do not require a token."), "this server listens on this machine only");

    console.does(&["upstream", "filter", "create", "local", "deny never/pulled"]);
    let whole = format!("{}{image}", console.roadstead.prefix);
    let explained = console.does(&["image", "explain", &whole]);
    assert!(explained.contains(" is cached") && explained.contains("from “local”"), "{explained}");
    assert!(console.fails(1, &["image", "explain", "Not/An image"]).contains("such as library/alpine:3.20"));
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_use_the_group_of_the_token() {
    let console = Console::new().await;
    console.does(&["registry", "create", "first", "--group", "platform"]);
    let token = console.json(&["token", "create", "them", "--role", "maintainer", "--group", "platform"]);
    let theirs = |args: &[&str]| {
        let mut command = console.command(args);
        command.env("ROADSTEAD_TOKEN", token["token"].as_str().unwrap());
        said(command)
    };

    let explained = theirs(&["image", "explain", "library/demo"]);
    assert_eq!(explained.code, Some(0), "{explained:?}");

    let made = theirs(&["registry", "create", "mine", "--output", "json"]);
    assert_eq!(made.code, Some(0), "{made:?}");
    assert_eq!(console.json(&["registry", "show", "mine"])["group_id"], token["group_id"]);

    let several = theirs(&["image", "explain", "library/demo"]);
    assert!(
        several.err.contains("there are several registries: `first`, `mine`; select one with --registry"),
        "{several:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn no_token_is_required_next_to_the_data_directory() {
    let env = crate::test_env::TestEnv::new().await;
    let upstream = env.upstream_arg();
    let args = ["serve", "--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0", "--upstream", &upstream];
    let serve = command(&env.path(""), &[&args[..], &crate::test_env::TO_LOOPBACK].concat());
    let roadstead = roadstead_testkit::Roadstead::start(serve);
    let said = said(command(&env.path(""), &["registry", "list", "--url", &roadstead.url]));
    assert_eq!(said.code, Some(0), "{said:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_secret_key_is_replaced() {
    let mut console = Console::new().await;
    let url = format!("{}/private", console.env.upstream.url());
    let args = ["upstream", "add", "private", &url, "--no-test", "--username", "me", "--password-stdin"];
    assert_eq!(run_with_input(console.command(&args), "hunter2\n").code, Some(0));

    let file = console.env.data("secret-key");
    let old = std::fs::read_to_string(&file).unwrap();
    let new = console.does(&["key", "generate"]);
    assert_eq!(new.trim().len(), 64, "{new}");

    // First the new key, then the old one, which still decrypts the stored passwords.
    console.env.write("data/secret-key", &format!("{new}{old}\n"));
    console = console.restarted();
    let sealed = console.json(&["key", "status"]);
    let current = sealed["current_key"].as_str().unwrap();
    let others = sealed["sealed_under"].as_array().unwrap();
    assert!(others.iter().any(|key| key["key"] != current), "{sealed}");

    let done = console.json(&["key", "reseal"]);
    assert_eq!((&done["left"], done["resealed"].as_u64().unwrap() >= 2), (&0.into(), true), "{done}");
    assert!(console.does(&["key", "reseal"]).contains("Re-encrypted 0 secrets; 0 remain."));

    // The old key is removed.
    console.env.write("data/secret-key", &new);
    console = console.restarted();
    let sealed = console.json(&["key", "status"]);
    assert_eq!(sealed["sealed_under"].as_array().unwrap().len(), 1, "{sealed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signing_key_is_renewed_and_the_old_one_retired() {
    let console = Console::new().await;
    console.until(|| console.json(&["key", "list"]).as_array().unwrap().len() == 1).await;
    console.does(&["key", "rotate"]);
    assert_eq!(console.does(&["key", "retire", "1"]), "Retired signing key 1.\n");
    let listed = console.json(&["key", "list"]);
    let signs = |at: usize| (listed[at]["id"].clone(), listed[at]["signs"].clone());
    assert_eq!((signs(0), signs(1)), ((1.into(), false.into()), (2.into(), true.into())), "{listed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn outputs_have_names_and_only_those_that_the_token_may_see() {
    let console = Console::new().await;
    console.does(&["upstream", "update", "1", "--name", "hub"]);
    console.does(&["registry", "create", "ci", "--group", "team-a"]);
    let added = console.does(&["upstream", "add", "hub", "http://127.0.0.1:1", "--registry", "ci"]);
    assert!(added.contains("Next: roadstead upstream test team-a/hub\n"), "{added}");
    let token = console.json(&["token", "create", "lead", "--group", "team-a", "--role", "maintainer"]);
    for noun in ["registry", "upstream", "token"] {
        assert!(console.does(&[noun, "list"]).contains(" team-a "), "{noun}");
    }
    assert!(console.does(&["upstream", "show", "2"]).contains("REGISTRIES    ci\n"));
    assert_eq!(console.does(&["upstream", "purge", "2", "--yes"]), "Deleted the cache of upstream `team-a/hub`.\n");

    let mut of_team = console.command(&["upstream", "purge", "2", "--yes"]);
    of_team.env("ROADSTEAD_TOKEN", token["token"].as_str().unwrap());
    assert_eq!(super::console::said(of_team).out, "Deleted the cache of upstream `hub`.\n");

    console.env.pull(&console.roadstead, TAG).await;
    console.until(|| console.does(&["cache", "du"]).contains("upstream default/hub")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_that_unlink_prints_restores_pulls() {
    let console = Console::new().await;
    let printed = console.does(&["upstream", "unlink", "local", "--yes"]);
    let (_, undo) = printed.trim_end().split_once("run: roadstead ").expect("it says how to undo the change");
    console.env.get(&console.roadstead, "manifests/1").await;
    let other_cause = console.does(&["why", "--cause", "rule"]);
    assert!(other_cause.starts_with("No requests with the cause `rule`"), "{other_cause}");

    console.does(&undo.split(' ').collect::<Vec<_>>());

    console.env.pull(&console.roadstead, "1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_says_which_pulls_need_a_token() {
    let console = Console::new().await;
    assert!(console.does(&["registry", "list"]).contains("anonymous"));
    console.env.write("password", "secret");

    let account = ["--username", "me", "--password-file", "password", "--no-test", "--yes"];
    console.does(&[&["upstream", "create", "corp", &console.env.upstream.url()], &account[..]].concat());

    let listed = console.does(&["registry", "list"]);
    assert!(listed.contains("token for upstreams with an account"), "{listed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_star_in_a_filter_denies_every_image_and_allows_none() {
    let console = Console::new().await;
    let filter = |verb, text| ["upstream", "filter", verb, "local", text, "--yes"];

    console.does(&filter("create", "deny *:1"));

    assert_eq!(console.json(&["upstream", "filter", "list", "local"])[0]["image"], "**");
    assert_eq!(console.env.get(&console.roadstead, "manifests/1").await.status(), 403);
    assert!(console.fails(64, &filter("create", "allow *")).contains("is ambiguous"));
    assert!(console.does(&filter("delete", "deny *:1")).contains("No filters"));
}
