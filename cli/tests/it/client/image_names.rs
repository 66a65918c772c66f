//! An image has the same names in all commands, and a name that cannot be read stops no other.

use roadstead_loadtest::image::Image;
use roadstead_loadtest::registry::{Config, Fault, Upstream};

use super::console::{Console, run_with_input};

/// A server whose only upstream is a mirror of Docker Hub with `library/nginx:1.27`.
async fn with_nginx() -> (Console, Image) {
    let console = Console::new().await;
    let image = Image::builder(7).layers(&[1000]).build();
    console.world.upstream.push("library/nginx", "1.27", &image);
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
        let run = |command: &str| console.does(&[&["cache", command], name].concat());
        assert!(run("warm").contains(image.digest()), "{name:?}");
        let search = ["cache", "list", "--search", &name.join(" ")];
        console.until(|| console.does(&search).contains("local     library/nginx/manifests/1.27")).await;
        assert!(run("explain").contains(image.digest()), "{name:?}");
        run("delete");
        assert!(run("explain").contains("deleted by token:admin at"), "{name:?}");
        assert_eq!(console.does(&["cache", "list"]), "Nothing is cached.\n", "{name:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_that_a_new_password_made_stale_has_no_date_in_the_future() {
    let (console, _) = with_nginx().await;
    let set_password = |password| {
        let file = console.world.write("password", password);
        console.does(&["upstream", "update", "local", "--username", "robot", "--password-file", &file]);
    };
    set_password("first");
    console.does(&["cache", "warm", "nginx:1.27"]);
    set_password("second");
    let explained = console.does(&["cache", "explain", "nginx:1.27"]);
    assert!(explained.contains("to be checked again"), "{explained}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warm_up_goes_on_after_what_it_cannot_read() {
    let (console, image) = with_nginx().await;
    let release = "steps: [{image: $(params.builder)}]\n---\nimage: nginx:1.27\n";
    let told = run_with_input(console.command(&["cache", "warm", "-"]), release);
    assert_eq!(told.code, Some(0), "{told:?}");
    assert!(told.out.contains(image.digest()) && told.err.contains("$(params.builder) is skipped"), "{told:?}");

    let told = console.types(&["cache", "warm", "absent.yaml", "team/gone:1", "web:${TAG}", "nginx:1.27"]);
    assert!(told.out.contains(image.digest()) && told.err.contains("3 of 4 images could not be"), "{told:?}");

    let told = console.types(&["cache", "warm", "--every", "24h", "web:${TAG}", "nginx:1.27"]);
    assert!(told.code == Some(1) && told.err.contains("web:${TAG} is left out"), "{told:?}");
    assert_eq!(console.json(&["cache", "warm"])["images"], serde_json::json!(["nginx:1.27"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_act_on_the_image_that_a_pull_gets_and_name_it() {
    let (console, official) = with_nginx().await;
    let hardened = Upstream::start(Config::default()).await.unwrap();
    hardened.push("nginx", "1.27", &Image::builder(8).layers(&[1000]).build());
    console.does(&["upstream", "add", "hardened", &hardened.url(), "--registry", "default"]);

    let warmed = console.json(&["cache", "warm", "library/nginx:1.27", "nginx:1.27"]);
    assert_eq!([&warmed[1]["repository"], &warmed[1]["upstream"]], ["nginx", "hardened"]);
    assert!(console.does(&["cache", "delete", "nginx:1.27"]).starts_with("nginx:1.27 of upstream hardened\n"));
    assert_eq!(console.types(&["cache", "delete", "nginx:1.27"]).code, Some(1));
    assert!(console.does(&["cache", "explain", "library/nginx:1.27"]).contains(official.digest()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warm_up_waits_out_a_short_rate_limit() {
    let (console, image) = with_nginx().await;
    console.world.upstream.set_faults([Fault::status(429, "TOOMANYREQUESTS").on_manifests().times(1)]);
    assert!(console.does(&["cache", "warm", "library/nginx:1.27"]).contains(image.digest()));
}

#[tokio::test(flavor = "multi_thread")]
async fn adding_an_upstream_that_the_group_has_uses_it_unless_a_setting_would_be_lost() {
    let console = Console::new().await;
    console.does(&["registry", "create", "ci"]);
    let add = ["upstream", "add", "again", &console.world.upstream.url(), "--registry", "ci"];
    let with_rule = console.types(&[&add[..], &["--rule", "deny secret/**"]].concat());
    assert!(with_rule.err.contains("as `local`, with other settings (rules)"), "{with_rule:?}");
    assert_eq!(console.json(&add)["registry_upstreams"][1]["registry_id"], 2);
}
