//! The two promises of the default settings: every answer is the origin's while it works, even if not perfectly, and
//! every pulled image is there when it does not.
//!
//! The other promises are judged by what a registry has told the gateways. These are judged by what it has, so they
//! also fail if a gateway does not ask.
//!
//! - While the origin answers, every tag and tag list is the origin's, and an unchanged tag is not downloaded again.
//!   That also holds two seconds after an outage, while other repositories and layers are broken, and while the token
//!   service refuses other clients.
//! - While it is unsteady or slow, a pull fails or gets an unconfirmed image only because of the requests for what it
//!   needs itself, or during a pause that the origin has asked for. A single failure causes neither, unless the origin
//!   is failing or a download hangs.
//! - While a part of a moved tag's image cannot be downloaded, a retry at the gateway that has found out succeeds.
//!   The tag gives the new image once that part is back.
//! - While it fails, every platform that was pulled under a tag can be pulled, and the tag goes back no further than to
//!   the last image that each platform has had. Tag lists have all pulled tags, and a warning. Once it has hung for
//!   long enough to be failing, both arrive within a second.
//!
//! The origin cannot tell the gateways apart, so a failed request for a tag or blob counts at both.

use std::fmt;

use crate::history::{Fault, Meaning, Statement, Target};
use crate::plan::Name;
use crate::settings::Seconds;

pub(crate) const PLATFORMS: [&str; 2] = ["amd64", "arm64"];
/// How long a pull with a stored image waits for the origin. A longer silence also counts as a failure.
pub(crate) const LONGEST_WAIT: Seconds = 4.0;
/// How long it waits for an origin that is failing, or for a part whose last download has failed.
const SHORT_WAIT: Seconds = 1.0;
/// How long a gateway may answer with the failure of an earlier request for the same tag, blob or list.
pub(crate) const FAILURE_REUSED: Seconds = 1.0;
/// The failures in a row after which an origin is failing, and how long the last of them counts.
const FAILURES_IN_A_ROW: usize = 5;
const FAILING_LASTS: Seconds = 10.0;
/// The 429s in a row after which revalidations pause.
pub(crate) const LIMITS_IN_A_ROW: usize = 3;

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
    /// It works, but is slow, has just been down, or now and then lets some requests fail, hang or get 429.
    Unsteady,
    /// It works, but a part of the tag's newest image cannot be downloaded.
    Incomplete,
    /// It has lost its repositories for a moment, and answers 404.
    Empty,
    /// The same, but it answers 401, as Docker Hub would.
    Denying,
    Down,
    /// It is down, and has left so many requests unanswered that it is failing at every gateway.
    Hanging,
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
    /// The requests whose failure can explain the outcome. For a pull that has failed, that is the one that failed.
    /// Otherwise it is the tag or list, followed by the parts of the origin's image if the client got another one.
    pub needs: Vec<Target>,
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
pub(crate) const PROMISES: [(&str, &str, Check); 8] = [
    (
        "the origin's answer",
        "A pull of a tag gets what the upstream would give … a pull that starts two seconds after a push gets the new image",
        is_answer_of_origin,
    ),
    (
        "unconfirmed image",
        "A pull gets the stored image unconfirmed only in these cases … \
         The revalidation that it has sent or joined has failed, or has taken four seconds. \
         A failure is reused for a second at most … and has not answered within a second … \
         The failures of other images are no reason to fall back.",
        is_confirmed_or_excused,
    ),
    (
        "failed pull",
        "or joins the request that is running for the same tag, layer or list. \
         No pull fails or gets an old image because other requests have failed",
        fails_only_by_itself,
    ),
    (
        "wait for a hanging origin",
        "after five attempts in a row that got a 5xx, a firewall's page, no connection or four seconds of silence … \
         A pull that has a stored image or list … waits for one second instead of four or more",
        is_prompt_while_hanging,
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
         The pull that discovers a failed part can fail, but its retry at that gateway gets the earlier image. … \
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
        Health::Up => visit.is_current(),
        Health::Empty => visit.outcome == Outcome::NotFound,
        Health::Unsteady | Health::Incomplete | Health::Denying | Health::Down | Health::Hanging => true,
    }
}

fn is_confirmed_or_excused(evidence: &Evidence<'_>) -> bool {
    let visit = evidence.visit;
    if visit.health != Health::Unsteady || visit.is_current() || visit.has_failed() {
        return true;
    }

    visit.is_unconfirmed() && (evidence.own_failures() > 0 || evidence.has_waited() || evidence.is_paused())
}

