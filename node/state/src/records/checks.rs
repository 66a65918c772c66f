//! The queue of each check, and the results of its workers.
//!
//! Every run is in the queue, at the time when it is next due. A claim only moves it a little into the future, so the
//! work of a worker that is killed becomes due again by itself.

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::row::LastUse;
use roadstead_proto::policy::ClientRules;
use roadstead_proto::records::checks::{CLAIM, CheckReport, CheckRun, ChecksPage, ChecksQuery, Findings};
use roadstead_proto::records::facts::FactsKey;
use roadstead_proto::time::{DAY, Timestamp};
use roadstead_proto::wire::Record as _;

use super::facts::{self, NamedRepository};
use crate::configuration::verdicts;
use crate::rows::{InvalidKey, Rows, RowsError, load, load_all, pages, store};
use crate::table::{self, Table, id_key};
use crate::{ApplyError, Context, read};

/// A digest that is not in use is checked for this long after a gateway last asked for it.
const REQUEST_KEPT: Duration = Duration::from_hours(7 * 24);
/// The most runs in one page of a list.
const PAGE_SIZE: usize = 5000;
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

    fn facts_key(&self) -> FactsKey {
        FactsKey { group: GroupId(self.run.group), name: self.run.name.as_str().into(), digest: self.digest }
    }

    /// Whether the image is in use, or a gateway has recently asked for the check.
    fn is_wanted(&self, rows: &dyn Rows, now: Timestamp) -> Result<bool, RowsError> {
        let is_in_use = read::facts::record(rows, &self.facts_key())?.is_some_and(|row| row.is_in_use(now));
        Ok(is_in_use || now.since(Timestamp(self.run.wanted_at)) <= REQUEST_KEPT)
    }

    /// Creates the row in which a pass will be recorded. Returns `false` if the group has no room for it.
    fn reserve_facts(&self, context: &mut Context<'_>) -> Result<bool, RowsError> {
        let Ok(repository) = self.run.repository.parse() else { return Ok(false) };
        let group = GroupId(self.run.group);
        let place = NamedRepository { group, name: &self.run.name, upstream: UpstreamId(0), repository: &repository };
        facts::update(context, &place, self.digest, |_| ())
    }
}

fn record_worker(context: &mut Context<'_>, group: u64, check: &str) -> Result<(), RowsError> {
    store(context.rows, Table::CheckQueue, &table::worker_key(group, check), &LastUse { at: context.counters.now })
}

/// All runs are of one group. If the group has reached its limit, only the digests that have facts already are queued,
/// and the command is refused if there are none.
pub(crate) fn queue(context: &mut Context<'_>, wanted: &[CheckRun]) -> Result<Outcome, ApplyError> {
    let now = context.counters.now.0;
    let mut entries = BTreeMap::new();
    for entry in wanted.iter().cloned().filter_map(Entry::from_run) {
        entries.insert(entry.key.clone(), (Entry::load(context.rows, &entry.key)?, entry));
    }

    let Some(first) = wanted.first() else { return Ok(Outcome::Done) };
    context.group(GroupId(first.group))?;

    let mut is_any_queued = entries.is_empty();
    for (stored, wanted) in entries.into_values() {
        if !wanted.reserve_facts(context)? {
            continue;
        }
        is_any_queued = true;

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

    if !is_any_queued {
        return Err(Refusal::TooManyDigests(read::facts::count(context.rows, GroupId(first.group))?.limit).into());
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
    record_worker(context, group.0, check.as_str())?;

    let mut claimed = ChecksPage::default();
    for _ in 0..POSTPONED_MAX {
        let Some(mut entry) = next_due_run(context.rows, group.0, check.as_str(), now.0)? else { break };
        let recalls = verdicts::of_digest(context.rows, &entry.digest)?;
        let is_needed = !rules.of_image(&entry.run.name).is_uncovered()
            && !recalls.iter().any(|verdict| verdict.recalls_in(group, &entry.run.name))
            && entry.is_wanted(context.rows, now)?;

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
    let check = report.check.parse().map_err(|_| Refusal::NoCheckRun)?;
    record_worker(context, report.group, &report.check)?;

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
        facts::record_pass(context, entry.facts_key(), check)?;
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

/// Removes the runs of a digest whose facts are removed.
pub(super) fn remove_runs(context: &mut Context<'_>, key: &FactsKey) -> Result<(), RowsError> {
    let prefix = table::named_checks_prefix(key.group.0, &key.digest, &key.name);
    for (key, value) in context.rows.scan(Table::Checks, &prefix, None, usize::MAX)? {
        context.rows.delete(Table::CheckQueue, &table::queue_key(&CheckRun::decode(&value)?, &key))?;
        context.rows.delete(Table::Findings, &key)?;
        context.rows.delete(Table::Checks, &key)?;
    }
    Ok(())
}

/// Removes what is known about the workers of a deleted group.
pub(crate) fn remove_workers(context: &mut Context<'_>, group: GroupId) -> Result<(), RowsError> {
    let mut after = None;
    while let Some((key, value)) = context.rows.scan(Table::CheckQueue, &id_key(group.0), after.as_deref(), 1)?.pop() {
        if value.is_empty() {
            // The rest of this check's queue is skipped. The sweep removes it together with the runs.
            let check_end = key.iter().skip(8).position(|byte| *byte == 0).ok_or(InvalidKey(Table::CheckQueue))?;
            after = Some([&key[..=8 + check_end], &[u8::MAX]].concat());
        } else {
            context.rows.delete(Table::CheckQueue, &key)?;
            after = Some(key);
        }
    }
    Ok(())
}

pub(crate) fn search(rows: &dyn Rows, query: &ChecksQuery) -> Result<ChecksPage, RowsError> {
    let mut page = ChecksPage::default();
    let of_group = query.group.map(|group| id_key(group).to_vec()).unwrap_or_default();
    let brief = |run: CheckRun| CheckRun { output: run.last_line(), ..run };

    if !query.next_of.is_empty() {
        page.runs.extend(next_due_run(rows, query.group(), &query.next_of, query.now)?.map(|entry| entry.run));
        let worker: Option<LastUse> = load(rows, Table::CheckQueue, &table::worker_key(query.group(), &query.next_of))?;
        page.worker_seen_at = worker.map_or(0, |worker| worker.at.0);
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
        let mut batch = rows.scan(Table::Checks, &of_group, query.after.as_deref(), PAGE_SIZE)?;
        for (_, value) in &batch {
            page.runs.push(brief(CheckRun::decode(value)?));
        }
        if batch.len() == PAGE_SIZE {
            page.next = batch.pop().map(|(key, _)| key);
        }
    }
    Ok(page)
}
