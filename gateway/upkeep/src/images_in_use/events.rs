//! Derives what the users of an image should be told from its present state, and words it.

use std::collections::BTreeSet;
use std::time::Duration;

use roadstead_proto::cache::entry::TagEntry;
use roadstead_proto::cache::object::DEFAULT_GROUP;
use roadstead_proto::configuration::decision::DigestDecision;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::rule::{Effect, GroupRule, Rule, time_text};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::policy::{ImageRules, StoredEvidence, TagStatus};
use roadstead_proto::records::checks::{AddedFindings, CheckRun};
use roadstead_proto::records::facts::IN_USE;
use roadstead_proto::text::short_id;
use roadstead_proto::time::{DAY, Timestamp};

/// How long before its date a rule is announced.
const ANNOUNCED: Duration = Duration::from_hours(7 * 24);
/// For how long a moved tag or a new finding is worth a notice.
const NEWS: Duration = Duration::from_hours(7 * 24);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EventKind {
    Rule,
    Warning,
    Held,
    Failed,
    Finding,
    Recalled,
    Vanished,
    Moved,
}

#[derive(Debug, Clone)]
pub(super) struct Event {
    pub kind: EventKind,
    pub name: FullName,
    /// What distinguishes it from other events of its kind and name, in every review.
    pub subject: String,
    pub tag: Option<String>,
    /// The digest in use.
    pub digest: Digest,
    /// The newer digest of the tag, if the event is about that.
    pub new_digest: Option<Digest>,
    /// What follows the image's name in a sentence.
    pub predicate: String,
    /// When it happened. `None` for a condition that lasts, which a new webhook is told too.
    pub at: Option<Timestamp>,
    pub accounts: BTreeSet<String>,
    /// Whether pulls of the image may be missing from the records.
    pub may_have_unknown_clients: bool,
}

/// A digest that clients have got by a tag, or by digest.
pub(super) struct ImageUse<'a> {
    pub name: &'a FullName,
    pub tag: Option<&'a Tag>,
    pub digest: Digest,
    /// Whether it is a platform that was pulled by digest, so that the checks of its index cover it.
    pub is_covered: bool,
    pub entry: Option<&'a TagEntry>,
    /// The rules for those clients.
    pub rules: &'a ImageRules,
    pub evidence: &'a StoredEvidence,
    /// The runs of the checks of `digest`.
    pub runs: &'a [CheckRun],
    /// Those of the indexes that list `digest`, and that sum up the scans of their platforms.
    pub index_runs: &'a [&'a CheckRun],
    /// Those of the tag's current digest.
    pub newest_runs: &'a [CheckRun],
    /// Whether an earlier digest of the tag is about to be scanned, which may show that the current one is no regression.
    pub is_baseline_pending: bool,
    pub takeovers: &'a [HeldTakeover<'a>],
}

/// A takeover that the rules hold back.
pub struct HeldTakeover<'a> {
    /// The upstream of the successor.
    pub upstream: UpstreamId,
    /// The full name of the successor.
    pub name: &'a FullName,
    pub status: TagStatus,
}

impl EventKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Rule => "rule",
            Self::Warning => "warning",
            Self::Held => "held",
            Self::Failed => "failed",
            Self::Finding => "finding",
            Self::Recalled => "recalled",
            Self::Vanished => "vanished",
            Self::Moved => "moved",
        }
    }

    /// For how long after it has happened an event of this kind is still derived.
    fn lifetime(self) -> Duration {
        match self {
            Self::Finding | Self::Moved => NEWS,
            _ => IN_USE,
        }
    }

    /// For how long a webhook is not told of the same event again. A condition that lasts longer gets a reminder.
    pub(super) fn remembered(self) -> Duration {
        self.lifetime() + DAY
    }
}

impl Event {
    fn new(kind: EventKind, name: &FullName, digest: Digest, subject: String, predicate: String) -> Self {
        Self {
            kind,
            name: name.clone(),
            subject,
            tag: None,
            digest,
            new_digest: None,
            predicate,
            at: None,
            accounts: BTreeSet::new(),
            may_have_unknown_clients: false,
        }
    }

    /// The event of a digest that `recall` blocks. `rules` are those of `name`.
    pub(super) fn of_recall(name: &FullName, digest: Digest, recall: &DigestDecision, rules: &ImageRules) -> Self {
        let reason = recall.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        let by = by_company(rules.is_inherited(recall.group));
        let predicate = format!("({}) was recalled{by}{reason}", short_id(&digest.to_string()));
        let event = Self::new(EventKind::Recalled, name, digest, format!("{digest} {}", recall.at.0), predicate);
        Self { at: Some(recall.at), ..event }
    }

