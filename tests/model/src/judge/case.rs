//! One answer with its evidence: what each upstream had said, and which faults still counted.

use crate::history::{Answer, Fault, History, Meaning, Question, Statement, Step, Target};
use crate::names::{HOSTS, OFFICIAL};
use crate::origin::FAILURE_REUSED;
use crate::plan::Change;
use crate::settings::{Seconds, Settings, Upstream};

pub(super) const NEVER: Seconds = Seconds::NEG_INFINITY;
pub(super) const NOT_HERE_CACHED: Seconds = 10.0;
/// The longest pause before a blob that keeps arriving damaged is downloaded again.
const DAMAGE_PAUSE: Seconds = 30.0;
pub(super) const MINUTE: Seconds = 60.0;
/// The longest upstream lookup.
pub(super) const LOOKUP: Seconds = 20.0;
/// The time in which all gateways learn what one has learnt.
pub(super) const SPREAD: Seconds = 2.0;

/// An answer under one state of the settings.
pub(super) struct Case<'a> {
    pub history: &'a History,
    pub answer: &'a Answer,
    pub question: &'a Question,
    pub tolerance: Seconds,
    pub settings: &'a Settings,
    /// The upstreams that may be asked, in order.
    pub candidates: Vec<&'a Upstream>,
    /// The changes that led to the settings.
    steps: &'a [Step],
    /// The statements about the requested name or digest, until the end of the answer.
    statements: Vec<&'a Statement>,
    faults: Vec<(&'a Statement, Fault)>,
}

/// The indexes of the steps whose settings a gateway may have used between two times.
pub(super) fn steps_between(steps: &[Step], from: Seconds, to: Seconds) -> std::ops::Range<usize> {
    steps.partition_point(|step| step.ended < from).saturating_sub(1)..steps.partition_point(|step| step.began <= to)
}

pub(super) fn is_here(meaning: &Meaning) -> bool {
    matches!(meaning, Meaning::Here(_))
}

pub(super) fn is_not_here(meaning: &Meaning) -> bool {
    matches!(meaning, Meaning::NotHere | Meaning::Forbidden)
}

pub(super) fn is_denial(meaning: &Meaning) -> bool {
    matches!(meaning, Meaning::Forbidden | Meaning::Refused)
}

pub(super) fn empties_cache(change: Change) -> bool {
    matches!(change, Change::Purge | Change::NewAddress | Change::NewUser)
}

pub(super) fn stores_credentials(change: Change) -> bool {
    matches!(change, Change::StorePassword | Change::MistypePassword | Change::NewUser | Change::NewAddress)
}

pub(super) fn reroutes(change: Change) -> bool {
    matches!(change, Change::Move(_) | Change::Deny(_) | Change::Own(_))
}

pub(super) fn is_public(upstream: &Upstream) -> bool {
    HOSTS[upstream.number] == "docker.io"
}

impl<'a> Case<'a> {
    /// An answer during a change has a case for the settings before it and one for those after it.
    pub fn all(history: &'a History, answer: &'a Answer, tolerance: Seconds) -> Vec<Self> {
        let question = &answer.question;
        let mut statements = Vec::new();
        let mut faults = Vec::new();
        for said in &history.statements[..history.statements.partition_point(|said| said.at <= answer.ended)] {
            match said.meaning {
                Meaning::Nothing => {}
                Meaning::Fault(fault) => faults.push((said, fault)),
                // The response for a tag also delivers a digest.
                Meaning::Here(ref sent)
                    if matches!(said.target, Some(Target::Tag(_))) && question.target == Target::Manifest(sent[0]) =>
                {
                    statements.push(said)
                }
                _ if said.target.is_some_and(|target| target != question.target) => {}
                _ => statements.extend((said.repository == Some(question.repository)).then_some(said)),
            }
        }
        let case = |last: usize| {
            let steps = &history.steps[..=last];
            let settings = &history.steps[last].settings;
            let candidates = settings.candidates(question.virtual_registry, question.repository);
            let statements = statements.clone();
            let faults = faults.clone();
            Self { history, answer, question, tolerance, settings, candidates, steps, statements, faults }
        };
        steps_between(&history.steps, answer.began - tolerance, answer.ended).map(case).collect()
    }

    pub fn is_for_tag(&self) -> bool {
        matches!(self.question.target, Target::Tag(_))
    }

    pub fn is_for_digest(&self) -> bool {
        matches!(self.question.target, Target::Manifest(_) | Target::Blob(_))
    }

    /// Whether a client with a token got an error response.
    pub fn is_error(&self) -> bool {
        self.answer.status >= 400 && self.question.has_token
    }

    /// Whether the request began at most `duration` after `time`.
    pub fn is_within(&self, duration: Seconds, time: Seconds) -> bool {
        time > NEVER && self.answer.began <= time + duration + self.tolerance
    }

