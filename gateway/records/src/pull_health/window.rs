//! Counts the pulls of the last five minutes, and decides whether so many have failed that someone must act.
//!
//! Some pulls fail in every fleet. A failure is a *symptom* of an outage, unless it is for an image that has never been
//! served. For the repository with the most denials, and for the one with the most errors, each client counts once.
//! That is how a recalled image and a retrying pod look.
//!
//! A *denial* is a refusal by a rule or of a sign-in. Somebody may have intended it, so denials are an outage only if
//! most pulls fail. Any other symptom is an *error*, and a few percent of those are enough.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use http::StatusCode;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::records::story::{Cause, Story};
use roadstead_proto::time::Monotonic;

use super::definition::is_client_error;

/// How long a pull is counted.
pub const PULLS_COUNTED_FOR: Duration = Duration::from_mins(5);
/// Pulls leave the window together if they ended within this time.
const SLOT_LENGTH: Duration = Duration::from_secs(15);
/// The most failures in one slot whose repository and client are kept. Clients can invent any number of names.
const FAILURES_OF_A_SLOT_MAX: usize = 2_000;

// The alert `RoadsteadPullsFailing` has the same two thresholds.
/// Fewer symptoms than this are never an outage, however few pulls succeed.
const SYMPTOMS_MIN: u64 = 10;
/// The share of the pulls, in percent, above which errors are an outage.
const ERRORS_MAX_PERCENT: u64 = 5;

/// A failed pull, with what decides whether it is a symptom.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Failure {
    /// The image has never been served, and the response says that it cannot be.
    NeverServed,
    OfImage {
        cause: Cause,
        repository: RepositoryName,
        client: IpAddr,
    },
    /// A symptom that does not depend on the image, or whose image is not known.
    Other(Cause),
}

impl Failure {
    pub(super) fn of(story: &Story, was_served: impl FnOnce() -> bool) -> Self {
        let cause = story.cause;
        let is_final = is_client_error(story) && story.status != StatusCode::TOO_MANY_REQUESTS;
        if is_final && !is_denial(cause) && !was_served() {
            return Self::NeverServed;
        }

        // `node` and `library/node` are one repository.
        let repository = story.repository.as_ref().map(|name| name.official().unwrap_or_else(|| name.clone()));
        match (cause, repository) {
            (Cause::SignIn, _) | (_, None) => Self::Other(cause),
            (_, Some(repository)) => Self::OfImage { cause, repository, client: story.client },
        }
    }

    fn without_image(self) -> Self {
        match self {
            Self::OfImage { cause, .. } => Self::Other(cause),
            Self::NeverServed | Self::Other(_) => self,
        }
    }
}

fn is_denial(cause: Cause) -> bool {
    matches!(cause, Cause::Rule | Cause::CheckPending | Cause::SignIn)
}

/// The pulls of the last five minutes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    pub served: u64,
    /// All failed pulls, including those that are no symptom.
    pub failed: u64,
    /// The failed pulls that are a sign of an outage, by cause.
    pub symptoms: BTreeMap<Cause, u64>,
    /// The time since the last symptom, to within 15 seconds.
    pub last_symptom_age: Duration,
}

impl Tally {
    /// Whether so many pulls have failed that someone must act.
    pub fn is_failing(&self) -> bool {
        let symptoms: u64 = self.symptoms.values().sum();
        let errors: u64 = self.symptoms.iter().filter(|(cause, _)| !is_denial(**cause)).map(|(_, pulls)| pulls).sum();

        let do_most_fail = symptoms >= SYMPTOMS_MIN && symptoms > self.served;
        let has_many_errors = errors >= SYMPTOMS_MIN && errors * 100 > (self.served + symptoms) * ERRORS_MAX_PERCENT;
        do_most_fail || has_many_errors
    }

    pub fn most_common_cause(&self) -> Option<Cause> {
        self.symptoms.iter().max_by_key(|(_, pulls)| **pulls).map(|(cause, _)| *cause)
    }
}

/// The recent pulls, the oldest first.
#[derive(Default)]
pub(super) struct Window(VecDeque<Slot>);

#[derive(Default)]
struct Slot {
    start: Monotonic,
    served: HashMap<GroupId, u64>,
    /// A failure has no group if neither its registry nor its client is known.
    failed: HashMap<(Option<GroupId>, Failure), u64>,
}

