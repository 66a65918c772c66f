//! The web interface in headless Chromium, with real clients. The scripts in `browser` have the steps, and check each page with axe.

use roadstead_synthetic::registry::Recipe;
use roadstead_testkit::{POLL_INTERVAL, Roadstead, Sandbox, repository};

use crate::support::engines::start_docker;
use crate::support::is_long;
use crate::support::public_registries::{self, CA_FILE};

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_gets_from_a_new_installation_to_the_explanation_of_a_failed_pull() {
    let sandbox = Sandbox::new();
    let _upstreams = public_registries::start(&sandbox).await;
    let roadstead = sandbox.serve(&format!("--data-dir data --anonymous-pull false --upstream-ca {CA_FILE}"));
    sandbox.write("banner", &roadstead.printed_so_far());
    sandbox.set("ROADSTEAD_SCREENSHOTS", std::env::var_os("ROADSTEAD_SCREENSHOTS").unwrap_or_default());
    let script = repository("tests/e2e/browser/tour.js");
    println!("{}", sandbox.run(&format!("node '{}' . {}", script.display(), if is_long() { "long" } else { "" })));
}

/// The steps are in `browser/incident.js`.
#[tokio::test(flavor = "multi_thread")]
async fn a_responder_finds_a_digest_recalls_it_and_exports_who_pulled_it() {
    let sandbox = Sandbox::new();
    let _upstreams = public_registries::start(&sandbox).await;
    let _roadstead = sandbox.serve(&format!("--anonymous-pull false --upstream-ca {CA_FILE}"));
    sandbox.set("ROADSTEAD_SCREENSHOTS", std::env::var_os("ROADSTEAD_SCREENSHOTS").unwrap_or_default());
    let script = repository("tests/e2e/browser/incident.js");
    println!("{}", sandbox.run(&format!("node '{}' {}", script.display(), if is_long() { "long" } else { "" })));
}

/// The steps are in `browser/rules.js`. It moves the clock of Roadstead ahead.
#[tokio::test(flavor = "multi_thread")]
async fn an_operator_moves_a_team_to_a_hardened_image_and_rolls_a_tag_back() {
    let sandbox = Sandbox::new();
    let upstreams = public_registries::start(&sandbox).await;
    let python = |seed| Recipe {
        repository: "library/python".into(),
        tag: "3.13".into(),
        seed,
        layers: vec![10 << 10],
        tar: true,
    };
    upstreams[0].create_image(python(10)).await;

    // The script asks for a new image by one file, and waits for another.
    let (asked, moved) = (sandbox.path("move"), sandbox.path("moved"));
    let _hub = tokio::spawn(async move {
        while !asked.exists() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        upstreams[0].create_image(python(11)).await;
        std::fs::write(moved, "").unwrap();
        upstreams
    });

    sandbox.write("days", "+0d");
    let clock = "LD_PRELOAD=$(ls /usr/lib/*/faketime/libfaketimeMT.so.1) FAKETIME_TIMESTAMP_FILE=$PWD/days FAKETIME_NO_CACHE=1 \
                 FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1";
    let serve = format!(
        "env {clock} roadstead serve --allow-upstream-network 127.0.0.0/8 --anonymous-pull false --upstream-ca {CA_FILE}"
    );
    let _roadstead = Roadstead::from(sandbox.start("roadstead", &serve)).until_it_serves();
    sandbox.run("echo secret > password; roadstead upstream create dhi.io --registry 1 --username user --password-file password --hardened true");

    let mirror =
        "[[registry]]\nlocation = 'docker.io'\n[[registry.mirror]]\nlocation = '127.0.0.1:8080'\ninsecure = true\n";
    sandbox.write("/etc/containers/registries.conf", mirror);
    let _docker = start_docker(&sandbox, "{}");

    sandbox.set("ROADSTEAD_SCREENSHOTS", std::env::var_os("ROADSTEAD_SCREENSHOTS").unwrap_or_default());
    let script = repository("tests/e2e/browser/rules.js");
    println!("{}", sandbox.run(&format!("node '{}' {}", script.display(), if is_long() { "long" } else { "" })));
}

/// The steps are in `browser/checks.js`. It runs the commands that the page shows.
#[tokio::test(flavor = "multi_thread")]
async fn an_operator_requires_a_check_and_releases_an_image_that_fails_it() {
    let sandbox = Sandbox::new();
    let _upstreams = public_registries::start(&sandbox).await;
    let _roadstead = sandbox.serve(&format!("--anonymous-pull true --upstream-ca {CA_FILE}"));
    sandbox.set("ROADSTEAD_SCREENSHOTS", std::env::var_os("ROADSTEAD_SCREENSHOTS").unwrap_or_default());
    let script = repository("tests/e2e/browser/checks.js");
    println!("{}", sandbox.run(&format!("node '{}' {}", script.display(), if is_long() { "long" } else { "" })));
}

/// The steps are in `browser/teams.js`, which also receives the webhook's messages.
#[tokio::test(flavor = "multi_thread")]
async fn an_admin_adds_a_team_and_its_webhook() {
    let sandbox = Sandbox::new();
    let _upstreams = public_registries::start(&sandbox).await;
    let _roadstead = sandbox.serve(&format!("--anonymous-pull false --upstream-ca {CA_FILE}"));
    sandbox.set("ROADSTEAD_SCREENSHOTS", std::env::var_os("ROADSTEAD_SCREENSHOTS").unwrap_or_default());
    let script = repository("tests/e2e/browser/teams.js");
    println!("{}", sandbox.run(&format!("node '{}' {}", script.display(), if is_long() { "long" } else { "" })));
}
