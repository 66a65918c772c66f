//! The gateway's process: starts, inspects and stops it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::observed::{Census, Exit};
use super::scenario::AuthPlan;
use crate::driver::process::peak_resident;
use crate::registry::Credentials;
use crate::storm::error::StormError;

/// How long a start or a stop may take. A stop also tests the gateway's tasks: one that never ends blocks the shutdown.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(60);

/// Interval at which the state of the gateway is polled.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The gateway under test.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The `roadstead` binary.
    pub program: PathBuf,
}

/// A running gateway with its own data directory; killed when dropped.
#[derive(Debug)]
pub(super) struct Gateway {
    child: Child,
    folder: PathBuf,
    /// The URL prefix before the repository, for clients.
    pub(super) base: String,
    admin: String,
}

/// The credentials that the upstream requires.
pub(super) fn credentials() -> Credentials {
    Credentials::new("storm", "storm's password")
}

impl Gateway {
    /// Starts `roadstead serve` in a folder with this upstream, and waits until it is ready.
    pub(super) async fn start(
        setup: &Setup,
        folder: &Path,
        upstream: &str,
        auth: AuthPlan,
    ) -> Result<Self, StormError> {
        let user = match auth {
            AuthPlan::Basic | AuthPlan::Token(_) => {
                format!("username = \"{}\"\npassword_env = \"STORM_PASSWORD\"\n", credentials().user)
            }
            AuthPlan::Open | AuthPlan::AnonymousToken(_) => String::new(),
        };
        let settings = format!(
            "listen = \"127.0.0.1:0\"\nadmin_listen = \"127.0.0.1:0\"\ndata_dir = \"{}\"\n\
             allow_upstream_networks = [\"127.0.0.0/8\"]\n\n\
             [[upstream]]\nname = \"storm\"\nurl = \"{upstream}\"\n{user}",
            folder.join("data").display()
        );
        let config = folder.join("serve.toml");
        fs::write(&config, settings)?;
        let output = folder.join("printed");
        let child = Command::new(&setup.program)
            .args(["serve", "--config"])
            .arg(&config)
            .env("STORM_PASSWORD", credentials().password)
            .env("NO_PROXY", "127.0.0.1")
            .stdin(Stdio::null())
            .stdout(File::create(&output)?)
            .stderr(File::create(folder.join("log"))?)
            .spawn()
            .map_err(|error| StormError::Start(setup.program.clone(), error.to_string()))?;
        let mut gateway = Self { child, folder: folder.to_owned(), base: String::new(), admin: String::new() };
        let until = Instant::now() + PROCESS_TIMEOUT;
        loop {
            let text = fs::read_to_string(&output)?;
            let word = |label: &str| {
                let line = text.lines().find_map(|line| line.trim_start().strip_prefix(label))?;
                // The line may be incomplete.
                text.contains("  Data ").then(|| line.trim().to_owned())
            };
            if let (Some(address), Some(admin)) = (word("Pull prefix"), word("Metrics")) {
                let (host, registry) = address.split_once('/').unwrap_or((&address, ""));
                gateway.base = format!("http://{host}/v2/{}", registry.trim_end_matches('/'));
                gateway.admin = admin;
                return Ok(gateway);
            }
            if gateway.child.try_wait()?.is_some() || Instant::now() > until {
                let log = fs::read_to_string(folder.join("log"))?;
                return Err(StormError::Start(setup.program.clone(), log));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Counts its open descriptors and threads.
    pub(super) fn census(&self) -> io::Result<Census> {
        let process = PathBuf::from(format!("/proc/{}", self.child.id()));
        let mut census = Census { threads: fs::read_dir(process.join("task"))?.count(), ..Census::default() };
        for entry in fs::read_dir(process.join("fd"))? {
            // It may have been closed in the meantime.
            let Ok(target) = fs::read_link(entry?.path()) else { continue };
            if target.to_string_lossy().starts_with("socket:") {
                census.sockets += 1;
            } else {
                census.others += 1;
            }
        }
        Ok(census)
    }

    /// Its metrics, summed over their labels.
    pub(super) async fn metrics(&self, http: &reqwest::Client) -> Result<BTreeMap<String, f64>, StormError> {
        let text = http.get(&self.admin).send().await?.error_for_status()?.text().await?;
        Ok(sums(&text))
    }

    /// Its peak resident memory.
    pub(super) fn peak(&self) -> io::Result<u64> {
        peak_resident(&[self.child.id()])
    }

    /// Temporary files of downloads that have ended.
    pub(super) fn leftovers(&self) -> io::Result<Vec<String>> {
        let data = self.folder.join("data");
        let mut files = Vec::new();
        for (folder, only) in [("spool", ""), ("blobs", "#")] {
            list(&data.join(folder), only, &mut files)?;
        }
        Ok(files)
    }

    /// Sends SIGTERM and waits until the process has ended.
    pub(super) async fn stop(&mut self) -> io::Result<Exit> {
        // Uses the shell's `kill`, because the standard library sends no signals.
        Command::new("/bin/sh").args(["-c", &format!("kill -TERM {}", self.child.id())]).status()?;
        let until = Instant::now() + PROCESS_TIMEOUT;
        while Instant::now() < until {
            if let Some(status) = self.child.try_wait()? {
                return Ok(status.code().map_or(Exit::Signal, Exit::Code));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(Exit::Never)
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        // Usually it has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Lists the files below a folder whose names contain a text.
fn list(folder: &Path, containing: &str, files: &mut Vec<String>) -> io::Result<()> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() {
            list(&path, containing, files)?;
        } else if path.file_name().is_some_and(|name| name.to_string_lossy().contains(containing)) {
            files.push(path.display().to_string());
        }
    }
    Ok(())
}

/// Parses the Prometheus text format into name → sum over all its lines.
fn sums(text: &str) -> BTreeMap<String, f64> {
    let mut sums = BTreeMap::new();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let name = line.split(['{', ' ']).next().unwrap_or_default();
        let value = line.rsplit(' ').next().and_then(|value| value.parse::<f64>().ok());
        if let Some(value) = value {
            *sums.entry(name.to_owned()).or_default() += value;
        }
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_summed_over_their_labels() {
        let text = "# HELP a help 1\na{x=\"1 2\"} 3\na{x=\"2\"} 4\nb 5\n";
        assert_eq!(sums(text), BTreeMap::from([("a".to_owned(), 7.0), ("b".to_owned(), 5.0)]));
    }

    #[test]
    fn files_are_found_by_a_part_of_their_name() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("sha256")).unwrap();
        fs::write(folder.path().join("sha256/00.1"), "").unwrap();
        fs::write(folder.path().join("sha256/00.1#3"), "").unwrap();
        let mut files = Vec::new();
        list(folder.path(), "#", &mut files).unwrap();
        list(&folder.path().join("no-such-folder"), "", &mut files).unwrap();
        assert_eq!(files, [folder.path().join("sha256/00.1#3").display().to_string()]);
    }
}
