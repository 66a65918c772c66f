//! Admits a digest that has failed a scan if it is no regression.
//!
//! The *baseline* of a tag's digest is the newest earlier digest of that tag that has passed the check, was released, or
//! was pulled before a rule required the check. A digest is accepted for the tag if each of its findings is also in the
//! latest scan of its baseline. An image from before the rule is its own baseline, so turning a gate on blocks nothing
//! that is in use.
//!
//! Each platform of an index has its own baseline: the same platform in the newest such digest that has served it.
//!
//! "Before a rule required the check" means before any rule did, for any team, since when the image has been covered
//! without a gap. A change that widens a gate therefore accepts nothing that the gate has blocked.
//!
//! For an inherited check, only the company's rules and decisions count. A group can neither make an image a baseline by
//! releasing it, nor return to an older baseline by recalling the newer one.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::decision::{DecisionKind, is_company};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::{CheckName, GroupRules, Rule};
use roadstead_proto::configuration::team::TeamPattern;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::records::checks::{
    CheckKey, CheckPriority, CheckRequest, CheckRun, CheckState, Findings, RequiredPeriod, ScannedPlatform,
};
use roadstead_proto::records::facts::FactsKey;
use roadstead_proto::time::Timestamp;

use super::requests::request_run;
use super::{platforms, runs};
use crate::configuration::decisions;
use crate::read::checks::{decision_on, state};
use crate::read::related_manifests::RelatedManifests;
use crate::rows::{Rows, RowsError};
use crate::table::{CHECK_STATES, CHECKS, FINDINGS, GROUPS};
use crate::{Context, read};

/// The most periods that are remembered for one check. Those that ended first are dropped.
const PERIODS_MAX: usize = 500;
/// The most tags whose histories are examined for one result. Any other is examined when a pull asks for its check.
const WALKED_TAGS_MAX: usize = 100;

/// Remembers when each check has been required for which images. Rules do not record when they were added.
pub(crate) fn rules_changed(
    context: &mut Context<'_>,
    group: GroupId,
    before: &GroupRules,
    after: &GroupRules,
) -> Result<(), RowsError> {
    let now = context.counters.now;
    let (before, after) = (before.to_vec(), after.to_vec());
    let checks: BTreeSet<_> = before.iter().chain(&after).filter_map(|rule| rule.check.as_ref()).collect();

    for check in checks.into_iter().filter(|check| !check.is_nothing()) {
        let known = state(context.rows, group, check)?;
        let rules: Vec<_> = after.iter().filter(|rule| rule.check.as_ref() == Some(check)).collect();

        if !rules.is_empty() {
            let periods = periods_after(&known.periods, check, &rules, now);
            CHECK_STATES.put(context.rows, (group, check), &CheckState { periods, ..known })?;
        } else if known.has_revoked_worker {
            let remembered = CheckState { has_revoked_worker: true, ..CheckState::default() };
            CHECK_STATES.put(context.rows, (group, check), &remembered)?;
        } else {
            CHECK_STATES.delete(context.rows, (group, check))?;
        }

        if group == GroupId::COMPANY && context.counters.company_binds_groups {
            update_inherited(context, &check.inherited(), &after)?;
        }
    }
    Ok(())
}

/// Starts the periods of an inherited check whose rules date from before the company bound other groups. They begin when
/// the first group asks for the check, so that the images which groups have pulled until then are their own baselines.
pub(super) fn begin_inheriting(context: &mut Context<'_>, check: &CheckName) -> Result<(), RowsError> {
    if !check.is_inherited() || CHECK_STATES.contains(context.rows, (GroupId::COMPANY, check))? {
        return Ok(());
    }

    context.begin_inheritance()?;
    let rules = GROUPS.get(context.rows, GroupId::COMPANY)?.map(|company| company.rules.to_vec());
    update_inherited(context, check, &rules.unwrap_or_default())
}

