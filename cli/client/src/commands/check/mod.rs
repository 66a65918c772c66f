//! `roadstead check`: the worker that runs a program for each digest, and the commands that show and void results.

mod all_groups;
mod program;
mod sarif;

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use roadstead_api::{
    CheckClaim, CheckFilter, CheckHeartbeat, CheckQueue, CheckReport, CheckResult, CheckState, CheckTask, GroupName,
    QueuedChecks, VoidChecks, v1,
};
use roadstead_cli_common::api::{Api, ApiError};
use roadstead_cli_common::exit::progress;
use roadstead_cli_common::text_forms::DurationText;
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::records::checks::{CLAIM, INTERVAL_MAX};
use roadstead_proto::text::{count, counted, short_id};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use self::program::{IMAGE, Program};
use crate::consent::Consent;
use crate::error::{InputError, Result};
use crate::find;
use crate::output::{Column, CommandOutput, age, age_or, cell, rows_with_reasons};

const RUN_ABOUT: &str = "\
Start a worker that runs a program for each digest that needs a check

  roadstead token create signer --check signed
  roadstead check run signed -- cosign verify --key vendor.pub {image}

Run the worker with the token that the first command creates. {image} is replaced with a digest reference that
points to Roadstead, and DOCKER_CONFIG provides the credentials to pull it. The digest passes if the program exits
with 0. The worker runs until you stop it, and any number of workers can run the same check. With a
token that was created with --all-groups, it checks the images of every group.";

/// The pause of an idle worker, and after a failed request.
const POLL_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List check results, starting with the digests that have not passed
    List {
        /// The group, by ID or path [default: the default registry's group]
        #[arg(long)]
        group: Option<GroupName>,
        /// List the results of every group that you can see; --worker then names a token of `default`
        #[arg(long, conflicts_with = "group")]
        all_groups: bool,
        /// Only list digests that were passed by the worker token with this name
        #[arg(long, value_name = "TOKEN_NAME")]
        worker: Option<String>,
        /// Maximum number of rows to list
        #[arg(long, value_name = "NUMBER", default_value_t = 50)]
        limit: usize,
    },
    /// Start a worker that runs a program for each digest that needs a check
    #[command(long_about = RUN_ABOUT)]
    Run(Worker),
    /// Show each check's queue, and when its workers were last active
    #[command(alias = "queue")]
    Status {
        /// The group, by ID or path [default: the default registry's group]
        #[arg(long)]
        group: Option<GroupName>,
        /// Show the queues of every group that you can see
        #[arg(long, conflicts_with = "group")]
        all_groups: bool,
    },
    /// Void the results of a worker token or a check, and check their digests again
    ///
    /// In the group `default`, this includes the results that its workers have reported for other groups.
    Void(Void),
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("results").required(true).multiple(true))]
pub struct Void {
    /// The name of the worker token, even if it has been revoked
    #[arg(long, value_name = "TOKEN_NAME", group = "results")]
    worker: Option<String>,
    /// The name of the check
    #[arg(long, value_name = "NAME", group = "results")]
    check: Option<CheckName>,
    /// The group, by ID or path [default: the default registry's group]
    #[arg(long)]
    group: Option<GroupName>,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Debug, clap::Args)]
pub struct Worker {
    /// The name of the check, as used in the rule `require IMAGE passes NAME`
    #[arg(value_parser = CheckName::own)]
    name: CheckName,
    /// Treat the program as a scanner: read findings from its standard output, and run it for each platform in use
    #[arg(long, value_name = "FORMAT", value_parser = ["sarif"])]
    findings: Option<String>,
    /// Timeout after which the program is killed and the digest fails the check; at most 1h
    #[arg(long, value_name = "DURATION", default_value = "10m")]
    timeout: DurationText,
    /// How often to recheck images that are in use; at most 30d
    #[arg(long, value_name = "DURATION", default_value = "1d")]
    every: DurationText,
    /// The program and its arguments, which are run without a shell
    #[arg(last = true, required = true)]
    program: Vec<OsString>,
}

const COLUMNS: [Column<CheckResult>; 5] = [
    ("CHECK", |result| cell(&result.check)),
    ("IMAGE", |result| match &result.tag {
        Some(tag) => cell(format!("{}:{tag}", result.name)),
        None => cell(&result.name),
    }),
    ("DIGEST", |result| cell(short_id(&result.digest))),
    ("STATE", CheckResult::summary),
    ("WHEN", |result| age(&result.at)),
];

fn failure(result: &CheckResult) -> Option<String> {
    matches!(result.state, CheckState::Failed).then(|| result.blocked_by().unwrap_or_else(|| result.output.clone()))
}

const QUEUE_COLUMNS: [Column<CheckQueue>; 5] = [
    ("CHECK", |queue| cell(&queue.check)),
    ("PULLS WAITING", |queue| backlog(&queue.awaited)),
    ("FIRST CHECKS", |queue| backlog(&queue.background)),
    ("RECHECKS DUE", |queue| backlog(&queue.repeats)),
    ("WORKER ACTIVE", |queue| age_or(queue.worker_active_at.as_ref(), "never")),
];

fn backlog(queued: &QueuedChecks) -> String {
    match &queued.since {
        Some(since) => format!("{} ({})", count(queued.count), age(since)),
        None => "0".to_owned(),
    }
}

