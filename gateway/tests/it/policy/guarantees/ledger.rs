//! What an observer outside the gateways knows: what was published, checked, recalled and served, and when.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use roadstead_proto::time::Timestamp;

use crate::policy::helpers::{DATA, SHOP};

/// The rules of the group. [`Repository::Free`] has none.
pub(super) const RULES: [&str; 6] = [
    "cooldown corp.example/app 3d",
    "require corp.example/app passes signed",
    "require corp.example/app passes scanned for token:rst_reader",
    "cooldown corp.example/web 3d",
    "cooldown corp.example/db 3d strict",
    "cooldown corp.example/taken 3d",
];
/// Takes the place of the third rule. No client belongs to the added team.
pub(super) const WIDER_SCAN: &str = "require corp.example/app passes scanned for token:rst_reader, token:bank";
/// The delay of all cooldowns in [`RULES`].
pub(super) const COOLDOWN: Duration = Duration::from_hours(3 * 24);
/// An image is in use for 90 days. The margin allows for uses being recorded only once in a while.
const IN_USE: Duration = Duration::from_hours(89 * 24);

/// Clients pull the tag `1` of each repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Repository {
    /// Has a default cooldown and requires checks.
    App,
    /// Has a default cooldown.
    Web,
    /// Has a strict cooldown.
    Db,
    /// Has a default cooldown. Another upstream takes its name over.
    Taken,
    Free,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Team {
    Shop,
    Data,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Check {
    Signed,
    Scanned,
}

/// Decides which checks an image passes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Quality {
    Good,
    /// Signed, but fails the scan.
    Vulnerable,
    Hostile,
}

#[derive(Debug, Clone)]
pub(super) struct Publication {
    pub(super) repository: Repository,
    pub(super) digest: String,
    pub(super) platforms: Vec<String>,
    pub(super) quality: Quality,
    /// No gateway can have seen the digest before this time.
    pub(super) pushed_at: Timestamp,
}

/// A manifest that a team has pulled.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Usage {
    pub(super) team: Team,
    pub(super) repository: Repository,
    pub(super) digest: String,
}

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) seed: u64,
    pub(super) steps: Vec<String>,
    /// How often each guarantee was at stake, by its number.
    pub(super) exercised: BTreeMap<u8, usize>,
    /// In the order in which they were pushed.
    pub(super) publications: Vec<Publication>,
    /// The digests that the publisher deleted during their cooldown.
    pub(super) withdrawn: BTreeSet<String>,
    /// The digests that were named in a recall, and those that its response reported.
    pub(super) recalled: BTreeSet<String>,
    /// The digests that were pushed after their tag's newest image was recalled, and that nobody has accepted.
    pub(super) unaccepted: BTreeSet<String>,
    /// The first result of each check of a digest: whether it passed.
    pub(super) results: BTreeMap<(String, Check), bool>,
    pub(super) last_used: BTreeMap<Usage, Timestamp>,
    /// The digests that each tag has resolved to for each team.
    pub(super) resolved: BTreeMap<(Repository, Team), BTreeSet<String>>,
}

impl Repository {
    pub(super) const PROTECTED: [Self; 3] = [Self::App, Self::Web, Self::Db];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::App => "app",
            Self::Web => "web",
            Self::Db => "db",
            Self::Taken => "taken",
            Self::Free => "free",
        }
    }

    pub(super) fn required_checks(self, team: Team) -> &'static [Check] {
        match (self, team) {
            (Self::App, Team::Shop) => &Check::ALL,
            (Self::App, Team::Data) => &[Check::Signed],
            _ => &[],
        }
    }
}

impl Team {
    pub(super) const ALL: [Self; 2] = [Self::Shop, Self::Data];

    pub(super) fn token(self) -> &'static str {
        match self {
            Self::Shop => SHOP,
            Self::Data => DATA,
        }
    }
}

impl Check {
    pub(super) const ALL: [Self; 2] = [Self::Signed, Self::Scanned];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Signed => "signed",
            Self::Scanned => "scanned",
        }
    }
}

impl Quality {
    pub(super) fn passes(self, check: Check) -> bool {
        self == Self::Good || (self == Self::Vulnerable && check == Check::Signed)
    }
}

impl Publication {
    /// The platforms, and then the index.
    pub(super) fn manifests(&self) -> impl Iterator<Item = &String> {
        self.platforms.iter().chain([&self.digest])
    }
}

impl Ledger {
    /// The position of a digest among the publications. Newer images have higher positions.
    pub(super) fn position(&self, digest: &str) -> Option<usize> {
        self.publications.iter().position(|publication| publication.digest == digest)
    }

    pub(super) fn publication(&self, digest: &str) -> Option<&Publication> {
        self.publications.iter().find(|publication| publication.digest == digest)
    }

    /// Whether a digest is recalled, or lists a platform that is.
    pub(super) fn is_recalled(&self, digest: &str) -> bool {
        let mut platforms = self.publication(digest).into_iter().flat_map(|publication| &publication.platforms);
        self.recalled.contains(digest) || platforms.any(|platform| self.recalled.contains(platform))
    }

    /// The first result of a check. `None` if it has not run.
    pub(super) fn result(&self, digest: &str, check: Check) -> Option<bool> {
        self.results.get(&(digest.to_owned(), check)).copied()
    }

    /// Whether the team has pulled the manifest recently enough for it to be in use.
    pub(super) fn is_in_use(&self, usage: &Usage, now: Timestamp) -> bool {
        self.last_used.get(usage).is_some_and(|used_at| now.since(*used_at) < IN_USE)
    }

    /// The newest image that a tag has resolved to for a team, and that has not been recalled since.
    pub(super) fn last_acceptable(&self, repository: Repository, team: Team) -> Option<String> {
        let served = self.resolved.get(&(repository, team))?;
        served.iter().filter(|digest| !self.is_recalled(digest)).max_by_key(|digest| self.position(digest)).cloned()
    }

    /// Names a digest in the log: `#7` is the seventh publication, and `#7/1` its first platform.
    pub(super) fn label(&self, reference: &str) -> String {
        for (number, publication) in (1_usize..).zip(&self.publications) {
            if publication.digest == reference {
                return format!("#{number}");
            }
            if let Some(platform) = publication.platforms.iter().position(|platform| platform == reference) {
                return format!("#{number}/{}", platform + 1);
            }
        }
        reference.to_owned()
    }
}
