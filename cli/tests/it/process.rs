//! A running `roadstead` process: its output, its signals, its exit.

use std::io::{BufRead as _, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::{Duration, Instant};

/// The time limit for every wait. A panic explains more than a hanging test.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Variables that would make a test depend on the user's environment.
const REMOVED_VARIABLES: [&str; 20] = [
    "ROADSTEAD_URL",
    "ROADSTEAD_TOKEN",
    "ROADSTEAD_ADMIN_TOKEN",
    "ROADSTEAD_SECRET_KEY",
    "ROADSTEAD_NODE",
    "ROADSTEAD_CLUSTER_CA",
    "ROADSTEAD_CLUSTER_CERTIFICATE",
    "ROADSTEAD_CLUSTER_KEY",
    "ROADSTEAD_ADMIN_CA",
    "ROADSTEAD_ADMIN_CERTIFICATE",
    "ROADSTEAD_ADMIN_KEY",
    "RUST_LOG",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "ALL_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "all_proxy",
    "no_proxy",
];

/// `roadstead` with these arguments, in `directory`, with a clean environment.
pub(crate) fn command(directory: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_roadstead"));
    for variable in REMOVED_VARIABLES {
        command.env_remove(variable);
    }
    // Logins of the user, and the configuration of docker.
    command.env("HOME", directory).env_remove("XDG_CONFIG_HOME").env_remove("DOCKER_CONFIG");
    command.current_dir(directory).args(args).stdin(Stdio::null());
    command
}

/// Runs a command that must fail to start. Returns its exit code and standard error.
pub(crate) fn refused(command: Command) -> (Option<i32>, String) {
    let process = Roadstead::spawn(command);
    let Ended { code, printed, logged } = process.ended();
    assert!(printed.is_empty(), "a refused start has nothing to say but why: {printed}");
    (code, logged)
}

/// Collects lines in a separate thread.
#[derive(Clone, Default)]
struct Lines(Arc<(Mutex<Received>, Condvar)>);

#[derive(Default)]
struct Received {
    lines: Vec<String>,
    ended: bool,
}

impl Lines {
    fn of(source: impl Read + Send + 'static) -> Self {
        let lines = Self::default();
        let reader = lines.clone();
        thread::spawn(move || {
            let (received, changed) = &*reader.0;
            for line in BufReader::new(source).lines().map_while(Result::ok) {
                received.lock().unwrap().lines.push(line);
                changed.notify_all();
            }
            received.lock().unwrap().ended = true;
            changed.notify_all();
        });
        lines
    }

    /// Waits for the first line that matches.
    fn wait_for(&self, matches: impl Fn(&str) -> bool) -> Result<String, String> {
        let deadline = Instant::now() + TIMEOUT;
        let (received, changed) = &*self.0;
        let mut now = received.lock().unwrap();
        loop {
            if let Some(line) = now.lines.iter().find(|line| matches(line)) {
                return Ok(line.clone());
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            if now.ended || remaining.is_zero() {
                return Err(now.lines.join("\n"));
            }
            now = changed.wait_timeout(now, remaining).unwrap().0;
        }
    }

    /// The whole output, once the stream has ended.
    fn whole(&self) -> Option<String> {
        let (received, changed) = &*self.0;
        let (now, waited) = changed.wait_timeout_while(received.lock().unwrap(), TIMEOUT, |now| !now.ended).unwrap();
        (!waited.timed_out()).then(|| now.lines.join("\n"))
    }
}

/// A running server; killed when dropped.
pub(crate) struct Roadstead {
    child: Child,
    printed: Lines,
    logged: Lines,
    /// The prefix of image names, as printed.
    pub(crate) prefix: String,
    /// The URL of the listener for pulls, as printed.
    pub(crate) url: String,
    /// The URL of the admin listener, as printed.
    pub(crate) admin_url: String,
}

/// The exit code and the output of a process.
pub(crate) struct Ended {
    pub(crate) code: Option<i32>,
    pub(crate) printed: String,
    pub(crate) logged: String,
}

impl Roadstead {
    /// Starts the process without waiting.
    pub(crate) fn spawn(mut command: Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let printed = Lines::of(child.stdout.take().unwrap());
        let logged = Lines::of(child.stderr.take().unwrap());
        Self { child, printed, logged, prefix: String::new(), url: String::new(), admin_url: String::new() }
    }

    /// Starts the process and waits until it has printed its start message.
    pub(crate) fn start(command: Command) -> Self {
        Self::spawn(command).until_it_serves()
    }

    /// Waits until the start message of a process that serves pulls is complete.
    pub(crate) fn until_it_serves(self) -> Self {
        let mut started = self;
        started.printed_line("  docker pull ");
        started.prefix = started.field("Pull prefix");
        started.admin_url = started.field("Metrics").strip_suffix("/metrics").unwrap().to_owned();
        let scheme = started.admin_url.split_once(':').unwrap().0;
        started.url = format!("{scheme}://{}", started.prefix.split_once('/').unwrap().0);
        started
    }

    /// The printed line with this beginning.
    pub(crate) fn printed_line(&self, beginning: &str) -> String {
        self.printed.wait_for(|line| line.starts_with(beginning)).unwrap_or_else(|printed| {
            panic!("`{beginning}…` was not printed, but:\n{printed}\nand logged:\n{}", self.logged_so_far())
        })
    }

    /// The value after a label, up to the first space.
    pub(crate) fn field(&self, label: &str) -> String {
        let line = self.printed_line(&format!("  {label}"));
        let value = line.trim_start().strip_prefix(label).unwrap().trim_start();
        value.split(' ').next().unwrap().to_owned()
    }

    /// Waits for a log line that contains this text.
    pub(crate) fn logged(&self, text: &str) {
        let found = self.logged.wait_for(|line| line.contains(text));
        found.unwrap_or_else(|logged| panic!("`{text}` was not logged, but:\n{logged}"));
    }

    /// Everything printed so far.
    pub(crate) fn printed_so_far(&self) -> String {
        self.printed.0.0.lock().unwrap().lines.join("\n")
    }

    fn logged_so_far(&self) -> String {
        self.logged.0.0.lock().unwrap().lines.join("\n")
    }

    /// Sends a signal to the process.
    pub(crate) fn signal(&self, name: &str) {
        let script = format!("kill -{name} {}", self.child.id());
        assert!(Command::new("/bin/sh").args(["-c", &script]).status().unwrap().success());
    }

    /// Waits until the process has ended.
    pub(crate) fn ended(mut self) -> Ended {
        // Both streams end with the process. Waiting for them first limits the time.
        let (Some(printed), Some(logged)) = (self.printed.whole(), self.logged.whole()) else {
            panic!("it did not end; it logged:\n{}", self.logged_so_far());
        };
        Ended { code: self.child.wait().unwrap().code(), printed, logged }
    }

    /// Shuts it down gracefully.
    pub(crate) fn stop(self) -> Ended {
        self.signal("TERM");
        let ended = self.ended();
        assert_eq!(ended.code, Some(0), "{}", ended.logged);
        ended
    }

    /// Sends SIGKILL, to simulate a loss of power.
    pub(crate) fn kill(self) {
        self.signal("KILL");
        self.ended();
    }
}

impl Drop for Roadstead {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// All regular files below a directory.
pub(crate) fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let entry = entry.unwrap();
        if entry.file_type().unwrap().is_dir() {
            found.extend(files(&entry.path()));
        } else {
            found.push(entry.path());
        }
    }
    found
}
