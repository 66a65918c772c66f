//! The last part of a run: the rules of a group, under random pushes and changes.
//!
//! It has two registries and an upstream of its own, so that the other promises need not know rules. The decision is
//! written a second time here, from the documentation.

use std::fmt;

use rand::RngExt as _;
use rand::rngs::StdRng;

use crate::plan::pick;
use crate::settings::{REPOSITORIES, Repository, Seconds};

pub(crate) const TEAMS: [&str; 2] = ["shop", "data"];
/// The names of two virtual registries of one group. They share their upstream.
pub(crate) const REGISTRIES: [&str; 2] = ["laptops", "runners"];
/// The host that this upstream stands for.
pub(crate) const HOST: &str = "ruled.example";
pub(crate) const CHECK: &str = "signed";
/// A round has one change, and then a pull of each repository by each team. The teams use different registries.
pub(crate) const ROUNDS: usize = 12;
pub(crate) const ROUND: Seconds = 4.0;
/// The upstream is down in the last rounds.
pub(crate) const OUTAGE_ROUNDS: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Effect {
    Allow,
    /// With the other repository.
    Replace,
    Deny,
    Pin(usize),
    /// This and the next one are decisions. They hold at once, for all teams and in all registries.
    Release(usize),
    Recall(usize),
    Cooldown {
        delay: Seconds,
        is_strict: bool,
    },
    /// The check [`CHECK`].
    Require,
}

/// A rule for the tag of a repository.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Rule {
    pub effect: Effect,
    pub repository: Repository,
    pub team: Option<&'static str>,
    /// `None`: the rule holds in the whole group.
    pub registry: Option<&'static str>,
    pub from: Option<Seconds>,
    pub until: Option<Seconds>,
}

/// What a client gets.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Outcome {
    Image(usize),
    Refused,
    Failed(u16),
}

/// A pull of the tag, or of an image of its history by digest.
#[derive(Debug)]
pub(crate) struct RuledPull {
    pub began: Seconds,
    pub ended: Seconds,
    pub team: &'static str,
    pub registry: &'static str,
    pub repository: Repository,
    pub digest: Option<usize>,
    /// The outcome of the whole pull, including the platform's manifest and the layer, which are requested under the
    /// same name.
    pub outcome: Outcome,
    pub has_warning: bool,
    pub is_in_outage: bool,
    pub rules: Vec<Rule>,
    /// When the upstream first named each image for the tag of a repository, the newest last.
    pub seen: Vec<(Repository, usize, Seconds)>,
    /// When the worker reported that an image has passed.
    pub passes: Vec<(usize, Seconds)>,
}

fn other(repository: Repository) -> Repository {
    REPOSITORIES[usize::from(repository == REPOSITORIES[0])]
}

impl Effect {
    /// Of the rules with the same question, one decides.
    fn question(self) -> usize {
        match self {
            Self::Allow | Self::Replace | Self::Deny => 0,
            Self::Pin(_) => 1,
            Self::Cooldown { .. } => 2,
            Self::Require => 3,
            Self::Release(image) => 4 + 2 * image,
            Self::Recall(image) => 5 + 2 * image,
        }
    }
}

impl Rule {
    /// Its times lie between two rounds. `images` are those that its tag has had.
    pub fn random(random: &mut StdRng, repository: Repository, images: &[usize], now: Seconds) -> Self {
        let cooldown =
            Effect::Cooldown { delay: pick(random, &[1.5, 2.5, 4.5]) * ROUND, is_strict: random.random_bool(0.2) };
        let newest = images[images.len() - 1];
        let effects = [
            Effect::Allow,
            Effect::Replace,
            Effect::Replace,
            Effect::Deny,
            Effect::Pin(pick(random, images)),
            Effect::Release(newest),
            Effect::Recall(newest),
            Effect::Recall(pick(random, images)),
            cooldown,
            cooldown,
            Effect::Require,
            Effect::Require,
        ];
        let effect = pick(random, &effects);
        // A pin holds at once, for all teams and in all registries.
        let is_decision = matches!(effect, Effect::Release(_) | Effect::Recall(_));
        let may_be_narrow = !is_decision && !matches!(effect, Effect::Pin(_));
        let team = pick(random, &[None, Some(TEAMS[0])]);
        let registry = pick(random, &[None, None, Some(REGISTRIES[0])]);
        let (team, registry) = if may_be_narrow { (team, registry) } else { (None, None) };
        let from = (may_be_narrow && random.random_bool(0.3)).then_some(now + ROUND);
        let until = (!is_decision && random.random_bool(0.3)).then_some(now + 3.0 * ROUND);
        Self { effect, repository, team, registry, from, until }
    }

    pub fn is_replaced_by(&self, new: &Self) -> bool {
        let has_same_times = (self.from, self.until.is_some()) == (new.from, new.until.is_some());
        let subject = |rule: &Self| (rule.effect.question(), rule.repository, rule.team, rule.registry);
        subject(self) == subject(new) && (has_same_times || matches!(new.effect, Effect::Pin(_)))
    }

