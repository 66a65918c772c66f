//! Runs the program of a check for one digest, within limits on its time and its output.

use std::ffi::OsString;
use std::fs::Permissions;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use base64::Engine as _;
use roadstead_api::{CheckReport, CheckTask, ReportedFinding};
use roadstead_cli_common::connection::TOKEN_VARIABLE;
use roadstead_proto::records::checks::{FINDINGS_MAX, Finding, OUTPUT_MAX, sort_findings};
use roadstead_proto::text::counted;
use roadstead_proto::time_format::duration_in_parts;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::json;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::sarif::{self, SarifError};
use crate::error::Result;

/// Stands for the image in the arguments.
pub(super) const IMAGE: &str = "{image}";
/// The most bytes that are read from each stream of the program.
const STREAM_MAX: u64 = 64 << 20;
/// How long the streams may stay open after the program has ended, because a daemon has inherited them.
const STREAM_WAIT: Duration = Duration::from_secs(2);

pub(super) struct Program<'a> {
    pub words: &'a [OsString],
    pub timeout: Duration,
    pub has_findings: bool,
    pub authorities: Option<&'a Path>,
}

/// Kills the program and its children when it is dropped.
struct ProcessGroup(Pid);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        let _ = kill_process_group(self.0, Signal::KILL);
    }
}

/// Unlike a blocking task, a thread that waits for a pipe does not delay the end of the process.
fn in_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> oneshot::Receiver<T> {
    let (sender, receiver) = oneshot::channel();
    std::thread::spawn(move || drop(sender.send(work())));
    receiver
}

/// Reads a stream, and kills the program if it exceeds the limit.
fn collect(stream: impl Read + Send + 'static, program: Pid) -> oneshot::Receiver<Vec<u8>> {
    in_thread(move || {
        let mut bytes = Vec::new();
        if stream.take(STREAM_MAX).read_to_end(&mut bytes).is_ok_and(|length| length as u64 == STREAM_MAX) {
            drop(ProcessGroup(program));
        }
        bytes
    })
}

/// The most severe findings of a report. There is one more than the server keeps, so that it notices the truncation.
fn reported_findings(sarif: &[u8]) -> Result<Vec<Finding>, SarifError> {
    let mut findings = sarif::findings(sarif)?;
    sort_findings(&mut findings);
    findings.truncate(FINDINGS_MAX + 1);
    Ok(findings)
}

