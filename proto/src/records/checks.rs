//! The runs of checks and their findings.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::fmt;
use std::time::Duration;

use super::facts::{FactsKey, Pass, PassScope};
use crate::configuration::registry::{GroupId, Registry, RegistryId, UpstreamId};
use crate::configuration::rule::{CheckName, ImagePattern, TagPattern};
use crate::configuration::team::TeamPattern;
use crate::image::digest::Digest;
use crate::image::full_name::FullName;
use crate::image::name::{RepositoryName, Tag};
pub use crate::pb::meta::v1::{CheckPriority, CoverageClass, ResultsVoided, ScanNumber, ScanOffsets, Severity};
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

/// Identifies a [`CheckRun`]. Keys sort like the stored runs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CheckKey {
    pub group: GroupId,
    pub digest: Digest,
    pub name: FullName,
    pub check: CheckName,
}

/// Asks for a check of a digest. It creates a [`CheckRun`] with these fields, or makes an existing one more urgent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckRequest {
    pub group: GroupId,
    pub check: CheckName,
    pub name: FullName,
    pub digest: Digest,
    pub registry: RegistryId,
    pub upstream: UpstreamId,
    pub repository: RepositoryName,
    pub tag: Option<Tag>,
    pub priority: CheckPriority,
    pub clients: Vec<u64>,
}

/// One check of one digest under one full name, in one group. Its passes are also stored in the digest's
/// [`DigestRecord`](super::facts::DigestRecord), which pulls read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckRun {
    pub group: GroupId,
    pub check: CheckName,
    pub name: FullName,
    pub digest: Digest,
    /// The registry through which the worker pulls.
    pub registry: RegistryId,
    /// The upstream that has the digest.
    pub upstream: UpstreamId,
    /// The repository at that upstream.
    pub repository: RepositoryName,
    /// A tag that has led to the digest.
    pub tag: Option<Tag>,
    pub priority: CheckPriority,
    /// Hashes of the clients that have most recently asked for the check. The run gets the first turn of any of them.
    /// Roadstead's own requests count as client 0, and so does an empty list.
    pub clients: Vec<u64>,

    pub queued_at: Timestamp,
    /// When a gateway last asked for the check.
    pub wanted_at: Timestamp,
    /// When a pull was last refused for lack of the check.
    pub refused_at: Option<Timestamp>,
    /// From when a worker may take the run. While it is claimed, this is when the claim expires.
    pub due_at: Timestamp,
    /// Whether the run is due, and waits for its turn. Never set for a repetition.
    pub is_ready: bool,
    /// The name of the token that has claimed the run.
    pub claimed_by: Option<String>,

    /// When the last result was reported.
    pub checked_at: Option<Timestamp>,
    /// The number of consecutive failed results.
    pub failures: u32,
    /// The end of what the program printed for the last result.
    pub output: String,
    /// The names of the tokens that have reported a pass. The digest has passed unless this is empty.
    pub passed_by: Vec<String>,
    /// The latest result that had a list of findings.
    pub scan: Option<Scan>,
    /// The findings that keep the digest from passing, if the last result failed with findings.
    pub blocking: Option<FindingsSummary>,
    /// Set if the digest has failed, but was found to be no regression.
    pub acceptance: Option<Acceptance>,

    /// For the scan of an index: its images. A scanner examines only one of them, so each has a run of its own, and the
    /// results of this run sum up those of the required ones.
    pub platforms: Vec<ScannedPlatform>,
    /// See [`Pass::is_per_platform`]. It stays unset for an index that had a pass before it had `platforms`.
    pub is_per_platform: bool,
}

/// An image that an index lists, and that is scanned on its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScannedPlatform {
    /// Such as `linux/arm64`. Empty if the index does not say.
    pub name: String,
    pub digest: Digest,
    /// Whether the index needs it to pass. Any other platform is scanned at its first pull.
    pub is_required: bool,
    /// Whether the failure of the index is that of this platform.
    pub has_failed: bool,
}

/// Describes the [`Findings`] that are stored for a run.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Scan {
    /// The name of the token that reported them.
    pub worker: String,
    /// The number of findings.
    pub findings: u32,
    /// When the list last changed.
    pub changed_at: Timestamp,
    /// From when the scan no longer counts as current, because its repetition is overdue.
    pub expires_at: Timestamp,
    /// The latest addition to the list. The first scan does not count as one.
    pub added: Option<AddedFindings>,
}

/// The findings that a scan reported, and the scan before it did not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddedFindings {
    pub summary: FindingsSummary,
    pub at: Timestamp,
}