/// Stores the periods of an inherited check once for all groups, in the company. `all` are the company's rules, of which
/// the local ones do not count.
fn update_inherited(context: &mut Context<'_>, check: &CheckName, all: &[Rule]) -> Result<(), RowsError> {
    let origin = check.at_origin();
    let rules: Vec<_> =
        all.iter().filter(|rule| rule.is_inheritable() && rule.check.as_ref() == Some(&origin)).collect();
    if rules.is_empty() {
        for group in GROUPS.scan(context.rows, (), None, usize::MAX)? {
            CHECK_STATES.delete(context.rows, (group.key()?, check))?;
        }
        return Ok(());
    }

    let known = state(context.rows, GroupId::COMPANY, check)?;
    let periods = periods_after(&known.periods, check, &rules, context.counters.now);
    CHECK_STATES.put(context.rows, (GroupId::COMPANY, check), &CheckState { periods, ..known })
}

/// The past of the `known` periods, continued by the `rules` that hold from `now` on.
fn periods_after(known: &[RequiredPeriod], check: &CheckName, rules: &[&Rule], now: Timestamp) -> Vec<RequiredPeriod> {
    let begun = known.iter().filter(|period| period.from <= now);
    let mut periods: Vec<_> =
        begun.map(|period| RequiredPeriod { until: period.until.min(now), ..period.clone() }).collect();

    for rule in rules.iter().filter(|rule| !rule.has_ended(now)) {
        let names_groups = check.is_inherited() && rule.teams.iter().all(TeamPattern::names_groups);
        let new = RequiredPeriod {
            image: rule.image.clone(),
            tag: rule.tag.clone(),
            from: rule.from.unwrap_or(now).max(now),
            until: rule.until.unwrap_or(RequiredPeriod::NO_END),
            groups: if names_groups { rule.teams.clone() } else { Vec::new() },
        };
        let is_continued = |period: &&mut RequiredPeriod| {
            (&period.image, &period.tag, &period.groups) == (&new.image, &new.tag, &new.groups)
                && (period.from..=period.until).contains(&new.from)
        };
        match periods.iter_mut().find(is_continued) {
            Some(period) => period.until = period.until.max(new.until),
            None => periods.push(new),
        }
    }

    // A period that has ended matters for as long as it connects to one that has not.
    periods.sort_by_key(|period| Reverse(period.until));
    periods.truncate(PERIODS_MAX);
    let mut unbroken_since = now;
    periods.retain(|period| {
        let is_connected = period.until >= unbroken_since;
        if is_connected {
            unbroken_since = unbroken_since.min(period.from);
        }
        is_connected
    });

    periods.sort_by_key(|period| Reverse(period.from));
    periods
}

/// Reviews the failed scans of a digest that a client has pulled for the first time, which may make it a baseline.
pub(crate) fn first_served(context: &mut Context<'_>, key: &FactsKey) -> Result<(), RowsError> {
    for run in CHECKS.values(context.rows, (key.group, key.digest, &key.name))? {
        if run.blocking.is_some() {
            review(context, &run)?;
        }
    }
    Ok(())
}

/// Compares the failed scans in the histories of all tags of `run`'s digest with their baselines. That digest may be
/// one that has failed, the baseline of one, or a platform of either. Then updates the indexes that list it.
pub(super) fn review(context: &mut Context<'_>, run: &CheckRun) -> Result<(), RowsError> {
    let indexes = platforms::indexes_of(context.rows, run)?;
    if run.scan.is_some() || run.is_split() {
        compare_with_baselines(context, run, &indexes)?;
    }

    for digest in indexes {
        platforms::sum_up(context, CheckKey { digest, ..run.key() })?;
    }
    Ok(())
}

