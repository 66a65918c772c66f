//! The queue of each check, and the results of its workers.
//!
//! Every run is in the queue, at the time when it is next due. A claim only moves it a little into the future, so the
//! work of a worker that is killed becomes due again by itself.

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_proto::configuration::registry::{Group, GroupId};
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::configuration::verdict::{Verdict, VerdictKind};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::policy::ClientRules;
use roadstead_proto::records::checks::{
    CHECKS_KEPT, CLAIM, CheckReport, CheckRun, ChecksPage, ChecksQuery, Findings, IN_USE,
};
use roadstead_proto::records::statistics::{Counts, RowCount};
use roadstead_proto::time::{DAY, Timestamp};
use roadstead_proto::wire::Record as _;

use crate::configuration::verdicts;
use crate::rows::{InvalidKey, Rows, RowsError, load, load_all, pages, store};
use crate::table::{self, Table, id_key};
use crate::{ApplyError, Context};

/// The most runs of one group.
const RUNS_MAX: u64 = 20_000;
/// The pause after a first failure. It doubles with each further one, up to the interval of a digest that has passed.
const FIRST_RETRY: Duration = Duration::from_secs(15);
/// The longest pause after a failure while pulls are refused for it, so that the repair of a worker soon has an effect.
const URGENT_RETRY: Duration = Duration::from_mins(5);
/// The most runs that one claim postpones because they are no longer needed.
const POSTPONED_MAX: usize = 200;
const NEW_FINDINGS_MAX: usize = 50;

/// A run with its key.
struct Entry {
    key: Vec<u8>,
    digest: Digest,
    run: CheckRun,
}

impl Entry {
    fn from_run(run: CheckRun) -> Option<Self> {
        let digest = run.digest.parse().ok()?;
        Some(Self { key: table::check_key(run.group, &digest, &run.name, &run.check), digest, run })
    }

    fn load(rows: &dyn Rows, key: &[u8]) -> Result<Option<Self>, RowsError> {
        Ok(load(rows, Table::Checks, key)?.and_then(Self::from_run))
    }

    /// Stores a change, and moves the run in its queue.
    fn change(&mut self, context: &mut Context<'_>, change: impl FnOnce(&mut CheckRun)) -> Result<(), RowsError> {
        context.rows.delete(Table::CheckQueue, &table::queue_key(&self.run, &self.key))?;
        change(&mut self.run);
        context.rows.put(Table::CheckQueue, &table::queue_key(&self.run, &self.key), &[])?;
        store(context.rows, Table::Checks, &self.key, &self.run)
    }

    fn passed_verdict(&self) -> Verdict {
        let CheckRun { group, name, check, .. } = &self.run;
        let (group, name, check) = (Some(GroupId(*group)), Some(name.clone()), check.parse().ok());
        Verdict { group, name, check, ..Verdict::new(VerdictKind::Passed, self.digest) }
    }

    /// Whether a gateway has asked for the check, or a client has got the digest, since a time.
    fn is_used_since(&self, rows: &dyn Rows, since: Timestamp) -> Result<bool, RowsError> {
        let is_recent = |counts: &Counts| counts.last_pulled_at >= since.0;
        let prefix = table::puller_prefix(self.run.group, &self.run.repository, Some(&self.digest));
        Ok(self.run.wanted_at >= since.0 || load_all(rows, Table::Pullers, &prefix)?.iter().any(is_recent))
    }
}

fn count_runs(context: &mut Context<'_>, group: u64, change: i64) -> Result<(), ApplyError> {
    let before: RowCount = load(context.rows, Table::CheckQueue, &id_key(group))?.unwrap_or_default();
    match before.rows.saturating_add_signed(change) {
        0 => Ok(context.rows.delete(Table::CheckQueue, &id_key(group))?),
        rows if rows > RUNS_MAX => Err(Refusal::TooManyCheckRuns(RUNS_MAX).into()),
        rows => Ok(store(context.rows, Table::CheckQueue, &id_key(group), &RowCount { rows })?),
    }
}

