//! The fields of a rule, and their validation.

use std::fmt;
use std::time::Duration;

use super::patterns::{ImagePattern, Replacement, TagPattern};
use crate::configuration::check_name::CheckName;
use crate::configuration::team::TeamPattern;
use crate::image::digest::Digest;
use crate::image::name::split_tag;
use crate::image::pattern::PatternInput;
use crate::limits;
use crate::text::{DisplayName, Note};
use crate::time::Timestamp;
use crate::value_text::{self, DurationError};

/// Most team patterns in one rule.
const TEAMS_MAX: usize = 50;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Effect {
    /// Allows the pull. In the rules of a group, this only makes an exception to rules that deny, replace or warn.
    Allow,
    Deny,
    /// Serves the image with a warning.
    Warn,
    /// Serves the image in the rule's `instead` field when a tag is requested.
    Replace,
    /// Fixes a tag to the rule's `digest`.
    Pin,
    /// Holds new digests of a tag back: serves the newest digest that has been known for at least the rule's `delay`.
    Cooldown,
    /// Serves only digests that have passed the rule's `check`.
    Require,
}

/// A rule of a group or an upstream.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Rule {
    pub effect: Effect,
    /// The images that the rule applies to.
    pub image: ImagePattern,
    /// The tags that the rule applies to; `None` means all tags, and digests.
    pub tag: Option<TagPattern>,
    /// The image to use instead. It is only advice, except with [`Effect::Replace`].
    pub instead: Option<Note>,
    /// Why the rule exists.
    pub reason: Option<Note>,
    /// The clients that the rule applies to; empty means all.
    pub teams: Vec<TeamPattern>,
    /// The name of the only virtual registry in which the rule holds; `None` means all registries of the group.
    pub registry: Option<String>,
    /// Before this time, the rule only warns.
    pub from: Option<Timestamp>,
    /// From this time, the rule has no effect.
    pub until: Option<Timestamp>,
    /// The digest that a `pin` rule names. `None` for other effects.
    pub digest: Option<Digest>,
    /// How long a `cooldown` rule holds a new digest back; at most [`limits::COOLDOWN_MAX`]. `None` for other effects.
    pub delay: Option<Duration>,
    /// Decides what a `cooldown` rule does if a digest is too new and there is no older one to serve instead. If
    /// `true`, the pull is refused. Otherwise the new digest is served. This affects the first digest of a tag, and
    /// pulls by digest.
    pub strict: bool,
    /// The check that a `require` rule names. `None` for other effects.
    pub check: Option<CheckName>,
}

/// The fields of a [`Rule`] as unparsed text. An empty text means that the field is not set, because an HTML form has
/// no other way to say so.
#[derive(Debug, Clone, Default)]
pub struct RuleFields<'a> {
    pub image: &'a str,
    pub tag: &'a str,
    pub instead: &'a str,
    pub reason: &'a str,
    pub teams: Vec<&'a str>,
    pub registry: &'a str,
    /// A date or a time, as [`value_text::time`] reads it. `until` has the same format.
    pub from: &'a str,
    pub until: &'a str,
    pub digest: &'a str,
    /// A duration such as `3d`.
    pub delay: &'a str,
    pub strict: bool,
    pub check: &'a str,
}

/// Why a list of rules is invalid for an upstream or a group.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RulesError {
    #[error("must have at most {0} entries")]
    TooMany(usize),
    /// The number of the invalid rule, counted from 1, and the reason.
    #[error("rule {0}: {1}")]
    Rule(usize, RuleError),
}

/// Why a rule is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct RuleError {
    /// The invalid field. `None` if the error is about the rule as a whole.
    pub field: Option<&'static str>,
    /// Worded to follow the name of the field, such as `can't be blank`.
    pub reason: String,
}

impl RuleError {
    pub fn new(field: &'static str, reason: impl fmt::Display) -> Self {
        Self { field: Some(field), reason: reason.to_string() }
    }
}

impl fmt::Display for RuleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.field {
            Some(field) => write!(f, "{field} {}", self.reason),
            None => f.write_str(&self.reason),
        }
    }
}

impl Effect {
    pub const ALL: [Self; 7] =
        [Self::Allow, Self::Deny, Self::Warn, Self::Replace, Self::Pin, Self::Cooldown, Self::Require];

