//! Parses and prints a rule as one line of text. The line omits the rule's reason and its recommended image. These are
//! the forms, where upper-case words are placeholders and brackets mark optional parts:
//!
//! ```text
//! allow IMAGE[:TAG]      replace IMAGE[:TAG] with IMAGE[:TAG]      cooldown IMAGE[:TAG] DELAY [strict]
//! deny IMAGE[:TAG]       pin IMAGE:TAG to DIGEST
//! warn IMAGE[:TAG]       require IMAGE[:TAG] passes CHECK          exempt IMAGE[:TAG] from checks
//! ```
//!
//! Each form may be followed by `in REGISTRY`, `from TIME`, `until TIME` and `for TEAM, …`, in any order. A
//! registry's name that has spaces is put in double quotes.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use super::definition::{Effect, Rule, RuleFields};
use crate::configuration::check_name::CheckName;
use crate::configuration::team::TeamPattern;
use crate::day::Day;
use crate::image::name::split_tag;
use crate::time::{DAY, Timestamp};
use crate::time_format;

/// The text is not a [`Rule`]. The error message is meant to follow the invalid text in a sentence.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuleTextError {
    #[error(
        "is not a rule; a rule begins with allow, deny, warn, replace, pin, cooldown, require or exempt, as in \
             'deny quay.io/**'"
    )]
    Effect,
    #[error("is not a rule; write `{} {}`, and optionally `in REGISTRY`, `from DATE`, `until DATE` and `for TEAM, …`", .0.name(), form(*.0))]
    Form(Effect),
    #[error("is not a rule; write `exempt IMAGE[:TAG] from checks`")]
    Exemption,
    #[error("is not a rule: {0}")]
    Field(String),
}

fn form(effect: Effect) -> &'static str {
    match effect {
        Effect::Allow | Effect::Deny | Effect::Warn => "IMAGE[:TAG]",
        Effect::Replace => "IMAGE[:TAG] with IMAGE[:TAG]",
        Effect::Pin => "IMAGE:TAG to DIGEST",
        Effect::Cooldown => "IMAGE[:TAG] DELAY [strict]",
        Effect::Require => "IMAGE[:TAG] passes CHECK",
    }
}

/// Formats a time as `2027-01-15` if it is midnight, and otherwise as `2027-01-15T08:00:00Z`, rounded up to a second.
pub fn time_text(at: Timestamp) -> String {
    if Day::of(at).start() == at {
        return Day::of(at).to_string();
    }

    time_format::rfc3339(at.after(Duration::from_millis(999)))
}

/// Formats a duration in the largest unit that divides it exactly: `3d`, `36h`.
pub fn duration_text(duration: Duration) -> String {
    time_format::duration_in_one_unit(duration, DAY)
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_exemption = self.check.as_ref().is_some_and(CheckName::is_nothing);
        let verb = if is_exemption { "exempt" } else { self.effect.name() };
        write!(f, "{verb} {}", self.image.as_str())?;
        if let Some(tag) = &self.tag {
            write!(f, ":{}", tag.as_str())?;
        }

        match (self.effect, &self.instead, self.digest, self.delay) {
            (Effect::Replace, Some(target), ..) => write!(f, " with {target}")?,
            (Effect::Pin, _, Some(digest), _) => write!(f, " to {digest}")?,
            (.., Some(delay)) if self.strict => write!(f, " {} strict", duration_text(delay))?,
            (.., Some(delay)) => write!(f, " {}", duration_text(delay))?,
            _ => {}
        }
        if is_exemption {
            f.write_str(" from checks")?;
        } else if let Some(check) = &self.check {
            write!(f, " passes {check}")?;
        }

        match &self.registry {
            Some(name) if name.contains([' ', '"']) => write!(f, " in \"{name}\"")?,
            Some(name) => write!(f, " in {name}")?,
            None => {}
        }
        if let Some(from) = &self.from {
            write!(f, " from {}", time_text(*from))?;
        }
        if let Some(until) = &self.until {
            write!(f, " until {}", time_text(*until))?;
        }

        let teams: Vec<_> = self.teams.iter().map(TeamPattern::as_str).collect();
        if teams.is_empty() { Ok(()) } else { write!(f, " for {}", teams.join(", ")) }
    }
}