fn fails_only_by_itself(evidence: &Evidence<'_>) -> bool {
    let visit = evidence.visit;
    if visit.health != Health::Unsteady || !visit.has_failed() {
        return true;
    }

    evidence.own_failures() > 0 || evidence.has_met_silence() || evidence.is_paused()
}

fn hides_single_failure(evidence: &Evidence<'_>) -> bool {
    let visit = evidence.visit;
    if visit.health != Health::Unsteady || visit.is_current() || visit.action == Action::List {
        return true;
    }

    let was_delayed = if visit.has_failed() { evidence.has_met_silence() } else { evidence.has_waited() };
    evidence.own_failures() != 1 || was_delayed || evidence.may_be_failing() || evidence.is_paused()
}

fn is_prompt_while_hanging(&Evidence { visit, tolerance, .. }: &Evidence<'_>) -> bool {
    let is_stored = matches!(visit.outcome, Outcome::Image(_) | Outcome::Tags(_));
    visit.health != Health::Hanging || !is_stored || visit.ended - visit.began <= SHORT_WAIT + tolerance
}

impl Evidence<'_> {
    /// The requests that have reached the origin until the client had its outcome.
    fn so_far(&self) -> impl Iterator<Item = &Statement> + Clone {
        let until = if self.visit.has_failed() { self.visit.ended } else { self.visit.answered };
        self.statements[..self.statements.partition_point(|said| said.at <= until)].iter()
    }

    /// Those of them that were for something that the visit needs.
    fn own(&self) -> impl Iterator<Item = &Statement> {
        let Visit { name: (repository, _), needs, .. } = self.visit;
        self.so_far().filter(move |said| needs.iter().any(|target| said.concerns(repository, *target)))
    }

    /// Whether the visit began at most `duration` after `time`.
    fn is_within(&self, duration: Seconds, time: Seconds) -> bool {
        self.visit.began <= time + duration + self.tolerance
    }

    /// How many of its own requests have ended in an error, including those whose failure it may reuse.
    fn own_failures(&self) -> usize {
        let errors = self.own().filter(|said| said.fault().is_some_and(|fault| fault != Fault::Timeout));
        errors.filter(|said| self.is_within(FAILURE_REUSED, said.at)).count()
    }

    /// Whether the visit has sent or joined a request that hangs.
    fn has_met_silence(&self) -> bool {
        self.own().any(|said| said.fault() == Some(Fault::Timeout) && self.is_within(0.0, said.ended()))
    }

    /// Whether the client has waited for as long as is promised, for a request that the origin did not answer in time.
    fn has_waited(&self) -> bool {
        let visit = self.visit;
        let has_part_failed = self.own().any(|said| said.fault().is_some() && said.is_for_part());
        let wait = if has_part_failed || self.may_be_failing() { SHORT_WAIT } else { LONGEST_WAIT };

        // A list or a download is shared for as long as it runs, but a revalidation only for a second.
        let is_shared = |said: &Statement| said.target == Some(Target::Tags) || said.is_for_part();
        let is_awaited = |said: &Statement| {
            self.is_within(FAILURE_REUSED, said.at) || (is_shared(said) && self.is_within(0.0, said.ended()))
        };
        let is_late = self.own().any(|said| said.delay > 0.0 && is_awaited(said));

        // The clocks of the client and the gateway may differ by a few milliseconds.
        visit.answered - visit.began >= wait - 0.05 && is_late && !self.is_answered_within(wait)
    }

    /// Whether the origin has told the tag's digest or the list in time, and nothing has gone wrong besides.
    fn is_answered_within(&self, wait: Seconds) -> bool {
        let visit = self.visit;
        let is_answer = |said: &Statement| {
            let tells_all = said.target == Some(Target::Tags) || visit.downloads.is_some();
            let is_in_time = visit.began < said.at && said.ended() < visit.began + wait - self.tolerance;
            matches!(said.meaning, Meaning::Here(_)) && tells_all && is_in_time
        };
        let is_obstacle =
            |said: &Statement| said.fault().is_some() && (said.is_for_part() || said.ended() > visit.began);
        self.own().any(is_answer) && !self.own().any(is_obstacle)
    }

    /// The faults since the gateway last had a tag of the repository confirmed, which ends every row of them.
    fn row_of_faults(&self) -> impl Iterator<Item = (&Statement, Fault)> + Clone {
        let visit = self.visit;
        let confirmation = self.earlier.iter().rfind(|other| {
            (other.gateway, other.name.0) == (visit.gateway, visit.name.0) && other.cache_status.contains("revalidated")
        });
        // Blobs are counted separately, and any gateway may have been asked for them.
        let is_about_part = visit.has_failed() || visit.needs.len() > 1;
        let since = confirmation.filter(|_| !is_about_part).map_or(0.0, |confirmation| confirmation.began);
        self.so_far().filter(move |said| said.ended() >= since).filter_map(|said| Some((said, said.fault()?)))
    }

    /// This excuses no failure and no old image by itself, but only a shorter wait and a missing repeat.
    fn may_be_failing(&self) -> bool {
        let mut failures = self.row_of_faults().filter(|(_, fault)| !matches!(fault, Fault::RateLimited(_)));
        failures.clone().count() >= FAILURES_IN_A_ROW
            && failures.any(|(said, _)| self.is_within(FAILING_LASTS, said.ended()))
    }

    /// Whether the token service or the visit's namespace has asked for a pause that has not ended yet.
    fn is_paused(&self) -> bool {
        let namespace = self.visit.name.0.split('/').next();
        let mut in_a_row = 0;
        self.row_of_faults().any(|(said, fault)| {
            let Fault::RateLimited(wait) = fault else { return false };
            let is_in_namespace = said.repository.is_some_and(|other| other.split('/').next() == namespace);
            in_a_row += usize::from(is_in_namespace);

            let pauses = said.target.is_none() || (is_in_namespace && in_a_row >= LIMITS_IN_A_ROW);
            pauses && self.is_within(wait, said.at)
        })
    }
}

