//! `roadstead-loadtest run` as operators use it. The server under test is the synthetic upstream.

use std::process::{Command, Output};
use std::sync::atomic::{AtomicU16, Ordering};

use roadstead_synthetic::registry::{Auth, Config, Credentials, Effect, Fault, Kind};
use serde_json::Value;

use crate::registry_fixture::{REPOSITORY, RegistryFixture};

async fn program(args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_roadstead-loadtest"));
    command.args(args).env("ROADSTEAD_TOKEN", "rst_first");
    tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap()
}

/// The exit code and the JSON report.
async fn run(args: &[&str]) -> (i32, Value) {
    let output = program(&[&["run", "--json", "-"], args].concat()).await;
    (output.status.code().unwrap(), serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}")))
}

fn image(registry: &RegistryFixture) -> String {
    format!("{}/{REPOSITORY}:1", registry.upstream.addr())
}

/// An unused address. Its port is below the ephemeral range, so the kernel does not give it to another socket before the
/// program has bound it.
fn free_address() -> String {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(16_000);

    // Copies of the tests that run at the same time start at different ports.
    let offset = (std::process::id() % 1000) as u16 * 10;
    loop {
        let port = NEXT_PORT.fetch_add(1, Ordering::Relaxed) + offset;
        if let Ok(listener) = std::net::TcpListener::bind(("127.0.0.1", port)) {
            return listener.local_addr().unwrap().to_string();
        }
    }
}

#[tokio::test]
async fn a_failed_pull_fails_the_test_and_is_counted_by_reason() {
    let registry = RegistryFixture::start().await;
    registry.upstream.set_faults([Fault::status(404, "MANIFEST_UNKNOWN").on(Kind::ManifestHead).times(1)]);
    let (code, report) = run(&["--pulls", "3", &image(&registry)]).await;
    assert_eq!((code, &report["verdict"]), (2, &"Failed. 1 of 3 pulls failed.".into()));
    assert_eq!(
        report["loads"][0]["servers"][0]["failures"]["resolving the tag: the server responded with 404 Not Found"],
        1
    );
}

#[tokio::test]
async fn in_an_open_loop_one_stall_delays_all_pulls_that_are_due_meanwhile() {
    let registry = RegistryFixture::start().await;
    registry.upstream.set_faults([Fault::new(Effect::Latency { millis: 1000 }).on(Kind::ManifestHead).times(1)]);
    let (code, report) = run(&["--rate", "100", "--pulls", "20", "--max-p99", "500ms", &image(&registry)]).await;
    assert_eq!(code, 2);
    assert!(report["loads"][0]["servers"][0]["latency_ms"]["p50"].as_f64().unwrap() > 800.0, "{report}");
}

#[tokio::test]
async fn runners_use_the_next_address_when_one_is_down() {
    let registry = RegistryFixture::start().await;
    let server = format!("127.0.0.1:1,{}", registry.upstream.addr());
    let (code, report) = run(&["--runners", "4", "--server", &server, &format!("{REPOSITORY}:1")]).await;
    assert_eq!((code, &report["loads"][0]["servers"][0]["retries"]), (0, &2.into()));
}

#[tokio::test]
async fn two_drivers_share_the_pulls_and_servers_take_turns() {
    let (one, other, leader) = (RegistryFixture::start().await, RegistryFixture::start().await, free_address());
    let servers =
        [format!("--server=one={}", one.upstream.addr()), format!("--server=other={}", other.upstream.addr())];
    let image = format!("{REPOSITORY}:1");
    let args = [
        "--drivers=2",
        "--drivers-listen",
        &leader,
        "--rounds=2",
        "--runners=3",
        "--pulls=7",
        &servers[0],
        &servers[1],
        &image,
    ];
    let joining = ["join", &leader];

    let ((code, report), joined) = tokio::join!(run(&args), program(&joining));
    assert!(code == 0 && joined.status.success(), "{joined:?}");
    for (server, registry) in [one, other].iter().enumerate() {
        assert_eq!(registry.upstream.counters().blob_gets(registry.layer().digest()), 14);
        assert_eq!(report["loads"][0]["servers"][server]["completed"], 14);
    }
}

#[tokio::test]
async fn the_token_of_the_first_server_is_not_sent_to_the_second() {
    let config = || Config { auth: Auth::Basic(Credentials::new("loadtest", "rst_first")), ..Config::default() };
    let registries = [RegistryFixture::with(config()).await, RegistryFixture::with(config()).await];
    let [first, second] = registries.each_ref().map(|registry| format!("--server={}", registry.upstream.addr()));
    let (_, report) = run(&[&first, &second, &format!("{REPOSITORY}:1")]).await;
    assert_eq!([0, 1].map(|server| report["loads"][0]["servers"][server]["failed"].as_u64().unwrap()), [0, 1]);
}

#[tokio::test]
async fn a_test_with_a_dead_address_or_a_missing_event_does_not_pass() {
    let registry = RegistryFixture::start().await;
    let (alive, image) = (registry.upstream.addr().to_string(), format!("{REPOSITORY}:1"));
    let dead = program(&["run", "--scenario=failover", "--server", &format!("{alive},127.0.0.1:1"), &image]).await;
    assert!(String::from_utf8_lossy(&dead.stderr).contains("cannot warm the cache"), "{dead:?}");
    let (code, report) = run(&["--scenario=failover", "--pulls=1", "--server", &alive, &image]).await;
    assert!(code == 1 && report["verdict"].as_str().unwrap().contains("before the event “stop”"), "{report}");
}

#[tokio::test]
async fn a_scenario_serves_its_images_plays_its_events_and_writes_a_page() {
    let (directory, upstream) = (tempfile::tempdir().unwrap(), free_address());
    let [scenario, page, mark] =
        ["scenario.toml", "page.html", "mark"].map(|name| directory.path().join(name).display().to_string());
    let text = r#"
        image = [{ name = "base", layers = ["10kB"] }, { name = "app", base = "base", layers = ["1kB"], count = 2 }]
        load = [{ name = "<b>", images = ["app"], runners = 3, event = [{ name = "new", rebuild = "base" }] }]"#;
    std::fs::write(&scenario, text).unwrap();
    let on = format!("--on=new=echo ran >>{mark}");
    let (code, report) =
        run(&["--scenario", &scenario, "--server", &upstream, "--upstream-listen", &upstream, "--html", &page, &on])
            .await;
    let measured = &report["loads"][0]["servers"][0];
    assert_eq!((code, &measured["completed"], &measured["cost"]["upstream_bytes"]), (0, &6.into(), &measured["bytes"]));
    let page = std::fs::read_to_string(page).unwrap();
    assert!(page.contains("Passed. With the cache: 6 pulls") && !page.contains("<b>"));
    assert!(page.contains("Without a cache: 6 pulls") && page.contains("hardware unknown"));
    assert_eq!(std::fs::read_to_string(mark).unwrap(), "ran\n", "the pulls without a cache run no command");
}
