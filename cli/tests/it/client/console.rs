//! Runs `roadstead` commands against a server.

use std::io::Write as _;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::test_env::TestEnv;
use roadstead_testkit::{Roadstead, TIMEOUT, command};

/// An environment with a running server and an admin token.
pub(super) struct Console {
    pub(super) env: TestEnv,
    pub(super) roadstead: Roadstead,
}

/// The exit code and the output of a command.
#[derive(Debug)]
pub(super) struct CommandOutput {
    pub(super) code: Option<i32>,
    pub(super) out: String,
    pub(super) err: String,
}

impl Console {
    pub(super) async fn new() -> Self {
        let env = TestEnv::new().await;
        let roadstead = env.start();
        Self { env, roadstead }
    }

    /// Restarts the server on the same data.
    pub(super) fn restarted(self) -> Self {
        let Self { env, roadstead } = self;
        roadstead.stop();
        let roadstead = env.start();
        Self { env, roadstead }
    }

    /// A command with the URL of the server and the admin token.
    pub(super) fn command(&self, args: &[&str]) -> Command {
        let mut command = command(&self.env.path(""), args);
        let token = std::fs::read_to_string(self.env.data("admin-token")).unwrap();
        command.env("ROADSTEAD_URL", &self.roadstead.url).env("ROADSTEAD_TOKEN", token.trim());
        command
    }

    /// Runs a command to its end.
    pub(super) fn types(&self, args: &[&str]) -> CommandOutput {
        said(self.command(args))
    }

    /// Runs a command that must succeed, and returns what it prints.
    pub(super) fn does(&self, args: &[&str]) -> String {
        let said = self.types(args);
        assert_eq!(said.code, Some(0), "{args:?}: {said:?}");
        said.out
    }

    /// Runs a command that must succeed, and parses the JSON that it prints.
    pub(super) fn json(&self, args: &[&str]) -> Value {
        let said = self.does(&[args, &["--output", "json"]].concat());
        serde_json::from_str(&said).unwrap_or_else(|error| panic!("{error}: {said}"))
    }

    /// Waits until the condition holds. Pulls are recorded after they are answered.
    pub(super) async fn until(&self, so: impl Fn() -> bool) {
        let so = async {
            while !so() {
                tokio::time::sleep(roadstead_testkit::POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(TIMEOUT, so).await.expect("it becomes so");
    }

    /// Runs a command that must fail with this exit code, and returns the error.
    pub(super) fn fails(&self, code: i32, args: &[&str]) -> String {
        let said = self.types(args);
        assert_eq!(said.code, Some(code), "{args:?}: {said:?}");
        said.err
    }
}

/// Runs a command to its end.
pub(super) fn said(mut command: Command) -> CommandOutput {
    let output = command.output().unwrap();
    CommandOutput {
        code: output.status.code(),
        out: String::from_utf8(output.stdout).unwrap(),
        err: String::from_utf8(output.stderr).unwrap(),
    }
}

/// Runs a command to its end, with `input` on its standard input.
pub(super) fn run_with_input(mut command: Command, input: &str) -> CommandOutput {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    CommandOutput {
        code: output.status.code(),
        out: String::from_utf8(output.stdout).unwrap(),
        err: String::from_utf8(output.stderr).unwrap(),
    }
}
