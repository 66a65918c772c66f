//! Why a rule refuses a pull, or excludes an upstream from it.

use std::fmt;

use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::object::DEFAULT_GROUP;
use roadstead_proto::configuration::decision::DigestDecision;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::rule::{CheckName, Effect, GroupRule, Rule, time_text};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::policy::{Obstacle, TagState};
use roadstead_proto::time::Timestamp;

/// The maximum length of a rule's text in the statistics of refused pulls, in characters.
const COUNTED_RULE_MAX: usize = 400;

/// The statistics count refusals by one key, in which this prefix tells the group's rules from an upstream's. It is part
/// of the stored format.
const GROUP_KEY_PREFIX: &str = "of the group: ";

/// The refusal of a pull. Its `Display` text is shown to the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denial {
    reason: Reason,
    /// The upstream that the image would have come from.
    source: Option<UpstreamId>,
    /// The name of the replacement image, if a rule replaced the requested image and that replacement was denied.
    replacement: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Reason {
    /// A rule denies the image, replaces it with one that no upstream serves, or pins it to a missing digest.
    Rule(DenyingRule),
    /// The named upstream has `allow` rules, and none of them matches.
    NotAllowed {
        upstream: String,
    },
    /// The rule denies the image except for some tags, and the digest has not been seen under any of them.
    NoAllowedTag(DenyingRule),
    Held {
        rule: DenyingRule,
        until: Timestamp,
    },
    Unconfirmed(DenyingRule),
    Unchecked(DenyingRule, Unchecked),
    Recalled(DigestDecision),
    Unaccepted {
        way_out: String,
        /// The earliest recall behind the hold.
        recall: Option<DigestDecision>,
    },
    UnconfirmedSinceHold,
    /// The client is a worker, and has asked for something that it need not check.
    Worker,
    /// Roadstead may not read the image, and the client may not get it from the origin either.
    NotDirect {
        /// What forbids the direct pull, such as ``rule `deny **` ``.
        cause: String,
        /// The rule, if one is the cause.
        rule: Option<DenyingRule>,
        remedy: String,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct DenyingRule {
    rule: Box<Rule>,
    /// The name of the upstream that has the rule. `None` for a rule of the group.
    upstream: Option<String>,
    /// Whether it is the company's rule in another group.
    is_inherited: bool,
}

/// A digest that has not passed a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unchecked {
    pub digest: Digest,
    pub check: CheckName,
    pub progress: CheckProgress,
}

/// How far the check of a refused digest has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckProgress {
    /// It was queued moments ago, so an idle worker may be about to take it.
    Queued,
    /// A worker is running it, or is working through the queue.
    InProgress,
    /// No worker has taken it, and none seems to be active.
    Unattended,
    /// It has failed, with these findings or this last line of output.
    Failed(String),
}

/// Identifies the rule that refused a pull, for the statistics of refused pulls.
#[derive(Debug, Clone)]
pub struct RuleRefusal {
    pub upstream: Option<UpstreamId>,
    /// The text of the rule, such as `deny library/python`.
    pub rule: String,
    /// The digest that was refused, if the denial is about one.
    pub digest: Option<Digest>,
}

impl From<&GroupRule> for DenyingRule {
    fn from(rule: &GroupRule) -> Self {
        Self { rule: Box::new(rule.shown()), upstream: None, is_inherited: rule.is_inherited }
    }
}

impl Denial {
    fn new(reason: Reason, source: Option<UpstreamId>) -> Self {
        Self { reason, source, replacement: None }
    }

    /// The denial of an image by an upstream's filters. `index` is the position of the deciding rule, if there is one.
    pub(super) fn of_upstream(view: &UpstreamView, index: Option<usize>) -> Self {
        let settings = &view.upstream.settings;
        let upstream = settings.name.clone();
        let reason = match index.and_then(|index| settings.rules.as_slice().get(index)) {
            Some(rule) => Reason::Rule(DenyingRule {
                rule: Box::new(rule.clone()),
                upstream: Some(upstream),
                is_inherited: false,
            }),
            None => Reason::NotAllowed { upstream },
        };
        Self::new(reason, Some(view.upstream.id))
    }

    pub(super) fn of_group(rule: &GroupRule, source: Option<UpstreamId>) -> Self {
        Self::new(Reason::Rule(rule.into()), source)
    }

