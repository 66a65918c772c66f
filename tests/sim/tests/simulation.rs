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

#[test]
fn the_promises_of_the_documentation_are_kept() {
    let arguments = ["--scenarios", "promises", "--seeds", "0..10"];
    let output = Command::new(env!("CARGO_BIN_EXE_roadstead-sim")).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}