/// Admits a digest that has failed a scan, because it has no findings that its baseline lacks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Acceptance {
    /// The tags for which the digest is admitted. It is always admitted for requests by digest.
    pub tags: Vec<Tag>,
    /// The names of the tokens whose results this relies on.
    pub workers: Vec<String>,
}

/// A vulnerability, or another problem that a scan has reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// Such as `CVE-2027-1234`.
    pub id: String,
    pub severity: Severity,
}

/// The findings of one scan, the most severe first.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Findings {
    pub findings: Vec<Finding>,
    /// Whether the least severe findings were dropped.
    pub is_truncated: bool,
}

/// The most severe of a set of findings, for messages.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FindingsSummary {
    pub worst: Vec<Finding>,
    /// The size of the whole set.
    pub total: u32,
}

/// The state of one check in one group.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CheckState {
    /// When a worker last asked for a run or reported on one. Workers for all groups count in [`Self::shared`] instead.
    pub worker_seen_at: Option<Timestamp>,
    /// The period that began last comes first.
    pub periods: Vec<RequiredPeriod>,
    /// The turns among the runs that pulls are waiting for. `None` until a worker first asks for a run.
    pub awaited: Option<Turns>,
    /// The turns among the other runs that lack a result.
    pub background: Option<Turns>,
    /// In the company: the workers that run this check for all groups. `None` until one asks for a run.
    pub shared: Option<SharedWorkers>,
    /// In another group: whether one of its own tokens for this check has been revoked.
    pub has_revoked_worker: bool,
}

/// The state of the workers that run one check for all groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SharedWorkers {
    /// When one of them last asked for a run or reported on one.
    pub seen_at: Timestamp,
    /// The last group to have had a turn among those with waiting pulls.
    pub awaited_turn: GroupId,
    /// The last group to have had a turn among the others.
    pub other_turn: GroupId,
    /// The number of turns that groups with waiting pulls have had since another group had one.
    pub streak: u32,
}

/// Whose turn it was last in one lane of a check's queue.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Turns {
    /// One of the hashes in [`CheckRun::clients`].
    pub client: u64,
    /// One for each client that has further runs waiting, the latest first.
    pub repositories: Vec<RepositoryTurn>,
    /// The number of runs that this lane has had since a less urgent lane had one.
    pub streak: u32,
}

/// The repository that was served in a client's last turn.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepositoryTurn {
    pub client: u64,
    pub name: FullName,
}

/// A time in which rules have required a check for some images, or will. It does not matter for which teams.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequiredPeriod {
    pub image: ImagePattern,
    pub tag: Option<TagPattern>,
    pub from: Timestamp,
    /// [`Self::NO_END`] if no end is scheduled.
    pub until: Timestamp,
    /// For an inherited check: the `for` clause of a rule that names only groups. Empty for all groups.
    pub groups: Vec<TeamPattern>,
}

/// Names a run, and the worker that says it has claimed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckClaim {
    pub group: GroupId,
    pub check: CheckName,
    /// The full name and the digest are passed on as the worker sent them, so the raft log may hold any text here. A
    /// malformed claim must be decoded and refused like any other that matches no run.
    pub name: String,
    pub digest: String,
    /// The name of the worker's token, as the run's group [knows it](worker_in).
    pub worker: String,
    /// Whether the worker runs its check for all groups.
    pub all_groups: bool,
    /// When the claim of an index is extended: whether the worker has pulled one of its platforms. Its result then says
    /// nothing about the others.
    pub has_pulled_platform: bool,
}

/// The result of a claimed run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckReport {
    pub claim: CheckClaim,
    pub has_passed: bool,
    /// The end of what the program printed, at most [`OUTPUT_MAX`] characters.
    pub output: String,
    /// `None` if the program reports no findings, or has failed to.
    pub findings: Option<Findings>,
    /// The time until a digest with a conclusive result is checked again.
    pub interval: Duration,
    /// If not empty, the digest is an index whose images are to be scanned instead, and the result is ignored.
    pub platforms: Vec<ScannedPlatform>,
}

/// Removes the results of a token or a check, and queues their digests again. Each command examines one batch of runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoidResults {
    pub group: GroupId,
    /// `None` selects all checks. The raft log may hold any text here, and one that is no [`CheckName`] selects none.
    pub check: Option<String>,
    /// The name of a token. `None` selects all workers.
    pub worker: Option<String>,
    /// The [`ResultsVoided::next`] of the previous batch.
    pub after: Option<Vec<u8>>,
    /// For the company: whether to include the results that its workers have reported in other groups.
    pub all_groups: bool,
}