    pub fn name(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Deny => "deny",
            Self::Warn => "warn",
            Self::Replace => "replace",
            Self::Pin => "pin",
            Self::Cooldown => "cooldown",
            Self::Require => "require",
        }
    }

    /// Whether a rule with this effect can override a rule with the effect `other`, or be overridden by it. `allow`,
    /// `deny` and `replace` rules can override each other. Any other rule can only override rules with the same effect.
    pub(crate) fn competes_with(self, other: Self) -> bool {
        let is_about_name = |effect| matches!(effect, Self::Allow | Self::Deny | Self::Replace);
        self == other || (is_about_name(self) && is_about_name(other))
    }
}

/// Rules are written with whole seconds.
fn parse_time(text: &str) -> Result<Timestamp, &'static str> {
    const INVALID: &str =
        "must be a date or a time, such as 2027-01-15, 2027-01-15 08:00 (UTC) or 2027-01-15T08:00+02:00";
    let Timestamp(millis) = value_text::time(text).ok_or(INVALID)?;
    Ok(Timestamp(millis - millis % 1000))
}

fn parse_registry(text: &str) -> Result<String, &'static str> {
    let name = text.parse::<DisplayName>().map_err(|_| "must be the name of a virtual registry")?;
    Ok(name.as_str().to_owned())
}

fn parse_delay(text: &str) -> Result<Duration, String> {
    match value_text::duration(text) {
        Ok(delay) if delay.subsec_nanos() == 0 => Ok(delay),
        Err(error @ DurationError::CapitalM) => Err(error.to_string()),
        _ => Err("must be a duration, such as 3d or 12h".to_owned()),
    }
}

impl Rule {
    /// Creates a rule that applies to all tags and all clients, and has no start or end date.
    pub fn new(effect: Effect, image: ImagePattern) -> Self {
        Self {
            effect,
            image,
            tag: None,
            instead: None,
            reason: None,
            teams: Vec::new(),
            registry: None,
            from: None,
            until: None,
            digest: None,
            delay: None,
            strict: false,
            check: None,
        }
    }

    /// Parses and validates a rule.
    ///
    /// # Errors
    /// With the name of the field and the reason: `image can't be blank`.
    pub fn parse(effect: Effect, fields: &RuleFields<'_>) -> Result<Self, RuleError> {
        type Parse<T, E> = fn(&str) -> Result<T, E>;
        fn required<T, E: fmt::Display>(name: &'static str, text: &str, parse: Parse<T, E>) -> Result<T, RuleError> {
            parse(text).map_err(|error| RuleError::new(name, error))
        }
        fn optional<T, E: fmt::Display>(
            name: &'static str,
            text: &str,
            parse: Parse<T, E>,
        ) -> Result<Option<T>, RuleError> {
            if text.is_empty() { Ok(None) } else { required(name, text, parse).map(Some) }
        }

        if fields.teams.len() > TEAMS_MAX {
            return Err(RuleError::new("teams", format!("must have at most {TEAMS_MAX} entries")));
        }

        let parse_digest = |text: &str| text.parse().map_err(|_| "must be sha256: followed by 64 hexadecimal digits");
        let rule = Self {
            effect,
            image: required("image", fields.image, str::parse)?,
            tag: optional("tag", fields.tag, str::parse)?,
            instead: optional("instead", fields.instead, str::parse)?,
            reason: optional("reason", fields.reason, str::parse)?,
            teams: fields.teams.iter().map(|team| required("teams", team, str::parse)).collect::<Result<_, _>>()?,
            registry: optional("registry", fields.registry, parse_registry)?,
            from: optional("from", fields.from, parse_time)?,
            until: optional("until", fields.until, parse_time)?,
            digest: optional("digest", fields.digest, parse_digest)?,
            delay: optional("delay", fields.delay, parse_delay)?,
            strict: fields.strict,
            check: optional("check", fields.check, CheckName::own)?,
        };

        rule.validate()?;
        Ok(rule)
    }

    /// Validates the rule, and returns the parsed replacement of a `replace` rule.
    pub(super) fn validate(&self) -> Result<Option<Replacement>, RuleError> {
        self.validate_field_presence()?;
        self.validate_field_values()?;
        self.parse_replacement()
    }

