use std::fmt;

use roadstead_proto::configuration::rule as domain;
use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// A rule that allows or denies images.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rule {
    /// Whether it allows or denies.
    pub effect: Effect,
    /// A pattern of repository names, such as `library/*`; `**` also matches slashes.
    pub image: String,
    /// A pattern of tags; null matches all tags and digests.
    pub tag: Option<String>,
    /// The image to use instead; shown when a pull is denied.
    pub instead: Option<String>,
    /// The reason; shown when a pull is denied.
    pub reason: Option<String>,
}

names! {
    /// The effect of a rule.
    Effect from domain::Effect {
        /// Allows pulls.
        Allow = "allow",
        /// Denies pulls.
        Deny = "deny",
    }
}

/// All rules of an upstream.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RuleList {
    /// The rules in order, at most 50. The most specific one that matches decides.
    pub rules: Vec<Rule>,
    /// Refuses the change unless this is the `updated_at` of the upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_updated_at: Option<Time>,
}

impl From<&domain::Rule> for Rule {
    fn from(rule: &domain::Rule) -> Self {
        Self {
            effect: rule.effect.into(),
            image: rule.image.as_str().to_owned(),
            tag: rule.tag.as_ref().map(|tag| tag.as_str().to_owned()),
            instead: rule.instead.as_ref().map(ToString::to_string),
            reason: rule.reason.as_ref().map(ToString::to_string),
        }
    }
}

impl Rule {
    /// All rules of an upstream, in order.
    pub fn list(rules: &domain::Rules) -> Vec<Self> {
        rules.as_slice().iter().map(Self::from).collect()
    }

    /// Validates the rules of an upstream.
    ///
    /// # Errors
    /// The reason, such as `are more than 50` or `rule 2: image can't be blank`.
    pub fn parse(rules: &[Self]) -> Result<domain::Rules, String> {
        // The number is checked first, so that a list that is too long is not parsed.
        if rules.len() > limits::RULES_MAX {
            return Err(domain::TooManyRules.to_string());
        }
        let parse =
            |(number, rule): (usize, &Self)| rule.to_domain().map_err(|reason| format!("rule {number}: {reason}"));
        let parsed = (1..).zip(rules).map(parse).collect::<Result<_, _>>()?;
        domain::Rules::new(parsed).map_err(|error| error.to_string())
    }

    fn to_domain(&self) -> Result<domain::Rule, String> {
        let [tag, instead, reason] = [&self.tag, &self.instead, &self.reason].map(Option::as_deref);
        domain::Rule::parse(self.effect.into(), &self.image, tag, instead, reason)
    }
}

/// As the domain prints it.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.to_domain() {
            Ok(rule) => rule.fmt(f),
            Err(reason) => write!(f, "an invalid rule ({reason})"),
        }
    }
}
