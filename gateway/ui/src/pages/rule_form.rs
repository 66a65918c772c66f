//! The form that adds or edits a rule of a group. It previews which past pulls the rule would have affected, and asks
//! again before it adds a doubtful rule.

use askama::Template;
use axum::Router;
use axum::routing::{get, post};
use roadstead_api::{Effect, FullRegistry, GroupName, Rule, RuleChange, RuleTrial, RuleTrialQuery, v1};
use roadstead_proto::configuration::rule::{self as domain, RuleFields};
use roadstead_proto::image::name::split_tag;

use super::policy::scope::{CHECKS, RULE_FORM, RULES, Scope, Tab};
use crate::components::{Form, ImageName, Picker, Question, Sign, State, accepted_hazards};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format;
use crate::visit::Visit;

/// The path of the form that deletes a rule. Like all policy pages, it takes the group from its query: see [`Scope`].
pub const DELETE: &str = "/ui/policy/rule/delete";

const TRIAL_DAYS: u64 = 28;
/// Maximum number of rows in the table of past pulls that the rule would have affected.
const ROWS: usize = 10;
const EFFECTS: &[(&str, &str)] = &[
    ("warn", "Warn – pulls succeed with a warning, though most clients do not show it"),
    ("replace", "Replace – pulls get the alternative image instead"),
    ("deny", "Deny – pulls fail"),
    ("allow", "Allow – makes an exception to a broader rule that warns, replaces or denies"),
];

pub fn routes() -> Router {
    Router::new().route(RULE_FORM, get(show).post(add)).route(DELETE, post(delete))
}

/// The URL of the form for the group of `registry`, prefilled with `values`. The value `effect` decides which fields
/// the form has.
pub fn address(registry: u64, values: &Fields) -> String {
    values.clone().with("in", registry).link(RULE_FORM)
}

/// The URL of the form that edits `rule`, and gives it the effect `effect`.
pub fn edit_address(scope: &Scope, rule: &Rule, effect: Effect) -> String {
    let image = match &rule.tag {
        Some(tag) => format!("{}:{tag}", rule.image),
        None => rule.image.clone(),
    };
    let mut values = Fields::of("effect", effect).with("image", image).with("edited", rule);

    let (teams, strict) =
        (rule.teams.as_ref().map(|teams| teams.join(", ")), rule.strict.map(|strict| strict.to_string()));
    let Rule { instead, reason, registry: only, from, until, digest, delay, check, .. } = rule;
    let texts = [instead, reason, only, from, until, digest, delay, check, &teams, &strict];
    let names = ["instead", "reason", "registry", "from", "until", "digest", "delay", "check", "teams", "strict"];
    for (name, text) in names.into_iter().zip(texts) {
        if let Some(text) = text {
            values = values.with(name, text);
        }
    }

    scope.link_with(RULE_FORM, values)
}

#[derive(Template)]
#[template(path = "policy/rule.html")]
struct RulePage<'a> {
    visit: &'a Visit,
    scope: &'a Scope,
    effect: &'a str,
    form: Form,
    /// The options of the field `registry`: each value with its label.
    registries: Vec<(String, String)>,
    teams: Picker,
    trial: Option<RuleTrial>,
    notes: Vec<State>,
}

/// The teams of a form: the ticked checkboxes `team`, and the patterns in the text field `teams`.
fn chosen_teams(values: &Fields) -> Vec<&str> {
    let all = values.all("team").chain(values.text("teams").split(','));
    all.map(str::trim).filter(|team| !team.is_empty()).collect()
}

fn parse(values: &Fields) -> Result<domain::Rule> {
    let effect = values.parsed("effect").unwrap_or(Effect::Warn);
    let (image, tag) = split_tag(values.text("image"));
    let tag = tag.unwrap_or_default();
    let names = ["instead", "reason", "registry", "from", "until", "digest", "delay"];
    let [instead, reason, registry, from, until, digest, delay] = names.map(|name| values.text(name));
    let teams = chosen_teams(values);

    let fields = RuleFields {
        image,
        tag,
        instead,
        reason,
        teams,
        registry,
        from,
        until,
        digest,
        delay,
        strict: values.has("strict"),
        check: values.text("check"),
    };
    domain::Rule::parse(effect.into(), &fields).map_err(|error| field_error(error.field, &error.reason))
}

