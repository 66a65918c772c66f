use std::fmt;

use roadstead_proto::cache::object::DEFAULT_GROUP;
use roadstead_proto::configuration::rule as domain;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Time;
use crate::spec::{FieldError, Spec};

/// A rule that decides how pulls of certain images are handled. Rules of a group may use all fields. Filters of an
/// upstream have the same form, but can only allow or deny, and cannot name teams or dates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rule {
    /// What the rule does to a matching pull.
    pub effect: Effect,
    /// An image pattern; `**` also matches slashes. In a group rule it includes the host, as in `docker.io/library/*`.
    pub image: String,
    /// A tag pattern; null matches all tags and digests.
    pub tag: Option<String>,
    /// The image to use instead. A `replace` rule serves it, and other rules recommend it to the client.
    pub instead: Option<String>,
    /// Why the rule exists; shown with a refusal or a warning.
    pub reason: Option<String>,
    /// Patterns of the teams or projects that the rule applies to, such as `shop`, `data/etl/**`, `token:ci` or
    /// `anonymous`. In the group `default`, `group:NAME` stands for all clients of a group's registries. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub teams: Option<Vec<String>>,
    /// Limits the rule to the virtual registry with this name. Default: all registries of the group, and for a rule of
    /// `default`, those of all groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub registry: Option<String>,
    /// When the rule takes effect: a date or a time in UTC, such as `2027-01-15`. Until then, the rule only warns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// When the rule expires: a date or a time in UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// The digest for `pin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// For `cooldown`: how long a new digest is held, such as `3d`; at most `30d`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay: Option<String>,
    /// For `cooldown`: whether the first digest of a tag, and pulls by digest, are held too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strict: Option<bool>,
    /// For `require`: the name of the check, or `nothing` to exempt the images from checks that broader rules require.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<String>,
    /// `default` if the rule is inherited from that group. Only answers have this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip_deserializing)]
    pub group: Option<String>,
}

/// A rule of the group `default` that binds another group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InheritedRule {
    #[serde(flatten)]
    pub rule: Rule,
    /// The group's own rules, as text, that have no effect where this rule applies.
    #[serde(default)]
    pub overrules: Vec<String>,
}

impl InheritedRule {
    /// The one of `all` that overrules the group's rule `own`.
    pub fn overruling<'a>(all: &'a [Self], own: &Rule) -> Option<&'a Rule> {
        let text = own.to_string();
        let found = all.iter().find(|inherited| own.group.is_none() && inherited.overrules.contains(&text));
        found.map(|inherited| &inherited.rule)
    }
}

names! {
    /// The effect of a rule.
    Effect from domain::Effect {
        /// Allows pulls. In the rules of a group, this only makes an exception to other rules.
        Allow = "allow",
        /// Denies pulls.
        Deny = "deny",
        /// Serves the image with a warning.
        Warn = "warn",
        /// Serves the image in the rule's `instead` field in place of the requested tag.
        Replace = "replace",
        /// Serves the rule's `digest` for the tag, to all clients of the group.
        Pin = "pin",
        /// Delays new digests of a tag: serves the newest digest that has been known for at least the rule's `delay`.
        Cooldown = "cooldown",
        /// Serves only digests that have passed the rule's `check`.
        Require = "require",
    }
}

/// The rules of a group, as files and Terraform declare them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RulesSpec {
    /// All rules of the group: at most 2,000, plus any number of pins. Existing pins that are not in the list are kept.
    pub rules: Option<Vec<Rule>>,
}

impl Spec for RulesSpec {
    fn example() -> Value {
        json!({})
    }

    fn stored(&self) -> Result<Value, FieldError> {
        let rules = Rule::parse_for_group(self.rules.as_deref().unwrap_or_default())?;
        Ok(json!({ "rules": Rule::of_group(&rules) }))
    }
}

/// Changes the rules of a group in one step.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RuleChange {
    #[serde(flatten)]
    pub declared: RulesSpec,
    /// Rules to add. A new rule replaces an existing one that decides the same question for the same images, teams,
    /// registry and start date.
    #[serde(default)]
    pub add: Vec<Rule>,
    /// Rules to remove, as text: `deny quay.io/** for shop`.
    #[serde(default)]
    pub remove: Vec<String>,
}

/// All filters of an upstream.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct FilterList {
    /// The filters in order, at most 50. The most specific match wins.
    pub filters: Vec<Rule>,
    /// Guards against concurrent edits: the change is refused unless this equals the upstream's current `updated_at`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_updated_at: Option<Time>,
}

/// What a person means by a filter. As in a rule, a lone `*` stands for every image, unless it would let images through.
/// Taken as written, it would match no name with a slash, and so nothing at Docker Hub.
pub fn expanded_filter(filter: domain::Rule) -> Result<domain::Rule, &'static str> {
    if filter.image.as_str() != "*" {
        return Ok(filter);
    }
    if filter.effect != domain::Effect::Deny {
        return Err("is ambiguous; write ** for all images, or name a folder, as in library/*");
    }
    Ok(domain::Rule { image: "**".parse().expect("this is a valid pattern"), ..filter })
}

impl From<&domain::Rule> for Rule {
    fn from(rule: &domain::Rule) -> Self {
        Self {
            effect: rule.effect.into(),
            image: rule.image.as_str().to_owned(),
            tag: rule.tag.as_ref().map(|tag| tag.as_str().to_owned()),
            instead: rule.instead.as_ref().map(ToString::to_string),
            reason: rule.reason.as_ref().map(ToString::to_string),
            teams: (!rule.teams.is_empty()).then(|| rule.teams.iter().map(|team| team.as_str().to_owned()).collect()),
            registry: rule.registry.clone(),
            from: rule.from.map(domain::time_text),
            until: rule.until.map(domain::time_text),
            digest: rule.digest.as_ref().map(ToString::to_string),
            delay: rule.delay.map(domain::duration_text),
            strict: rule.strict.then_some(true),
            check: rule.check.as_ref().map(ToString::to_string),
            group: None,
        }
    }
}