/// Asks for the runs of some digests, under all names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChecksQuery {
    pub group: GroupId,
    pub digests: Vec<Digest>,
}

/// Asks for a page of a group's runs: failed ones first, then waiting ones, and the newest first among equals.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckListQuery {
    pub group: GroupId,
    /// Selects only the runs whose pass relies on the token with this name.
    pub worker: Option<String>,
    pub skip: u64,
    pub limit: u64,
}

/// The response to a [`ChecksQuery`] or a [`CheckListQuery`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChecksPage {
    pub runs: Vec<CheckRun>,
}

/// Asks how many runs of a check are due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckQueueQuery {
    pub group: GroupId,
    pub check: CheckName,
    pub now: Timestamp,
    /// The most runs that are counted for each priority. A worker that only asks whether there is work needs 1.
    pub limit: u64,
    /// For the company: whether to add up all queues that its workers for all groups serve.
    pub all_groups: bool,
}

/// The response to a [`CheckQueueQuery`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckQueue {
    /// One for each of [`CheckPriority::ALL`].
    pub due: Vec<DueRuns>,
    /// When any worker that serves the queue was last seen.
    pub worker_seen_at: Option<Timestamp>,
}

/// Counts runs that are due.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DueRuns {
    pub count: u64,
    /// Since when the oldest of them has been due. `None` if there are none.
    pub since: Option<Timestamp>,
}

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
    pub fn request(
        &self,
        digest: Digest,
        tag: Option<&Tag>,
        check: &CheckName,
        priority: CheckPriority,
    ) -> CheckRequest {
        CheckRequest {
            group: self.registry.group,
            check: check.clone(),
            name: FullName::new(self.host, self.repository),
            digest,
            registry: self.registry.id,
            upstream: self.upstream,
            repository: self.repository.clone(),
            tag: tag.cloned(),
            priority,
            clients: Vec::new(),
        }
    }
}

impl CheckPriority {
    pub const ALL: [Self; 4] = [Self::Refused, Self::Requested, Self::Background, Self::Repeat];
}

impl CheckRequest {
    pub fn key(&self) -> CheckKey {
        CheckKey { group: self.group, digest: self.digest, name: self.name.clone(), check: self.check.clone() }
    }
}

impl CheckRun {
    /// A run that is due at once, and has no result yet.
    pub fn new(request: CheckRequest, now: Timestamp) -> Self {
        let CheckRequest { group, check, name, digest, registry, upstream, repository, tag, priority, clients } =
            request;
        Self {
            group,
            check,
            name,
            digest,
            registry,
            upstream,
            repository,
            tag,
            priority,
            clients,
            queued_at: now,
            wanted_at: now,
            refused_at: None,
            due_at: now,
            is_ready: false,
            claimed_by: None,
            checked_at: None,
            failures: 0,
            output: String::new(),
            passed_by: Vec::new(),
            scan: None,
            blocking: None,
            acceptance: None,
            platforms: Vec::new(),
            is_per_platform: false,
        }
    }

    /// The request for this run, with its present priority and clients.
    pub fn into_request(self) -> CheckRequest {
        let Self { group, check, name, digest, registry, upstream, repository, tag, priority, clients, .. } = self;
        CheckRequest { group, check, name, digest, registry, upstream, repository, tag, priority, clients }
    }

    pub fn key(&self) -> CheckKey {
        CheckKey { group: self.group, digest: self.digest, name: self.name.clone(), check: self.check.clone() }
    }

    /// Identifies the facts in which the run's passes are recorded.
    pub fn facts_key(&self) -> FactsKey {
        FactsKey { group: self.group, name: self.name.clone(), digest: self.digest }
    }

    pub fn has_passed(&self) -> bool {
        !self.passed_by.is_empty()
    }

    /// Whether the results of this run are those of its [`Self::platforms`].
    pub fn is_split(&self) -> bool {
        !self.platforms.is_empty()
    }

    /// The name of the platform to which the last failure is due.
    pub fn failed_platform(&self) -> Option<&str> {
        let failed = self.platforms.iter().find(|platform| platform.has_failed)?;
        (!failed.name.is_empty()).then_some(&failed.name)
    }

    /// The clients in whose turns the run may be served. Never empty.
    pub fn waiting_clients(&self) -> &[u64] {
        if self.clients.is_empty() { &[0] } else { &self.clients }
    }

    pub fn is_claimed(&self) -> bool {
        self.claimed_by.is_some()
    }

    pub fn is_running(&self, now: Timestamp) -> bool {
        self.is_claimed() && now < self.due_at
    }