    /// Checks that the rule has the fields that its effect requires, and no others.
    fn validate_field_presence(&self) -> Result<(), RuleError> {
        let effect = self.effect;
        let is_cooldown = effect == Effect::Cooldown;
        let is_pin = effect == Effect::Pin;

        for (field, is_set, is_required, is_allowed) in [
            ("instead", self.instead.is_some(), effect == Effect::Replace, true),
            ("tag", self.tag.is_some(), is_pin, true),
            ("teams", !self.teams.is_empty(), false, !is_pin),
            ("registry", self.registry.is_some(), false, !is_pin),
            ("from", self.from.is_some(), false, !is_pin),
            ("digest", self.digest.is_some(), is_pin, is_pin),
            ("delay", self.delay.is_some(), is_cooldown, is_cooldown),
            ("strict", self.strict, false, is_cooldown),
            ("check", self.check.is_some(), effect == Effect::Require, effect == Effect::Require),
        ] {
            if is_required && !is_set {
                return Err(RuleError::new(field, format!("is required for the effect {}", effect.name())));
            }
            if is_set && !is_allowed {
                return Err(RuleError::new(field, format!("cannot be used with the effect {}", effect.name())));
            }
        }

        Ok(())
    }

    fn validate_field_values(&self) -> Result<(), RuleError> {
        let has_wildcard = || self.image.as_str().contains('*') || self.tag.iter().any(|tag| !tag.0.is_exact());
        if self.effect == Effect::Pin && has_wildcard() {
            return Err(RuleError::new(
                "image",
                format!("must be a single image, without wildcards, for the effect {}", self.effect.name()),
            ));
        }
        if self.delay > Some(limits::COOLDOWN_MAX) {
            return Err(RuleError::new(
                "delay",
                format!("must be at most {} days", limits::COOLDOWN_MAX.as_secs() / (24 * 3600)),
            ));
        }
        if self.until.is_some() && self.until <= self.from {
            return Err(RuleError::new("until", "must be later than from"));
        }

        Ok(())
    }

    fn parse_replacement(&self) -> Result<Option<Replacement>, RuleError> {
        if self.effect != Effect::Replace {
            return Ok(None);
        }

        let replacement = self.instead.as_ref().map(|target| Replacement::parse(target.as_str(), &self.image));
        replacement.transpose().map_err(|reason| RuleError::new("instead", reason))
    }

    /// The name of the image that a `replace` rule serves, without its tag. `None` for other effects.
    pub fn replacement_name(&self) -> Option<&str> {
        if self.effect != Effect::Replace {
            return None;
        }

        let (name, _tag) = split_tag(self.instead.as_ref()?.as_str());
        Some(name)
    }

    /// Whether the time `at` lies between the rule's start and end dates.
    pub fn is_in_force(&self, at: Timestamp) -> bool {
        self.from.is_none_or(|from| from <= at) && !self.has_ended(at)
    }

    pub fn has_ended(&self, now: Timestamp) -> bool {
        self.until.is_some_and(|until| until <= now)
    }

    /// Whether the rule, if the company has it, binds the other groups too. `in` keeps a rule local.
    pub fn is_inheritable(&self) -> bool {
        self.registry.is_none()
    }

    /// Whether it is an `allow` or an `exempt` rule.
    pub(crate) fn is_exception(&self) -> bool {
        self.effect == Effect::Allow || self.check.as_ref().is_some_and(CheckName::is_nothing)
    }

    /// Whether the rule can only restrict a client, and never overrides a rule that restricts it more.
    pub fn only_restricts(&self) -> bool {
        matches!(self.effect, Effect::Deny | Effect::Warn | Effect::Require) && !self.is_exception()
    }

    /// Whether a list needs only one of the two rules, such as `allow nginx` and `deny nginx`. Such rules cover the
    /// same images and clients, and one would always override the other.
    ///
    /// A rule with an end date can coexist with a rule without one, because it is a temporary exception. Two `pin`
    /// rules for the same tag never coexist, whatever their dates are.
    pub fn has_subject_of(&self, other: &Self) -> bool {
        self.effect.competes_with(other.effect)
            && (&self.image, &self.tag, &self.check) == (&other.image, &other.tag, &other.check)
            && (&self.teams, &self.registry) == (&other.teams, &other.registry)
            && (self.effect == Effect::Pin || (self.from, self.until.is_some()) == (other.from, other.until.is_some()))
    }

    /// The full name that a `replace` rule serves instead of `name`, which must match the rule.
    pub fn replacement_of(&self, name: &str) -> Option<String> {
        Some(self.validate().ok()??.name_for(name))
    }

    /// Whether the rule applies to a tag. `tag` is `None` for a request by digest, or for the repository as a whole.
    pub(crate) fn matches_tag(&self, tag: Option<&PatternInput<'_>>) -> bool {
        match (&self.tag, tag) {
            (_, None) if self.effect == Effect::Replace => false,
            (None, _) => true,
            (Some(pattern), Some(tag)) => pattern.0.matches_input(tag),
            (Some(_), None) => self.effect == Effect::Allow,
        }
    }
}
