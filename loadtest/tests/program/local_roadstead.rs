//! The commands that start a Roadstead of their own: the demo, and the trial for a laptop.

use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::process::Command;

use futures::FutureExt as _;
use roadstead_testkit::documentation::{self, is_printed};
use roadstead_testkit::{Process, Signal, eventually, http_client, refused, roadstead_program, run};
use serde_json::Value;

/// The user's environment has settings for another server, and a proxy that does not answer.
fn program(temporary: &Path, arguments: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_roadstead-loadtest"));
    command.args(arguments.split(' ')).env("ROADSTEAD_BIN", roadstead_program()).env("TMPDIR", temporary);
    command.env("ROADSTEAD_STORAGE_S3_BUCKET", "production").env("HTTP_PROXY", "http://127.0.0.1:1");
    command
}

fn is_empty(directory: &Path) -> bool {
    directory.read_dir().unwrap().next().is_none()
}

/// The pages that the tour links to, each with text that the tour promises.
const TOUR: [(&str, &str); 16] = [
    ("/ui/", "Nothing needs attention"),
    ("/ui/images/docker.io/library/golang:1.25", "181bf0be596f"),
    ("/ui/who?image=181bf0be596f", "acme/platform/"),
    ("/ui/who?image=docker.io/library/golang:1.25", "16725904b83f"),
    ("/ui/images/docker.io/library/golang:1.25", "Digests"),
    ("/ui/policy/recalls", "Recalls and releases"),
    ("/ui/policy", "dhi.io/python"),
    ("/ui/images/docker.io/library/nginx:1.29", "Cooldown ends"),
    ("/ui/policy/checks", "prometheus"),
    ("/ui/images/docker.io/library/node:22", "Pinned"),
    ("/ui/why?q=library/node:16", "gets no security updates"),
    ("/ui/adoption?weeks=13", "Share of pulls by week"),
    ("/ui/audit?kind=change", "already in use when the cooldown was added"),
    ("/ui/images", "dotnet/"),
    ("/ui/settings/teams", "acme/analytics"),
    ("/ui/docs/start/demo.md#what-is-real-and-what-is-simulated", "a thousandth of their real size"),
];

/// Opens the sign-in link, and then every page that the tour links to. `tests/e2e` takes the tour in a browser.
async fn open_pages_of_tour(link: &str) {
    let client = http_client();
    let url = link.split_once("/ui/").unwrap().0;
    let signed_in = client.post(link).header("origin", url).send().await.unwrap();
    let session = signed_in.headers()["set-cookie"].to_str().unwrap().split(';').next().unwrap();
    let get = |page: &str| client.get(format!("{url}{page}")).header("cookie", session).send();
    let open = async |page: &str| {
        let mut response = get(page).await.unwrap();
        // A short digest redirects to the full one.
        if let Some(location) = response.headers().get("location").cloned() {
            response = get(location.to_str().unwrap()).await.unwrap();
        }
        response.text().await.unwrap()
    };

    let tour = open("/ui/docs/start/demo.md").await;
    let article = tour.split_once("<article").unwrap().1.split_once("</article>").unwrap().0;
    let links = article.split(" href=\"").skip(1).map(|rest| rest.split('"').next().unwrap());
    let is_step = |link: &&str| !link.starts_with("/ui/docs/") || TOUR.iter().any(|(page, _)| page == link);
    let pages: Vec<_> = links.filter(|link| link.starts_with("/ui/")).filter(is_step).collect();
    assert_eq!(pages, TOUR.map(|(page, _)| page));

    assert!(!open("/ui/").await.contains("node:22"), "the pin needs attention");
    for (page, text) in TOUR {
        eventually(&format!("{page} shows {text}"), async || open(page).await.contains(text)).await;
    }
}

/// Runs the commands of the tour, and compares their output. `setup` has the commands that the demo has printed.
fn handle_incident(setup: &str) {
    for block in documentation::page("start/demo").blocks() {
        let script = format!("exec 2>&1\n{setup}\n{}", block.content.commands().join("\n"));
        let printed = run(Command::new("/bin/sh").env_clear().args(["-ec", &script]));

        for shown in block.content.0.lines().filter(|line| !line.starts_with("$ ")) {
            assert!(is_printed(shown, &printed), "`{shown}` is not in:\n{printed}");
        }
    }
}