/// Shows why a rule is invalid at the control of its field. The control `image` also holds the tag.
fn field_error(field: Option<&str>, reason: &str) -> PageError {
    let field = field.filter(|field| *field != "tag").unwrap_or("image");
    PageError::field(field, reason)
}

async fn show(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    let mut values = visit.query.clone();
    if scope.is_limited_to_local()
        && !values.has("registry")
        && let Some(id) = visit.query.parsed("in")
    {
        values = values.with("registry", visit.registry(id).await?.common.name);
    }

    let tried = if values.has("image") { Some(try_rule(&visit, &scope, &values).await) } else { None };
    render_form(&visit, &scope, &values, tried).await
}

/// Previews the rule of a form, and returns it with full names.
async fn try_rule(visit: &Visit, scope: &Scope, values: &Fields) -> Result<(domain::Rule, RuleTrial)> {
    let rule = parse(values)?;
    let query = RuleTrialQuery { rule: rule.to_string(), days: Some(TRIAL_DAYS) };
    let trial = visit.api.call(v1::TRY_GROUP_RULE.id(scope.id()).fields(&query)).await;
    // The API validates the new rule as the first of the group's rules.
    let trial = trial.map_err(|error| match error.invalid_rule() {
        Some(invalid) if invalid.number == 1 => field_error(invalid.field.as_deref(), &invalid.reason),
        _ => error,
    })?;
    Ok((trial.completed(rule), trial))
}

/// The rules and pins of the registry's group that apply in the registry.
pub async fn rules_in(visit: &Visit, registry: &FullRegistry) -> Result<Vec<Rule>> {
    let mut rules = visit.api.call(v1::LIST_GROUP_RULES.id(GroupName::Id(registry.common.group_id))).await?;
    rules.retain(|rule| rule.registry.as_ref().is_none_or(|only| *only == registry.common.name));
    Ok(rules)
}

async fn render_form(
    visit: &Visit,
    scope: &Scope,
    values: &Fields,
    tried: Option<Result<(domain::Rule, RuleTrial)>>,
) -> Result {
    let (mut form, tried) = match tried.transpose() {
        Ok(tried) => (Form::new(values.clone()), tried),
        Err(error) => (Form::refused(values, error)?, None),
    };

    let mut notes = Vec::new();
    if let Some((rule, trial)) = &tried {
        notes.extend(trial.warnings().iter().map(|warning| State::new(Sign::Bad, visit.clock.localised(warning))));
        notes.extend(trial.notes.iter().map(|note| State::new(Sign::Warn, visit.clock.localised(note))));
        let rules = visit.api.call(v1::LIST_GROUP_RULES.id(scope.id())).await?;
        if let Some(former) = Rule::displaced(&rules, rule).map(Rule::to_string)
            && former != values.text("edited")
        {
            notes.push(State::new(Sign::Warn, format!("This replaces the existing rule “{}”.", short(&former))));
        }
    }

    let named = visit.api.call(v1::LIST_TEAMS.id(scope.id())).await?.teams;
    let mut chosen: Vec<String> = chosen_teams(values).into_iter().map(str::to_owned).collect();
    let teams = Picker::new("team", "Teams", named.into_keys().collect(), &mut chosen);
    form.values = values.clone().with("teams", chosen.join(", "));

    let all = visit.registries().await?.into_iter().filter(|other| other.common.group_id == scope.group.id);
    let narrowed = all.map(|other| (other.common.name.clone(), format!("Only “{}”", other.common.name)));
    let everywhere = if scope.binds_others { "All registries of all groups" } else { "All registries" };
    let everywhere = (!scope.is_limited_to_local()).then(|| (String::new(), everywhere.to_owned()));
    let registries = everywhere.into_iter().chain(narrowed).collect();

    let (effect, trial) = (values.text("effect"), tried.map(|(_, trial)| trial));
    let page = RulePage { visit, scope, effect, form, registries, teams, trial, notes };
    visit.page(page.title(), &page)
}