/// All runs are of one group.
pub(crate) fn queue(context: &mut Context<'_>, wanted: &[CheckRun]) -> Result<Outcome, ApplyError> {
    let now = context.counters.now.0;
    let mut entries = BTreeMap::new();
    for entry in wanted.iter().cloned().filter_map(Entry::from_run) {
        entries.insert(entry.key.clone(), (Entry::load(context.rows, &entry.key)?, entry));
    }

    let Some(first) = wanted.first() else { return Ok(Outcome::Done) };
    context.group(GroupId(first.group))?;
    count_runs(context, first.group, entries.values().filter(|(stored, _)| stored.is_none()).count() as i64)?;

    for (stored, wanted) in entries.into_values() {
        let CheckRun { registry, is_urgent, .. } = wanted.run;
        let mut entry =
            stored.unwrap_or(Entry { run: CheckRun { queued_at: now, due_at: now, ..wanted.run }, ..wanted });
        entry.change(context, |run| {
            run.registry = registry;
            run.wanted_at = now;
            run.is_urgent |= is_urgent;

            if run.checked_at == 0 && !run.is_claimed {
                run.due_at = run.due_at.min(now);
            } else if is_urgent && !run.has_passed && !run.is_claimed {
                run.due_at = run.due_at.min(Timestamp(run.checked_at).after(URGENT_RETRY).0);
            }
        })?;
    }
    Ok(Outcome::Done)
}

/// The first run of a check that is due.
fn next_due_run(rows: &dyn Rows, group: u64, check: &str, now: u64) -> Result<Option<Entry>, RowsError> {
    for priority in 0..table::PRIORITIES {
        let prefix = table::queue_prefix(group, check, priority);
        if let Some((key, _)) = rows.scan(Table::CheckQueue, &prefix, None, 1)?.pop() {
            let (due_at, key) = key[prefix.len()..].split_first_chunk().ok_or(InvalidKey(Table::CheckQueue))?;
            if u64::from_be_bytes(*due_at) <= now {
                return Entry::load(rows, key);
            }
        }
    }
    Ok(None)
}

pub(crate) fn claim(context: &mut Context<'_>, group: GroupId, check: &CheckName) -> Result<Outcome, ApplyError> {
    let now = context.counters.now;
    let rules = ClientRules::of_all_clients(&context.group(group)?.rules, now).for_worker(check, None);
    let mut claimed = ChecksPage::default();
    for _ in 0..POSTPONED_MAX {
        let Some(mut entry) = next_due_run(context.rows, group.0, check.as_str(), now.0)? else { break };
        let is_here = |verdict: &Verdict| {
            verdict.group.is_none_or(|id| id == group)
                && verdict.name.as_ref().is_none_or(|name| *name == entry.run.name)
        };
        let is_needed = !rules.of_image(&entry.run.name).is_uncovered()
            && !verdicts::blocking(context.rows, &entry.digest)?.iter().any(is_here)
            && entry.is_used_since(context.rows, now.before(IN_USE))?;

        let due_at = now.after(if is_needed { CLAIM } else { DAY }).0;
        entry.change(context, |run| {
            run.due_at = due_at;
            run.claimed_at = now.0;
            run.is_claimed = is_needed;
        })?;
        if is_needed {
            claimed.runs.push(entry.run);
            break;
        }
    }
    Ok(Outcome::CheckClaimed(claimed))
}

/// The pause until a check runs again, after `failures` consecutive failures. It never exceeds the regular `interval`.
fn pause_before_next_run(failures: u32, interval: Duration) -> Duration {
    let Some(earlier_failures) = failures.checked_sub(1) else { return interval };
    let backoff: Duration = FIRST_RETRY * (1 << earlier_failures.min(20));
    backoff.min(interval)
}