    /// Whether the digest has failed in a way that a quick retry is unlikely to change.
    pub fn has_failed_persistently(&self) -> bool {
        !self.has_passed() && (self.blocking.is_some() || self.failures >= PERSISTENT_FAILURES)
    }

    /// The passes that the results have earned the digest.
    pub fn passes(&self) -> Vec<Pass> {
        let scopes = match &self.acceptance {
            _ if self.has_passed() => vec![PassScope::All],
            None => Vec::new(),
            Some(acceptance) if acceptance.tags.is_empty() => vec![PassScope::Digest],
            Some(acceptance) => acceptance.tags.iter().cloned().map(PassScope::Tag).collect(),
        };
        let is_per_platform = self.is_per_platform;
        let pass = |scope| Pass { check: self.check.clone(), scope, since: Timestamp(0), is_per_platform };
        scopes.into_iter().map(pass).collect()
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
        Some(match (&self.blocking, self.failed_platform()) {
            (Some(findings), Some(platform)) => format!("{findings} on {platform}"),
            (Some(findings), None) => findings.to_string(),
            (None, _) => self.last_line(),
        })
    }

    /// The last line of the output, shortened. Programs print their conclusion there.
    pub fn last_line(&self) -> String {
        self.output.trim_end().lines().last().unwrap_or_default().trim().chars().take(200).collect()
    }
}

impl RequiredPeriod {
    /// Later than any other end, so that periods can be compared and merged without a special case.
    pub const NO_END: Timestamp = Timestamp(u64::MAX);
}

impl CheckClaim {
    /// The claim of `worker` on the run with this key.
    pub fn new(key: CheckKey, worker: String) -> Self {
        Self {
            group: key.group,
            check: key.check,
            name: key.name.into(),
            digest: key.digest.to_string(),
            worker,
            all_groups: false,
            has_pulled_platform: false,
        }
    }

    /// The key of the run. `None` if the digest is malformed.
    pub fn key(&self) -> Option<CheckKey> {
        let digest = self.digest.parse().ok()?;
        let name = FullName::from_stored(self.name.as_str());
        Some(CheckKey { group: self.group, digest, name, check: self.check.clone() })
    }
}

impl SharedWorkers {
    /// The state after one of the workers was seen. `known` is the state before.
    pub fn seen(known: Option<Self>, seen_at: Timestamp) -> Self {
        let first = Self { seen_at, awaited_turn: GroupId(0), other_turn: GroupId(0), streak: 0 };
        Self { seen_at, ..known.unwrap_or(first) }
    }
}

impl CheckQueueQuery {
    /// Asks for the queue of one group.
    pub fn new(group: GroupId, check: &CheckName, now: Timestamp, limit: u64) -> Self {
        Self { group, check: check.clone(), now, limit, all_groups: false }
    }
}

impl CheckQueue {
    /// Whether a worker was seen less than `period` ago.
    pub fn has_seen_worker_within(&self, period: Duration, now: Timestamp) -> bool {
        self.worker_seen_at.is_some_and(|seen_at| now.since(seen_at) < period)
    }

    pub fn due(&self, priority: CheckPriority) -> DueRuns {
        self.due.get(priority as usize).copied().unwrap_or_default()
    }

    pub fn is_empty(&self) -> bool {
        self.due.iter().all(|due| due.count == 0)
    }

    /// The runs that pulls are waiting for, whether they are refused or get an older image.
    pub fn awaited(&self) -> DueRuns {
        let awaited = [CheckPriority::Refused, CheckPriority::Requested].map(|priority| self.due(priority));
        let since = awaited.iter().filter_map(|due| due.since).min();
        DueRuns { count: awaited.iter().map(|due| due.count).sum(), since }
    }
}

/// The name under which the runs of `group` record the company's worker token `name`. In another group it is
/// `default/NAME`, so that it cannot be taken for a token of that group.
pub fn worker_in(group: GroupId, name: &str) -> String {
    if group == GroupId::COMPANY { name.to_owned() } else { [CheckName::COMPANY_PREFIX, name].concat() }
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
        let severity = match self.severity {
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
        Finding { id: id.into(), severity }
    }

    #[test]
    fn truncation_drops_the_least_severe_findings() {
        let minor = (0..3000).map(|number| finding(format!("CVE-2027-{}", 30_000 + number), Severity::Low));
        let findings = Findings::new(minor.chain([finding("CVE-2027-99999", Severity::Critical)]).collect());

        assert!(
            findings.is_truncated && findings.findings.iter().any(|finding| finding.id.starts_with("CVE-2027-99999"))
        );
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
