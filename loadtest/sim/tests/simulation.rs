//! A few short runs. `.ci/sim` makes more of them, and longer ones.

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
    // The single seeds have found defects with copies that another registry had fetched, and with circuit breakers.
    for seeds in ["0..8", "159..160", "376..377", "391..392", "758..759"] {
        let arguments = ["--scenarios", "promises", "--seeds", seeds];
        let output = Command::new(env!("CARGO_BIN_EXE_roadstead-sim")).args(arguments).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    }
}