    /// The denial of an image from `source` that has no acceptable digest. `None` for [`Obstacle::Unavailable`], which
    /// is a failure and not a refusal.
    pub fn of_obstacle(obstacle: Obstacle<'_>, source: UpstreamId) -> Option<Self> {
        let reason = match obstacle {
            Obstacle::Recalled(recall) => Reason::Recalled(recall.clone()),
            Obstacle::Unaccepted { hold, recall, binds_others, .. } => {
                Reason::Unaccepted { way_out: hold.way_out(binds_others), recall: recall.cloned() }
            }
            Obstacle::UnconfirmedSinceHold => Reason::UnconfirmedSinceHold,
            Obstacle::NoAllowedTag(rule) => Reason::NoAllowedTag(rule.into()),
            Obstacle::Unchecked { rule, check, digest } => {
                let unchecked = Unchecked { digest, check: check.clone(), progress: CheckProgress::Unattended };
                Reason::Unchecked(rule.into(), unchecked)
            }
            Obstacle::Held { rule, until } => Reason::Held { rule: rule.into(), until },
            Obstacle::Unconfirmed(rule) => Reason::Unconfirmed(rule.into()),
            Obstacle::Unavailable => return None,
        };
        Some(Self::new(reason, Some(source)))
    }

    pub(super) fn of_recall(recall: &DigestDecision) -> Self {
        Self::new(Reason::Recalled(recall.clone()), None)
    }

    /// The refusal of a direct pull by something other than a rule.
    pub(super) fn of_direct_pull(cause: String, remedy: String) -> Self {
        Self::new(Reason::NotDirect { cause, rule: None, remedy }, None)
    }

    pub(super) fn of_rule_against_direct_pull(rule: &GroupRule, remedy: String) -> Self {
        let rule = DenyingRule::from(rule);
        Self::new(Reason::NotDirect { cause: rule.to_string(), rule: Some(rule), remedy }, None)
    }

    /// The denial of a tag that `rule` pins to a digest which neither the cache nor an upstream has.
    pub fn of_pin(rule: &GroupRule) -> Self {
        Self::of_group(rule, None)
    }

    /// The state of a tag or digest whose pulls get this denial.
    pub fn state(&self) -> TagState {
        match &self.reason {
            Reason::Recalled(_) => TagState::Recalled,
            Reason::Unaccepted { .. } => TagState::WaitingForAcceptance,
            Reason::Unchecked(_, Unchecked { progress: CheckProgress::Failed(_), .. }) => TagState::FailedCheck,
            Reason::Unchecked(..) => TagState::WaitingForCheck,
            Reason::Held { .. } | Reason::Unconfirmed(_) | Reason::UnconfirmedSinceHold => TagState::InCooldown,
            Reason::Rule(_)
            | Reason::NoAllowedTag(_)
            | Reason::NotAllowed { .. }
            | Reason::Worker
            | Reason::NotDirect { .. } => TagState::Denied,
        }
    }

    /// A short form of the `Display` text, for where there is little room. It has no digests, and the reason that a
    /// person has given comes early, so that it survives if the text is cut.
    pub fn summary(&self) -> String {
        let subject = if self.replacement.is_some() { "the replacement image" } else { "the image" };
        match &self.reason {
            Reason::Rule(rule) if !matches!(rule.rule.effect, Effect::Replace | Effect::Pin) => {
                let advice = rule.advice();
                if advice.is_empty() {
                    format!("{subject} is blocked by {rule}")
                } else {
                    format!("{subject} is blocked{advice}")
                }
            }
            Reason::NoAllowedTag(_) => "the digest has never been seen under an allowed tag".to_owned(),
            Reason::Held { rule, until } => {
                format!("{subject} is new, and held until {}{}", time_text(*until), rule.advice())
            }
            Reason::Unchecked(rule, Unchecked { check, progress: CheckProgress::Failed(cause), .. }) => {
                format!("{subject} has failed the check `{check}`{} ({cause})", rule.advice())
            }
            Reason::Unchecked(_, Unchecked { check, .. }) => {
                format!("{subject} is waiting for the check `{check}`; retry later")
            }
            Reason::Recalled(DigestDecision { reason: Some(reason), .. }) => {
                format!("{subject} was recalled: {reason}")
            }
            Reason::Recalled(_) => format!("{subject} was recalled"),
            Reason::NotDirect { cause, remedy, .. } => format!("a direct pull is blocked by {cause}; {remedy}"),
            Reason::Unaccepted { .. } => format!("{subject} waits until its repository is accepted after a recall"),
            Reason::Rule(_)
            | Reason::NotAllowed { .. }
            | Reason::Unconfirmed(_)
            | Reason::UnconfirmedSinceHold
            | Reason::Worker => self.to_string(),
        }
    }