/// Adds the rule, unless the visitor only wants a preview, or has not seen the warnings about this very rule.
async fn add(visit: Visit) -> Result {
    let (scope, form) = (Scope::of(&visit).await?, &visit.form);
    let (rule, trial) = match try_rule(&visit, &scope, form).await {
        Ok((rule, trial)) if form.has("add") && (trial.warnings().is_empty() || form.text("add") == trial.rule) => {
            (rule, trial)
        }
        tried => return render_form(&visit, &scope, form, Some(tried)).await,
    };

    let remove = Vec::from_iter(form.optional("edited"));
    let rules = visit.api.call(v1::LIST_GROUP_RULES.id(scope.id())).await?;
    let former = Rule::displaced(&rules, &rule).map(Rule::to_string).filter(|former| !remove.contains(former));
    let former = former.map(|former| format!(" It replaces “{}”.", short(&former))).unwrap_or_default();
    let saved = format!("Saved the rule “{}”.{former}", short(&rule.to_string()));

    // A new check needs a worker next, and the Checks tab explains how to start one.
    let is_new_check = remove.is_empty() && rule.check.as_ref().is_some_and(|check| !check.is_nothing());
    let next = if is_new_check { scope.link(CHECKS) } else { return_address(&visit, &scope, form) };

    let change = RuleChange { add: vec![Rule::from(&rule)], remove, ..RuleChange::default() };
    let api = visit.api.transport.accepting(&accepted_hazards(form).and(&trial.hazards));
    match api.call(v1::CHANGE_GROUP_RULES.id(scope.id()).fields(&change)).await {
        Ok(_) => visit.done(&next, saved),
        Err(error) => render_form(&visit, &scope, form, Some(Err(error))).await,
    }
}

async fn delete(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    visit.check_may_change(scope.group.id)?;

    let rule = visit.form.text("rule");
    let back = return_address(&visit, &scope, &visit.form);
    let binds_others = scope.binds_others && rule.parse::<domain::Rule>().is_ok_and(|rule| rule.is_inheritable());
    let reach = if binds_others { " in all groups" } else { "" };
    let question = Question::new(
        format!("Delete the rule “{}”?", short(rule)),
        format!("The rule stops applying immediately{reach}. Any other rules that match these images still apply."),
        &back,
    );

    let change = RuleChange { remove: vec![rule.to_owned()], ..RuleChange::default() };
    let request = v1::CHANGE_GROUP_RULES.id(scope.id()).fields(&change);
    visit.ask_and_call(question, request, &back, &format!("Deleted the rule “{}”.", short(rule))).await
}

/// Where the form returns to: the image page that it was opened from, or else the list of rules.
fn return_address(visit: &Visit, scope: &Scope, values: &Fields) -> String {
    match values.optional("page") {
        Some(image) => ImageName::address(&image, visit.query.parsed("in")),
        None => scope.link(RULES),
    }
}

/// Shortens the digest in the text of a rule to 12 digits.
pub fn short(rule: &str) -> String {
    let Some((before, digits)) = rule.split_once("sha256:") else { return rule.to_owned() };
    format!("{before}{}{}", digits.get(..12).unwrap_or(digits), digits.get(64..).unwrap_or_default())
}

