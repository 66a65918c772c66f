//! Adds and deletes the filters of an upstream.

use axum::extract::Path;
use roadstead_api::{Effect, FilterList, FullUpstream, Rule, RuleTrialQuery, expanded_filter, v1};
use roadstead_proto::configuration::rule as domain;

use super::address;
use crate::components::{ImageName, Question};
use crate::error::{PageError, RULES_CONFLICT, Result};
use crate::format::{counted, sentence};
use crate::pages::rule_form;
use crate::visit::Visit;

/// The columns of a rule in a table.
pub struct RuleText {
    pub effect: String,
    pub image: ImageName,
    /// The rest of the rule's text after the image name.
    pub rest: String,
    pub message: String,
}

impl RuleText {
    pub fn of(rule: &Rule) -> Self {
        let tag = rule.tag.as_ref().map(|tag| format!(":{tag}")).unwrap_or_default();
        let instead = if rule.effect == Effect::Replace { None } else { rule.instead.as_ref() };
        let sentences = [rule.reason.as_deref().map(sentence), instead.map(|image| format!("Use {image}."))];
        let sentences: Vec<String> = sentences.into_iter().flatten().collect();
        let message = if sentences.is_empty() { "–".to_owned() } else { sentences.join(" ") };

        let text = rule.to_string();
        Self {
            effect: sentence(text.split(' ').next().unwrap_or_default()).trim_end_matches('.').to_owned(),
            image: ImageName::new(format!("{}{tag}", rule.image)),
            rest: rule_form::short(text.splitn(3, ' ').nth(2).unwrap_or_default()),
            message,
        }
    }
}

pub async fn add(visit: &Visit, upstream: &FullUpstream) -> Result {
    visit.check_may_change(upstream.common.group_id)?;

    let form = &visit.form;
    // If only an image name was entered, the rule denies that image. The confirmation page shows the complete rule.
    let text = if form.text("filter").contains(' ') {
        form.text("filter").to_owned()
    } else {
        format!("deny {}", form.text("filter"))
    };
    let parsed: domain::Rule = text.parse().map_err(|error| PageError::field("filter", error))?;
    let parsed = expanded_filter(parsed).map_err(|error| PageError::field("filter", format!("this filter {error}")))?;
    let rule = Rule {
        instead: form.optional("instead"),
        reason: form.optional("message").map(|text| text.replace("\r\n", " ")),
        ..Rule::from(&parsed)
    };

    let consequence = consequence(upstream, &rule);
    let question = Question::new(format!("Add the filter “{rule}”?"), consequence, address(upstream.common.id))
        .with_figures(past_pulls(visit, upstream, &rule).await);
    if let Some(page) = visit.ask(question)? {
        return Ok(page);
    }

    let notice = format!("Added the filter “{rule}”.");
    let mut rules = rules_except(&upstream.filters, &rule.to_string());
    rules.push(rule);
    save(visit, upstream, rules, notice).await.map_err(at_its_field)
}

/// The API validates the whole list of filters, whereas the form has only the new one.
fn at_its_field(error: PageError) -> PageError {
    let Some(invalid) = error.invalid_rule() else { return error };
    match invalid.field.as_deref() {
        Some("reason") => PageError::field("message", &invalid.reason),
        Some("instead") => PageError::field("instead", &invalid.reason),
        Some(part) => PageError::field("filter", format!("its {part} {}", invalid.reason)),
        None => PageError::field("filter", &invalid.reason),
    }
}

/// Says how many past pulls the filter would have refused. `None` if they cannot be read.
async fn past_pulls(visit: &Visit, upstream: &FullUpstream, rule: &Rule) -> Option<String> {
    let query = RuleTrialQuery { rule: rule.to_string(), days: Some(7) };
    let trial = visit.api.call(v1::TRY_FILTER.id(upstream.common.id).fields(&query)).await.ok()?;

    let refused = match trial.pullers {
        0 => "not have refused any pulls".to_owned(),
        _ => format!("have refused {}", counted(trial.pulls, "pull")),
    };
    let scope = if trial.has_other_groups {
        " This counts only your group, but other groups also use this upstream."
    } else {
        ""
    };
    let summary = format!("This filter would {refused} in the last 7 days.{scope}");
    Some(visit.clock.localised(&[vec![summary], trial.coverage.gap_sentences()].concat().join(" ")))
}

fn consequence(upstream: &FullUpstream, rule: &Rule) -> String {
    let is_first_allow =
        rule.effect == Effect::Allow && upstream.filters.iter().all(|other| other.effect == Effect::Deny);
    let others = if is_first_allow { " Any image that no filter allows will then be refused." } else { "" };

    format!(
        "The filter takes effect immediately in every registry that uses “{}”, even for cached images.{others}",
        upstream.common.name
    )
}

pub async fn delete(visit: Visit, Path(id): Path<u64>) -> Result {
    let upstream = visit.upstream(id).await?;
    visit.check_may_change(upstream.common.group_id)?;

    let rule = visit.form.text("filter");
    save(&visit, &upstream, rules_except(&upstream.filters, rule), format!("Deleted the filter “{rule}”.")).await
}

/// The rules except the one with this text. Rules are identified by their text, because their positions may have
/// changed since the page was shown.
fn rules_except(rules: &[Rule], text: &str) -> Vec<Rule> {
    rules.iter().filter(|rule| rule.to_string() != text).cloned().collect()
}

/// Saves the upstream's new filters. If the upstream was changed after `read` was fetched, nothing is saved, and a notice
/// says so.
async fn save(visit: &Visit, read: &FullUpstream, filters: Vec<Rule>, notice: String) -> Result {
    let id = read.common.id;
    let list = FilterList { filters, if_updated_at: Some(read.common.updated_at.clone()) };
    match visit.api.call(v1::REPLACE_FILTERS.id(id).fields(&list)).await {
        Ok(_) => visit.done(&address(id), notice),
        Err(error) if error.is_conflict() => visit.done(&address(id), RULES_CONFLICT),
        Err(error) => Err(error),
    }
}
