//! The two promises of the default settings: every answer is the origin's while it works, even if not perfectly, and
//! every pulled image is there when it does not.
//!
//! The other promises are judged by what a registry has told the gateways. These are judged by what it has, so they
//! also fail if a gateway does not ask.
//!
//! - While the origin answers, every tag and tag list is the origin's, and an unchanged tag is not downloaded again.
//! - While it is unsteady, a pull gets the stored image unconfirmed only if its own attempts have all failed or taken
//!   four seconds, or if five attempts in a row have just failed, or three have got 429. A single failure causes no
//!   error, unless a download hangs.
//! - While the host of its layers is down, a tag that has moved can be pulled within four attempts. It gives the new
//!   image once that host is back.
//! - While it fails, every platform that was pulled under a tag can be pulled, and the tag goes back no further than to
//!   the last image that each platform has had. Tag lists have all pulled tags, and a warning.

use std::fmt;

use crate::history::{Fault, Meaning, Statement};
use crate::plan::Name;
use crate::settings::Seconds;

pub(crate) const PLATFORMS: [&str; 2] = ["amd64", "arm64"];
/// How long a pull with a stored image waits for the origin.
pub(crate) const LONGEST_WAIT: Seconds = 4.0;
/// The failures in a row after which an origin is failing.
const FAILURES_IN_A_ROW: usize = 5;
/// The 429s in a row after which revalidations pause.
pub(crate) const LIMITS_IN_A_ROW: usize = 3;
/// How long failures count. A stuck request becomes one only after two seconds.
pub(crate) const FAILING_LASTS: Seconds = 12.0;
/// How long after its `Retry-After` a 429 may still keep a pull from asking.
const LIMIT_LASTS: Seconds = 3.0;

/// What a client does with a tag.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Action {
    /// Only a HEAD request.
    LookUp,
    /// Gets the tag, and the manifest and all blobs of the platform with this number.
    Pull(usize),
    /// Lists the tags of its repository.
    List,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Outcome {
    /// After a pull, all parts of the platform have arrived too.
    Image(usize),
    Tags(Vec<usize>),
    NotFound,
    Failed(u16),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Health {
    Up,
    /// It works, but now and then some requests fail, hang, are slow or get 429.
    Unsteady,
    /// It works, but the host that it redirects to for layers does not.
    WithoutLayers,
    /// It has lost its repositories for a moment, and answers 404.
    Empty,
    /// The same, but it answers 401, as Docker Hub would.
    Denying,
    Down,
}

/// An action of a client, with all that is needed to judge it.
#[derive(Debug)]
pub(crate) struct Visit {
    pub began: Seconds,
    /// When the response for the tag or the list arrived.
    pub answered: Seconds,
    pub ended: Seconds,
    pub gateway: usize,
    pub name: Name,
    pub action: Action,
    pub outcome: Outcome,
    pub has_warning: bool,
    pub cache_status: String,
    /// What the same action gets from the origin when it is up.
    pub at_origin: Outcome,
    pub health: Health,
    /// The images that the tag has pointed to, the newest last.
    pub pushed: Vec<usize>,
    /// How many GET requests for the tag the origin has answered with an image meanwhile. `None` if it offers no other
    /// way to learn the digest.
    pub downloads: Option<usize>,
}

/// What is known about a visit.
pub(crate) struct Evidence<'a> {
    pub visit: &'a Visit,
    /// The visits before it, the oldest first.
    pub earlier: &'a [Visit],
    /// All responses of the origin.
    pub statements: &'a [Statement],
    pub tolerance: Seconds,
}