/// `authorities` is the file of `--ca`, which the program needs too.
pub async fn run(api: &Api, command: Command, authorities: Option<&Path>) -> Result {
    match command {
        Command::List { all_groups: true, worker, limit, .. } => all_groups::list(api, worker, limit).await,
        Command::Status { all_groups: true, .. } => all_groups::status(api).await,
        Command::List { group, worker, limit, .. } => {
            let group = find::group(api, group).await?;
            let empty = if worker.is_some() {
                "No current passes come from this token."
            } else {
                "No digest has needed a check yet."
            };
            let request = v1::LIST_CHECKS.id(group).fields(&CheckFilter { worker });
            let all = api.list_first(limit, "list the checks", request).await?;
            let more = if all.len() == limit { "Increase --limit to see any further results.\n" } else { "" };
            let text = if all.is_empty() { format!("{empty}\n") } else { rows_with_reasons(&COLUMNS, &all, failure) };
            Ok(CommandOutput::new(text, all.into_json()).with_fields_of::<CheckResult>().and(more))
        }
        Command::Status { group, .. } => {
            let group = find::group(api, group).await?;
            let queues = api.call("read the check queues", v1::LIST_CHECK_QUEUES.id(group)).await?;
            Ok(CommandOutput::list(&QUEUE_COLUMNS, queues, "No rule requires a check."))
        }
        Command::Void(void) => void.run(api).await,
        Command::Run(worker) => {
            let mut terminate = signal(SignalKind::terminate())?;
            let mut interrupt = signal(SignalKind::interrupt())?;
            tokio::select! {
                result = worker.run(api, authorities) => result?,
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            Ok(CommandOutput::new("", serde_json::json!({})))
        }
    }
}

impl Void {
    async fn run(self, api: &Api) -> Result {
        let group = find::group(api, self.group).await?;
        self.consent
            .ask(["Images that lose their pass are not served until a worker has checked them again.".to_owned()])?;

        let is_for_token = self.worker.is_some();
        let selection = VoidChecks { worker: self.worker, check: self.check.map(|check| check.to_string()) };
        let voided = api.call("void the results", v1::VOID_CHECKS.id(group).fields(&selection)).await?;
        if voided.requeued == 0 {
            bail!("no results match; run `roadstead check list` to see the names of checks and worker tokens");
        }

        let mut text = format!(
            "Queued {} again. Passes voided: {}. Run `roadstead check status` to follow the progress.\n",
            counted(voided.requeued, "check"),
            count(voided.passes)
        );
        if is_for_token {
            text += "If the token is compromised and still valid, revoke it and run this command again.\n";
        }
        Ok(CommandOutput::new(text, voided.into_json()))
    }
}

impl Worker {
    /// Returns only with an error that a retry cannot mend.
    async fn run(&self, api: &Api, authorities: Option<&Path>) -> Result<()> {
        if !self.program.iter().any(|word| word.to_string_lossy().contains(IMAGE)) {
            bail!(InputError::Invalid(format!(
                "none of the program's arguments contains {IMAGE}, so it would not check anything"
            )));
        }
        if self.timeout.0 > Duration::from_hours(1) {
            bail!(InputError::Invalid("--timeout must be at most 1h".to_owned()));
        }
        if self.every.0 > INTERVAL_MAX {
            bail!(InputError::Invalid("--every must be at most 30d".to_owned()));
        }

        let claim = CheckClaim { check: self.name.to_string(), reports_findings: self.findings.is_some() };
        let mut last_error: Option<String> = None;
        progress(format_args!("Waiting for digests that need the check `{}`.", self.name));
        loop {
            match api.call("claim a digest", v1::CLAIM_CHECK.fields(&claim)).await.map(|task| task.into_value()) {
                Ok(Some(task)) => {
                    self.run_and_report(api, task, authorities).await?;
                    continue;
                }
                Ok(None) => last_error = None,
                Err(error) if error.is_temporary() => {
                    let message = error.to_string();
                    if last_error.as_ref() != Some(&message) {
                        progress(format_args!("{message}; retrying"));
                    }
                    last_error = Some(message);
                }
                Err(ApiError::Forbidden { .. }) => {
                    bail!(
                        "a worker needs a worker token; create one with `roadstead token create NAME --check {}`",
                        self.name
                    )
                }
                Err(error) => return Err(error.into()),
            }
            sleep(POLL_EVERY).await;
        }
    }

    async fn run_and_report(&self, api: &Api, task: CheckTask, authorities: Option<&Path>) -> Result<()> {
        let heartbeat =
            CheckHeartbeat { name: task.name.clone(), digest: task.digest.clone(), queue: task.queue.clone() };
        let renew = async {
            loop {
                sleep(CLAIM / 3).await;
                drop(api.call("extend the claim", v1::EXTEND_CHECK_CLAIM.fields(&heartbeat)).await);
            }
        };

        let program = Program {
            words: &self.program,
            timeout: self.timeout.0,
            has_findings: self.findings.is_some(),
            authorities,
        };
        let host = api.host();
        let result = tokio::select! {
            result = program.run(&host, &task) => result?,
            never = renew => never,
        };

        let again_in_seconds = Some(u32::try_from(self.every.0.as_secs()).unwrap_or(u32::MAX));
        let CheckHeartbeat { name, digest, queue } = heartbeat.clone();
        let report = CheckReport { name, digest, queue, again_in_seconds, ..result };
        let outcome = if report.has_passed {
            "passed".to_owned()
        } else {
            format!("failed: {}", cell(report.output.lines().last().unwrap_or_default()))
        };
        progress(format_args!("{}@{} {outcome}", cell(&task.name), cell(&task.digest)));
        if let Err(error) = api.call("report the check", v1::REPORT_CHECK.fields(&report)).await {
            progress(format_args!("{error}; the digest will be checked again"));
        }
        Ok(())
    }
}