    /// Its fields in the API. `None` for a decision.
    pub fn to_json(
        self,
        digest: impl Fn(usize) -> String,
        time: impl Fn(Seconds) -> String,
    ) -> Option<serde_json::Value> {
        use serde_json::json;
        let instead = format!("{HOST}/{}", other(self.repository));
        let mut rule = match self.effect {
            Effect::Allow => json!({ "effect": "allow", "tag": "v1" }),
            Effect::Deny => json!({ "effect": "deny", "tag": "v1" }),
            Effect::Replace => json!({ "effect": "replace", "tag": "v1", "instead": instead }),
            Effect::Pin(image) => json!({ "effect": "pin", "tag": "v1", "digest": digest(image) }),
            Effect::Require => json!({ "effect": "require", "check": CHECK }),
            Effect::Release(_) | Effect::Recall(_) => return None,
            Effect::Cooldown { delay, is_strict } => {
                json!({ "effect": "cooldown", "delay": format!("{delay}s"), "strict": is_strict })
            }
        };
        rule["image"] = json!(format!("{HOST}/{}", self.repository));
        rule["registry"] = json!(self.registry);
        rule["teams"] = json!(self.team.map(|team| [format!("token:{team}")]));
        rule["from"] = json!(self.from.map(&time));
        rule["until"] = json!(self.until.map(&time));
        Some(rule)
    }

    /// The text by which a pin is removed. `None` for other rules, which go if a list omits them.
    pub fn to_removal(self, digest: impl Fn(usize) -> String, time: impl Fn(Seconds) -> String) -> Option<String> {
        let Effect::Pin(image) = self.effect else { return None };
        let until = self.until.map(|until| format!(" until {}", time(until))).unwrap_or_default();
        Some(format!("pin {HOST}/{}:v1 to {}{until}", self.repository, digest(image)))
    }
}

/// The requests that lead from the decisions in `before` to those in `after`, each with the name of its action.
///
/// The recalls hold no repository. Holds are left to the model of admission, which controls the order of events.
pub(crate) fn decision_change(
    before: &[Rule],
    after: &[Rule],
    digest: impl Fn(usize) -> String,
) -> Vec<(&'static str, serde_json::Value)> {
    let lists = |rules: &[Rule]| {
        let (mut recall, mut release, mut all) = (Vec::new(), Vec::new(), Vec::new());
        for rule in rules {
            match rule.effect {
                Effect::Recall(image) => recall.push(digest(image)),
                Effect::Release(image) => release.push(format!("{HOST}/{}@{}", rule.repository, digest(image))),
                _ => {}
            }
            if let Effect::Recall(image) | Effect::Release(image) = rule.effect {
                all.push(digest(image));
            }
        }
        (recall, release, all)
    };
    let (before, after) = (lists(before), lists(after));
    if before == after {
        return Vec::new();
    }

    let requests = [
        (before.2.is_empty(), "undo", serde_json::json!({ "digests": before.2 })),
        // A digest that is already recalled cannot be released.
        (after.1.is_empty(), "release", serde_json::json!({ "images": after.1 })),
        (after.0.is_empty(), "recall", serde_json::json!({ "digests": after.0, "reason": "a test", "no_hold": true })),
    ];
    requests.into_iter().filter(|(is_empty, ..)| !is_empty).map(|(_, action, fields)| (action, fields)).collect()
}