/// Equal failures in one slot.
struct Failures<'a> {
    failure: &'a Failure,
    pulls: u64,
    age: Duration,
}

impl Window {
    pub(super) fn add_served(&mut self, now: Monotonic, group: GroupId, pulls: u64) {
        *self.slot(now).served.entry(group).or_default() += pulls;
    }

    pub(super) fn remove_served(&mut self, now: Monotonic, group: GroupId, age: Duration) {
        let since_then = self.0.iter_mut().filter(|slot| now.since(slot.start) < age + SLOT_LENGTH);
        if let Some(pulls) = since_then.filter_map(|slot| slot.served.get_mut(&group)).find(|pulls| **pulls > 0) {
            *pulls -= 1;
        }
    }

    pub(super) fn add_failure(&mut self, now: Monotonic, group: Option<GroupId>, failure: Failure) {
        let failed = &mut self.slot(now).failed;
        let mut key = (group, failure);
        if failed.len() >= FAILURES_OF_A_SLOT_MAX && !failed.contains_key(&key) {
            key = (group, key.1.without_image());
        }
        *failed.entry(key).or_default() += 1;
    }

    fn slot(&mut self, now: Monotonic) -> &mut Slot {
        while self.0.pop_front_if(|slot| now.since(slot.start) >= PULLS_COUNTED_FOR).is_some() {}

        if self.0.back().is_none_or(|slot| now.since(slot.start) >= SLOT_LENGTH) {
            self.0.push_back(Slot { start: now, ..Slot::default() });
        }
        self.0.back_mut().expect("a slot has just been added if there was none")
    }

    /// Sums up the pulls of one group, or of all.
    pub(super) fn tally(&self, now: Monotonic, only: Option<GroupId>) -> Tally {
        let is_included = |group: Option<GroupId>| only.is_none() || group == only;
        let mut served = 0;
        let mut all = Vec::new();
        for slot in &self.0 {
            let age = now.since(slot.start);
            if age >= PULLS_COUNTED_FOR {
                continue;
            }

            for (group, pulls) in &slot.served {
                if is_included(Some(*group)) {
                    served += pulls;
                }
            }
            for ((group, failure), pulls) in &slot.failed {
                if is_included(*group) {
                    all.push(Failures { failure, pulls: *pulls, age });
                }
            }
        }

        Tally { served, ..count_failures(&all) }
    }
}

/// `all` has the oldest failures first.
fn count_failures(all: &[Failures<'_>]) -> Tally {
    let most_denied = most_frequent(all, is_denial);
    let most_broken = most_frequent(all, |cause| !is_denial(cause));

    let mut tally = Tally::default();
    let mut counted_clients = HashSet::new();
    for &Failures { failure, pulls, age } in all {
        tally.failed += pulls;

        let (cause, symptoms) = match failure {
            Failure::NeverServed => continue,
            Failure::OfImage { cause, repository, client }
                if Some(repository) == if is_denial(*cause) { most_denied } else { most_broken } =>
            {
                let is_first = counted_clients.insert((is_denial(*cause), client));
                (cause, u64::from(is_first))
            }
            Failure::OfImage { cause, .. } | Failure::Other(cause) => (cause, pulls),
        };
        *tally.symptoms.entry(*cause).or_default() += symptoms;
        tally.last_symptom_age = age;
    }
    tally
}

/// The repository with the most failures of the selected causes.
fn most_frequent<'a>(all: &[Failures<'a>], is_selected: fn(Cause) -> bool) -> Option<&'a RepositoryName> {
    let mut pulls: BTreeMap<_, u64> = BTreeMap::new();
    for failures in all {
        if let Failure::OfImage { cause, repository, .. } = failures.failure
            && is_selected(*cause)
        {
            *pulls.entry(repository).or_default() += failures.pulls;
        }
    }
    pulls.into_iter().max_by_key(|(_, pulls)| *pulls).map(|(repository, _)| repository)
}

#[cfg(test)]
mod tests {
    use roadstead_proto::time::Timestamp;

    use super::*;

    const GROUP: GroupId = GroupId(1);
    const NOW: Monotonic = Monotonic(0);

    /// Failures that are spread evenly over some images and clients.
    struct Burst {
        status: u16,
        cause: Cause,
        pulls: u32,
        images: u32,
        clients: u32,
        were_served: bool,
    }

