//! Where the programs under test are, and the environment that they get.

use std::env;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Variables with these beginnings would make a test depend on the user's environment.
const REMOVED_VARIABLES: [&str; 11] = [
    "ROADSTEAD_",
    "RUST_LOG",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "ALL_PROXY",
    "NO_PROXY",
    "XDG_",
    "DOCKER_",
    "REGISTRY_",
    "AWS_",
    "TF_",
];

/// A path in the repository.
pub fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().join(path)
}

/// `target/debug`, for a test in `target/debug/build/PACKAGE/HASH/out`.
pub(crate) fn build_directory() -> PathBuf {
    env::current_exe().unwrap().ancestors().nth(5).unwrap().to_owned()
}

/// A program of the workspace that was built with the tests.
pub fn built(name: &str) -> PathBuf {
    build_directory().join(name)
}

fn program(variable: &str, name: &str) -> PathBuf {
    let path = env::var_os(variable).map_or_else(|| built(name), PathBuf::from);
    assert!(
        path.is_file(),
        "{} not found: run `cargo build --workspace --tests --bin roadstead --bin test-bucket`, or set {variable}",
        path.display()
    );
    path
}

/// `ROADSTEAD_BIN`, or the `roadstead` that was built with the tests.
pub fn roadstead_program() -> PathBuf {
    program("ROADSTEAD_BIN", "roadstead")
}

/// `ROADSTEAD_LOADTEST_BIN`, or the `roadstead-loadtest` that was built with the tests.
pub fn loadtest_program() -> PathBuf {
    program("ROADSTEAD_LOADTEST_BIN", "roadstead-loadtest")
}

/// `roadstead` with these arguments. `directory` is its working directory and its home.
///
/// A new server looks up any host that a pull names. With zero attempts, glibc reads `/etc/hosts` but sends no DNS query.
pub fn command(directory: &Path, args: &[&str]) -> Command {
    let mut command = clean_command(roadstead_program(), directory);
    command.args(args).env("RES_OPTIONS", "attempts:0");
    command
}

pub(crate) fn clean_command(program: impl AsRef<OsStr>, directory: &Path) -> Command {
    let mut command = without_variables(program, &REMOVED_VARIABLES);
    command.env("HOME", directory).current_dir(directory).stdin(Stdio::null());
    command
}

/// cargo in the repository. It must not see the variables that describe the package of the test, or it builds `aws-lc-sys` again.
pub fn cargo() -> Command {
    let mut command = without_variables(env!("CARGO"), &["CARGO_PKG_", "CARGO_MANIFEST_"]);
    command.current_dir(repository(""));
    command
}

fn without_variables(program: impl AsRef<OsStr>, beginnings: &[&str]) -> Command {
    let mut command = Command::new(program);
    for (name, _) in env::vars_os() {
        let upper = name.to_string_lossy().to_uppercase();
        if beginnings.iter().any(|beginning| upper.starts_with(beginning)) {
            command.env_remove(name);
        }
    }
    command
}