    /// What the registry of an upstream has said about the requested name, latest first.
    pub fn statements(&self, upstream: &Upstream) -> impl Iterator<Item = &'a Statement> {
        self.statements.iter().rev().copied().filter(|said| said.registry == upstream.registry)
    }

    pub fn last_said(&self, upstream: &Upstream, matches: impl Fn(&Meaning) -> bool) -> Seconds {
        self.statements(upstream).find(|said| matches(&said.meaning)).map_or(NEVER, |said| said.at)
    }

    /// Whether a gateway may assume that an upstream does not have the name.
    pub fn lacks(&self, upstream: &Upstream) -> bool {
        self.is_within(NOT_HERE_CACHED, self.last_said(upstream, is_not_here))
    }

    /// Whether an upstream has served the repository, so that it may be its source or a former one.
    pub fn may_be_source(&self, upstream: &Upstream) -> bool {
        let mut before = self.history.statements.iter().take_while(|said| said.at <= self.answer.ended);
        before.any(|said| {
            (said.upstream, said.repository) == (upstream.number, Some(self.question.repository))
                && is_here(&said.meaning)
        })
    }

    /// Whether a filter or `owns` keeps an upstream that may be the source from being asked.
    pub fn is_source_excluded(&self) -> bool {
        let linked = self.settings.orders[self.question.virtual_registry].iter();
        let mut excluded = linked.filter(|number| self.candidates.iter().all(|asked| asked.number != **number));
        excluded.any(|number| self.may_be_source(&self.settings.upstreams[*number]))
    }

    /// Whether an upstream may be left out: because another one is the source, or because it is public and a digest could
    /// belong to a private image.
    pub fn is_spared(&self, upstream: &Upstream) -> bool {
        let mut others = self.settings.upstreams.iter().filter(|other| other.number != upstream.number);
        let could_be_private = |other: &&Upstream| !is_public(other) && !other.skips_faults && self.fails(other);
        others.any(|other| self.may_be_source(other))
            || (self.is_for_digest() && is_public(upstream) && self.candidates.iter().any(could_be_private))
    }

    /// Whether the upstreams have always been searched in this order, and none is skipped when it fails. Every image that
    /// a tag has served then came from the source of that time, or from a former one.
    pub fn has_plain_order(&self) -> bool {
        let mut steps = self.history.steps.iter().take_while(|step| step.began <= self.answer.ended);
        !steps.any(|step| reroutes(step.change)) && self.candidates.iter().all(|upstream| !upstream.skips_faults)
    }

    /// Whether Docker Hub is asked for what the source lacks.
    pub fn is_official(&self) -> bool {
        self.question.repository == OFFICIAL
    }

    /// The number of the upstream from which an answer's image came, whatever the tag.
    pub fn supplier(&self, answer: &Answer) -> Option<usize> {
        let content = answer.content.as_ref().filter(|_| matches!(answer.question.target, Target::Tag(_)))?;
        let mut statements = self.history.statements.iter();
        statements
            .find(|said| matches!(&said.meaning, Meaning::Here(sent) if sent == content))
            .map(|said| said.upstream)
    }

    /// The last statement before an answer for this name that has its content. No two registries have the same image or
    /// tag list, so it shows where these came from.
    pub fn confirmation(&self, answer: &Answer) -> Option<&'a Statement> {
        let content = answer.content.as_ref()?;
        let mut before = self.statements.iter().rev().copied().filter(|said| said.at <= answer.ended);
        before.find(|said| matches!(&said.meaning, Meaning::Here(said) if said == content))
    }

    /// The candidate that the content came from, and the time of its last confirmation.
    pub fn origin(&self) -> Option<(&'a Upstream, Seconds)> {
        let said = self.confirmation(self.answer)?;
        Some((self.candidates.iter().find(|upstream| upstream.registry == said.registry)?, said.at))
    }

    pub fn above(&self, upstream: &Upstream) -> impl Iterator<Item = &'a Upstream> {
        self.candidates.iter().copied().take_while(|higher| higher.number != upstream.number)
    }

    /// The answers for this repository that all gateways know of by now, latest first.
    pub fn earlier(&self) -> impl Iterator<Item = &'a Answer> {
        let answers = &self.history.answers;
        let known = answers.partition_point(|earlier| earlier.ended < self.answer.began - SPREAD);
        answers[..known].iter().rev().filter(|earlier| earlier.question.repository == self.question.repository)
    }

    /// Those of them that delivered this name from an upstream, each with its confirmation.
    pub fn deliveries(&self, upstream: &Upstream) -> impl Iterator<Item = (&'a Answer, &'a Statement)> {
        let has_any = self.statements.iter().any(|said| said.upstream == upstream.number && is_here(&said.meaning));
        let same = self
            .earlier()
            .take_while(move |_| has_any)
            .filter(|earlier| earlier.question.target == self.question.target);
        same.filter_map(|earlier| Some((earlier, self.confirmation(earlier)?)))
            .filter(|(_, said)| said.upstream == upstream.number)
    }

    /// The answers before a time with which this virtual registry delivered this name, latest first.
    pub fn served_before(&self, time: Seconds) -> impl Iterator<Item = &'a Answer> {
        let answers = &self.history.answers;
        let name = |of: &Question| (of.virtual_registry, of.repository, of.target);
        let before = answers[..answers.partition_point(|earlier| earlier.ended < time)].iter().rev();
        before.filter(move |earlier| name(&earlier.question) == name(self.question) && earlier.content.is_some())
    }

    /// When the last matching step began, and when it had reached all gateways.
    pub fn last_step(&self, matches: impl Fn(&Step) -> bool) -> std::ops::Range<Seconds> {
        let step = self.steps.iter().rfind(|step| matches(step));
        step.map_or(NEVER..NEVER, |step| step.began..step.ended + self.tolerance)
    }

    pub fn last_change(&self, upstream: &Upstream, matches: impl Fn(Change) -> bool) -> std::ops::Range<Seconds> {
        self.last_step(|step| step.upstream == upstream.number && matches(step.change))
    }

    /// Since when the operator has changed nothing and restarted nothing.
    pub fn unchanged_since(&self) -> Seconds {
        self.last_step(|step| !matches!(step.change, Change::Registry(_))).end
    }

    /// Whether a change deletes the cache entry of the requested tag, or one that the requested content may belong to.
    pub fn deletes_entry(&self, change: Change) -> bool {
        matches!(change, Change::DeleteEntry((repository, tag))
            if repository == self.question.repository && (!self.is_for_tag() || self.question.target == Target::Tag(tag)))
    }

    /// Whether an upstream has sent something wrong for this name in the last minute.
    pub fn was_damaged(&self) -> bool {
        let is_damage =
            |(said, fault): &&(&Statement, Fault)| *fault == Fault::Damage && said.target == Some(self.question.target);
        self.faults.iter().filter(is_damage).any(|(said, _)| self.is_within(MINUTE, said.at))
    }

    pub fn budget(&self, upstream: &Upstream) -> u32 {
        self.history.products[upstream.number].budget.unwrap_or(100)
    }

    pub fn faults(&self, upstream: &Upstream) -> impl Iterator<Item = (Seconds, Fault)> {
        self.faults.iter().filter(|(said, _)| said.registry == upstream.registry).map(|(said, fault)| (said.at, *fault))
    }

    /// Until when the faults of an upstream before a time may affect any request.
    pub fn failing_until(&self, upstream: &Upstream, before: Seconds) -> Seconds {
        let before = self.ends_of_faults(upstream).take_while(|(said, _)| said.at <= before);
        before.map(|(_, end)| end).fold(NEVER, Seconds::max)
    }

    /// The faults of an upstream, each with the time until which a gateway may answer with it.
    fn ends_of_faults(&self, upstream: &Upstream) -> impl Iterator<Item = (&'a Statement, Seconds)> {
        let signed_in =
            self.last_change(upstream, |change| stores_credentials(change) || change == Change::TestConnection);
        let mut first_refusal = None;
        self.faults.iter().filter(|(said, _)| said.registry == upstream.registry).map(move |&(said, fault)| {
            let at = said.at;
            let end = match fault {
                Fault::Outage | Fault::Other => at + FAILURE_REUSED,
                Fault::Timeout => said.ended(),
                Fault::Damage => at + DAMAGE_PAUSE,
                Fault::RateLimited(wait) => at + wait,
                Fault::CredentialsRefused => {
                    // The pause doubles each time, so it is as long as all earlier ones together, plus the first.
                    let end = at + MINUTE + (at - *first_refusal.get_or_insert(at));
                    if at < signed_in.start { end.min(signed_in.end + SPREAD).max(at + FAILURE_REUSED) } else { end }
                }
            };
            (said, end)
        })
    }

    /// Whether a fault may affect this request. Those of other requests do so only if they ask for a pause.
    fn is_affected_by(&self, said: &Statement) -> bool {
        let Question { repository, target, .. } = *self.question;
        let is_pause = matches!(said.fault(), Some(Fault::RateLimited(_) | Fault::CredentialsRefused));
        // Repositories share the download of a blob, and a tag that has moved needs the parts of its new image.
        let is_shared = self.is_for_digest() && said.target == Some(target);
        let may_be_part = self.is_for_tag() && said.is_for_part() && said.repository == Some(repository);
        said.concerns(repository, target) || is_pause || is_shared || may_be_part
    }

    pub fn failed_within(&self, duration: Seconds, upstream: &Upstream) -> bool {
        self.ends_of_faults(upstream).any(|(said, end)| self.is_affected_by(said) && self.is_within(duration, end))
    }

    pub fn fails(&self, upstream: &Upstream) -> bool {
        self.failed_within(0.0, upstream)
    }

    /// Whether a lookup may fail before it has the answer of this upstream. An earlier upstream that has never served the
    /// repository does not keep its source from being asked.
    pub fn lookup_fails(&self, upstream: &Upstream) -> bool {
        let is_source = self.has_plain_order() && self.served_before(self.answer.began - SPREAD).next().is_some();
        let ends_search = |higher: &Upstream| self.fails(higher) && (!is_source || self.may_be_source(higher));
        self.fails(upstream) || self.above(upstream).any(ends_search)
    }
}