impl FromStr for Rule {
    type Err = RuleTextError;

    fn from_str(text: &str) -> Result<Self, RuleTextError> {
        let (before, registry, after) = split_quoted_registry(text).unwrap_or((text, "", ""));
        let words: Vec<&str> = before.split_whitespace().chain(after.split_whitespace()).collect();

        // An exemption is stored as a requirement of the reserved check `nothing`.
        let words = match &words[..] {
            ["exempt", image, "from", "checks", rest @ ..] => {
                ["require", *image, "passes", CheckName::NOTHING].into_iter().chain(rest.iter().copied()).collect()
            }
            ["exempt", ..] => return Err(RuleTextError::Exemption),
            _ => words,
        };

        let effect = Effect::ALL.into_iter().find(|effect| words.first() == Some(&effect.name()));
        let effect = effect.ok_or(RuleTextError::Effect)?;
        let malformed = || RuleTextError::Form(effect);
        let [_, image, rest @ ..] = &words[..] else { return Err(malformed()) };

        let (image, tag) = split_tag(image);
        if tag == Some("") {
            return Err(malformed());
        }
        let mut fields = RuleFields { image, tag: tag.unwrap_or_default(), registry, ..RuleFields::default() };

        let mut rest = read_effect_arguments(effect, rest, &mut fields).ok_or_else(malformed)?;

        let mut teams = String::new();
        let mut from = String::new();
        let mut until = String::new();
        while !rest.is_empty() {
            match rest {
                ["in", name, after @ ..] if fields.registry.is_empty() => (fields.registry, rest) = (name, after),
                ["from", date, after @ ..] if from.is_empty() => (from, rest) = with_time_of_day(date, after),
                ["until", date, after @ ..] if until.is_empty() => (until, rest) = with_time_of_day(date, after),
                ["for", after @ ..] if teams.is_empty() && !after.is_empty() => {
                    // `from` and `until` end the list of teams only if the next word starts with a digit, as a date
                    // does. Otherwise they are part of a team's name. That name can be a token's name, which may
                    // contain any words.
                    let is_clause = |pair: &[&str]| match pair[0] {
                        "from" | "until" => pair[1].starts_with(|char: char| char.is_ascii_digit()),
                        word => word == "in" && fields.registry.is_empty(),
                    };
                    let end = after[1..].windows(2).position(is_clause).map_or(after.len(), |at| at + 1);
                    (teams, rest) = (after[..end].join(" "), &after[end..]);
                }
                _ => return Err(malformed()),
            }
        }
        fields.from = &from;
        fields.until = &until;
        if !teams.is_empty() {
            fields.teams = teams.split(',').collect();
        }

        Self::parse(effect, &fields).map_err(|error| RuleTextError::Field(error.to_string()))
    }
}

/// Joins a date and the time of day that may follow it, as in `2027-01-15 08:00`. Also returns the remaining words.
fn with_time_of_day<'text, 'words>(date: &str, words: &'words [&'text str]) -> (String, &'words [&'text str]) {
    match words {
        [time, rest @ ..] if time.starts_with(|char: char| char.is_ascii_digit()) => (format!("{date} {time}"), rest),
        _ => (date.to_owned(), words),
    }
}

/// Splits a rule at `in "REGISTRY"`, into the text before it, the registry's name, and the text after it.
fn split_quoted_registry(text: &str) -> Option<(&str, &str, &str)> {
    let (before, quoted) = text.split_once(" in \"")?;

    // The names of the registry and of the teams may contain quotes too.
    let is_closing = |at: &usize| {
        let after = &quoted[at + 1..];
        after.starts_with(' ') && matches!(after.split_whitespace().next(), Some("from" | "until" | "for"))
    };
    let end = quoted.match_indices('"').map(|(at, _)| at).find(is_closing).or(quoted.rfind('"'))?;
    Some((before, &quoted[..end], &quoted[end + 1..]))
}

