//! What an observer outside the gateways knows: what was published, checked, recalled, held and served, and when.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use roadstead_proto::time::Timestamp;

use crate::policy::helpers::{DATA, SHOP};

/// The rules of the group. [`Repository::Free`] has none.
pub(super) const RULES: [&str; 7] = [
    "cooldown corp.example/app 3d",
    "require corp.example/app passes signed",
    "require corp.example/app passes scanned for token:rst_reader",
    "cooldown corp.example/web 3d",
    "cooldown corp.example/db 3d strict",
    "cooldown corp.example/taken 3d",
    // This makes the scan cover all platforms, so that none has to wait at its first pull.
    "require corp.example/app:1 passes scanned for token:rst_reader",
];
/// Takes the place of the third rule. No client belongs to the added team.
pub(super) const WIDER_SCAN: &str = "require corp.example/app passes scanned for token:rst_reader, token:bank";
/// The delay of all cooldowns in [`RULES`].
pub(super) const COOLDOWN: Duration = Duration::from_hours(3 * 24);
/// An image is in use for 90 days. The margin allows for uses being recorded only once in a while.
const IN_USE: Duration = Duration::from_hours(89 * 24);

/// Clients mostly pull the tag `1` of each repository.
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
    /// Has only copies of recalled images.
    Copies,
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

#[derive(Debug, Clone)]
pub(super) struct Push {
    repository: Repository,
    tag: String,
    digest: String,
}

pub(super) struct Hold {
    pub(super) repository: Repository,
    pub(super) is_open: bool,
    /// The recalls behind it that have not been undone.
    recalls: BTreeSet<String>,
    /// The images that tags had served when it began, and that the team's rules admitted, as tags and digests.
    servable_before: BTreeSet<(Team, String, String)>,
    /// What the upstream has had under each tag since it ended, while the repository was not held.
    offered_since: BTreeSet<(String, String)>,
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
    /// Every move of a tag at the upstream, the latest last.
    pub(super) pushes: Vec<Push>,
    /// The open and the ended holds.
    pub(super) holds: Vec<Hold>,
    /// The first result of each check of a digest: whether it passed.
    pub(super) results: BTreeMap<(String, Check), bool>,
    /// The tags and digests that any team has got.
    pub(super) served: BTreeSet<(Repository, String, String)>,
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
            Self::Copies => "copies",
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

impl Hold {
    pub(super) fn keeps_waiting(&self, team: Team, tag: &str, digest: &str) -> bool {
        !self.servable_before.contains(&(team, tag.to_owned(), digest.to_owned()))
            && !self.offered_since.contains(&(tag.to_owned(), digest.to_owned()))
    }
}

/// The events that matter to holds. Their order counts, not the gateways' times or histories.
impl Ledger {
    pub(super) fn record_push(&mut self, repository: Repository, tag: &str, digest: &str) {
        self.pushes.push(Push { repository, tag: tag.to_owned(), digest: digest.to_owned() });
        self.record_offers(repository);
    }

    /// Records a recall that holds `repository`.
    pub(super) fn record_hold(&mut self, repository: Repository, recalled: &str, now: Timestamp) {
        if let Some(hold) = self.open_hold(repository) {
            hold.recalls.insert(recalled.to_owned());
            return;
        }

        let mut servable_before = BTreeSet::new();
        for push in self.pushes.iter().filter(|push| push.repository == repository) {
            let was_served = self.served.contains(&(repository, push.tag.clone(), push.digest.clone()));
            for team in Team::ALL {
                if was_served && self.meets_rules(team, repository, &push.digest, now) {
                    servable_before.insert((team, push.tag.clone(), push.digest.clone()));
                }
            }
        }

        let recalls = BTreeSet::from([recalled.to_owned()]);
        self.holds.push(Hold { repository, is_open: true, recalls, servable_before, offered_since: BTreeSet::new() });
    }

    pub(super) fn record_acceptance(&mut self, repository: Repository) {
        self.open_hold(repository).expect("the repository is held").is_open = false;
        self.record_offers(repository);
    }

    pub(super) fn record_undo(&mut self, digest: &str) {
        let image = self.publication(digest).unwrap().clone();
        for manifest in image.manifests() {
            self.recalled.remove(manifest);
        }

        let Some(hold) = self.open_hold(image.repository) else { return };
        hold.recalls.remove(digest);
        if hold.recalls.is_empty() {
            self.record_acceptance(image.repository);
        }
    }

    fn open_hold(&mut self, repository: Repository) -> Option<&mut Hold> {
        self.holds.iter_mut().find(|hold| hold.repository == repository && hold.is_open)
    }

    /// Unless the repository is held, the upstream can now confirm the images that its tags point to.
    fn record_offers(&mut self, repository: Repository) {
        if self.open_hold(repository).is_some() {
            return;
        }

        let pushes = self.pushes.iter().filter(|push| push.repository == repository);
        let current: BTreeMap<_, _> = pushes.map(|push| (push.tag.clone(), push.digest.clone())).collect();
        for hold in self.holds.iter_mut().filter(|hold| hold.repository == repository) {
            hold.offered_since.extend(current.clone());
        }
    }

    /// Whether an image has passed the team's checks and has outlasted its cooldown, or needed none.
    fn meets_rules(&self, team: Team, repository: Repository, digest: &str, now: Timestamp) -> bool {
        let has_passed = |check: &Check| self.result(digest, *check) == Some(true);
        let is_old_enough = self.publication(digest).is_some_and(|image| now.since(image.pushed_at) >= COOLDOWN);
        let first = self.publications.iter().find(|image| image.repository == repository);
        let is_exempt = repository != Repository::Db && first.is_some_and(|first| first.digest == digest);

        repository.required_checks(team).iter().all(has_passed) && (is_old_enough || is_exempt)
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

    /// The position of the publication that has introduced an index or a platform.
    pub(super) fn origin(&self, digest: &str) -> Option<usize> {
        self.publications.iter().position(|image| image.manifests().any(|manifest| manifest == digest))
    }

    /// The first result of a check. `None` if it has not run. An index passes a scan if all its platforms do.
    pub(super) fn result(&self, digest: &str, check: Check) -> Option<bool> {
        let own = |digest: &str| self.results.get(&(digest.to_owned(), check)).copied();
        match self.publication(digest) {
            Some(index) if check == Check::Scanned && !index.platforms.is_empty() => {
                index.platforms.iter().try_fold(true, |have_passed, platform| Some(own(platform)? && have_passed))
            }
            _ => own(digest),
        }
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
