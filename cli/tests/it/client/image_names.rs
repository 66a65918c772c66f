//! An image has the same names in all commands, and a name that cannot be read stops no other.

use reqwest::Method;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Auth, Config, Credentials, Fault, Upstream};

use super::console::{Console, run_with_input};

/// A server whose only upstream is a mirror of Docker Hub with `library/nginx:1.27`.
async fn with_nginx() -> (Console, Image) {
    let console = Console::new().await;
    let image = Image::builder(7).layers(&[1000]).build();
    console.env.upstream.push("library/nginx", "1.27", &image);
    console.does(&["upstream", "update", "local", "--stands-for", "docker.io"]);
    (console, image)
}

#[tokio::test(flavor = "multi_thread")]
async fn all_commands_accept_all_names_of_an_image() {
    let (console, image) = with_nginx().await;
    let full = format!("{}library/nginx:1.27", console.roadstead.prefix);
    let bare = format!("{}/library/nginx:1.27", console.roadstead.url.trim_start_matches("http://"));
    let names: [&[&str]; 6] = [
        &["nginx:1.27"],
        &["docker.io/library/nginx:1.27"],
        &["docker pull nginx:1.27"],
        &["podman", "pull", "docker.io/nginx:1.27"],
        &[&full],
        &[&bare],
    ];

    for name in names {
        let run = |command: &str| console.does(&[&["image", command], name].concat());
        assert!(run("warm").contains(image.digest()), "{name:?}");
        let search = ["cache", "list", "--search", &name.join(" ")];
        console.until(|| console.does(&search).contains("local     docker.io/library/nginx:1.27")).await;
        assert!(run("explain").contains(image.digest()), "{name:?}");
        run("delete");
        assert!(run("explain").contains("was deleted from the cache.\nDeleted by admin (token)"), "{name:?}");
        assert_eq!(console.does(&["cache", "list", "--layers"]), "Nothing is cached.\n", "{name:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_that_a_new_password_made_stale_has_no_date_in_the_future() {
    let (console, _) = with_nginx().await;
    let set_password = |password| {
        let file = console.env.write("password", password);
        console.does(&["upstream", "update", "local", "--username", "robot", "--password-file", &file]);
    };
    set_password("first");
    console.does(&["image", "warm", "nginx:1.27"]);
    set_password("second");
    let explained = console.does(&["image", "explain", "nginx:1.27"]);
    assert!(explained.contains("the next pull will revalidate it"), "{explained}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warm_up_goes_on_after_what_it_cannot_read() {
    let (console, image) = with_nginx().await;
    let release = "steps: [{image: $(params.builder)}]\n---\nimage: nginx:1.27\n";
    let told = run_with_input(console.command(&["image", "warm", "-"]), release);
    assert_eq!(told.code, Some(0), "{told:?}");
    assert!(told.out.contains(image.digest()) && told.err.contains("$(params.builder) is skipped"), "{told:?}");

    let told = console.types(&["image", "warm", "absent.yaml", "team/gone:1", "web:${TAG}", "nginx:1.27"]);
    assert!(told.out.contains(image.digest()) && told.err.contains("3 of 4 images could not be"), "{told:?}");

    let told = console.types(&["cache", "warm-up", "update", "--every", "24h", "web:${TAG}", "nginx:1.27"]);
    assert!(told.code == Some(1) && told.err.contains("web:${TAG} is skipped"), "{told:?}");
    assert_eq!(console.json(&["cache", "warm-up", "show"])["images"], serde_json::json!(["nginx:1.27"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_act_on_the_image_that_a_pull_gets_and_name_it() {
    let (console, official) = with_nginx().await;
    let hardened = Upstream::start(Config::default()).await.unwrap();
    hardened.push("nginx", "1.27", &Image::builder(8).layers(&[1000]).build());
    console.does(&[
        "upstream",
        "add",
        "hardened",
        &hardened.url(),
        "--registry",
        "all",
        "--host-only",
        "false",
        "--yes",
    ]);

    let warmed = console.json(&["image", "warm", "library/nginx:1.27", "nginx:1.27"]);
    assert_eq!([&warmed[1]["repository"], &warmed[1]["upstream"]], ["nginx", "hardened"]);
    let deleted = console.does(&["image", "delete", "nginx:1.27"]);
    assert!(deleted.starts_with(&format!("{}/nginx:1.27", &hardened.url()["http://".len()..])), "{deleted}");
    assert_eq!(console.types(&["image", "delete", "nginx:1.27"]).code, Some(1));
    assert!(console.does(&["image", "explain", "library/nginx:1.27"]).contains(official.digest()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warm_up_waits_out_a_short_rate_limit() {
    let (console, image) = with_nginx().await;
    console.env.upstream.set_faults([Fault::status(429, "TOOMANYREQUESTS").on_manifests().times(1)]);
    assert!(console.does(&["image", "warm", "library/nginx:1.27"]).contains(image.digest()));
}

#[tokio::test(flavor = "multi_thread")]
async fn adding_an_upstream_that_the_group_has_uses_it_unless_a_setting_would_be_lost() {
    let console = Console::new().await;
    console.does(&["registry", "create", "ci"]);
    let add = ["upstream", "add", "again", &console.env.upstream.url(), "--registry", "ci"];
    let with_rule = console.types(&[&add[..], &["--filter", "deny secret/**"]].concat());
    assert!(with_rule.err.contains("as `local`, with different settings (filters)"), "{with_rule:?}");
    assert_eq!(console.json(&add)["registry_upstreams"][1]["registry_id"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_gets_a_second_upstream_only_for_another_account() {
    let console = Console::new().await;
    let add = ["upstream", "add", "ghcr", "--registry", "1"];
    let added = console.does(&add);
    assert!(added.contains("It serves the image names that begin with all/ghcr.io/."), "{added}");
    assert_eq!(console.json(&add)["id"], 2);
    let file = console.env.write("password", "hunter2");
    let account = ["--username", "me", "--password-file", &file, "--no-test"];
    let refused = console.types(&[&add[..], &account[..]].concat());
    assert!(refused.code != Some(0) && refused.err.contains("choose another name"), "{refused:?}");

    let add = ["upstream", "add", "ghcr-private", "https://ghcr.io", "--registry", "1"];
    assert_eq!(console.json(&[&add[..], &account[..]].concat())["id"], 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_that_would_take_names_of_one_word_needs_a_confirmation() {
    let (console, _) = with_nginx().await;
    console.use_the_image().await;
    let add = ["upstream", "add", "own", "http://127.0.0.1:1", "--registry", "1", "--host-only", "false"];
    let refused = console.fails(1, &add);
    assert!(refused.contains("single-word names") && refused.contains("--yes"), "{refused}");
    assert_eq!(console.json(&["upstream", "list"]).as_array().unwrap().len(), 1);
    console.does(&[&add[..], &["--yes"]].concat());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advised_command_adds_the_upstream_for_a_host() {
    let console = Console::new().await;
    console.does(&["registry", "create", "ci"]);
    for name in ["docker-hub", "quay", "mcr", "ghcr"] {
        console.does(&["upstream", "add", name, "--registry", "1", "--yes"]);
    }
    for host in ["docker.io", "quay.io", "mcr.microsoft.com", "ghcr.io", "gcr.io"] {
        let told = console.types(&["image", "warm", &format!("{host}/a/b:1"), "--registry", "ci"]);
        let text = format!("{}{}", told.out, told.err);
        let command = text.split('`').find_map(|part| part.strip_prefix("roadstead ")).expect(&text);
        let added = console.json(&command.split(' ').collect::<Vec<_>>());
        assert_eq!(added["host_only"], host != "docker.io", "{command}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_host_of_another_registry_is_not_taken_for_that_of_the_server() {
    let (console, image) = with_nginx().await;
    console.does(&["registry", "create", "ci"]);
    console.does(&["upstream", "link", "local", "--registry", "ci"]);
    console.does(&["upstream", "add", "inner.example", "http://127.0.0.1:1", "--registry", "1", "--host-only", "true"]);
    assert!(console.does(&["image", "warm", "cache.example/ci/library/nginx:1.27"]).contains(image.digest()));
    for host in ["gcr.io", "quay.io", "public.ecr.aws", "inner.example"] {
        let name = format!("{host}/ci/library/nginx:1.27");
        console.fails(1, &["image", "delete", &name]);
        let told = console.types(&["image", "warm", &name, "--registry", "ci"]);
        assert!(format!("{told:?}").contains(&format!("has no upstream for {host}")), "{told:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warm_up_of_a_folder_names_what_it_leaves_out() {
    let (console, _) = with_nginx().await;
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("vendor")).unwrap();
    for (name, text) in [
        ("Dockerfile", "FROM nginx:1.27 AS build-amd64\nFROM build-${TARGETARCH}"),
        ("action.yml", "runs: {using: docker, image: Dockerfile}"),
        ("site.yml", "image: /assets/logo.png"),
        ("images.txt", "a/b:1"),
        ("requirements.txt", "flask==3.0"),
    ] {
        std::fs::write(folder.path().join(name), text).unwrap();
    }

    let told = console.types(&["image", "warm", folder.path().to_str().unwrap()]);

    assert!(told.code == Some(0) && !told.err.contains("requirements"), "{told:?}");
    assert!(told.out.contains("The list may be incomplete"), "{told:?}");
    for text in ["build-${TARGETARCH}", "Dockerfile", "/assets/logo.png", "images.txt", "vendor"] {
        assert!(told.err.contains(&format!("{text} is skipped")), "{text}: {told:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_for_a_missing_password_file_is_to_correct_the_file() {
    let console = Console::new().await;
    let auth = Auth::Basic(Credentials::new("robot", "hunter2"));
    let private = Upstream::start(Config { auth, ..Config::default() }).await.unwrap();
    let file = console.env.path("absent").display().to_string();
    console.does(&[
        "upstream",
        "update",
        "local",
        "--upstream-url",
        &private.url(),
        "--auth",
        "file",
        "--auth-as",
        "robot",
        "--auth-file",
        &file,
    ]);

    let pull =
        console.env.request(Method::GET, &console.roadstead, "manifests/1").bearer_auth(console.env.admin_token());
    assert!(!pull.send().await.unwrap().status().is_success());
    console.until(|| console.types(&["why", "library/demo:1"]).out.contains("keys, role or password file")).await;
}