/// Reads the arguments that `effect` requires, such as `to DIGEST`, into `fields`. Returns the remaining words, or
/// `None` if the arguments are missing.
fn read_effect_arguments<'text, 'words>(
    effect: Effect,
    words: &'words [&'text str],
    fields: &mut RuleFields<'text>,
) -> Option<&'words [&'text str]> {
    match (effect, words) {
        (Effect::Replace, ["with", target, rest @ ..]) => {
            fields.instead = target;
            Some(rest)
        }
        (Effect::Pin, ["to", digest, rest @ ..]) => {
            fields.digest = digest;
            Some(rest)
        }
        (Effect::Cooldown, [delay, "strict", rest @ ..]) => {
            fields.delay = delay;
            fields.strict = true;
            Some(rest)
        }
        (Effect::Cooldown, [delay, rest @ ..]) => {
            fields.delay = delay;
            Some(rest)
        }
        (Effect::Require, ["passes", check, rest @ ..]) => {
            fields.check = check;
            Some(rest)
        }
        (Effect::Replace | Effect::Pin | Effect::Cooldown | Effect::Require, _) => None,
        (Effect::Allow | Effect::Deny | Effect::Warn, _) => Some(words),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_is_printed_in_one_form_which_is_parsed_again() {
        let digest = crate::image::digest::Digest::sha256(b"");

        for (written, printed) in [
            ("warn  a/**:3.*", "warn a/**:3.*".to_owned()),
            (
                "deny a for shop,token:my ci from 2027-01-15T00:00:00Z",
                "deny a from 2027-01-15 for shop, token:my ci".into(),
            ),
            (
                "replace a/* with b.io/c/*:1 until 2027-01-15T08:00:00Z",
                "replace a/* with b.io/c/*:1 until 2027-01-15T08:00:00Z".into(),
            ),
            (
                "deny a for shop from 2027-01-15 03:00 until 2027-01-16T02:00+02:00",
                "deny a from 2027-01-15T03:00:00Z until 2027-01-16 for shop".into(),
            ),
            ("deny a.io:5000/b:1 for shop in ci", "deny a.io:5000/b:1 in ci for shop".into()),
            ("deny a for shop in \"images for CI\"", "deny a in \"images for CI\" for shop".into()),
            (r#"deny a for token:"b" in "c d""#, r#"deny a in "c d" for token:"b""#.into()),
            ("cooldown ** 72h strict", "cooldown ** 3d strict".into()),
            ("cooldown a:nightly 90m", "cooldown a:nightly 90m".into()),
            ("require a/** passes signed for shop", "require a/** passes signed for shop".into()),
            ("exempt a:1 from checks from 2027-01-15", "exempt a:1 from checks from 2027-01-15".into()),
            ("require a passes nothing for shop", "exempt a from checks for shop".into()),
            (&format!("pin a:1 to {digest}"), format!("pin a:1 to {digest}")),
        ] {
            let rule: Rule = written.parse().unwrap();
            assert_eq!((rule.to_string(), printed.parse()), (printed, Ok(rule)));
        }
    }

    #[test]
    fn an_error_says_what_to_write() {
        let digest = crate::image::digest::Digest::sha256(b"");

        for (text, expected) in [
            ("forbid a", "a rule begins with allow"),
            ("replace a b", "write `replace IMAGE[:TAG] with IMAGE[:TAG]`"),
            ("exempt a", "write `exempt IMAGE[:TAG] from checks`"),
            ("deny a for", "write `deny IMAGE[:TAG]`"),
            ("deny a from monday", "from must be a date"),
            ("deny a from 2027-01-15 until 2027-01-15", "until must be later"),
            ("deny a for b,", "teams can't be blank"),
            ("replace a with b/**", "instead may contain only a trailing wildcard"),
            ("replace */a/* with b/*", "instead may contain only a trailing wildcard"),
            (&format!("replace a with b@{digest}"), "instead must be an image without a digest"),
            ("cooldown a 31d", "delay must be at most 30 days"),
            ("cooldown a 3", "delay must be a duration"),
            ("require a passes Signed", "check must be 1 to 40 lower-case"),
            (&format!("pin a to {digest}"), "tag is required"),
            (&format!("pin a:1.* to {digest}"), "without wildcards"),
            (&format!("pin a:1 to {digest} in ci"), "registry cannot be used with the effect pin"),
            ("pin a:1 to sha256:12", "digest must be"),
        ] {
            let error = text.parse::<Rule>().unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