#[tokio::test]
async fn the_demo_matches_its_tour_and_leaves_nothing_behind() {
    let temporary = tempfile::tempdir().unwrap();
    let folder_with_space = tempfile::TempDir::with_prefix("my programs").unwrap();
    let server = folder_with_space.path().join("roadstead");
    std::os::unix::fs::symlink(roadstead_program(), &server).unwrap();
    let mut command = program(temporary.path(), "demo");
    command.env("ROADSTEAD_BIN", server);

    let demo = Process::spawn(command);
    let visit = async {
        demo.printed_line_after_progress("Press Ctrl-C to stop the demo");
        let link = demo.printed_line("  http://").trim().to_owned();
        let printed = demo.printed_so_far();
        let commands = printed.split("\n\n").find(|block| block.starts_with("  export")).unwrap();

        assert_eq!(printed.matches("rst_").count(), 1, "only the commands have a token:\n{printed}");
        open_pages_of_tour(&link).await;
        handle_incident(commands);
    };
    // A panic would kill the demo, which then could not end its server.
    let visited = AssertUnwindSafe(visit).catch_unwind().await;
    let had_data = !is_empty(temporary.path());

    demo.signal(Signal::INT);
    let ended = demo.ended();
    visited.unwrap();
    assert_eq!(ended.code, Some(0));
    assert!(had_data && is_empty(temporary.path()));
    let mut processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    assert!(
        !processes.any(|process| process.path().join("cwd").read_link().is_ok_and(|cwd| cwd.starts_with(&temporary)))
    );
}

#[test]
fn without_roadstead_the_demo_says_how_to_name_it() {
    let temporary = tempfile::tempdir().unwrap();
    let mut demo = program(temporary.path(), "demo");
    demo.env("ROADSTEAD_BIN", "/missing");
    let (code, message) = refused(demo);
    assert!(code == Some(1) && message.contains("cannot start /missing (set ROADSTEAD_BIN"), "{message}");
    assert!(is_empty(temporary.path()));
}

#[test]
fn the_trial_reports_its_real_settings_and_the_same_pulls_without_a_cache() {
    let temporary = tempfile::tempdir().unwrap();
    let line = "run --scenario laptop --start-roadstead --runners 2 --pulls 4 --max-p99 10m --json -";
    let report: Value = serde_json::from_str(&run(&mut program(temporary.path(), line))).unwrap();

    assert_eq!(report["title"], "Load test: 2 runners, 4 pulls");
    let verdict = report["verdict"].as_str().unwrap();
    assert!(verdict.starts_with("With the cache, the upstream sent") && verdict.ends_with("4 pulls."), "{verdict}");
    assert!(
        report["setup"]["servers"][0].as_str().unwrap().starts_with("Roadstead: on the same machine as the driver")
    );
    let [cached, direct] = [0, 1].map(|server| &report["loads"][0]["servers"][server]);
    assert_eq!([&cached["completed"], &direct["completed"]], [4, 4]);
    assert!(cached["cost"]["upstream_bytes"].as_u64().unwrap() < direct["cost"]["upstream_bytes"].as_u64().unwrap());
    assert_eq!(cached["latency_ms"].get("p99"), Some(&Value::Null));
    assert!(is_empty(temporary.path()));
}

#[test]
fn the_warm_up_caches_everything_that_docker_29_pulls() {
    let temporary = tempfile::tempdir().unwrap();
    let scenario = r#"
        image = [{ name = "official", layers = ["1kB"], count = 2, attested = true }]
        load = [{ client = "docker29" }]"#;
    std::fs::write(temporary.path().join("scenario.toml"), scenario).unwrap();

    let mut driver = program(temporary.path(), "run --scenario scenario.toml --start-roadstead --json -");
    let report: Value = serde_json::from_str(&run(driver.current_dir(&temporary))).unwrap();

    // Each direct pull gets the index, the image, the attestation and the 404 for its referrers.
    let costs = [0, 1].map(|server| &report["loads"][0]["servers"][server]["cost"]);
    assert_eq!(costs.map(|cost| &cost["upstream_manifest_gets"]), [0, 8]);
}
