//! A few short runs. `cargo xtask long-simulation` makes more of them, and longer ones.

use std::process::Command;

#[test]
fn every_invariant_holds_in_a_short_run() {
    let folder = tempfile::tempdir().unwrap();
    let mut run = Command::new(env!("CARGO_BIN_EXE_roadstead-sim"));
    // Environment variables could make runs differ.
    run.env_clear().current_dir(folder.path()).args(["one", "--scenario", "smoke", "--seed", "0"]);
    let output = run.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

fn keeps_the_promises(seeds: &str) {
    let arguments = ["--scenarios", "promises", "--seeds", seeds];
    let output = Command::new(env!("CARGO_BIN_EXE_roadstead-sim")).args(arguments).output().expect("it starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

#[test]
fn the_promises_of_the_documentation_are_kept() {
    keeps_the_promises("0..10");
}

/// In this seed, a gateway stops while the upstream of its download fails.
#[test]
fn no_download_outlives_the_drain_of_its_gateway() {
    keeps_the_promises("452..453");
}