    /// The recall that causes this denial, if one does.
    pub fn recall(&self) -> Option<&DigestDecision> {
        if let Reason::Recalled(recall) = &self.reason { Some(recall) } else { None }
    }

    pub(super) fn of_worker() -> Self {
        Self::new(Reason::Worker, None)
    }

    /// Names the denied image, if it is the replacement of the requested one.
    pub(super) fn of_replacement(self, replacement: Option<String>) -> Self {
        Self { replacement, ..self }
    }

    /// The upstream that the image would have come from.
    pub fn upstream(&self) -> Option<UpstreamId> {
        self.source
    }

    pub fn is_of_group(&self) -> bool {
        !matches!(self.reason, Reason::NotAllowed { .. }) && self.rule().is_none_or(|rule| rule.upstream.is_none())
    }

    /// The name of the upstream whose rules deny the pull. `None` if the denial is the group's.
    pub fn upstream_name(&self) -> Option<&str> {
        match &self.reason {
            Reason::NotAllowed { upstream } => Some(upstream.as_str()),
            _ => self.rule()?.upstream.as_deref(),
        }
    }

    /// Whether the rule names an image to use instead.
    pub(super) fn has_suggestion(&self) -> bool {
        self.rule().is_some_and(|rule| rule.rule.instead.is_some())
    }

    /// The missing check, if that is the reason.
    pub fn unchecked(&self) -> Option<&Unchecked> {
        if let Reason::Unchecked(_, unchecked) = &self.reason { Some(unchecked) } else { None }
    }

    /// Whether the image is only waiting for the result of a check, so that a later pull may succeed.
    pub fn is_pending(&self) -> bool {
        self.unchecked().is_some_and(|unchecked| !matches!(unchecked.progress, CheckProgress::Failed(_)))
    }

    pub fn unchecked_mut(&mut self) -> Option<&mut Unchecked> {
        if let Reason::Unchecked(_, unchecked) = &mut self.reason { Some(unchecked) } else { None }
    }

    fn rule(&self) -> Option<&DenyingRule> {
        match &self.reason {
            Reason::Rule(rule)
            | Reason::NoAllowedTag(rule)
            | Reason::Held { rule, .. }
            | Reason::Unconfirmed(rule)
            | Reason::Unchecked(rule, _) => Some(rule),
            Reason::NotDirect { rule, .. } => rule.as_ref(),
            Reason::NotAllowed { .. }
            | Reason::Recalled(_)
            | Reason::Unaccepted { .. }
            | Reason::UnconfirmedSinceHold
            | Reason::Worker => None,
        }
    }
}

impl RuleRefusal {
    /// Decodes the key by which refusals were counted. Returns the rule if it is the group's.
    pub fn group_rule(key: &str) -> Option<&str> {
        key.strip_prefix(GROUP_KEY_PREFIX)
    }
}

impl From<&Denial> for RuleRefusal {
    fn from(denial: &Denial) -> Self {
        let rule = match (denial.rule(), &denial.reason) {
            (Some(DenyingRule { rule, upstream: Some(_), .. }), _) => rule.to_string(),
            (Some(DenyingRule { rule, .. }), _) => format!("{GROUP_KEY_PREFIX}{rule}"),
            (None, Reason::Recalled(_) | Reason::Unaccepted { .. } | Reason::UnconfirmedSinceHold) => {
                format!("{GROUP_KEY_PREFIX}recalled digests")
            }
            (None, Reason::NotDirect { cause, .. }) => format!("{GROUP_KEY_PREFIX}direct pulls blocked by {cause}"),
            (None, Reason::Worker) => format!("{GROUP_KEY_PREFIX}images that a worker need not check"),
            (None, _) => "no allow rule matches".to_owned(),
        };
        let digest = match &denial.reason {
            Reason::Recalled(recall) => Some(recall.digest),
            Reason::Unchecked(_, unchecked) => Some(unchecked.digest),
            _ => None,
        };
        let rule = rule.chars().take(COUNTED_RULE_MAX).collect();
        Self { upstream: denial.source, rule, digest }
    }
}