fn compare_with_baselines(context: &mut Context<'_>, run: &CheckRun, indexes: &[Digest]) -> Result<(), RowsError> {
    let review = Review::of(context, run)?;

    let mut tags = Vec::new();
    for &image in [run.digest].iter().chain(indexes) {
        if let Some(required_since) = review.required_since(None, context.counters.now)
            && review.was_pulled_before(context.rows, image, required_since)?
        {
            review.compare_image(context, image, &Baselines { images: vec![image], tag: None, required_since })?;
        }

        for tag in read::facts::tags_of(context.rows, run.upstream, &run.repository, image)? {
            if tags.len() < WALKED_TAGS_MAX && !tags.contains(&tag) {
                tags.push(tag);
            }
        }
    }

    tags.iter().try_for_each(|tag| review.walk_history(context, tag))
}

/// The images that can be baselines for a request by `tag`, or by digest.
struct Baselines<'a> {
    /// The oldest first.
    images: Vec<Digest>,
    tag: Option<&'a Tag>,
    required_since: Timestamp,
}

/// What a failed scan is compared with.
#[derive(Clone, Copy)]
struct Baseline {
    digest: Digest,
    /// Whether it is an index that has to be split before its platform is known. Its own findings may be another one's.
    awaits_split: bool,
}

/// One check in one repository.
struct Review<'a> {
    /// Any run of that check and repository.
    run: &'a CheckRun,
    /// When the check is required in this repository, the latest beginning first.
    periods: Vec<RequiredPeriod>,
    /// For an inherited check: the names by which the company knows the repository.
    company_names: Option<BTreeSet<FullName>>,
}

impl<'a> Review<'a> {
    fn of(context: &Context<'_>, run: &'a CheckRun) -> Result<Self, RowsError> {
        if !run.check.is_inherited() {
            let mut periods = state(context.rows, run.group, &run.check)?.periods;
            periods.retain(|period| period.image.matches_name(&run.name));
            return Ok(Self { run, periods, company_names: None });
        }

        let policy = context.policy(run.group)?;
        let mut periods = state(context.rows, GroupId::COMPANY, &run.check)?.periods;
        periods.retain(|period| policy.is_covered_by(period, &run.name));
        Ok(Self { run, periods, company_names: Some(policy.names_of(&run.name)) })
    }

    fn load(&self, rows: &dyn Rows, digest: Digest) -> Result<Option<CheckRun>, RowsError> {
        CHECKS.get(rows, CheckKey { digest, ..self.run.key() })
    }

    /// The decision on a digest that counts for the check's baselines.
    fn decision(&self, rows: &dyn Rows, digest: Digest) -> Result<Option<DecisionKind>, RowsError> {
        let Some(names) = &self.company_names else { return decision_on(rows, &CheckKey { digest, ..self.run.key() }) };

        let mut all = decisions::of_digest(rows, &digest)?;
        all.retain(|decision| is_company(decision.group) && decision.holds_in(self.run.group));
        all.retain(|decision| decision.name.as_ref().is_none_or(|name| names.contains(name)));
        Ok(all.iter().map(|decision| decision.kind).min_by_key(|kind| *kind != DecisionKind::Recalled))
    }

    /// Since when the check has been required without a gap for `tag`, or for requests by digest. If it is not required
    /// now, from when it will be. `None` if no rule covers them.
    fn required_since(&self, tag: Option<&Tag>, now: Timestamp) -> Option<Timestamp> {
        let covers_tag = |period: &&RequiredPeriod| {
            period.tag.as_ref().is_none_or(|pattern| tag.is_some_and(|tag| pattern.matches(tag)))
        };
        let covering = || self.periods.iter().filter(covers_tag);

        let mut since = covering().filter(|period| period.until > now).map(|period| period.from).min()?;
        for period in covering() {
            if period.until >= since {
                since = since.min(period.from);
            }
        }
        Some(since)
    }

    fn was_pulled_before(&self, rows: &dyn Rows, digest: Digest, time: Timestamp) -> Result<bool, RowsError> {
        let key = FactsKey { digest, ..self.run.facts_key() };
        let first_used_at = read::facts::record(rows, &key)?.and_then(|facts| facts.first_used_at);
        Ok(first_used_at.is_some_and(|first_used_at| first_used_at < time))
    }

