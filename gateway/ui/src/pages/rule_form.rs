//! The form that adds a rule to a registry. Before the rule can be added, the page shows which past pulls it would have
//! affected.

use askama::Template;
use axum::Router;
use axum::extract::Path;
use axum::routing::{get, post};
use roadstead_api::{Effect, FullRegistry, MIRRORS_GO_PAST, Rule, RuleChange, RuleTrial, RuleTrialQuery, v1};
use roadstead_proto::configuration::rule::{self as domain, RuleFields};

use crate::components::{Form, ImageName, Question, Sign, State};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format::{self, counted};
use crate::visit::Visit;

const TRIAL_DAYS: u64 = 28;
/// Maximum number of rows in the table of past pulls that the rule would have affected.
const ROWS: usize = 10;
const EFFECTS: &[(&str, &str)] = &[
    ("warn", "Warn – the pull succeeds with a warning, which not every client prints"),
    ("replace", "Replace – pulls of the tag get the other image"),
    ("deny", "Refuse – the pull fails"),
    ("allow", "Allow – an exception to these three"),
];

pub fn routes() -> Router {
    Router::new()
        .route("/ui/registries/{id}/rules", get(show).post(add))
        .route("/ui/registries/{id}/rules/delete", post(delete))
}

/// The URL of the form, prefilled with `values`. The value `effect` decides which fields the form has.
pub fn address(registry: u64, values: &Fields) -> String {
    values.link(&format!("/ui/registries/{registry}/rules"))
}

#[derive(Template)]
#[template(path = "registries/rule.html")]
struct RulePage<'a> {
    visit: &'a Visit,
    registry: &'a FullRegistry,
    effect: &'a str,
    form: Form,
    /// The text of the rule, and the past pulls that it would have affected. The second part is `None` if that query
    /// failed.
    tried: Option<(String, Option<RuleTrial>)>,
    notes: Vec<State>,
}

fn parse(values: &Fields) -> Result<domain::Rule> {
    let effect = domain::Effect::ALL.into_iter().find(|effect| effect.name() == values.text("effect"));
    let (image, tag) = values.text("image").split_once(':').unwrap_or((values.text("image"), ""));
    let names = ["instead", "reason", "from", "until", "digest", "delay"];
    let [instead, reason, from, until, digest, delay] = names.map(|name| values.text(name));
    let teams = values.text("teams").split(',').filter(|team| !team.trim().is_empty()).collect();
    let fields =
        RuleFields { image, tag, instead, reason, teams, from, until, digest, delay, strict: values.has("strict") };
    domain::Rule::parse(effect.unwrap_or(domain::Effect::Warn), &fields).map_err(|error| field_error(&error))
}

/// Converts a validation message to a form error. The first word of the message is the name of the field.
fn field_error(error: &str) -> PageError {
    let (field, reason) = error.split_once(' ').unwrap_or_default();
    PageError::field(if field == "tag" { "image" } else { field }, reason)
}

async fn show(visit: Visit, Path(id): Path<u64>) -> Result {
    page(&visit, &visit.registry(id).await?, &visit.query, None).await
}

async fn page(visit: &Visit, registry: &FullRegistry, values: &Fields, refusal: Option<PageError>) -> Result {
    let rule = values.has("image").then(|| parse(values)).transpose();
    let (rule, mut error) = rule.map_or_else(|error| (None, Some(error)), |rule| (rule, refusal));
    let mut tried = None;
    let mut notes = Vec::new();
    if let Some(rule) = &rule {
        let query = RuleTrialQuery { rule: rule.to_string(), days: Some(TRIAL_DAYS) };
        match visit.api.call(v1::TRY_REGISTRY_RULE.id(registry.common.id).fields(&query)).await {
            Err(refused) if refused.status.is_client_error() => {
                error = Some(refused.message.strip_prefix("rule 1: ").map(field_error).unwrap_or(refused));
            }
            // If the preview of affected pulls fails with a server error, the form is shown without it. An urgent rule,
            // such as the rollback of a bad image, must not depend on the statistics being available.
            trial => tried = Some((query.rule, trial.ok())),
        }
        let former = Rule::displaced(&registry.rules, rule).map(|former| short(&former.to_string()));
        let note = former.map(|former| {
            if former == short(&rule.to_string()) {
                "The registry has this rule already. Adding it again only changes what clients read.".to_owned()
            } else {
                format!("It takes the place of “{former}”.")
            }
        });
        notes.extend(note.map(|note| State::new(Sign::Warn, note)));
        if rule.effect == domain::Effect::Deny {
            notes.push(State::new(Sign::Warn, MIRRORS_GO_PAST));
        }
    }
    if values.parsed("lacks").is_some_and(|id: u64| registry.link_to(id).is_none()) {
        let text = "This registry does not have the upstream of the hardened image. Pulls of that image fail until it is added.";
        notes.push(State::new(Sign::Warn, text));
    }
    let form = error.map_or_else(|| Ok(Form::new(values.clone())), |error| Form::refused(values, error))?;
    visit.page("New rule", &RulePage { visit, registry, effect: values.text("effect"), form, tried, notes })
}

