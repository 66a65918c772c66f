//! Why a rule refuses a pull, or excludes an upstream from it.

use std::fmt;

use roadstead_api::REFUSED_BY_GROUP;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::rule::{CheckName, Effect, GroupRule, Rule, time_text};
use roadstead_proto::configuration::verdict::Verdict;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::policy::{Held, Refused};
use roadstead_proto::time::Timestamp;

/// The maximum length of a rule's text in the statistics of refused pulls, in characters.
const COUNTED_RULE_MAX: usize = 400;

/// The reason why a rule refuses a pull. Its `Display` text is shown to the client.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Denial {
    /// The name of the upstream that has the rule. `None` for a rule of the group.
    upstream: Option<String>,
    /// The upstream that the image would have come from.
    source: Option<UpstreamId>,
    /// The position (starting at 1) and the content of the rule that denied the image. `None` if the image was denied
    /// because it matches none of the allow rules.
    pub(super) rule: Option<(usize, Rule)>,
    /// Set if a cooldown rule withholds the image because it is too new: the time from which it may be pulled.
    pub held_until: Option<Timestamp>,
    /// The name of the replacement image, if a rule replaced the requested image and that replacement was denied.
    replacement: Option<String>,
    /// The recall or withdrawal, if that and no rule is the reason.
    verdict: Option<Box<Verdict>>,
    /// Set if the rule requires a check.
    pub unchecked: Option<Box<Unchecked>>,
    is_of_worker: bool,
}

/// A digest that has not passed a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unchecked {
    pub digest: Digest,
    pub check: CheckName,
    /// The last line of the program's output, if the check has failed.
    pub failure: Option<String>,
    /// Whether the check was asked for so recently that a pull should wait for its result.
    pub is_imminent: bool,
}

/// Identifies the rule that refused a pull, for the statistics of refused pulls.
#[derive(Debug, Clone)]
pub struct RuleRefusal {
    pub upstream: Option<UpstreamId>,
    /// The text of the rule, such as `deny library/python`.
    pub rule: String,
    /// The digest that was refused, if the denial is about one.
    pub digest: Option<Digest>,
    /// Whether the client may answer the refusal by pulling from the origin, as clients of a mirror do by default.
    pub may_fall_back: bool,
}

impl Denial {
    /// Creates the denial of an image by an upstream's rules. `rule` is the index of the deciding rule, if there is
    /// one.
    pub(super) fn of_upstream(view: &UpstreamView, rule: Option<usize>) -> Self {
        let settings = &view.upstream.settings;
        let rule = rule.and_then(|index| Some((index + 1, settings.rules.as_slice().get(index)?.clone())));
        let upstream = Some(settings.name.clone());
        Self { upstream, source: Some(view.upstream.id), rule, ..Self::default() }
    }

    pub(super) fn of_group(rule: &GroupRule, source: Option<UpstreamId>) -> Self {
        let rule = Some((rule.number, rule.rule.clone()));
        Self { source, rule, ..Self::default() }
    }

    /// Creates the denial of an image that is too new: a cooldown rule withholds images until they reach a minimum age.
    /// `source` is the upstream that has the image.
    pub fn of_cooldown(held: Held<'_>, source: UpstreamId) -> Self {
        Self { held_until: Some(held.until), ..Self::of_group(held.rule, Some(source)) }
    }

    /// Creates the denial of an image from `source` that has no acceptable digest.
    pub fn of_choice(refused: Refused<'_>, source: UpstreamId) -> Self {
        match refused {
            Refused::Held(held) => Self::of_cooldown(held, source),
            Refused::Unconfirmed(rule) => Self::of_group(rule, Some(source)),
            Refused::Unchecked(rule, digest) => {
                let unchecked = |check| Box::new(Unchecked { digest, check, failure: None, is_imminent: false });
                Self { unchecked: rule.rule.check.clone().map(unchecked), ..Self::of_group(rule, Some(source)) }
            }
            Refused::Blocked(verdict) => {
                Self { source: Some(source), verdict: Some(Box::new(verdict.clone())), ..Self::default() }
            }
        }
    }

    /// Creates the denial for a tag that `rule` pins to a fixed digest. It is used if neither the cache nor an upstream
    /// has that digest.
    pub fn of_pin(rule: &GroupRule) -> Self {
        Self::of_group(rule, None)
    }

    pub(super) fn of_worker() -> Self {
        Self { is_of_worker: true, ..Self::default() }
    }

    pub fn is_of_group(&self) -> bool {
        self.upstream.is_none()
    }

    /// Names the denied image, if it is the replacement of the requested one.
    pub(super) fn of_replacement(self, replacement: Option<String>) -> Self {
        Self { replacement, ..self }
    }
}

impl From<&Denial> for RuleRefusal {
    fn from(denial: &Denial) -> Self {
        let rule = match (&denial.rule, &denial.upstream) {
            (None, Some(_)) => "no allow rule matches".to_owned(),
            (None, None) => format!("{REFUSED_BY_GROUP}recalled or withdrawn digests"),
            (Some((_, rule)), Some(_)) => rule.to_string(),
            (Some((_, rule)), None) => format!("{REFUSED_BY_GROUP}{rule}"),
        };
        let unchecked = denial.unchecked.as_ref().map(|unchecked| unchecked.digest);
        Self {
            upstream: denial.source,
            rule: rule.chars().take(COUNTED_RULE_MAX).collect(),
            digest: denial.verdict.as_ref().map(|verdict| verdict.digest).or(unchecked),
            may_fall_back: false,
        }
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(image) = &self.replacement {
            write!(f, "it is replaced by {image}, and ")?;
        }
        if self.is_of_worker {
            return f.write_str("the token of a worker pulls only by digest, and only the images that need its check");
        }
        if let Some(verdict) = &self.verdict {
            return verdict.fmt(f);
        }

        let owner = match &self.upstream {
            Some(name) => format!("upstream `{name}`"),
            None => "the group".to_owned(),
        };
        let Some((position, rule)) = &self.rule else { return write!(f, "no rule of {owner} allows it") };
        let named = format!("rule {position} of {owner} ({rule})");
        match self.held_until {
            Some(until) => write!(f, "it is new, and held until {} by {named}", time_text(until))?,
            None if let Some(Unchecked { digest, check, failure, .. }) = self.unchecked.as_deref() => match failure {
                Some(line) => write!(f, "{digest} has failed the check `{check}` ({line}), which {named} requires")?,
                None => write!(f, "{digest} waits for a worker to run the check `{check}`, which {named} requires")?,
            },
            None if rule.effect == Effect::Replace => {
                return write!(f, "{named} replaces it with an image that no upstream of the registry serves");
            }
            None if rule.effect == Effect::Pin => {
                return write!(f, "{named} pins it to a digest that is neither cached nor at an upstream");
            }
            None if rule.effect == Effect::Cooldown => {
                return write!(f, "{named} has held it, and its upstream does not confirm that it still exists");
            }
            None => write!(f, "{named} forbids it")?,
        }

        if let Some(reason) = &rule.reason {
            write!(f, ": {reason}")?;
        }
        if let Some(instead) = &rule.instead {
            write!(f, "; use {instead} instead")?;
        }
        if self.held_until.is_some() || self.unchecked.is_some() {
            f.write_str("; a maintainer can end that with `roadstead tag release`")?;
        }
        Ok(())
    }
}
