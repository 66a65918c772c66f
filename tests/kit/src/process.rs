//! A running process: its output, its signals, its exit.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::TIMEOUT;

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
pub fn run(command: &mut Command) -> String {
    let ended = Ended::of(command);
    assert_eq!(ended.code, Some(0), "{:?}\n{}{}", command.get_args().collect::<Vec<_>>(), ended.printed, ended.logged);
    ended.printed
}

/// The exit code and the output of a process.
#[derive(Debug)]
pub struct Ended {
    /// `None` if a signal has ended it.
    pub code: Option<i32>,
    /// Standard output.
    pub printed: String,
    /// Standard error.
    pub logged: String,
}

impl Ended {
    pub(crate) fn of(command: &mut Command) -> Self {
        let output =
            command.output().unwrap_or_else(|error| panic!("cannot start {:?}: {error}", command.get_program()));
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Self { code: output.status.code(), printed: text(&output.stdout), logged: text(&output.stderr) }
    }

    /// Both streams.
    pub fn output(&self) -> String {
        format!("{}\n{}", self.printed, self.logged)
    }
}

/// A process that is killed when it is dropped.
#[derive(Debug)]
pub struct Process {
    child: Child,
    printed: Lines,
    logged: Lines,
}

impl Process {
    /// Starts the process without waiting.
    pub fn spawn(command: Command) -> Self {
        Self::spawn_with_log(command, None)
    }

    /// Starts the process without waiting. With `log`, its standard output and error are also appended to that file.
    pub fn spawn_with_log(mut command: Command, log: Option<&Path>) -> Self {
        let log = || log.map(|path| File::options().create(true).append(true).open(path).unwrap());
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = child.unwrap_or_else(|error| panic!("cannot start {:?}: {error}", command.get_program()));
        let printed = Lines::of(child.stdout.take().unwrap(), log());
        let logged = Lines::of(child.stderr.take().unwrap(), log());
        Self { child, printed, logged }
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    #[track_caller]
    pub fn assert_running(&mut self) {
        assert!(self.is_running(), "it has exited:\n{}", self.logged_so_far());
    }

    /// Waits for the printed line with this beginning.
    #[track_caller]
    pub fn printed_line(&self, beginning: &str) -> String {
        let Some(line) = self.printed.wait_for(|line| line.starts_with(beginning)) else {
            panic!(
                "`{beginning}…` was not printed, but:\n{}\nand logged:\n{}",
                self.printed_so_far(),
                self.logged_so_far()
            )
        };
        line
    }

    /// Like [`Self::printed_line`], for a process that has much work to do first. Waits for as long as it logs progress.
    #[track_caller]
    pub fn printed_line_after_progress(&self, beginning: &str) -> String {
        loop {
            let progress = self.logged_so_far();
            if let Some(line) = self.printed.wait_for(|line| line.starts_with(beginning)) {
                return line;
            }
            assert!(self.logged_so_far() != progress, "`{beginning}…` was not printed. It stopped after:\n{progress}");
        }
    }

    /// Waits for a log line that contains this text, and returns it.
    #[track_caller]
    pub fn logged(&self, text: &str) -> String {
        let Some(line) = self.logged.wait_for(|line| line.contains(text)) else {
            panic!("`{text}` was not logged, but:\n{}", self.logged_so_far())
        };
        line
    }

    pub fn printed_so_far(&self) -> String {
        self.printed.so_far()
    }

    pub fn logged_so_far(&self) -> String {
        self.logged.so_far()
    }

    /// A size in `/proc/PID/status`, in bytes: `VmRSS` is the resident memory, and `VmHWM` its peak.
    pub fn memory(&self, field: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.id())).unwrap();
        let line = status.lines().find(|line| line.starts_with(field)).unwrap();
        line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() * 1024
    }

    /// How many descriptors it has open.
    pub fn descriptors(&self) -> usize {
        std::fs::read_dir(format!("/proc/{}/fd", self.id())).unwrap().count()
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Waits until the process has ended.
    #[track_caller]
    pub fn ended(self) -> Ended {
        self.ended_within(TIMEOUT)
    }

    /// Waits until the process has ended. Panics after `timeout`.
    #[track_caller]
    pub fn ended_within(mut self, timeout: Duration) -> Ended {
        // Both streams end with the process. Waiting for them first limits the time.
        let has_ended = self.printed.has_ended_within(timeout) && self.logged.has_ended_within(timeout);
        assert!(has_ended, "it did not end; it logged:\n{}", self.logged_so_far());
        Ended { code: self.child.wait().unwrap().code(), printed: self.printed_so_far(), logged: self.logged_so_far() }
    }

    /// Shuts it down gracefully. It must exit with 0.
    #[track_caller]
    pub fn stop(self) -> Ended {
        self.signal(Signal::TERM);
        let ended = self.ended();
        assert_eq!(ended.code, Some(0), "{}", ended.logged);
        ended
    }

    /// Sends SIGKILL, to simulate a loss of power.
    pub fn kill(self) {
        self.signal(Signal::KILL);
        self.ended();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The lines of a stream, collected by a separate thread.
#[derive(Debug, Clone, Default)]
struct Lines(Arc<(Mutex<Received>, Condvar)>);

#[derive(Debug, Default)]
struct Received {
    lines: Vec<String>,
    has_ended: bool,
}

impl Lines {
    fn of(source: impl Read + Send + 'static, mut copy: Option<File>) -> Self {
        let lines = Self::default();
        let shared = Arc::clone(&lines.0);
        thread::spawn(move || {
            let (received, changed) = &*shared;
            for line in BufReader::new(source).split(b'\n').map_while(Result::ok) {
                let line = String::from_utf8_lossy(&line).into_owned();
                if let Some(copy) = &mut copy {
                    let _ = copy.write_all(format!("{line}\n").as_bytes());
                }
                received.lock().unwrap().lines.push(line);
                changed.notify_all();
            }
            received.lock().unwrap().has_ended = true;
            changed.notify_all();
        });
        lines
    }

    fn so_far(&self) -> String {
        self.0.0.lock().unwrap().lines.join("\n")
    }

    /// The first line that matches. `None` if the stream ends without one, or after the time limit.
    fn wait_for(&self, matches: impl Fn(&str) -> bool) -> Option<String> {
        let (received, changed) = &*self.0;
        let find = |now: &Received| now.lines.iter().find(|line| matches(line)).cloned();
        let is_pending = |now: &mut Received| !now.has_ended && find(now).is_none();
        find(&changed.wait_timeout_while(received.lock().unwrap(), TIMEOUT, is_pending).unwrap().0)
    }

    fn has_ended_within(&self, timeout: Duration) -> bool {
        let (received, changed) = &*self.0;
        changed.wait_timeout_while(received.lock().unwrap(), timeout, |now| !now.has_ended).unwrap().0.has_ended
    }
}
