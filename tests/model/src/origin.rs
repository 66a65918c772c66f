//! The two promises of the default settings: every answer is the origin's while it works, even if not perfectly, and
//! every pulled image is there when it does not.
//!
//! The other promises are judged by what a registry has told the gateways. These are judged by what it has, so they
//! also fail if a gateway does not ask.
//!
//! - While the origin answers, every tag and tag list is the origin's, and an unchanged tag is not downloaded again.
//! - While it is unsteady, a pull gets the stored image unconfirmed only if its own attempts have all failed or taken
//!   four seconds, or if the last of five failures in a row at its gateway is recent, or three attempts have got 429.
//!   A single failure causes no error, unless a download hangs.
//! - While the host of its layers is down, a tag that has moved can be pulled within four attempts. It gives the new
//!   image once that host is back.
//! - While it fails, every platform that was pulled under a tag can be pulled, and the tag goes back no further than to
//!   the last image that each platform has had. Tag lists have all pulled tags, and a warning.

use std::fmt;

use crate::cluster::GATEWAYS;
use crate::history::{Fault, Meaning, Statement, Target};
use crate::plan::Name;
use crate::settings::{REPOSITORIES, Repository, Seconds};

pub(crate) const PLATFORMS: [&str; 2] = ["amd64", "arm64"];
/// How long a pull with a stored image waits for the origin.
pub(crate) const LONGEST_WAIT: Seconds = 4.0;
/// The failures in a row after which an origin is failing.
const FAILURES_IN_A_ROW: usize = 5;
/// How many of them may come from one repository, if they are to affect the others.
const FAILURES_OF_A_REPOSITORY: usize = 3;
/// After this time, an attempt counts as failed, and its answer is not prompt.
const OVERDUE: Seconds = 2.0;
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
    /// The gateway whose circuit breakers count.
    pub gateway: usize,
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
    let has_waited = visit.duration() >= LONGEST_WAIT - evidence.tolerance;
    let lacks_new_image = is_old && evidence.are_blobs_failing();
    visit.is_unconfirmed()
        && (have_all_failed || has_waited || evidence.is_failing() || evidence.is_limited() || lacks_new_image)
}

