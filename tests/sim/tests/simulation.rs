//! A few seeds of the model. `cargo xtask model` runs more, and the gate runs the scenario `mix`.

use std::process::Command;

fn assert_succeeds(arguments: &[&str]) {
    let output = Command::new(env!("CARGO_BIN_EXE_roadstead-sim")).args(arguments).output().expect("it starts");
    assert!(
        output.status.success(),
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
}

/// A series also checks that runs are deterministic, and that the model detects deliberate errors.
#[test]
fn the_promises_of_the_documentation_are_kept() {
    assert_succeeds(&["--scenarios", "promises", "--seeds", "0..1"]);
}

#[test]
fn the_default_settings_give_the_answers_of_the_origin_and_survive_its_outages() {
    assert_succeeds(&["--scenarios", "defaults", "--seeds", "0..4"]);
}

/// In this seed, a gateway stops while the upstream of its download fails.
#[test]
fn no_download_outlives_the_drain_of_its_gateway() {
    assert_succeeds(&["one", "--scenario", "promises", "--seed", "452"]);
}

#[test]
fn a_single_run_leaves_only_the_requested_files() {
    let directory = tempfile::tempdir().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_roadstead-sim"))
        .args(["one", "--scenario", "promises", "--seed", "0", "--history-to", "history.txt"])
        .env_clear()
        .env("TMPDIR", directory.path())
        .current_dir(directory.path())
        .output()
        .expect("it starts");
    assert!(output.status.success(), "{output:?}");

    let left: Vec<_> = directory.path().read_dir().unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, ["history.txt"]);
}