/// Adds the rule, but only if the visitor has seen which past pulls it affects. If the form was edited since, the page
/// first shows the pulls that the edited rule affects.
async fn add(visit: Visit, Path(id): Path<u64>) -> Result {
    let registry = visit.registry(id).await?;
    let without_end = |rule: &domain::Rule| domain::Rule { until: None, ..rule.clone() }.to_string();
    let tried = visit.form.parsed("add").as_ref().map(without_end);
    let Some(rule) = parse(&visit.form).ok().filter(|rule| Some(without_end(rule)) == tried) else {
        return page(&visit, &registry, &visit.form, None).await;
    };
    let change = RuleChange { add: vec![Rule::from(&rule)], remove: Vec::new() };
    match visit.api.call(v1::CHANGE_REGISTRY_RULES.id(id).fields(&change)).await {
        Ok(_) => visit.done(&next(&visit, id), format!("The rule “{}” was added.", short(&rule.to_string()))),
        Err(error) => page(&visit, &registry, &visit.form, Some(error)).await,
    }
}

async fn delete(visit: Visit, Path(id): Path<u64>) -> Result {
    visit.check_may_change(visit.registry(id).await?.common.group_id)?;
    let rule = visit.form.text("rule");
    let question = Question::new(
        format!("Delete the rule “{}”?", short(rule)),
        "From the next pull on, the other rules decide about these images.",
        next(&visit, id),
    );
    if let Some(page) = visit.ask(question)? {
        return Ok(page);
    }
    let change = RuleChange { add: Vec::new(), remove: vec![rule.to_owned()] };
    visit.api.call(v1::CHANGE_REGISTRY_RULES.id(id).fields(&change)).await?;
    visit.done(&next(&visit, id), format!("The rule “{}” was deleted.", short(rule)))
}

/// The URL to redirect to after a change of the rules: the image page that the form was opened from, or else the
/// registry's page.
fn next(visit: &Visit, id: u64) -> String {
    let image = visit.form.optional("page");
    image.map_or_else(|| format!("/ui/registries/{id}#rules"), |image| ImageName::address(&image, Some(id)))
}

/// Shortens the digest in the text of a rule to 12 digits.
pub fn short(rule: &str) -> String {
    let Some((before, digits)) = rule.split_once("sha256:") else { return rule.to_owned() };
    format!("{before}{}{}", digits.get(..12).unwrap_or(digits), digits.get(64..).unwrap_or_default())
}

impl RulePage<'_> {
    fn headline(&self) -> (String, &'static str) {
        let registry = &self.registry.common.name;
        let image = self.form.values.text("image");
        let digest = format::short_id(self.form.values.text("digest"));
        match self.effect {
            _ if !self.may_add() => (format!("Try a rule for “{registry}”."), "A trial changes nothing."),
            "pin" => (
                format!("Pin {image} to {digest}."),
                "Within seconds, all pulls of the tag get this digest. Running pulls finish.",
            ),
            "release" => (
                format!("Release {digest} of {image}."),
                "Pulls get it at once, and the audit log records who released it.",
            ),
            "cooldown" => (
                format!("Hold new images in “{registry}”."),
                "A tag answers with the newest digest that Roadstead has known for that long, so no pull fails.",
            ),
            _ => (format!("Make a rule for “{registry}”."), "Nothing changes until you add the rule."),
        }
    }

    fn summary(&self, trial: &RuleTrial) -> String {
        trial.summary(parse(&self.form.values).map_or(Effect::Warn, |rule| rule.effect.into()), |number, noun| {
            counted(number, noun)
        })
    }

    fn hidden(&self) -> impl Iterator<Item = (&str, &str)> {
        let fixed: &[&str] = match self.effect {
            "pin" | "release" => &["effect", "image", "digest", "page"],
            "cooldown" => &["effect"],
            _ => &["lacks"],
        };
        self.form.values.iter().filter(|(name, _)| fixed.contains(name))
    }

    fn may_add(&self) -> bool {
        self.visit.may_change(self.registry.common.group_id)
    }
}