    /// Identifies the event in all reviews.
    pub(super) fn identity(&self) -> String {
        format!("{} {} {}", self.kind.name(), self.name, self.subject)
    }
}

/// A rule's reason and suggestion, to be appended to a sentence.
fn advice(rule: &Rule) -> String {
    let reason = rule.reason.as_ref().map(|reason| format!(": {reason}"));
    let instead = rule.instead.as_ref().filter(|_| rule.effect != Effect::Replace);
    reason.into_iter().chain(instead.map(|instead| format!("; use {instead} instead"))).collect()
}

/// Follows a verb, and tells a team that its own maintainers cannot lift what has happened.
fn by_company(is_inherited: bool) -> String {
    if is_inherited { format!(" by group `{DEFAULT_GROUP}`") } else { String::new() }
}

/// Completes "has failed". It names the findings, but not the program's output, which a publisher could influence.
fn failed_check(run: &CheckRun) -> String {
    let platform = run.failed_platform().map(|platform| format!(" on {platform}")).unwrap_or_default();
    match &run.blocking {
        Some(findings) => format!("the check `{}` because of {findings}{platform}", run.check),
        None => format!("the check `{}`", run.check),
    }
}

impl ImageUse<'_> {
    pub(super) fn events(&self) -> Vec<Event> {
        let mut events = [self.rule_events(), self.digest_events(), self.tag_events(), self.takeover_events()].concat();
        events.extend(self.hold_event());
        events.retain(|event| event.at.is_none_or(|at| self.rules.now().since(at) <= event.kind.lifetime()));
        events
    }

    fn event(&self, kind: EventKind, subject: String, predicate: String) -> Event {
        Event { tag: self.tag.map(Tag::to_string), ..Event::new(kind, self.name, self.digest, subject, predicate) }
    }

    fn recall(&self, digest: Digest) -> Option<&DigestDecision> {
        self.rules.recall_within(digest, self.evidence).ok()?
    }

    /// Those of a digest's `runs` whose failure keeps it from being served, now or from a rule's date.
    fn blocking_runs<'a>(&self, digest: Digest, runs: &'a [CheckRun]) -> Vec<&'a CheckRun> {
        let mut failed: Vec<_> = runs.iter().filter(|run| run.has_failed_persistently()).collect();
        if !failed.is_empty() {
            let missing = self.rules.wanted_checks(self.tag, &self.evidence.facts_of(digest));
            failed.retain(|run| missing.contains(&&run.check));
        }
        failed
    }

    /// The `warn` rule of the image, and the rules that will affect it soon.
    fn rule_events(&self) -> Vec<Event> {
        let subject = |rule: &Rule| format!("{rule} {}", self.tag.map_or("", Tag::as_str));
        let mut events = Vec::new();
        if let Some(entry @ GroupRule { rule, .. }) = self.rules.warn_rule(self.tag) {
            let predicate = format!("is discouraged by the {entry}{}", advice(rule));
            events.push(self.event(EventKind::Warning, subject(rule), predicate));
        }

        for entry @ GroupRule { rule, .. } in self.rules.coming(self.tag) {
            let from = rule.from.unwrap_or_default();
            let left = from.since(self.rules.now());
            if left <= ANNOUNCED
                && let Some(effect) = self.coming_effect(entry, left)
            {
                let predicate = format!("{effect} from {} by the {entry}{}", time_text(from), advice(rule));
                events.push(self.event(EventKind::Rule, subject(rule), predicate));
            }
        }
        events
    }

    /// What a rule that begins after the time `left` will do to the image, if that deserves a notice.
    fn coming_effect(&self, entry: &GroupRule, left: Duration) -> Option<&'static str> {
        let Some(check) = &entry.check else {
            return match entry.rule.effect {
                Effect::Deny => Some("will be refused"),
                Effect::Replace => Some("will be replaced"),
                _ => None,
            };
        };

        let (newest, runs) = match self.entry {
            Some(entry) => (entry.digest, self.newest_runs),
            None => (self.digest, self.runs),
        };
        if self.is_covered || self.evidence.facts_of(newest).has_passed(check, self.tag) {
            return None;
        }

        // Until the last day, the workers may just not have come to it.
        let has_failed = self.blocking_runs(newest, runs).iter().any(|run| run.check == *check);
        (has_failed || left <= DAY).then_some("has not passed a required check, and may be refused")
    }

    /// A digest that has passed gets no event for a later failure without findings. Such a failure says more about the
    /// worker, or about a service like Sigstore, than about the image.
    fn digest_events(&self) -> Vec<Event> {
        let digest = self.digest;
        let short = || short_id(&digest.to_string());
        if let Some(recall) = self.recall(digest) {
            let event = Event::of_recall(self.name, digest, recall, self.rules);
            return vec![Event { tag: self.tag.map(Tag::to_string), ..event }];
        }

        let mut events = Vec::new();
        for run in self.runs {
            let Some(scan) = &run.scan else { continue };
            let Some(AddedFindings { summary, at }) = &scan.added else { continue };
            if self.summing_up(run).filter_map(|index| index.scan.as_ref()).any(|summed| summed.added == scan.added) {
                continue;
            }

            let predicate = format!("({}) has new findings in the check `{}`: {summary}", short(), run.check);
            let event = self.event(EventKind::Finding, format!("{digest} {} {}", run.check, at.0), predicate);
            events.push(Event { at: Some(*at), ..event });
        }

        for run in self.blocking_runs(digest, self.runs) {
            if self.summing_up(run).any(|index| index.has_failed_persistently()) {
                continue;
            }

            let predicate = format!("({}) has failed {}", short(), failed_check(run));
            events.push(self.event(EventKind::Failed, format!("{digest} {}", run.check), predicate));
        }
        events
    }

    /// The runs of indexes that include the result of a platform's `run`. Their events name the tag, and replace its own.
    fn summing_up(&self, run: &CheckRun) -> impl Iterator<Item = &CheckRun> {
        self.index_runs.iter().copied().filter(|index| index.check == run.check)
    }

    /// The hold of the repository. It is the same event for all of its images.
    fn hold_event(&self) -> Option<Event> {
        let hold = self.rules.open_hold()?;
        let recalled = *hold.recalls.first()?;
        let predicate = format!(
            "is held after the recall of {}, so its tags get no new images until {}",
            short_id(&recalled.to_string()),
            hold.way_out(self.rules.binds_others(hold))
        );
        let event = self.event(EventKind::Held, format!("since {}", hold.since.0), predicate);
        Some(Event { tag: None, digest: recalled, ..event })
    }

    fn takeover_events(&self) -> Vec<Event> {
        let event = |HeldTakeover { name, status, .. }: &HeldTakeover<'_>| {
            let until = status.until.map(|until| format!(" until {}", time_text(until))).unwrap_or_default();
            let short = short_id(&status.newest.to_string());
            let by = by_company(status.is_inherited);
            let predicate = format!(
                "is being taken over by an image from another upstream ({name}, {short}), which is held{until}{by}"
            );
            let subject = format!("{} {}", self.tag.map_or("", Tag::as_str), status.newest);
            Event {
                digest: status.served.unwrap_or(self.digest),
                new_digest: Some(status.newest),
                ..self.event(EventKind::Held, subject, predicate)
            }
        };
        self.takeovers.iter().map(event).collect()
    }

    fn tag_events(&self) -> Vec<Event> {
        let (Some(tag), Some(entry)) = (self.tag, self.entry) else { return Vec::new() };

        let mut events = Vec::new();
        if !entry.exists() && self.rules.pin(tag).is_none() {
            let predicate =
                "has been removed from its upstream; use `roadstead image pin` to keep the cached image".to_owned();
            events.push(self.event(EventKind::Vanished, format!("{tag} {}", entry.digest), predicate));
        }

        let [new, previous, ..] = &entry.history[..] else { return events };
        if self.recall(new.digest).is_some() {
            return events;
        }

        let served = self.rules.decide(&Reference::Tag(tag.clone()), self.evidence).digest();
        let digest = served.filter(|served| *served != new.digest).unwrap_or(previous.digest);
        let about_new = |kind, subject, predicate| Event {
            digest,
            new_digest: Some(new.digest),
            ..self.event(kind, subject, predicate)
        };
        let short = short_id(&new.digest.to_string());

        if self.rules.open_hold().is_none()
            && let Some(until) = self.rules.in_cooldown_until(tag, new)
        {
            let longest = self.rules.cooldown(tag).filter(|rule| !self.rules.is_released_from(rule, new.digest));
            let by = by_company(longest.is_some_and(|rule| rule.is_inherited));
            let predicate = format!("has a new image ({short}), which is held until {}{by}", time_text(until));
            events.push(about_new(EventKind::Held, format!("{tag} {}", new.digest), predicate));
        }

        for run in self.blocking_runs(new.digest, self.newest_runs) {
            if run.blocking.is_some() && self.is_baseline_pending {
                continue;
            }
            let predicate = format!("has a new image ({short}), which has failed {}", failed_check(run));
            events.push(about_new(EventKind::Failed, format!("{} {}", new.digest, run.check), predicate));
        }

        let subject = format!("{tag} {} {}", new.digest, entry.updated_at.0);
        let moved = about_new(EventKind::Moved, subject, format!("now points to {short} at its upstream"));
        events.push(Event { digest: previous.digest, at: Some(entry.updated_at), ..moved });
        events
    }
}
