//! `cargo loadtest` and `cargo demo`: builds Roadstead and the load driver, and runs the driver.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::{env, io};

/// Built on its own, the driver would select other features than `cargo run --release`, and compile its dependencies again.
const PACKAGES: [&str; 2] = ["--package=roadstead", "--package=roadstead-loadtest"];

/// Replaces this process with the driver, which then has the terminal and gets its signals.
pub fn run(mut cargo: Command, arguments: &[String]) -> io::Result<ExitCode> {
    cargo.args(["build", "--release", "--locked", "--bin=roadstead-loadtest"]).args(PACKAGES);
    if env::var_os("ROADSTEAD_BIN").is_none() {
        cargo.arg("--bin=roadstead");
    }
    if !cargo.status()?.success() {
        return Ok(ExitCode::FAILURE);
    }
    // This program is `debug/xtask` in the target directory.
    let this = env::current_exe()?;
    let target = this.ancestors().nth(2).unwrap_or(Path::new("target"));
    Err(Command::new(target.join("release/roadstead-loadtest")).args(arguments).exec())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn crates_with_features(packages: &[&str]) -> BTreeSet<String> {
        let tree = ["tree", "--frozen", "--edges=normal,build", "--prefix=none", "--format={p} {f}"];
        let output = Command::new(env!("CARGO")).args(tree).args(packages).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).lines().map(|line| line.replace(" (*)", "")).collect()
    }

    #[test]
    fn the_demo_shares_the_build_of_roadstead() {
        let compiled_twice = &crates_with_features(&PACKAGES[..1]) - &crates_with_features(&PACKAGES);
        assert!(
            compiled_twice.is_empty(),
            "the driver adds features to {compiled_twice:?}: add them in cli/Cargo.toml"
        );
    }
}