impl From<&domain::GroupRule> for Rule {
    fn from(entry: &domain::GroupRule) -> Self {
        Self { group: entry.is_inherited.then(|| DEFAULT_GROUP.to_owned()), ..Self::from(&entry.shown()) }
    }
}

impl Rule {
    /// The words that follow an inherited rule in a sentence, such as `` of group `default` ``. Empty for any other.
    pub fn source(&self) -> String {
        self.group.as_ref().map(|group| format!(" of group `{group}`")).unwrap_or_default()
    }

    /// Whether the rule, if `default` has it, binds the other groups too.
    pub fn is_inheritable(&self) -> bool {
        self.to_domain().is_ok_and(|rule| rule.is_inheritable())
    }

    /// Whether the rule's text or its reason contains `text`, whatever the case.
    pub fn mentions(&self, text: &str) -> bool {
        let searched = format!("{self}\n{}", self.reason.as_deref().unwrap_or_default());
        searched.to_lowercase().contains(&text.to_lowercase())
    }

    /// The full name with the tag, if this rule pins it to `digest`.
    pub fn tag_pinned_to(&self, digest: &str) -> Option<String> {
        let tag = self.tag.as_ref()?;
        (self.digest.as_deref() == Some(digest)).then(|| format!("{}:{tag}", self.image))
    }

    /// All filters of an upstream, in order.
    pub fn list(rules: &domain::Rules) -> Vec<Self> {
        rules.as_slice().iter().map(Self::from).collect()
    }

    /// All rules and pins of a group, in order.
    pub fn of_group(rules: &domain::GroupRules) -> Vec<Self> {
        rules.to_vec().iter().map(Self::from).collect()
    }

    /// Validates the filters of an upstream.
    ///
    /// # Errors
    /// The reason, such as `are more than 50` or `filter 2: image can't be blank`.
    pub fn parse(filters: &[Self]) -> Result<domain::Rules, FieldError> {
        Self::parse_each(filters).and_then(domain::Rules::new).map_err(FieldError::of_filters)
    }

    /// Validates the rules and pins of a group.
    pub fn parse_for_group(rules: &[Self]) -> Result<domain::GroupRules, domain::RulesError> {
        domain::GroupRules::new(Self::parse_each(rules)?)
    }

    fn parse_each(rules: &[Self]) -> Result<Vec<domain::Rule>, domain::RulesError> {
        let parse =
            |(number, rule): (usize, &Self)| rule.to_domain().map_err(|why| domain::RulesError::Rule(number, why));
        (1..).zip(rules).map(parse).collect()
    }

    /// Validates the rule.
    pub fn to_domain(&self) -> Result<domain::Rule, domain::RuleError> {
        let texts = [&self.tag, &self.instead, &self.reason, &self.from, &self.until, &self.digest, &self.delay];
        let [tag, instead, reason, from, until, digest, delay] = texts.map(|text| text.as_deref().unwrap_or_default());
        let teams = self.teams.iter().flatten().map(String::as_str).collect();
        let (registry, strict) = (self.registry.as_deref().unwrap_or_default(), self.strict.unwrap_or_default());

        let fields = domain::RuleFields {
            image: &self.image,
            tag,
            instead,
            reason,
            teams,
            registry,
            from,
            until,
            digest,
            delay,
            strict,
            check: self.check.as_deref().unwrap_or_default(),
        };
        domain::Rule::parse(self.effect.into(), &fields)
    }

    /// Finds the rule in `rules` that `new` would replace if it were added. For example, `deny nginx` replaces `allow
    /// nginx`.
    pub fn displaced<'a>(rules: &'a [Self], new: &domain::Rule) -> Option<&'a Self> {
        rules.iter().find(|rule| rule.to_domain().is_ok_and(|rule| rule.has_subject_of(new)))
    }

    /// Whether the rule stays when a file that does not list it is applied. Operators add pins by hand
    /// during an incident, and the next run of `roadstead apply` or Terraform must not remove them.
    pub fn is_manual_beside(&self, declared: &[Self]) -> bool {
        self.effect == Effect::Pin && self.to_domain().is_ok_and(|rule| Self::displaced(declared, &rule).is_none())
    }
}

/// Formats the rule as one line, such as `deny library/python`.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.to_domain() {
            Ok(rule) => rule.fmt(f),
            Err(reason) => write!(f, "an invalid rule ({reason})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::without_unknown_keys;
    use crate::spec::{FieldKind, RULES};

    #[test]
    fn only_answers_name_the_group_of_a_rule() {
        let own = domain::GroupRules::new(vec!["deny quay.io/**".parse().unwrap()]).unwrap();
        let [own, inherited] = [own.clone(), own.inherited()].map(|rules| json!(Rule::from(&rules.by_precedence()[0])));
        assert_eq!((own.get("group"), &inherited["group"]), (None, &json!("default")));

        assert_eq!(Rule::deserialize(&inherited).unwrap().source(), " of group `default`");
        assert!(without_unknown_keys::<_, Rule>(inherited).is_err());
        let FieldKind::Objects(fields) = &RULES[0].kind else { panic!("rules are objects") };
        assert!(fields.iter().all(|field| field.name != "group"));
    }
}