type Check = fn(&Evidence<'_>) -> bool;

/// The name of each promise, its quotation from `docs/reference/cache.md`, and its check.
pub(crate) const PROMISES: [(&str, &str, Check); 6] = [
    (
        "the origin's answer",
        "A pull of a tag gets what the upstream would give … a pull that starts two seconds after a push gets the new image",
        is_answer_of_origin,
    ),
    (
        "unconfirmed image",
        "A pull gets the stored image unconfirmed only in these cases … \
         Its own attempts have all failed, or have taken four seconds. … \
         five attempts in a row have failed, the last one within ten seconds, with no prompt answer since … \
         which takes three 429s in a row",
        is_confirmed_or_excused,
    ),
    (
        "single failure",
        "Roadstead therefore repeats a revalidation that fails … \
         Clients retry some failures when they pull directly, so Roadstead does the same before it reports an error",
        hides_single_failure,
    ),
    (
        "pulled image in an outage",
        "Until the new image is stored for all platforms in use, the tag serves the newest earlier image that is … \
         The pull that discovers a failure of layers can fail, but its retry gets the earlier image. … \
         A registry that is about to fail sometimes answers 404 or 401 first, so neither costs the stored image",
        survives_outage,
    ),
    (
        "tag list in an outage",
        "While an upstream is unavailable, a tag list has the tags that are cached … \
         Such a response has a `Warning` header",
        is_listed_in_outage,
    ),
    ("unchanged tag", "The tag is unchanged | The stored image", is_not_downloaded_again),
];

fn is_answer_of_origin(Evidence { visit, .. }: &Evidence<'_>) -> bool {
    match visit.health {
        Health::Up => visit.outcome == visit.at_origin && !visit.has_warning && !visit.is_unconfirmed(),
        Health::Empty => visit.outcome == Outcome::NotFound,
        Health::Unsteady | Health::WithoutLayers | Health::Denying | Health::Down => true,
    }
}

fn is_confirmed_or_excused(evidence: &Evidence<'_>) -> bool {
    let visit = evidence.visit;
    let is_old = matches!(visit.outcome, Outcome::Image(_)) && visit.outcome != visit.at_origin;
    if visit.health != Health::Unsteady || visit.action == Action::List || !(is_old || visit.is_unconfirmed()) {
        return true;
    }

    let attempts = evidence.between(visit.began, visit.answered);
    let have_all_failed = faults(attempts).count() >= 2 && attempts.last().and_then(fault).is_some();
    let has_waited = visit.answered - visit.began >= LONGEST_WAIT - evidence.tolerance;
    visit.is_unconfirmed() && (have_all_failed || has_waited || evidence.is_origin_failing())
}

/// A pull fails only if several requests have failed, or one that is no revalidation has hung.
fn hides_single_failure(evidence: &Evidence<'_>) -> bool {
    let visit = evidence.visit;
    let has_failed = visit.outcome != visit.at_origin && !matches!(visit.outcome, Outcome::Image(_));
    if visit.health != Health::Unsteady || visit.action == Action::List || !has_failed {
        return true;
    }

    let met: Vec<Fault> = faults(evidence.between(visit.began, visit.ended)).collect();
    met.len() >= 2 || met.contains(&Fault::Timeout) || evidence.is_origin_failing()
}

fn fault(said: &Statement) -> Option<Fault> {
    match said.meaning {
        Meaning::Fault(fault) => Some(fault),
        _ => None,
    }
}

fn faults(statements: &[Statement]) -> impl Iterator<Item = Fault> {
    statements.iter().filter_map(fault)
}

impl Evidence<'_> {
    fn between(&self, from: Seconds, to: Seconds) -> &[Statement] {
        let first = self.statements.partition_point(|said| said.at < from);
        &self.statements[first..self.statements.partition_point(|said| said.at <= to)]
    }

    /// Whether several requests in a row have failed recently, and the visit's gateway has had no tag of the repository
    /// confirmed since.
    fn is_origin_failing(&self) -> bool {
        let visit = self.visit;
        let is_confirmation = |earlier: &&Visit| {
            (earlier.gateway, earlier.name.0) == (visit.gateway, visit.name.0)
                && earlier.cache_status.contains("revalidated")
                && earlier.answered - earlier.began < 0.5
        };
        let since = self.earlier.iter().rfind(is_confirmation).map_or(0.0, |earlier| earlier.answered);

        // Each gateway counts for itself, so an answer to the other one does not interrupt the row.
        let is_for_other = |said: &Statement| {
            let mut others = self.earlier.iter().filter(|earlier| earlier.gateway != visit.gateway);
            fault(said).is_none() && others.any(|other| other.began < said.at && said.at <= other.ended)
        };

        let mut in_a_row = 0;
        self.between(since, visit.answered).iter().filter(|said| !is_for_other(said)).any(|said| {
            in_a_row = if fault(said).is_some() { in_a_row + 1 } else { 0 };
            let (needed, lasts) = match fault(said) {
                Some(Fault::RateLimited(wait)) => (LIMITS_IN_A_ROW, wait + LIMIT_LASTS),
                _ => (FAILURES_IN_A_ROW, FAILING_LASTS),
            };
            in_a_row >= needed && visit.began <= said.at + lasts + self.tolerance
        })
    }
}