impl DenyingRule {
    /// The rule's own reason and suggestion, to be appended to a sentence.
    fn advice(&self) -> String {
        let reason = self.rule.reason.as_ref().map(|reason| format!(": {reason}"));
        let instead = self.rule.instead.as_ref().map(|instead| format!("; use {instead} instead"));
        reason.into_iter().chain(instead).collect()
    }

    /// Who can release a digest from the rule, to be appended to a sentence.
    fn release_hint(&self) -> &'static str {
        if self.is_inherited {
            "; an admin can release it with `roadstead image release IMAGE --group default`"
        } else {
            "; a maintainer can release it with `roadstead image release`"
        }
    }
}

impl fmt::Display for DenyingRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { rule, upstream, is_inherited } = self;
        match upstream {
            None if *is_inherited => write!(f, "rule `{rule}` of group `{DEFAULT_GROUP}`"),
            Some(name) => write!(f, "filter `{rule}` of upstream `{name}`"),
            None => write!(f, "rule `{rule}`"),
        }
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(image) = &self.replacement {
            write!(f, "it is replaced by {image}, which cannot be served: ")?;
        }

        match &self.reason {
            Reason::Rule(rule) => match rule.rule.effect {
                Effect::Replace => {
                    let (host, _) = rule.rule.replacement_name().and_then(|name| name.split_once('/')).unwrap_or_default();
                    write!(
                        f,
                        "{rule} replaces it with an image that none of the registry's upstreams serves; add one for \
                         {host} with `roadstead upstream create`, or ask an admin to run `roadstead upstream link`"
                    )
                }
                Effect::Pin => write!(
                    f,
                    "{rule} pins it to a digest that is neither cached nor available upstream; correct the pin with \
                     `roadstead image pin`, or remove it with `roadstead image unpin`"
                ),
                _ => write!(f, "the image is blocked by {rule}{}", rule.advice()),
            },
            Reason::NoAllowedTag(rule) => write!(
                f,
                "Roadstead has never seen this digest under an allowed tag, so it is blocked by {rule}{}; if an allowed \
                 tag points to it now, run `roadstead image warm` with that tag and retry",
                rule.advice()
            ),
            Reason::NotAllowed { upstream } => write!(f, "no filter of upstream `{upstream}` allows it"),
            Reason::Held { rule, until } => {
                write!(f, "it is new, and held until {} by {rule}{}{}", time_text(*until), rule.advice(), rule.release_hint())
            }
            Reason::Unconfirmed(rule) => {
                write!(f, "it was held by {rule}, and the upstream has not yet confirmed that it still exists")
            }
            Reason::Unchecked(rule, Unchecked { digest, check, progress }) => match progress {
                CheckProgress::Failed(cause) => write!(
                    f,
                    "{digest} has failed the check `{check}` ({cause}), which {rule} requires{}{}",
                    rule.advice(),
                    rule.release_hint()
                ),
                CheckProgress::InProgress => {
                    write!(
                        f,
                        "{rule} requires the check `{check}` for {digest}, and that check is in progress; retry in a \
                         minute"
                    )
                }
                CheckProgress::Queued | CheckProgress::Unattended => write!(
                    f,
                    "{digest} waits for a worker to run the check `{check}`, which {rule} requires; retry once \
                     `roadstead check status` shows an active worker"
                ),
            },
            Reason::Recalled(recall) => recall.fmt(f),
            Reason::Unaccepted { way_out, recall } => {
                write!(f, "its repository is held after a recall, and gets no new images until {way_out}")?;
                recall.as_ref().map_or(Ok(()), |recall| write!(f, "; {recall}"))
            }
            Reason::UnconfirmedSinceHold => f.write_str(
                "it has waited during a hold of its repository, and the upstream has not confirmed it for this tag since; \
                 retry when the upstream answers",
            ),
            Reason::NotDirect { cause, remedy, .. } => {
                write!(f, "Roadstead has no access to it, and a direct pull from its origin is blocked by {cause}; {remedy}")
            }
            Reason::Worker => f.write_str(
                "a worker may pull only the digests that need its check, and images that are exempt from checks; \
                     allow this one with the rule `exempt IMAGE from checks`",
            ),
        }
    }
}
