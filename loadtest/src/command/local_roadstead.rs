//! A temporary `roadstead serve` on this machine, for the demo and for `run --start-roadstead`.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::{env, thread};

use anyhow::{Context as _, bail, ensure};
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

/// A `roadstead serve` child process with a temporary data directory. Dropping this value kills the server and deletes
/// its data.
pub(super) struct LocalRoadstead {
    program: PathBuf,
    process: Child,
    printed: mpsc::UnboundedReceiver<String>,
    directory: TempDir,
    pub(super) url: String,
    pub(super) sign_in_link: String,
}

impl LocalRoadstead {
    /// Starts `ROADSTEAD_BIN`, or the `roadstead` beside this program, on free ports. Waits until it serves.
    pub(super) async fn start(options: &[&str]) -> anyhow::Result<Self> {
        let program = match env::var_os("ROADSTEAD_BIN") {
            Some(path) => std::path::absolute(path)?,
            None => env::current_exe()?.with_file_name("roadstead"),
        };
        let directory = TempDir::with_prefix("roadstead-").context("cannot create a temporary directory")?;
        let mut process = command(&program, directory.path())
            .args(["serve", "--listen=127.0.0.1:0", "--admin-listen=127.0.0.1:0"])
            .args(["--allow-upstream-network=127.0.0.0/8", "--storage-budget=5GB"])
            .args(options)
            .stdout(Stdio::piped())
            .stderr(File::create(directory.path().join("log"))?)
            .spawn()
            .with_context(|| {
                format!("cannot start {} (set ROADSTEAD_BIN to the path of roadstead)", program.display())
            })?;
        let output = BufReader::new(process.stdout.take().expect("it is piped"));
        let (sender, printed) = mpsc::unbounded_channel();
        thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));

        let mut server = Self { program, process, printed, directory, url: String::new(), sign_in_link: String::new() };
        while let Some(line) = server.printed.recv().await {
            if let Some((url, _)) = line.trim().split_once("/ui/sign-in") {
                server.url = url.to_owned();
                server.sign_in_link = line.trim().to_owned();
                return Ok(server);
            }
        }
        bail!(server.ended().await)
    }

    pub(super) fn id(&self) -> u32 {
        self.process.id()
    }

    pub(super) fn program(&self) -> &Path {
        &self.program
    }

    /// The working directory of the server and of [`Self::run`].
    pub(super) fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub(super) fn admin_token(&self) -> io::Result<String> {
        Ok(fs::read_to_string(self.directory().join("roadstead-data/admin-token"))?.trim().to_owned())
    }

    /// Runs a management command as admin, and returns its output. Spaces separate the arguments.
    pub(super) async fn run(&self, arguments: &str) -> anyhow::Result<Vec<u8>> {
        let mut command = command(&self.program, self.directory());
        command.args(arguments.split(' ')).env("ROADSTEAD_URL", &self.url).env("ROADSTEAD_TOKEN", self.admin_token()?);
        let output = tokio::task::spawn_blocking(move || command.output()).await??;
        ensure!(output.status.success(), "`roadstead {arguments}` failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(output.stdout)
    }

    /// Waits until the server ends on its own. Returns a message with the end of its log.
    pub(super) async fn ended(&mut self) -> String {
        while self.printed.recv().await.is_some() {}
        let log = fs::read_to_string(self.directory().join("log")).unwrap_or_default();
        let last: Vec<_> = log.lines().skip(log.lines().count().saturating_sub(10)).collect();
        format!("{} has ended. The end of its log:\n{}", self.program.display(), last.join("\n"))
    }
}

impl Drop for LocalRoadstead {
    fn drop(&mut self) {
        // The server is killed, and not shut down gracefully, because its data directory is deleted next anyway.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A command with an empty environment, so that the user's settings and proxies do not apply. It runs in its own
/// process group, so that Ctrl-C does not reach it and running pulls can complete.
fn command(program: &Path, directory: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("HOME", directory).current_dir(directory).stdin(Stdio::null()).process_group(0);
    command
}

/// Completes at SIGTERM, SIGQUIT or SIGHUP. Without a handler, these signals would end this program and leave its
/// [`LocalRoadstead`] running.
pub(super) async fn terminated() -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut quit = signal(SignalKind::quit())?;
    let mut hangup = signal(SignalKind::hangup())?;
    tokio::select! {
        _ = terminate.recv() => Ok(()),
        _ = quit.recv() => Ok(()),
        _ = hangup.recv() => Ok(()),
    }
}