/// A pull fails only if several requests have failed, or one that is no revalidation has hung.
fn hides_single_failure(evidence: &Evidence<'_>) -> bool {
    let visit = evidence.visit;
    let has_failed = visit.outcome != visit.at_origin && !matches!(visit.outcome, Outcome::Image(_));
    if visit.health != Health::Unsteady || visit.action == Action::List || !has_failed {
        return true;
    }

    let met: Vec<Fault> = faults(evidence.between(visit.began, visit.ended)).collect();
    // The requests that follow the tag go to any gateway.
    let is_paused = (0..GATEWAYS)
        .map(|gateway| Evidence { gateway, ..*evidence })
        .any(|evidence| evidence.is_failing() || evidence.is_limited() || evidence.are_blobs_failing());
    met.len() >= 2 || met.contains(&Fault::Timeout) || is_paused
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

/// How an attempt to get a tag, a manifest or a list has ended.
struct Attempt {
    at: Seconds,
    /// `None` for `/v2/`, which any repository may need.
    repository: Option<Repository>,
    has_failed: bool,
}

impl Evidence<'_> {
    fn between(&self, from: Seconds, to: Seconds) -> &[Statement] {
        let first = self.statements.partition_point(|said| said.at < from);
        &self.statements[first..self.statements.partition_point(|said| said.at <= to)]
    }

    /// The visits to the gateway so far, which may include this one.
    fn own_visits(&self) -> impl Iterator<Item = &Visit> {
        self.earlier.iter().chain([self.visit]).filter(|other| other.gateway == self.gateway)
    }

    fn other_visits(&self) -> impl Iterator<Item = &Visit> {
        self.earlier.iter().filter(|other| other.gateway != self.gateway)
    }

    /// When the gateway last had a tag of the repository confirmed. No earlier failure counts.
    fn last_confirmation(&self) -> Seconds {
        let confirmations = self.own_visits().filter(|own| {
            own.name.0 == self.visit.name.0 && own.cache_status.contains("revalidated") && own.duration() < 0.5
        });
        confirmations.map(|own| own.answered).filter(|at| *at <= self.visit.began).fold(0.0, Seconds::max)
    }

    /// What the gateway's circuit breaker for manifests has seen, in order. Blobs have a breaker of their own, and a
    /// token is only a step of an attempt. The origin cannot tell the gateways apart, so a failure counts unless it
    /// belongs to a visit to the other gateway, and an answer only if it belongs to a visit to this one.
    fn attempts(&self) -> Vec<Attempt> {
        let since = self.last_confirmation();
        let is_for_other = |said: &Statement| {
            // A revalidation outlives its pull.
            self.other_visits().any(|other| other.has_asked_for(said, 0.0))
                && !self.own_visits().any(|own| own.has_asked_for(said, LONGEST_WAIT))
        };
        let failures = (self.between(since, self.visit.answered).iter())
            .filter(|said| {
                fault(said).is_some() && !matches!(said.target, Some(Target::Blob(_))) && !is_for_other(said)
            })
            .map(|said| Attempt { at: said.at, repository: said.repository, has_failed: true });

        let others = self.own_visits().filter(|own| own.began >= since).filter_map(|own| {
            let (statements, repository) = (self.between(own.began, own.answered), Some(own.name.0));
            if own.duration() >= OVERDUE {
                let is_only_slow = own.action != Action::List && faults(statements).next().is_none();
                return is_only_slow.then_some(Attempt { at: own.began + OVERDUE, repository, has_failed: true });
            }
            let is_answer = |said: &&Statement| matches!(said.meaning, Meaning::Here(_) | Meaning::NotHere);
            let answer = statements.iter().filter(is_answer).rfind(|said| own.has_asked_for(said, 0.0))?;
            (!own.is_unconfirmed()).then_some(Attempt { at: answer.at, repository, has_failed: false })
        });

        let mut attempts: Vec<Attempt> = failures.chain(others).collect();
        attempts.sort_by(|a, b| a.at.total_cmp(&b.at));
        attempts
    }

    /// Whether five attempts in a row have failed, in the visit's repository or across several. Only the last one has
    /// to be recent: the others may be from an outage after which the gateway has not asked again.
    fn is_failing(&self) -> bool {
        let mut in_repository = 0;
        let mut in_origin = [0; REPOSITORIES.len()];
        self.attempts().into_iter().any(|Attempt { at, repository, has_failed }| {
            let concerns = |name| repository.is_none_or(|repository| repository == name);
            if concerns(self.visit.name.0) {
                in_repository = if has_failed { in_repository + 1 } else { 0 };
            }
            for (failures, name) in in_origin.iter_mut().zip(REPOSITORIES) {
                let one_more = FAILURES_OF_A_REPOSITORY.min(*failures + usize::from(concerns(name)));
                *failures = if has_failed { one_more } else { 0 };
            }

            let is_full = (concerns(self.visit.name.0) && in_repository >= FAILURES_IN_A_ROW)
                || in_origin.iter().sum::<usize>() >= FAILURES_IN_A_ROW;
            is_full && self.is_recent(at, FAILING_LASTS)
        })
    }

    fn is_limited(&self) -> bool {
        self.ends_of_rows(LIMITS_IN_A_ROW).any(
            |said| matches!(fault(said), Some(Fault::RateLimited(wait)) if self.is_recent(said.at, wait + LIMIT_LASTS)),
        )
    }

    fn are_blobs_failing(&self) -> bool {
        self.ends_of_rows(FAILURES_IN_A_ROW)
            .any(|said| matches!(said.target, None | Some(Target::Blob(_))) && self.is_recent(said.at, FAILING_LASTS))
    }

    /// The faults that end a row of at least `length` faults of any kind.
    fn ends_of_rows(&self, length: usize) -> impl Iterator<Item = &Statement> {
        // Each gateway counts for itself, so an answer to the other one does not interrupt the row.
        let is_for_other = |said: &Statement| {
            fault(said).is_none() && self.other_visits().any(|other| other.began < said.at && said.at <= other.ended)
        };

        let mut in_a_row = 0;
        let statements = self.between(self.last_confirmation(), self.visit.answered).iter();
        statements.filter(move |said| !is_for_other(said)).filter(move |said| {
            in_a_row = if fault(said).is_some() { in_a_row + 1 } else { 0 };
            in_a_row >= length
        })
    }

    fn is_recent(&self, at: Seconds, lasts: Seconds) -> bool {
        self.visit.began <= at + lasts + self.tolerance
    }
}

impl Visit {
    fn is_unconfirmed(&self) -> bool {
        self.cache_status.contains("ttl=")
    }

    /// How long the client has waited for the tag or the list.
    fn duration(&self) -> Seconds {
        self.answered - self.began
    }