impl Program<'_> {
    /// Returns the result, its output and its findings.
    ///
    /// # Errors
    /// If the program cannot be started, which is no fault of the image.
    pub(super) async fn run(&self, host: &str, task: &CheckTask) -> Result<CheckReport> {
        let folder = tempfile::Builder::new()
            .prefix("roadstead-check-")
            .tempdir()
            .context("cannot create a temporary directory")?;
        let auth = base64::engine::general_purpose::STANDARD.encode(format!("worker:{}", task.password));
        let logins = folder.path().join("config.json");
        std::fs::set_permissions(&folder, Permissions::from_mode(0o700))?;
        std::fs::write(&logins, json!({ "auths": { host: { "auth": auth } } }).to_string())?;

        let image = format!("{host}/{}", task.reference);
        let filled =
            |word: &OsString| word.to_str().map_or_else(|| word.clone(), |word| word.replace(IMAGE, &image).into());
        let (messages, writer) = io::pipe()?;
        let mut child = Command::new(&self.words[0])
            .args(self.words[1..].iter().map(filled))
            .env_remove(TOKEN_VARIABLE)
            .envs([("DOCKER_CONFIG", folder.path()), ("REGISTRY_AUTH_FILE", &logins)])
            .envs(self.authorities.map(|file| ("SSL_CERT_FILE", file)))
            .stdin(Stdio::null())
            .stdout(if self.has_findings { Stdio::piped() } else { writer.try_clone()?.into() })
            .stderr(writer)
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot start {}", self.words[0].display()))?;

        let group = ProcessGroup(Pid::from_child(&child));
        let messages = collect(messages, group.0);
        let report = child.stdout.take().map(|stream| collect(stream, group.0));
        let status = timeout(self.timeout, in_thread(move || child.wait())).await;
        drop(group);

        let read = async |stream| timeout(STREAM_WAIT, stream).await.ok().and_then(Result::ok).unwrap_or_default();
        let messages: Vec<u8> = read(messages).await;
        let report = if let Some(report) = report { Some(read(report).await) } else { None };
        // The report of a program that was killed may be incomplete, even if it can be parsed.
        let has_exited = matches!(&status, Ok(Ok(Ok(status))) if status.code().is_some());
        let findings = if has_exited { report.as_deref().map(reported_findings) } else { None };

        let is_flood = report.iter().chain([&messages]).any(|bytes| bytes.len() as u64 == STREAM_MAX);
        let is_silent = messages.trim_ascii().is_empty();
        let (has_passed, conclusion) = match (status, &findings) {
            _ if is_flood => (false, format!("the program was killed, because it printed {} MiB", STREAM_MAX >> 20)),
            (Err(_), _) => (false, format!("the program was killed after {}", duration_in_parts(self.timeout))),
            (Ok(status), findings) => match (status??, findings) {
                (status, Some(Err(error))) if status.success() => {
                    (false, format!("the program's output is not valid SARIF: {error}"))
                }
                (status, _) if status.success() => (true, String::new()),
                (_, Some(Ok(findings))) if !findings.is_empty() => {
                    (false, format!("the program reported {}", counted(findings.len() as u64, "finding")))
                }
                (status, _) if status.code().is_none() || is_silent => {
                    (false, format!("the program ended with {status}"))
                }
                _ => (false, String::new()),
            },
        };

        let end = String::from_utf8_lossy(&messages[messages.len().saturating_sub(8 * OUTPUT_MAX)..]);
        let text = format!("{}\n{conclusion}", end.trim_end())
            .replace(&task.password, "[password]")
            .replace(&auth, "[password]");
        let text = text.trim();
        let excess = text.chars().count().saturating_sub(OUTPUT_MAX);
        let output = text.chars().skip(excess).collect();
        let rated = |finding: Finding| ReportedFinding::Rated(finding.into());
        Ok(CheckReport {
            has_passed,
            output,
            findings: findings.and_then(Result::ok).map(|findings| findings.into_iter().map(rated).collect()),
            ..CheckReport::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn run(script: &str, has_findings: bool) -> CheckReport {
        let words = ["sh", "-c", script, "sh", IMAGE].map(OsString::from);
        let seconds = if script.contains("sleep") { 1 } else { 100 };
        let program = Program { words: &words, timeout: Duration::from_secs(seconds), has_findings, authorities: None };
        let [name, digest, reference, password] = ["", "", "a;$(b)", "hunter2"].map(str::to_owned);
        program.run("cache", &CheckTask { name, digest, reference, password, queue: None }).await.unwrap()
    }

    #[tokio::test]
    async fn a_program_that_hangs_crashes_or_floods_fails_with_the_reason() {
        for (script, has_passed, end) in [
            (r#"echo "$1""#, true, "cache/a;$(b)"),
            ("echo no signatures >&2; exit 1", false, "no signatures"),
            ("echo hunter2; exit 1", false, "[password]"),
            ("exit 3", false, "exit status: 3"),
            ("kill -KILL $$", false, "(SIGKILL)"),
            ("sleep 100 & sleep 100", false, "killed after 1s"),
            ("yes", false, "printed 64 MiB"),
        ] {
            let report = run(script, false).await;
            assert!(report.output.ends_with(end) && report.output.len() <= OUTPUT_MAX, "{script}: {}", report.output);
            assert_eq!(report.has_passed, has_passed, "{script}");
        }
    }

    #[tokio::test]
    async fn only_a_program_that_exits_with_a_report_has_findings() {
        let sarif = r#"echo '{"runs":[{"results":[{"ruleId":"CVE-1"},{"ruleId":"CVE-2"},{"ruleId":"CVE-1"}]}]}'"#;
        assert_eq!(run(sarif, true).await.findings.unwrap().len(), 2);

        for script in ["echo a table", &format!("{sarif}; kill -KILL $$")] {
            let report = run(script, true).await;
            assert_eq!((report.has_passed, report.findings), (false, None), "{script}");
        }
    }
}
