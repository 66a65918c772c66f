//! The first start: what it prints and writes, and that it sends no requests.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::test_env::TestEnv;
use roadstead_testkit::{Roadstead, files};

/// The prefix in the banner's `docker pull` command.
fn docker_prefix(roadstead: &Roadstead) -> String {
    if cfg!(target_os = "macos") {
        roadstead.prefix.replace("127.0.0.1", "host.docker.internal")
    } else {
        roadstead.prefix.clone()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_prints_pull_prefix_upstreams_and_token_file() {
    let env = TestEnv::new().await;
    let second = ["--upstream", "second=https://second.example/v2/project"];
    let first = env.upstream_arg();
    let mut args = vec!["--upstream", &*first];
    args.extend(second);
    let roadstead = Roadstead::start(env.serve(&args));

    assert!(roadstead.prefix.starts_with("127.0.0.1:"), "{}", roadstead.prefix);
    assert!(roadstead.prefix.ends_with("/all/"), "{}", roadstead.prefix);
    assert!(!roadstead.prefix.contains(":0/"), "{}", roadstead.prefix);
    let upstreams = roadstead.printed_line("  Upstreams");
    assert!(upstreams.contains("1. local") && upstreams.ends_with(&env.upstream.url()), "{upstreams}");
    let printed = roadstead.printed_so_far();
    assert!(printed.contains("2. second  https://second.example/v2/project"), "{printed}");

    let token = env.admin_token();
    assert!(token.starts_with("rst_") && token.len() == 68, "{token}");
    assert!(roadstead.printed_line("  Admin token").ends_with("/data/admin-token"));

    let command = roadstead.printed_line("  docker pull ");
    assert!(command.starts_with(&format!("  docker pull {}", docker_prefix(&roadstead))), "{command}");
    assert_eq!(env.status(&format!("{}/metrics", roadstead.admin_url)).await, 200);
    let ended = roadstead.stop();
    assert!(!ended.logged.contains(&token) && !ended.printed.contains(&token), "its file is for its owner alone");
}

#[tokio::test(flavor = "multi_thread")]
async fn by_default_it_serves_docker_hub_mcr_and_quay() {
    let env = TestEnv::new().await;
    let roadstead = Roadstead::start(env.serve(&[]));
    let printed = roadstead.printed_so_far();
    let positions: Vec<usize> = ["1. docker-hub", "2. mcr", "3. quay"]
        .iter()
        .map(|part| printed.find(part).unwrap_or_else(|| panic!("{part} is missing in\n{printed}")))
        .collect();
    assert!(positions.is_sorted(), "{printed}");
    assert_eq!(
        roadstead.printed_line("  docker pull "),
        format!("  docker pull {}library/alpine:3.20", docker_prefix(&roadstead))
    );
    roadstead.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_without_an_effect_cause_a_warning() {
    let env = TestEnv::new().await;
    let protected = ["--protected-image", "base/**", "--protected-image", "upstream unknown a"];
    let roadstead = Roadstead::start(env.serve(&protected));
    let printed = roadstead.printed_so_far();
    assert!(printed.contains("`upstream unknown a`, which protects nothing"), "{printed}");
    assert!(!printed.contains("base/**"), "the group `default` has upstreams: {printed}");
    roadstead.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_files_are_only_readable_by_their_owner() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let mode = |name: &str| std::fs::metadata(env.data(name)).unwrap().permissions().mode() & 0o777;
    for name in ["admin-token", "secret-key"] {
        assert_eq!(mode(name), 0o600, "{name}");
    }
    for name in ["", "node", "blobs", "spool"] {
        assert_eq!(mode(name), 0o700, "{name}");
    }
    roadstead.stop();
    // The metadata stores only the hash of a token.
    let token = std::fs::read(env.data("admin-token")).unwrap();
    let token = token.trim_ascii();
    for file in files(&env.data("node")) {
        let bytes = std::fs::read(&file).unwrap();
        assert!(!bytes.windows(token.len()).any(|window| window == token), "{}", file.display());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn everything_in_an_existing_directory_is_private() {
    let env = TestEnv::new().await;
    let open = |name: &str| {
        std::fs::create_dir_all(env.data(name)).unwrap();
        std::fs::set_permissions(env.data(name), Permissions::from_mode(0o755)).unwrap();
    };
    let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    open("");

    for is_first in [true, false] {
        let roadstead = env.start();
        env.pull(&roadstead, "1").await;
        if is_first {
            env.until_recorded(&roadstead).await;
        }

        let written = files(&env.data(""));
        assert!(written.len() > 5, "{written:?}");
        for file in written {
            assert_eq!(mode(&file) & 0o077, 0, "{}", file.display());
        }
        for folder in ["node", "blobs", "spool", "audit"] {
            assert_eq!(mode(&env.data(folder)), 0o700, "{folder}");
        }
        // An empty directory is closed. One with files may be shared on purpose.
        assert_eq!(mode(&env.data("")), if is_first { 0o700 } else { 0o755 });

        let logged = roadstead.stop().logged;
        assert_eq!(logged.contains("run `chmod go-rwx "), !is_first, "{logged}");

        for name in ["", "node", "blobs", "spool", "audit"].iter() {
            open(name);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_pulls_an_image() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    env.pull(&roadstead, "1").await;
    let downloads = env.downloads();
    env.pull(&roadstead, "1").await;
    env.pull(&roadstead, env.image.digest()).await;
    assert_eq!(env.downloads(), downloads, "the second pull is served from the cache");
    roadstead.stop();
}

/// One upstream refuses connections, another accepts them and never answers. Neither receives a request before the
/// first pull.
#[tokio::test(flavor = "multi_thread")]
async fn it_is_ready_while_every_upstream_is_down() {
    let env = TestEnv::new().await;
    // This listener comes first: after the upstream has stopped, its port could be assigned to it.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    env.upstream.stop().await;
    silent.set_nonblocking(true).unwrap();
    let silent_arg = format!("silent=http://{}", silent.local_addr().unwrap());
    let roadstead = Roadstead::start(env.serve(&["--upstream", &env.upstream_arg(), "--upstream", &silent_arg]));
    for url in [&roadstead.url, &roadstead.admin_url] {
        assert_eq!(env.status(&format!("{url}/readyz")).await, 200);
        assert_eq!(env.status(&format!("{url}/livez")).await, 200);
    }
    assert_eq!(silent.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock, "an upstream was asked at start");
    roadstead.stop();
}