impl RuledPull {
    fn in_force(&self, repository: Repository, at: Seconds) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(move |rule| {
            rule.repository == repository
                && rule.team.is_none_or(|team| team == self.team)
                && rule.registry.is_none_or(|registry| registry == self.registry)
                && rule.from.is_none_or(|from| from <= at)
                && rule.until.is_none_or(|until| at < until)
        })
    }

    fn deciding(&self, repository: Repository, at: Seconds, is_candidate: impl Fn(Effect) -> bool) -> Option<&Rule> {
        let rank = |rule: &Rule| (rule.team.is_some(), rule.registry.is_some(), rule.until.is_some(), rule.from);
        let candidates = self.in_force(repository, at).filter(|rule| is_candidate(rule.effect));
        candidates.max_by(|one, other| rank(one).partial_cmp(&rank(other)).expect("times are numbers"))
    }

    fn is_recalled(&self, image: usize) -> bool {
        self.rules.iter().any(|rule| rule.effect == Effect::Recall(image))
    }

    /// What the pull gets at a time, if the gateway knows the images that were seen until `known`. A cooldown that ends
    /// after `confirmed` goes on, because the upstream has not confirmed that it still has the image.
    fn expected(&self, at: Seconds, known: Seconds, confirmed: Seconds) -> Option<Outcome> {
        if self.digest.is_some_and(|image| self.is_recalled(image)) {
            return Some(Outcome::Refused);
        }
        let mut repository = self.repository;
        if self.digest.is_none() {
            match self.deciding(repository, at, |effect| effect.question() == 0).map(|rule| rule.effect) {
                Some(Effect::Deny) => return Some(Outcome::Refused),
                Some(Effect::Replace) => repository = other(repository),
                _ => {}
            }
            let of_target = self.deciding(repository, at, |effect| matches!(effect, Effect::Allow | Effect::Deny));
            if repository != self.repository && of_target.is_some_and(|rule| rule.effect == Effect::Deny) {
                return Some(Outcome::Refused);
            }
            if let Some(Effect::Pin(image)) =
                self.deciding(repository, at, |effect| effect.question() == 1).map(|rule| rule.effect)
                && !self.is_recalled(image)
            {
                return Some(Outcome::Image(image));
            }
        }
        let history: Vec<_> =
            self.seen.iter().filter(|(name, _, seen_at)| *name == repository && *seen_at <= known).collect();
        let (delay, is_strict) =
            match self.deciding(repository, at, |effect| effect.question() == 2).map(|rule| rule.effect) {
                Some(Effect::Cooldown { delay, is_strict }) => (delay, is_strict),
                _ => (Seconds::NEG_INFINITY, false),
            };
        let has = |effect| self.in_force(repository, at).any(|rule| rule.effect == effect);
        let has_passed = |image| self.passes.iter().any(|pass| pass.0 == image && pass.1 <= at);
        let is_usable = |image| {
            !self.is_recalled(image) && (!has(Effect::Require) || has_passed(image) || has(Effect::Release(image)))
        };
        let is_old = |&&&(_, image, seen_at): &&&(_, usize, Seconds)| {
            is_usable(image) && (seen_at + delay <= at.min(confirmed) || has(Effect::Release(image)))
        };
        let first = Some(history.first()?).filter(|seen| !is_strict && is_usable(seen.1));
        let image = match self.digest {
            None => history.iter().rfind(is_old).or(first).map(|seen| seen.1),
            Some(image) => {
                // Only a strict cooldown refuses a digest.
                let is_old_enough = history.iter().filter(is_old).any(|seen| seen.1 == image);
                let is_served = is_old_enough || (!is_strict && is_usable(image)) || has(Effect::Pin(image));
                is_served.then_some(image)
            }
        };
        Some(image.map_or(Outcome::Refused, Outcome::Image))
    }

    /// Whether the outcome is the expected one for some time within the tolerance.
    pub fn is_as_promised(&self, tolerance: Seconds) -> bool {
        let (first, last) = (self.began - tolerance, self.ended + tolerance);
        // Several passes may follow each other within the tolerance, and a gateway may know only the earlier ones.
        let passes = self.passes.iter().map(|pass| pass.1).filter(|at| (first..last).contains(at));
        let times: Vec<_> = [first, self.began, self.ended, last].into_iter().chain(passes).collect();
        // In an outage, only the images are served that a pull before the outage had confirmed.
        let earlier =
            (0..=ROUNDS * 2).map(|step| self.began - step as Seconds * ROUND / 2.0).filter(|_| self.is_in_outage);
        let confirmed: Vec<_> = earlier.chain([Seconds::INFINITY]).collect();
        // In an outage, a tag goes back to an earlier image if the newer ones are not stored completely.
        let may_go_back = self.is_in_outage && self.digest.is_none() && matches!(self.outcome, Outcome::Image(_));
        let sightings = self.seen.iter().map(|seen| seen.2).filter(|_| may_go_back);
        let known: Vec<_> = times.iter().copied().chain(sightings).collect();
        let is_expected = |at| {
            known
                .iter()
                .any(|known| confirmed.iter().any(|until| self.expected(at, *known, *until) == Some(self.outcome)))
        };
        // An image that the gateway has not seen before an outage cannot be served.
        let may_fail = self.is_in_outage
            && matches!(self.outcome, Outcome::Failed(500..))
            && self.expected(self.ended, self.began, self.ended).is_none();
        times.iter().any(|at| is_expected(*at)) || may_fail
    }

    /// Whether a rule that will refuse or replace the image is announced.
    pub fn is_warned(&self, tolerance: Seconds) -> bool {
        let will_decide = |rule: &&Rule| {
            let from = rule.from.filter(|from| *from > self.ended + tolerance);
            matches!(rule.effect, Effect::Deny | Effect::Replace)
                && from.is_some_and(|from| {
                    self.deciding(self.repository, from, |effect| effect.question() == 0) == Some(rule)
                })
        };
        self.has_warning
            || self.digest.is_some()
            || !matches!(self.outcome, Outcome::Image(_))
            || !self.rules.iter().any(|rule| will_decide(&rule))
    }
}

impl fmt::Display for RuledPull {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { began, ended, team, registry, repository, digest, outcome, rules, seen, passes, .. } = self;
        write!(f, "{began:.3}..{ended:.3} {team} pulls {repository} {digest:?} in {registry}: {outcome:?}")?;
        write!(f, ", by {rules:?} after {seen:?} and the passes {passes:?}")
    }
}