    /// Whether the statement is about this tag or list, and was made while the client waited, or up to `after` later.
    fn has_asked_for(&self, said: &Statement, after: Seconds) -> bool {
        let target = if self.action == Action::List { Target::Tags } else { Target::Tag(self.name.1) };
        (said.repository, said.target) == (Some(self.name.0), Some(target))
            && self.began < said.at
            && said.at <= self.answered + after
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

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;

    const APP: Repository = "team/app";
    const BASE: Repository = "library/base";

    #[derive(Default)]
    struct Story {
        now: Seconds,
        visits: Vec<Visit>,
        statements: Vec<Statement>,
    }

    impl Story {
        /// Gateway 0 has seen both repositories fail, and has had no pull for 40 seconds.
        fn after_outage() -> Self {
            Self::default().failure(0, APP).failure(0, BASE).wait(40.0)
        }

        fn wait(mut self, seconds: Seconds) -> Self {
            self.now += seconds;
            self
        }

        fn say(mut self, repository: Repository, target: Option<Target>, meaning: Meaning) -> Self {
            let (at, method, repository) = (self.now + 0.01, Method::GET, Some(repository));
            let said = Statement { at, upstream: 0, registry: 0, method, repository, target, meaning, bytes: 0..0 };
            self.statements.push(said);
            self.wait(0.02)
        }

        /// A look-up of an unchanged tag, which lasts as long as `meanwhile`.
        fn visit(self, gateway: usize, name: Name, status: &str, meanwhile: impl FnOnce(Self) -> Self) -> Self {
            let began = self.now;
            let mut story = meanwhile(self);
            story.visits.push(Visit {
                began,
                answered: story.now,
                ended: story.now,
                gateway,
                name,
                action: Action::LookUp,
                outcome: Outcome::Image(1),
                has_warning: false,
                cache_status: status.to_owned(),
                at_origin: Outcome::Image(1),
                health: Health::Unsteady,
                pushed: vec![1],
                downloads: None,
            });
            story
        }

        /// A look-up that gets a token, and then fails three times.
        fn failure(self, gateway: usize, repository: Repository) -> Self {
            let fail = |story: Self, _| story.say(repository, Some(Target::Tag(1)), Meaning::Fault(Fault::Outage));
            self.visit(gateway, (repository, 1), "hit; ttl=-9", |story| {
                (0..3).fold(story.say(repository, None, Meaning::Nothing), fail)
            })
        }

        fn answer(self, gateway: usize, repository: Repository) -> Self {
            self.visit(gateway, (repository, 1), "fwd=uri-miss", |story| {
                story.say(repository, Some(Target::Tag(1)), Meaning::Here(vec![1]))
            })
        }

        /// Whether gateway 0 may now serve a tag of `APP` without asking.
        fn excuses_unconfirmed_image(self) -> bool {
            let Self { visits, statements, .. } = self.visit(0, (APP, 2), "hit; ttl=-9", |story| story);
            let (visit, earlier) = visits.split_last().unwrap();
            is_confirmed_or_excused(&Evidence { visit, gateway: 0, earlier, statements: &statements, tolerance: 0.0 })
        }
    }

    #[test]
    fn a_row_of_failures_lasts_until_the_gateway_itself_gets_an_answer() {
        let blob = |story: Story| story.say(APP, Some(Target::Blob(2)), Meaning::Here(vec![2]));
        let slow = |story: Story| story.visit(0, (BASE, 1), "hit; ttl=-9", |story| story.wait(2.1));

        for (case, story) in [
            ("a token, a blob and the other gateway", blob(Story::after_outage()).answer(1, APP).failure(0, BASE)),
            ("an overdue attempt", slow(Story::after_outage())),
            ("a healthy neighbour", Story::default().failure(0, APP).answer(0, BASE).failure(0, APP)),
        ] {
            assert!(story.excuses_unconfirmed_image(), "{case}");
        }
    }

    #[test]
    fn a_breaker_that_opens_without_cause_is_caught() {
        let blob = |story: Story, _| story.say(APP, Some(Target::Blob(2)), Meaning::Fault(Fault::Outage));

        for (case, story) in [
            ("one pull", Story::default().failure(0, APP)),
            ("no recent failure", Story::after_outage()),
            ("an answer since the outage", Story::after_outage().answer(0, BASE).failure(0, BASE)),
            ("another repository", Story::default().failure(0, BASE).failure(0, BASE)),
            ("the other gateway", Story::default().failure(1, APP).failure(1, BASE)),
            ("blobs", (0..6).fold(Story::default(), blob)),
        ] {
            assert!(!story.excuses_unconfirmed_image(), "{case}");
        }
    }
}