impl Visit {
    fn is_unconfirmed(&self) -> bool {
        self.has_warning || self.cache_status.contains("ttl=")
    }

    /// Whether the client has got what the origin has, and the origin has confirmed it.
    fn is_current(&self) -> bool {
        self.outcome == self.at_origin && !self.is_unconfirmed()
    }

    fn has_failed(&self) -> bool {
        self.outcome != self.at_origin && matches!(self.outcome, Outcome::NotFound | Outcome::Failed(_))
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
        matches!(visit.health, Health::Denying | Health::Incomplete) && visit.at_origin == Outcome::NotFound;
    if matches!(visit.health, Health::Up | Health::Unsteady | Health::Empty) || is_still_deleted || !is_promised {
        return true;
    }

    // The tag does not go back further than to the last image that the slowest platform has pulled.
    let oldest = pulls.iter().map(|pull| pull.pushed.len() - 1).min().unwrap_or(0);
    matches!(visit.outcome, Outcome::Image(image) if visit.pushed[oldest..].contains(&image))
}

fn is_listed_in_outage(&Evidence { visit, earlier, .. }: &Evidence<'_>) -> bool {
    if !matches!(visit.health, Health::Down | Health::Hanging) || visit.action != Action::List {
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
    use crate::settings::Repository;

    const APP: Repository = "team/app";
    const BASE: Repository = "library/base";
    const TAG: Option<Target> = Some(Target::Tag(1));
    const OTHER_TAG: Option<Target> = Some(Target::Tag(2));
    const LAYER: Target = Target::Blob(7);
    const NOW: Seconds = 100.0;

    /// Requests that arrive at the same time, which is relative to the start of the visit.
    fn faults(
        count: usize,
        at: Seconds,
        repository: Repository,
        target: Option<Target>,
        fault: Fault,
    ) -> Vec<Statement> {
        let delay = if fault == Fault::Timeout { 21.0 } else { 0.0 };
        (0..count).map(|_| statement(at, delay, repository, target, Meaning::Fault(fault))).collect()
    }

    fn errors(count: usize, at: Seconds, repository: Repository, target: Option<Target>) -> Vec<Statement> {
        faults(count, at, repository, target, Fault::Outage)
    }

    fn slow_answer(delay: Seconds) -> Vec<Statement> {
        vec![statement(0.01, delay, APP, TAG, Meaning::Here(vec![2]))]
    }

    fn statement(
        at: Seconds,
        delay: Seconds,
        repository: Repository,
        target: Option<Target>,
        meaning: Meaning,
    ) -> Statement {
        let (at, method, repository) = (NOW + at, Method::GET, Some(repository));
        Statement { at, delay, upstream: 0, registry: 0, method, repository, target, meaning, bytes: 0..0 }
    }

    /// A pull that gets the previous image of a tag that has moved.
    fn old_image(after: Seconds) -> Visit {
        Visit {
            began: NOW,
            answered: NOW + after,
            ended: NOW + after,
            gateway: 0,
            name: (APP, 1),
            action: Action::Pull(0),
            outcome: Outcome::Image(1),
            needs: vec![Target::Tag(1), LAYER],
            has_warning: false,
            cache_status: "hit; ttl=-9".to_owned(),
            at_origin: Outcome::Image(2),
            health: Health::Unsteady,
            pushed: vec![1, 2],
            downloads: Some(0),
        }
    }

    fn failed_layer() -> Visit {
        Visit { outcome: Outcome::Failed(502), needs: vec![LAYER], ..old_image(0.5) }
    }

    fn violations(visit: &Visit, statements: &[Statement]) -> Vec<&'static str> {
        let evidence = Evidence { visit, earlier: &[], statements, tolerance: 0.0 };
        PROMISES.into_iter().filter(|(.., check)| !check(&evidence)).map(|(name, ..)| name).collect()
    }

    fn and(mut first: Vec<Statement>, second: Vec<Statement>) -> Vec<Statement> {
        first.extend(second);
        first
    }

    #[test]
    fn the_failures_of_other_requests_excuse_nothing() {
        let other_layer = Some(Target::Blob(8));

        for (case, visit, statements) in [
            ("another tag", old_image(0.0), errors(9, -0.5, APP, OTHER_TAG)),
            ("another image's layer", old_image(0.0), errors(9, -0.5, APP, other_layer)),
            ("another repository's token", old_image(0.0), errors(9, -0.5, BASE, None)),
            ("an outage that is over", old_image(0.0), errors(9, -1.5, APP, TAG)),
            ("a limit in another namespace", old_image(0.0), faults(9, -0.5, BASE, TAG, Fault::RateLimited(5.0))),
            ("two 429s", old_image(0.0), faults(2, -0.5, APP, OTHER_TAG, Fault::RateLimited(5.0))),
            ("a revalidation that still hangs", old_image(4.0), faults(9, -5.0, APP, TAG, Fault::Timeout)),
        ] {
            assert_eq!(violations(&visit, &statements), ["unconfirmed image"], "{case}");
        }

        assert_eq!(violations(&failed_layer(), &errors(9, -0.5, APP, other_layer)), ["failed pull"]);
        assert_eq!(violations(&failed_layer(), &errors(9, -1.5, APP, Some(LAYER))), ["failed pull"]);
    }

    #[test]
    fn a_slow_origin_is_waited_for() {
        assert_eq!(violations(&old_image(0.0), &slow_answer(2.3)), ["unconfirmed image"]);
        assert_eq!(violations(&old_image(1.0), &slow_answer(2.3)), ["unconfirmed image"]);
        assert_eq!(violations(&old_image(4.0), &slow_answer(3.5)), ["unconfirmed image"]);
    }

    #[test]
    fn a_single_failure_is_repeated() {
        assert_eq!(violations(&old_image(0.1), &errors(1, 0.01, APP, TAG)), ["single failure"]);
        assert_eq!(violations(&failed_layer(), &errors(1, 0.01, APP, Some(LAYER))), ["single failure"]);
    }

    #[test]
    fn the_documented_exceptions_are_accepted() {
        let failing = || errors(5, -3.0, APP, OTHER_TAG);

        for (case, visit, statements) in [
            ("its own attempts", old_image(0.4), errors(3, 0.01, APP, TAG)),
            ("a reused failure", old_image(0.0), errors(3, -0.9, APP, TAG)),
            ("a layer of the new image", old_image(0.4), errors(3, 0.01, APP, Some(LAYER))),
            ("its own layer", failed_layer(), errors(3, 0.01, APP, Some(LAYER))),
            ("four seconds", old_image(4.0), slow_answer(5.0)),
            ("one second while failing", old_image(1.0), and(failing(), slow_answer(2.3))),
            ("no repeat while failing", old_image(0.1), and(failing(), errors(1, 0.01, APP, TAG))),
            ("three 429s", old_image(0.0), faults(3, -3.0, APP, OTHER_TAG, Fault::RateLimited(5.0))),
            ("a pause of the token service", old_image(0.0), faults(1, -3.0, BASE, None, Fault::RateLimited(5.0))),
        ] {
            assert_eq!(violations(&visit, &statements), [""; 0], "{case}");
        }
    }

    #[test]
    fn a_hanging_origin_is_waited_for_only_briefly() {
        let while_hanging = |wait| Visit { health: Health::Hanging, ..old_image(wait) };

        assert_eq!(violations(&while_hanging(1.0), &[]), [""; 0]);
        assert_eq!(violations(&while_hanging(4.0), &[]), ["wait for a hanging origin"]);
    }
}