    /// Goes through a tag's digests from the oldest to the newest, since each accepted one is the baseline of the next.
    fn walk_history(&self, context: &mut Context<'_>, tag: &Tag) -> Result<(), RowsError> {
        let CheckRun { upstream, repository, .. } = self.run;
        let Some(tag_entry) = read::tag_entry(context.rows, *upstream, repository, tag)? else { return Ok(()) };
        let Some(required_since) = self.required_since(Some(tag), context.counters.now) else { return Ok(()) };

        let mut baselines = Baselines { images: Vec::new(), tag: Some(tag), required_since };
        for seen in tag_entry.history.iter().rev() {
            match self.decision(context.rows, seen.digest)? {
                Some(DecisionKind::Recalled) => continue,
                Some(DecisionKind::Released) => {
                    baselines.images.push(seen.digest);
                    continue;
                }
                None => {}
            }

            let is_from_before = seen.first_seen_at < required_since
                && self.was_pulled_before(context.rows, seen.digest, required_since)?;
            let run = self.load(context.rows, seen.digest)?;
            let is_own_baseline =
                is_from_before || run.is_some_and(|run| !run.is_per_platform && run.admits(Some(tag)));
            if is_own_baseline {
                baselines.images.push(seen.digest);
            }

            self.compare_image(context, seen.digest, &baselines)?;
            if !is_own_baseline && self.load(context.rows, seen.digest)?.is_some_and(|run| run.admits(Some(tag))) {
                baselines.images.push(seen.digest);
            }
        }
        Ok(())
    }

    /// Compares an image with its baseline, or each failed platform of an index with its own.
    fn compare_image(
        &self,
        context: &mut Context<'_>,
        image: Digest,
        baselines: &Baselines<'_>,
    ) -> Result<(), RowsError> {
        let Some(run) = self.load(context.rows, image)? else { return Ok(()) };
        if !run.is_split() {
            return match self.baseline_of(context.rows, None, baselines)? {
                Some(baseline) => self.compare(context, image, baseline, baselines.tag),
                None => Ok(()),
            };
        }

        for platform in &run.platforms {
            if self.load(context.rows, platform.digest)?.is_some_and(|run| run.blocking.is_some())
                && let Some(baseline) = self.baseline_of(context.rows, Some(platform), baselines)?
            {
                self.compare(context, platform.digest, baseline, baselines.tag)?;
            }
        }
        platforms::sum_up(context, run.key())
    }

    /// The baseline of a platform, or of an image that is not split.
    fn baseline_of(
        &self,
        rows: &dyn Rows,
        platform: Option<&ScannedPlatform>,
        baselines: &Baselines<'_>,
    ) -> Result<Option<Baseline>, RowsError> {
        for &digest in baselines.images.iter().rev() {
            let Some(index) = self.load(rows, digest)?.filter(CheckRun::is_split) else {
                let awaits_split = platform.is_some() && self.is_index(rows, digest)?;
                return Ok(Some(Baseline { digest, awaits_split }));
            };

            let listed = || index.platforms.iter();
            let counterpart = match platform {
                Some(own) => listed()
                    .find(|other| other.digest == own.digest)
                    .or_else(|| listed().find(|other| other.name == own.name)),
                None => listed().find(|other| other.is_required),
            };
            if let Some(counterpart) = counterpart
                && self.is_served(rows, &index, counterpart, baselines)?
            {
                return Ok(Some(Baseline { digest: counterpart.digest, awaits_split: false }));
            }
        }
        Ok(None)
    }

    fn is_index(&self, rows: &dyn Rows, digest: Digest) -> Result<bool, RowsError> {
        let CheckRun { upstream, repository, .. } = self.run;
        let entry =
            EntryRef { upstream: *upstream, repository: repository.clone(), reference: Reference::Digest(digest) };
        Ok(!RelatedManifests::platforms(rows, &entry, &digest)?.is_empty())
    }