    const DENIED: Burst = Burst { status: 403, cause: Cause::Rule, pulls: 0, images: 5, clients: 1, were_served: true };
    const LOCKED_OUT: Burst = Burst { status: 401, cause: Cause::SignIn, images: 1, ..DENIED };
    const MISSING: Burst = Burst { status: 404, cause: Cause::NotFound, ..DENIED };
    const BROKEN: Burst = Burst { status: 502, cause: Cause::UpstreamUnavailable, were_served: false, ..DENIED };

    fn window_with(served: u64, burst: &Burst) -> Window {
        let mut window = Window::default();
        window.add_served(NOW, GROUP, served);
        for pull in 0..burst.pulls {
            let story = Story {
                status: burst.status,
                cause: burst.cause,
                repository: format!("library/app{}", pull % burst.images).parse().ok(),
                client: (pull % burst.clients).to_be_bytes().into(),
                ..Story::sample("a", Timestamp(0))
            };
            window.add_failure(NOW, Some(GROUP), Failure::of(&story, || burst.were_served));
        }
        window
    }

    #[test]
    fn pulls_are_failing_if_most_are_denied_or_a_few_percent_get_errors() {
        for (case, served, burst, expected) in [
            ("a rule denies most pulls", 50, Burst { pulls: 100, ..DENIED }, true),
            ("rules deny some pulls", 200, Burst { pulls: 100, ..DENIED }, false),
            ("one image is banned", 101, Burst { pulls: 1000, images: 1, clients: 100, ..DENIED }, false),
            ("every job's first image is denied", 1, Burst { pulls: 300, images: 1, clients: 30, ..DENIED }, true),
            ("one pod retries a denied image", 0, Burst { pulls: 300, images: 1, ..DENIED }, false),
            ("the token is revoked", 5, Burst { pulls: 10, ..LOCKED_OUT }, true),
            ("a few attempts with an old token", 0, Burst { pulls: 9, ..LOCKED_OUT }, false),
            ("images in use are not found", 400, Burst { pulls: 50, ..MISSING }, true),
            ("build caches are not found", 0, Burst { pulls: 500, were_served: false, ..MISSING }, false),
            ("8% get errors", 920, Burst { pulls: 80, ..BROKEN }, true),
            ("3% get errors", 970, Burst { pulls: 30, ..BROKEN }, false),
            ("three clients retry one image", 0, Burst { pulls: 500, images: 1, clients: 3, ..BROKEN }, false),
            ("a popular image is broken", 400, Burst { pulls: 50, images: 1, clients: 50, ..BROKEN }, true),
        ] {
            let tally = window_with(served, &burst).tally(NOW, None);

            assert_eq!(tally.is_failing(), expected, "{case}");
            assert_eq!((tally.served, tally.failed), (served, burst.pulls.into()), "{case}");
        }
    }

    #[test]
    fn the_short_and_the_full_name_of_an_official_image_are_one_repository() {
        let failure = |name: &str| {
            let story = Story { repository: name.parse().ok(), ..Story::sample("a", Timestamp(0)) };
            Failure::of(&story, || true)
        };

        assert_eq!(failure("node"), failure("library/node"));
    }

    #[test]
    fn failures_count_for_five_minutes_and_only_for_their_group() {
        let window = window_with(0, &Burst { pulls: 100, ..DENIED });
        let later = NOW.after(Duration::from_mins(4));

        let tally = window.tally(later, Some(GROUP));
        assert!(tally.is_failing());
        assert_eq!((tally.most_common_cause(), tally.last_symptom_age), (Some(Cause::Rule), Duration::from_mins(4)));

        assert_eq!(window.tally(later, Some(GroupId(2))), Tally::default());
        assert_eq!(window.tally(NOW.after(PULLS_COUNTED_FOR), None), Tally::default());
    }

    #[test]
    fn invented_names_take_bounded_memory_and_still_count() {
        let window = window_with(0, &Burst { pulls: 5000, images: 5000, ..DENIED });

        assert_eq!(window.0[0].failed.len(), FAILURES_OF_A_SLOT_MAX + 1);
        assert_eq!(window.tally(NOW, None).symptoms[&Cause::Rule], 5000);
    }
}
