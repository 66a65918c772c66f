//! Why a rule refuses a pull, or excludes an upstream from it.

use std::fmt;

use roadstead_api::REFUSED_BY_REGISTRY;
use roadstead_base::metadata::snapshot::UpstreamView;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::rule::{Effect, Held, RegistryRule, Rule, time_text};
use roadstead_proto::time::Timestamp;

/// Most characters of a rule in the statistics.
const COUNTED_RULE_MAX: usize = 400;

/// Its text is shown to the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denial {
    /// The name of the upstream that has the rule. `None` for a rule of the registry.
    upstream: Option<String>,
    /// The upstream that the image would have come from.
    source: Option<UpstreamId>,
    /// The deciding rule and its position, from 1. `None` if there are allow rules and none of them matches the image.
    pub(super) rule: Option<(usize, Rule)>,
    /// When a cooldown ends for the image.
    pub held_until: Option<Timestamp>,
    /// Set if the denial is about the image that replaces the requested one.
    pub(super) replacement: Option<String>,
}

/// The rule that refused a pull, as the statistics count it.
#[derive(Debug, Clone)]
pub struct RuleRefusal {
    pub upstream: Option<UpstreamId>,
    /// Its text, such as `deny library/python`.
    pub rule: String,
}

impl Denial {
    /// `rule` is an index into the rules of the upstream.
    pub(super) fn of_upstream(view: &UpstreamView, rule: Option<usize>) -> Self {
        let settings = &view.upstream.settings;
        let rule = rule.and_then(|at| Some((at + 1, settings.rules.as_slice().get(at)?.clone())));
        let upstream = Some(settings.name.clone());
        Self { upstream, source: Some(view.upstream.id), rule, held_until: None, replacement: None }
    }

    pub(super) fn of_registry(rule: &RegistryRule, source: Option<UpstreamId>) -> Self {
        let rule = Some((rule.number, rule.rule.clone()));
        Self { upstream: None, source, rule, held_until: None, replacement: None }
    }

    /// A cooldown holds an image of this upstream.
    pub fn of_cooldown(held: Held<'_>, source: UpstreamId) -> Self {
        Self { held_until: Some(held.until), ..Self::of_registry(held.rule, Some(source)) }
    }

    /// The digest of a pin is neither cached nor at an upstream.
    pub fn of_pin(rule: &RegistryRule) -> Self {
        Self::of_registry(rule, None)
    }

    pub fn is_of_registry(&self) -> bool {
        self.upstream.is_none()
    }

    pub(super) fn source(&self) -> Option<UpstreamId> {
        self.source
    }
}

impl From<&Denial> for RuleRefusal {
    fn from(denial: &Denial) -> Self {
        let rule = match (&denial.rule, &denial.upstream) {
            (None, _) => "no allow rule matches".to_owned(),
            (Some((_, rule)), Some(_)) => rule.to_string(),
            (Some((_, rule)), None) => format!("{REFUSED_BY_REGISTRY}{rule}"),
        };
        Self { upstream: denial.source, rule: rule.chars().take(COUNTED_RULE_MAX).collect() }
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.replacement.iter().try_for_each(|image| write!(f, "it is replaced by {image}, and "))?;
        let owner =
            self.upstream.as_ref().map_or_else(|| "the registry".to_owned(), |name| format!("upstream `{name}`"));
        let Some((position, rule)) = &self.rule else { return write!(f, "no rule of {owner} allows it") };
        let named = format!("rule {position} of {owner} ({rule})");
        match self.held_until {
            Some(until) => write!(f, "it is new, and held until {} by {named}", time_text(until))?,
            None if rule.effect == Effect::Replace => {
                return write!(f, "{named} replaces it with an image that no upstream of the registry serves");
            }
            None if rule.effect == Effect::Pin => {
                return write!(f, "{named} pins it to a digest that is neither cached nor at an upstream");
            }
            None => write!(f, "{named} forbids it")?,
        }
        rule.reason.iter().try_for_each(|reason| write!(f, ": {reason}"))?;
        rule.instead.iter().try_for_each(|instead| write!(f, "; use {instead} instead"))?;
        self.held_until.iter().try_for_each(|_| f.write_str("; a maintainer can end that with `roadstead tag release`"))
    }
}
