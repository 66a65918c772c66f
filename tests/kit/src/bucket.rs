//! An S3 server that checks signatures: the program `test-bucket` of the end-to-end tests.

use std::process::Command;

use crate::{Process, Sandbox, built};

pub const ACCESS_KEY: &str = "AKID";
pub const SECRET_KEY: &str = "secret-of-the-test-bucket";

/// Serves each folder in the folder `s3` as a bucket. Returns once it listens.
#[must_use = "the server ends with this value"]
pub fn start(sandbox: &Sandbox, listen: &str) -> Process {
    start_by(sandbox.program(built("test-bucket")), sandbox, listen)
}

/// Serves each folder in the folder `s3` as a bucket, by a command that runs `test-bucket`, for example in another
/// network namespace. Returns once it listens.
#[must_use = "the server ends with this value"]
pub fn start_by(mut command: Command, sandbox: &Sandbox, listen: &str) -> Process {
    command.args(["--listen", listen, "--access-key", ACCESS_KEY, "--secret-key", SECRET_KEY]).arg(sandbox.path("s3"));
    let process = sandbox.spawn("s3", command);
    process.printed_line("listening");
    process
}
