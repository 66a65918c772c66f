//! The runs of checks and their findings. Most types are generated from `check.proto`, which describes their fields.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::fmt;
use std::time::Duration;

use super::facts::{Pass, PassScope};
use crate::configuration::registry::{Registry, UpstreamId};
use crate::configuration::rule::CheckName;
use crate::image::digest::Digest;
use crate::image::name::{RepositoryName, Tag};
pub use crate::pb::meta::v1::{
    Acceptance, CheckClaim, CheckListQuery, CheckPriority, CheckQueue, CheckQueueQuery, CheckReport, CheckRun,
    CheckState, ChecksPage, ChecksQuery, DueRuns, Finding, FindingPage, FindingQuery, Findings, FindingsSummary,
    RepositoryTurn, RequiredPeriod, ResultsVoided, Scan, Severity, Turns, VoidResults,
};
use crate::time::Timestamp;

/// How long a run belongs to a worker after its last sign of life.
pub const CLAIM: Duration = Duration::from_secs(30);
/// How often it is recorded that an idle worker is still asking for work.
pub const WORKER_SEEN_EVERY: Duration = Duration::from_mins(2);
/// A check needs attention if none of its workers has been seen for this long.
pub const WORKER_SILENT_AFTER: Duration = Duration::from_mins(5);
/// The longest interval at which an image in use is checked again.
pub const INTERVAL_MAX: Duration = Duration::from_hours(30 * 24);
/// How many characters of the end of a program's output are stored.
pub const OUTPUT_MAX: usize = 1500;
/// The most findings of one run, and the most characters of one.
pub const FINDINGS_MAX: usize = 1000;
pub const FINDING_MAX: usize = 100;
/// The most findings that a message names.
const NAMED_FINDINGS_MAX: usize = 5;
/// The number of failures without findings after which a digest's users are told. A single one is often a signature
/// that arrives some seconds after its image.
const PERSISTENT_FAILURES: u32 = 2;

/// A repository at one upstream of a registry, through which a worker can pull.
#[derive(Debug, Clone, Copy)]
pub struct CheckSource<'a> {
    pub registry: &'a Registry,
    pub upstream: UpstreamId,
    /// The host that the upstream stands for.
    pub host: &'a str,
    pub repository: &'a RepositoryName,
}

impl CheckSource<'_> {
    /// The request to check a digest of the repository.
    pub fn run(&self, digest: Digest, tag: Option<&Tag>, check: &CheckName, priority: CheckPriority) -> CheckRun {
        CheckRun {
            group: self.registry.group.0,
            check: check.as_str().to_owned(),
            name: format!("{}/{}", self.host, self.repository),
            digest: digest.to_string(),
            registry: self.registry.id.0,
            upstream: self.upstream.0,
            repository: self.repository.to_string(),
            tag: tag.map(Tag::to_string).unwrap_or_default(),
            priority: priority.into(),
            ..CheckRun::default()
        }
    }
}

impl CheckPriority {
    pub const ALL: [Self; 4] = [Self::Refused, Self::Requested, Self::Background, Self::Repeat];
}

impl CheckRun {
    pub fn has_passed(&self) -> bool {
        !self.passed_by.is_empty()
    }

    /// The clients in whose turns the run may be served. Never empty.
    pub fn waiting_clients(&self) -> &[u64] {
        if self.clients.is_empty() { &[0] } else { &self.clients }
    }

    pub fn is_claimed(&self) -> bool {
        !self.claimed_by.is_empty()
    }

    pub fn is_running(&self, now: Timestamp) -> bool {
        self.is_claimed() && now.0 < self.due_at
    }

    /// Whether the digest has failed in a way that a quick retry is unlikely to change.
    pub fn has_failed_persistently(&self) -> bool {
        !self.has_passed() && (self.blocking.is_some() || self.failures >= PERSISTENT_FAILURES)
    }

    /// The passes that the results have earned the digest.
    pub fn passes(&self) -> Vec<Pass> {
        let Ok(check) = self.check.parse::<CheckName>() else { return Vec::new() };
        let scopes = match &self.acceptance {
            _ if self.has_passed() => vec![PassScope::All],
            None => Vec::new(),
            Some(acceptance) if acceptance.tags.is_empty() => vec![PassScope::Digest],
            Some(acceptance) => acceptance.tags.iter().filter_map(|tag| tag.parse().ok()).map(PassScope::Tag).collect(),
        };
        scopes.into_iter().map(|scope| Pass { check: check.clone(), scope }).collect()
    }

    /// Whether the digest meets the check for a request by `tag`, or by digest.
    pub fn admits(&self, tag: Option<&Tag>) -> bool {
        self.passes().iter().any(|pass| pass.scope.covers(tag))
    }

    /// The names of the tokens on whose results the digest's passes rely.
    pub fn passing_workers(&self) -> &[String] {
        match &self.acceptance {
            Some(acceptance) if !self.has_passed() => &acceptance.workers,
            _ => &self.passed_by,
        }
    }

