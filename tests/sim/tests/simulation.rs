//! A few seeds of the model. `cargo xtask model` runs more, and the gate runs the scenario `mix`.

use std::process::Command;

fn keeps_the_promises(seeds: &str) {
    let arguments = ["--scenarios", "promises", "--seeds", seeds];
    let output = Command::new(env!("CARGO_BIN_EXE_roadstead-sim")).args(arguments).output().expect("it starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

#[test]
fn the_promises_of_the_documentation_are_kept() {
    keeps_the_promises("0..1");
}

/// In this seed, a gateway stops while the upstream of its download fails.
#[test]
fn no_download_outlives_the_drain_of_its_gateway() {
    keeps_the_promises("452..453");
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