pub(crate) fn report(context: &mut Context<'_>, report: &CheckReport) -> Result<Outcome, ApplyError> {
    let now = context.counters.now;
    let digest = report.digest.parse().map_err(|_| Refusal::NoCheckRun)?;
    let key = table::check_key(report.group, &digest, &report.name, &report.check);
    let mut entry = Entry::load(context.rows, &key)?.ok_or(Refusal::NoCheckRun)?;

    let Some(has_passed) = report.has_passed else {
        if entry.run.is_claimed {
            entry.change(context, |run| {
                run.due_at = now.after(CLAIM).0;
                run.claimed_at = now.0;
            })?;
        }
        return Ok(Outcome::Done);
    };

    if has_passed && !entry.run.has_passed {
        verdicts::change(context, Some(GroupId(report.group)), &[entry.passed_verdict()], &[])?;
    }

    let mut added = Vec::new();
    if let Some(findings) = &report.findings {
        if let Some(before) = load::<Findings>(context.rows, Table::Findings, &key)? {
            added.extend(findings.ids.iter().filter(|id| !before.ids.contains(id)).take(NEW_FINDINGS_MAX).cloned());
        }
        store(context.rows, Table::Findings, &key, findings)?;
    }

    entry.change(context, |run| {
        run.failures = if has_passed { 0 } else { run.failures.saturating_add(1) };
        run.due_at = now.after(pause_before_next_run(run.failures, Duration::from_millis(report.again_ms))).0;

        run.is_claimed = false;
        run.claimed_at = now.0;
        run.checked_at = now.0;
        run.has_passed |= has_passed;
        run.output.clone_from(&report.output);
        run.findings = report.findings.as_ref().map(|findings| findings.ids.len() as u32).or(run.findings);
        if !added.is_empty() {
            run.new_findings = added;
            run.new_findings_at = now.0;
        }
    })?;
    Ok(Outcome::Done)
}

/// Whether the sweep removes a run. If so, its pass and its other rows are removed.
pub(crate) fn expires(context: &mut Context<'_>, value: &[u8], now: Timestamp) -> Result<bool, ApplyError> {
    let entry = Entry::from_run(CheckRun::decode(value)?).ok_or(InvalidKey(Table::Checks))?;
    let has_group = context.find::<Group>(entry.run.group)?.is_some();
    if has_group && entry.is_used_since(context.rows, now.before(CHECKS_KEPT))? {
        return Ok(false);
    }

    context.rows.delete(Table::CheckQueue, &table::queue_key(&entry.run, &entry.key))?;
    context.rows.delete(Table::Findings, &entry.key)?;
    count_runs(context, entry.run.group, -1)?;

    if entry.run.has_passed {
        context.rows.delete(Table::Verdicts, &table::verdict_key(&entry.passed_verdict()))?;
        if context.counters.configuration != context.revision {
            context.configuration_changed();
        }
    }
    Ok(true)
}

pub(crate) fn search(rows: &dyn Rows, query: &ChecksQuery) -> Result<ChecksPage, RowsError> {
    let mut page = ChecksPage::default();
    let of_group = query.group.map(|group| id_key(group).to_vec()).unwrap_or_default();
    let brief = |run: CheckRun| CheckRun { output: run.last_line(), ..run };

    if !query.next_of.is_empty() {
        page.runs.extend(next_due_run(rows, query.group(), &query.next_of, query.now)?.map(|entry| entry.run));
    } else if !query.digests.is_empty() {
        for digest in query.digests.iter().filter_map(|digest| digest.parse().ok()) {
            page.runs.extend(load_all(rows, Table::Checks, &table::checks_prefix(query.group(), &digest))?);
        }
    } else if !query.finding.is_empty() {
        for lists in pages(rows, Table::Findings, &of_group, None, 100) {
            for (key, value) in lists? {
                let findings = Findings::decode(&value)?;
                page.lists += 1;
                page.cut_lists += u64::from(findings.is_cut);
                if findings.contains(&query.finding) {
                    page.runs.extend(load(rows, Table::Checks, &key)?.map(brief));
                }
            }
        }
    } else {
        page.runs = load_all(rows, Table::Checks, &of_group)?.into_iter().map(brief).collect();
    }
    Ok(page)
}
