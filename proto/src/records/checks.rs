//! The runs of checks. The types are generated from `check.proto`, which describes their fields.

use std::time::Duration;

use crate::configuration::registry::Registry;
use crate::configuration::rule::CheckName;
use crate::image::digest::Digest;
use crate::image::name::{RepositoryName, Tag};
pub use crate::pb::meta::v1::{CheckReport, CheckRun, ChecksPage, ChecksQuery, Findings};
use crate::time::Timestamp;

/// How long a run belongs to a worker after its last sign of life.
pub const CLAIM: Duration = Duration::from_secs(30);
/// How many characters of the end of a program's output are stored.
pub const OUTPUT_MAX: usize = 1500;
/// The most findings of one run, and the most characters of one.
pub const FINDINGS_MAX: usize = 1000;
pub const FINDING_MAX: usize = 100;

impl CheckRun {
    /// The request to check the digest of `repository` at an upstream for `host`.
    pub fn wanted(
        registry: &Registry,
        host: &str,
        repository: &RepositoryName,
        tag: Option<&Tag>,
        (digest, check): (Digest, &CheckName),
    ) -> Self {
        Self {
            group: registry.group.0,
            check: check.as_str().to_owned(),
            name: format!("{host}/{repository}"),
            digest: digest.to_string(),
            registry: registry.id.0,
            repository: repository.to_string(),
            tag: tag.map(Tag::to_string).unwrap_or_default(),
            ..Self::default()
        }
    }

    pub fn is_running(&self, now: Timestamp) -> bool {
        self.is_claimed && now.0 < self.due_at
    }

    /// The last line of the output, shortened. Programs print their conclusion there.
    pub fn last_line(&self) -> String {
        self.output.trim_end().lines().last().unwrap_or_default().trim().chars().take(200).collect()
    }
}

impl Findings {
    /// Whether the list has a finding, in any case. Grype appends the name of the package, as in `CVE-2027-1234-zlib`.
    pub fn contains(&self, finding: &str) -> bool {
        self.ids
            .iter()
            .filter_map(|id| id.split_at_checked(finding.len()))
            .any(|(start, rest)| start.eq_ignore_ascii_case(finding) && (rest.is_empty() || rest.starts_with('-')))
    }
}