impl RulePage<'_> {
    fn is_edit(&self) -> bool {
        self.form.values.has("edited")
    }

    fn is_rollback(&self) -> bool {
        self.form.values.has("rollback")
    }

    fn may_save(&self) -> bool {
        if self.effect == "pin" { self.scope.may_change_all } else { self.scope.may_change }
    }

    fn title(&self) -> &'static str {
        match self.effect {
            _ if !self.may_save() => "Rule preview",
            "pin" if self.is_edit() => "Edit pin",
            _ if self.is_edit() => "Edit rule",
            "pin" if self.is_rollback() => "Roll back a tag",
            "pin" => "New pin",
            "cooldown" => "New cooldown",
            "require" => "New required check",
            _ => "New rule",
        }
    }

    fn save_label(&self) -> &'static str {
        match self.effect {
            "pin" if self.is_rollback() => "Roll back",
            "pin" => "Save pin",
            _ => "Save rule",
        }
    }

    fn introduction(&self) -> &'static str {
        match self.effect {
            "require" if !self.scope.may_change => "A tag serves the newest image that has passed the check.",
            "pin" if self.scope.binds_others => {
                "A pinned tag serves the same digest in all groups, even if its upstream moves it."
            }
            "pin" => {
                "A pinned tag serves the same digest in all registries that this policy covers, even if its upstream moves it."
            }
            "cooldown" => {
                "A cooldown delays updates: a tag keeps serving its previous image until the new one is old enough."
            }
            "require" => {
                "A tag serves the newest image that has passed the check. After you save the rule, the next page shows \
                 how to start a worker that runs the check."
            }
            _ if !self.scope.may_change => "See which pulls a rule would warn about, replace or deny.",
            _ => {
                "Warn about an image, replace it with another one, or deny it. Nothing changes until you save the rule."
            }
        }
    }

    fn registry_hint(&self) -> &'static str {
        if self.scope.is_limited_to_local() {
            "The rule stays local to this group. Only an admin can add a rule for all groups."
        } else if self.scope.binds_others {
            "Choose a registry to keep the rule local to this group."
        } else {
            ""
        }
    }

    /// Adds to the hint of the field `teams` that the company's rules can name groups.
    fn teams_hint(&self, hint: &str) -> String {
        let can_name_groups = self.scope.binds_others && !self.scope.is_limited_to_local();
        if can_name_groups { format!("{hint} Enter group:NAME for all clients of a group.") } else { hint.to_owned() }
    }

    /// The links that switch between the kinds of rules. Empty if the form was opened for a particular rule or image.
    fn kinds(&self) -> Vec<Tab> {
        if self.is_edit() || self.form.values.has("page") {
            return Vec::new();
        }

        let current = if ["cooldown", "require", "pin"].contains(&self.effect) { self.effect } else { "warn" };
        let kinds = [
            ("warn", "Warn, replace or deny"),
            ("cooldown", "Cooldown"),
            ("require", "Required check"),
            ("pin", "Pin"),
        ];
        let tab = |(effect, label): (&str, &'static str)| {
            let link =
                if effect == "require" { self.scope.require_check(self.visit) } else { self.scope.new_rule(effect) };
            Tab { label, link, is_current: effect == current }
        };
        let is_offered = |(effect, _): &(&str, &str)| *effect != "pin" || !self.scope.is_limited_to_local();
        kinds.into_iter().filter(is_offered).map(tab).collect()
    }

    /// The URL that the form is sent to. It keeps the group, and the registry of the image page to return to.
    fn action(&self) -> String {
        self.scope.link_with(RULE_FORM, Fields::of("in", self.visit.query.text("in")))
    }

    fn list_link(&self) -> String {
        self.scope.link(RULES)
    }

    fn cancel_link(&self) -> String {
        return_address(self.visit, self.scope, &self.form.values)
    }

    fn summary(&self, trial: &RuleTrial) -> String {
        trial.summary(parse(&self.form.values).map_or(Effect::Warn, |rule| rule.effect.into()))
    }

    fn hidden(&self) -> impl Iterator<Item = (&str, &str)> {
        let fixed: &[&str] = match self.effect {
            "pin" | "cooldown" | "require" => &["effect", "page", "edited", "rollback"],
            _ => &["page", "edited"],
        };
        self.form.values.iter().filter(|(name, _)| fixed.contains(name))
    }
}
