//! The commands that start a Roadstead of their own: the demo, and the trial for a laptop.

use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::process::Command;

use futures::FutureExt as _;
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
const TOUR: [(&str, &str); 14] = [
    ("/ui/", "was recalled"),
    ("/ui/images/docker.io/library/golang:1.25", "contains a backdoor"),
    ("/ui/policy/recalls", "already in use when the cooldown was added"),
    ("/ui/policy", "dhi.io/python"),
    ("/ui/policy/held", "nginx"),
    ("/ui/images/docker.io/library/nginx:1.29", "cooldown"),
    ("/ui/images/quay.io/prometheus/prometheus:v3.5.0", "Failed"),
    ("/ui/policy/checks", "no signatures found"),
    ("/ui/images/docker.io/library/node:22", "Pinned"),
    ("/ui/why?q=library/node:16", "gets no security updates"),
    ("/ui/adoption?weeks=13", "Share of pulls by week"),
    ("/ui/settings/teams", "acme/analytics"),
    ("/ui/audit", "payments"),
    ("/ui/registries/2", "docker-hub"),
];

/// Opens the sign-in link, and then follows the tour.
async fn take_tour(link: &str) {
    let client = http_client();
    let url = link.split_once("/ui/").unwrap().0;
    let signed_in = client.post(link).header("origin", url).send().await.unwrap();
    let session = signed_in.headers()["set-cookie"].to_str().unwrap().split(';').next().unwrap();
    let open = async |page: &str| {
        let response = client.get(format!("{url}{page}")).header("cookie", session).send().await.unwrap();
        response.text().await.unwrap()
    };

    let overview = open("/ui/").await;
    assert!(overview.contains("history is simulated. <a href=\"/ui/docs/start/demo.md\">"), "{overview}");

    let tour = open("/ui/docs/start/demo.md").await;
    let article = tour.split_once("<article").unwrap().1.split_once("</article>").unwrap().0;
    let links = article.split(" href=\"").skip(1).map(|rest| rest.split('"').next().unwrap());
    let pages: Vec<_> = links.filter(|link| link.starts_with("/ui/")).collect();
    assert_eq!(pages, TOUR.map(|(page, _)| page));

    for (page, text) in TOUR {
        eventually(&format!("{page} shows {text}"), async || open(page).await.contains(text)).await;
    }
    let held = open("/ui/images/docker.io/library/nginx:1.29").await;
    assert!(!held.contains("not held"), "{held}");
}

#[tokio::test]
async fn the_demo_fills_the_pages_and_leaves_nothing_behind() {
    let temporary = tempfile::tempdir().unwrap();
    let demo = Process::spawn(program(temporary.path(), "demo"));
    demo.printed_line("Press Ctrl-C to stop the demo");
    let link = demo.printed_line("  http://").trim().to_owned();
    let printed = demo.printed_so_far();
    let commands = printed.split("\n\n").find(|block| block.starts_with("  export")).unwrap();
    let visit = async {
        take_tour(&link).await;
        eventually("the printed commands explain a failed pull", async || {
            let why = Command::new("/bin/sh").env_clear().args(["-c", commands]).output().unwrap();
            String::from_utf8_lossy(&why.stdout).contains("gets no security updates")
        })
        .await;
    };
    // A panic would kill the demo, which then could not end its server.
    let visited = AssertUnwindSafe(visit).catch_unwind().await;
    let had_data = !is_empty(temporary.path());

    demo.signal(Signal::INT);
    assert_eq!(demo.ended().code, Some(0));
    visited.unwrap();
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