    /// Why the last result was a failure: the blocking findings, or else the program's conclusion.
    pub fn failure(&self) -> Option<String> {
        if self.failures == 0 {
            return None;
        }
        Some(self.blocking.as_ref().map_or_else(|| self.last_line(), ToString::to_string))
    }

    /// The last line of the output, shortened. Programs print their conclusion there.
    pub fn last_line(&self) -> String {
        self.output.trim_end().lines().last().unwrap_or_default().trim().chars().take(200).collect()
    }
}

impl CheckQueue {
    pub fn due(&self, priority: CheckPriority) -> DueRuns {
        self.due.get(priority as usize).copied().unwrap_or_default()
    }

    pub fn is_empty(&self) -> bool {
        self.due.iter().all(|due| due.count == 0)
    }

    /// The runs that pulls are waiting for, whether they are refused or get an older image.
    pub fn awaited(&self) -> DueRuns {
        let awaited = [CheckPriority::Refused, CheckPriority::Requested].map(|priority| self.due(priority));
        let since = awaited.iter().filter(|due| due.count > 0).map(|due| due.since).min();
        DueRuns { count: awaited.iter().map(|due| due.count).sum(), since: since.unwrap_or_default() }
    }
}

/// Sorts findings by severity, the most severe first, and keeps one of each ID.
pub fn sort_findings(findings: &mut Vec<Finding>) {
    findings.sort_by(|left, right| (Reverse(left.severity), &left.id).cmp(&(Reverse(right.severity), &right.id)));
    let mut seen = HashSet::new();
    findings.retain(|finding| seen.insert(finding.id.clone()));
}

impl Findings {
    /// Sorts a report, and drops the least severe findings if there are too many.
    pub fn new(mut findings: Vec<Finding>) -> Self {
        sort_findings(&mut findings);

        let is_truncated = findings.len() > FINDINGS_MAX;
        findings.truncate(FINDINGS_MAX);
        Self { findings, is_truncated }
    }

    /// Whether the list has a finding, ignoring case. Some scanners append the package, as in `CVE-2027-1234-zlib`.
    pub fn contains(&self, id: &str) -> bool {
        self.findings
            .iter()
            .filter_map(|finding| finding.id.split_at_checked(id.len()))
            .any(|(start, rest)| start.eq_ignore_ascii_case(id) && (rest.is_empty() || rest.starts_with('-')))
    }

    /// Summarizes the findings that `other` does not have. `None` if there are none.
    pub fn not_in(&self, other: &Self) -> Option<FindingsSummary> {
        let known: HashSet<&str> = other.findings.iter().map(|finding| finding.id.as_str()).collect();
        let new: Vec<_> = self.findings.iter().filter(|finding| !known.contains(finding.id.as_str())).collect();
        if new.is_empty() {
            return None;
        }

        let total = new.len() as u32;
        Some(FindingsSummary { worst: new.into_iter().take(NAMED_FINDINGS_MAX).cloned().collect(), total })
    }

    /// `None` if the list is empty.
    pub fn summary(&self) -> Option<FindingsSummary> {
        self.not_in(&Self::default())
    }
}

/// Formats as `CVE-2027-1234 (critical)`.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = match self.severity() {
            Severity::Unknown => return f.write_str(&self.id),
            Severity::Low => "low",
            Severity::Medium => "medium",
            Severity::High => "high",
            Severity::Critical => "critical",
        };
        write!(f, "{} ({severity})", self.id)
    }
}

/// Formats as `CVE-2027-1234 (critical), CVE-2027-5678 (high) and 12 more`.
impl fmt::Display for FindingsSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut items: Vec<String> = self.worst.iter().map(ToString::to_string).collect();
        let unnamed = (self.total as usize).saturating_sub(items.len());
        if unnamed > 0 {
            items.push(format!("{unnamed} more"));
        }
        f.write_str(&crate::text::list(&items))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(id: impl Into<String>, severity: Severity) -> Finding {
        Finding { id: id.into(), severity: severity.into() }
    }

    #[test]
    fn truncation_drops_the_least_severe_findings() {
        let minor = (0..3000).map(|number| finding(format!("CVE-2027-{}", 30_000 + number), Severity::Low));
        let findings = Findings::new(minor.chain([finding("CVE-2027-99999", Severity::Critical)]).collect());

        assert!(findings.is_truncated && findings.contains("cve-2027-99999"));
        let summary = findings.summary().unwrap().to_string();
        assert!(summary.starts_with("CVE-2027-99999 (critical), CVE-2027-30000 (low),"), "{summary}");
        assert!(summary.ends_with(" and 995 more"), "{summary}");
    }

    #[test]
    fn a_finding_in_several_packages_counts_once_with_its_highest_severity() {
        let findings = Findings::new(vec![finding("CVE-1", Severity::Low), finding("CVE-1", Severity::High)]);
        assert_eq!(findings.findings, [finding("CVE-1", Severity::High)]);
    }
}