    /// Whether clients could get a platform of an `index` among the `baselines`. One that was refused or never scanned
    /// must not excuse the same findings in a later image.
    fn is_served(
        &self,
        rows: &dyn Rows,
        index: &CheckRun,
        platform: &ScannedPlatform,
        baselines: &Baselines<'_>,
    ) -> Result<bool, RowsError> {
        Ok(platform.is_required
            || !index.is_per_platform
            || self.load(rows, platform.digest)?.is_some_and(|run| run.admits(baselines.tag))
            || self.was_pulled_before(rows, platform.digest, baselines.required_since)?
            || self.decision(rows, index.digest)? == Some(DecisionKind::Released))
    }

    /// Accepts `digest` for `tag` if it has failed with findings that `baseline` has too. Otherwise notes which findings
    /// are new. An empty or truncated report may hide a regression, so it is never accepted against another digest.
    fn compare(
        &self,
        context: &mut Context<'_>,
        digest: Digest,
        Baseline { digest: baseline, awaits_split }: Baseline,
        tag: Option<&Tag>,
    ) -> Result<(), RowsError> {
        let Some(mut failed) = self.load(context.rows, digest)? else { return Ok(()) };
        if failed.blocking.is_none() || failed.admits(tag) {
            return Ok(());
        }
        let findings = FINDINGS.get(context.rows, failed.key())?;
        let Some(findings) = findings.filter(|findings| !findings.is_truncated || digest == baseline) else {
            return Ok(());
        };

        let reference = self.load(context.rows, baseline)?;
        let known = match &reference {
            Some(reference) if !awaits_split => FINDINGS.get(context.rows, reference.key())?.unwrap_or_default(),
            _ => Findings::default(),
        };

        match (findings.not_in(&known), &reference) {
            (None, Some(reference)) => runs::change(context, &mut failed, |run| accept(run, reference, tag)),
            (regressions, _) => {
                if regressions != failed.blocking {
                    runs::change(context, &mut failed, |run| run.blocking = regressions)?;
                }
                self.refresh_baseline(context, &failed, baseline, reference)
            }
        }
    }

    /// Has the baseline scanned again if its last scan is older than the findings of `failed`. They may have been
    /// published since, and affect both images.
    fn refresh_baseline(
        &self,
        context: &mut Context<'_>,
        failed: &CheckRun,
        baseline: Digest,
        stored: Option<CheckRun>,
    ) -> Result<(), RowsError> {
        let Some(mut run) = stored else {
            let request =
                CheckRequest { digest: baseline, priority: CheckPriority::Requested, ..failed.clone().into_request() };
            let wanted = CheckRun::new(request, context.counters.now);
            return request_run(context, wanted).map(drop);
        };

        let found_at = failed.scan.as_ref().map(|scan| scan.changed_at);
        let is_under_way = run.is_claimed() || run.priority <= CheckPriority::Requested;
        if run.checked_at >= found_at || is_under_way || run.is_split() {
            return Ok(());
        }

        let now = context.counters.now;
        runs::change(context, &mut run, |run| {
            run.priority = CheckPriority::Requested;
            run.clients.clone_from(&failed.clients);
            run.wanted_at = now;
            run.due_at = now;
        })
    }
}

fn accept(run: &mut CheckRun, baseline: &CheckRun, tag: Option<&Tag>) {
    let scanners = run.scan.iter().chain(&baseline.scan).map(|scan| &scan.worker);
    let mut workers: BTreeSet<String> = scanners.chain(baseline.passing_workers()).cloned().collect();

    let acceptance = run.acceptance.get_or_insert_default();
    workers.extend(acceptance.workers.drain(..));
    acceptance.workers = workers.into_iter().collect();
    acceptance.tags.extend(tag.cloned());
}