impl Visit {
    fn is_unconfirmed(&self) -> bool {
        self.cache_status.contains("ttl=")
    }
}

/// The last pull of a platform under the tag while the origin was up.
fn last_pull(name: Name, platform: usize, earlier: &[Visit]) -> Option<&Visit> {
    earlier.iter().rfind(|pull| {
        (pull.name, pull.action) == (name, Action::Pull(platform))
            && pull.health == Health::Up
            && matches!(pull.outcome, Outcome::Image(_))
    })
}

fn survives_outage(&Evidence { visit, earlier, .. }: &Evidence<'_>) -> bool {
    let pulls: Vec<_> = (0..PLATFORMS.len()).filter_map(|platform| last_pull(visit.name, platform, earlier)).collect();
    let is_promised = match visit.action {
        Action::LookUp => !pulls.is_empty(),
        Action::Pull(_) => pulls.iter().any(|pull| pull.action == visit.action),
        Action::List => false,
    };
    // A token from before the denial still gets 404 for a deleted tag.
    let is_still_deleted =
        matches!(visit.health, Health::Denying | Health::WithoutLayers) && visit.at_origin == Outcome::NotFound;
    if matches!(visit.health, Health::Up | Health::Unsteady | Health::Empty) || is_still_deleted || !is_promised {
        return true;
    }

    // The tag does not go back further than to the last image that the slowest platform has pulled.
    let oldest = pulls.iter().map(|pull| pull.pushed.len() - 1).min().unwrap_or(0);
    matches!(visit.outcome, Outcome::Image(image) if visit.pushed[oldest..].contains(&image))
}

fn is_listed_in_outage(&Evidence { visit, earlier, .. }: &Evidence<'_>) -> bool {
    if visit.health != Health::Down || visit.action != Action::List {
        return true;
    }

    let is_pull = |pull: &&Visit| {
        pull.name.0 == visit.name.0 && matches!((pull.action, &pull.outcome), (Action::Pull(_), Outcome::Image(_)))
    };
    let mut pulled = earlier.iter().filter(is_pull).map(|pull| pull.name.1);
    match &visit.outcome {
        Outcome::Tags(tags) => visit.has_warning && pulled.all(|tag| tags.contains(&tag)),
        _ => pulled.next().is_none(),
    }
}

fn is_not_downloaded_again(&Evidence { visit, earlier, .. }: &Evidence<'_>) -> bool {
    let previous = earlier.iter().rfind(|other| other.name == visit.name && other.action != Action::List);
    let is_unchanged =
        previous.is_some_and(|previous| previous.health == Health::Up && previous.outcome == visit.outcome);
    visit.action == Action::List || !is_unchanged || visit.downloads.is_none_or(|downloads| downloads == 0)
}

impl fmt::Display for Visit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { began, ended, gateway, name: (repository, tag), action, outcome, at_origin, health, .. } = self;
        write!(f, "{began:.3}..{ended:.3} gateway {gateway}: {action:?} {repository}:v{tag}: {outcome:?}")?;
        write!(f, " ({})", self.cache_status)?;
        write!(f, "; the origin is {health:?}, and has {at_origin:?}")
    }
}
