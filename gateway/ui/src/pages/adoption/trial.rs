//! The past pulls that a deny rule would have refused, and the button that adds the rule.

use askama::Template;
use roadstead_api::{Adoption, FullUpstream, RuleTrial, RuleTrialQuery, v1};

use super::{PATH, tagged};
use crate::components::{Excerpt, Form, Sign, State};
use crate::error::{PageError, Result};
use crate::format::{self, counted};
use crate::visit::Visit;

const PERIODS: &[(u64, &str)] =
    &[(1, "today"), (7, "the last 7 days"), (28, "the last 4 weeks"), (91, "the last 13 weeks")];
const DAYS_DEFAULT: u64 = 7;

#[derive(Template)]
#[template(path = "adoption/trial.html")]
pub struct Trial<'a> {
    visit: &'a Visit,
    form: Form,
    upstreams: Vec<(u64, &'a str)>,
    tried: Option<TriedRule>,
}

impl askama::filters::HtmlSafe for Trial<'_> {}

struct TriedRule {
    upstream_id: u64,
    rule: String,
    result: RuleTrial,
    rows: Excerpt,
    may_add: bool,
}

impl<'a> Trial<'a> {
    /// Tries the rule of the query. Without one, the form proposes the most pulled image that has a counterpart and no refusals.
    pub async fn run(visit: &'a Visit, adoption: &Adoption, upstreams: &'a [FullUpstream]) -> Result<Self> {
        let query = &visit.query;
        let options = upstreams.iter().map(|upstream| (upstream.common.id, upstream.common.name.as_str())).collect();
        let days = query.parsed("days").unwrap_or(DAYS_DEFAULT);
        let mut values = query.clone().with("days", days);
        let chosen = upstreams.iter().find(|upstream| Some(upstream.common.id) == query.parsed("upstream_id"));
        let Some(upstream) = chosen.filter(|_| query.has("deny")).map(|upstream| &upstream.common) else {
            let allowed = adoption.images.iter().find(|image| image.refused == 0);
            if let Some(image) = allowed.filter(|_| chosen.is_none() && !query.has("deny")) {
                values = values.with("deny", &image.image).with("upstream_id", image.upstream_id);
            }
            return Ok(Self { visit, form: Form::new(values), upstreams: options, tried: None });
        };

        let rule = format!("deny {}", query.text("deny"));
        let trial = RuleTrialQuery { rule: rule.clone(), days: Some(days) };
        let (form, tried) = match visit.api.call(v1::TRY_RULE.id(upstream.id).fields(&trial)).await {
            Ok(result) => {
                let form = Form::new(values.with("message", advice(adoption, upstream.id, &result)));
                let rows = Excerpt::first(5, PATH, query, "rows", result.refused.len());
                let may_add = visit.may_change(upstream.group_id);
                (form, Some(TriedRule { upstream_id: upstream.id, rule, result, rows, may_add }))
            }
            Err(error) if error.field.as_deref() == Some("rule") => {
                let error =
                    PageError::field("deny", "must be a pattern of images, such as library/python or library/*:latest");
                (Form::refused(&values, error)?, None)
            }
            Err(error) => (Form::refused(&values, error)?, None),
        };
        Ok(Self { visit, form, upstreams: options, tried })
    }
}

/// Names the counterpart if all refused pulls are of one repository. Otherwise empty.
fn advice(adoption: &Adoption, upstream_id: u64, trial: &RuleTrial) -> String {
    let only = trial.refused.first().filter(|first| trial.refused.iter().all(|other| other.image == first.image));
    let replaceable = only.and_then(|refused| {
        let mut images = adoption.images.iter().filter(|image| image.upstream_id == upstream_id);
        images.find(|image| image.image == refused.image && image.tag == refused.tag)
    });
    let counterpart = replaceable.map(|image| &image.counterpart);
    counterpart
        .map(|hardened| format!("Use the hardened image {}:{}.", hardened.image, hardened.tag))
        .unwrap_or_default()
}

fn verdict(trial: &RuleTrial) -> String {
    match (trial.upstream_pulls, trial.principals) {
        (0, 0) => "Nothing was pulled from this upstream in that time.".to_owned(),
        (all, 0) => format!("It would have refused no pull, of {} in all.", format::count(all)),
        (_, accounts) if trial.pulls == 0 => {
            format!(
                "It would have refused {} that asked for these images without downloading them.",
                counted(accounts, "account")
            )
        }
        _ => format!(
            "It would have refused {} of {} in {}.",
            counted(trial.pulls, "pull"),
            counted(trial.principals, "account"),
            counted(trial.teams, "team"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verdict_says_how_many_pulls_would_have_failed() {
        for (upstream_pulls, pulls, principals, expected) in [
            (0, 0, 0, "Nothing was pulled from this upstream in that time."),
            (100_000, 0, 0, "It would have refused no pull, of 100,000 in all."),
            (100_000, 0, 2, "It would have refused 2 accounts that asked for these images without downloading them."),
            (100_000, 91_240, 212, "It would have refused 91,240 pulls of 212 accounts in 1 team."),
        ] {
            assert_eq!(
                verdict(&RuleTrial { upstream_pulls, pulls, principals, teams: 1, ..RuleTrial::default() }),
                expected
            );
        }
    }
}
