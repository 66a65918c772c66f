//! The table of the digests that a tag has pointed to, with their status, their checks and who pulled them.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use askama::Template;
use roadstead_api::forecast::{download_failure, has_inherited_obstacle, obstacle};
use roadstead_api::{
    CheckResult, CheckState, DecisionKind, Explanation, FullRegistry, GroupName, Pullers, PullersQuery, Rule,
    TagDigest, TagState, v1,
};
use roadstead_proto::limits;
use tokio::time::{Instant, timeout_at};

use super::status::{check_sign, served, state_badge};
use crate::components::{Badge, ImageName, Pager, Sign, State};
use crate::fields::Fields;
use crate::format::{counted, short_id};
use crate::pages::holds::{accept_link, holds_of};
use crate::pages::{company, rule_form};
use crate::visit::Visit;

/// The number of digests that are shown at first.
const DIGESTS_SHOWN: usize = 5;
/// How long the page waits for the list of clients, which may have to queue behind long reports.
const PULLERS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Template)]
#[template(path = "images/history.html")]
pub struct History<'a> {
    visit: &'a Visit,
    registry: u64,
    group: u64,
    /// The name of the image whose page shows this history. The history's forms redirect to that page after a change.
    page: &'a str,
    explained: &'a Explanation,
    /// Who pulled each shown digest. `None` if the visitor may not see that, or if it could not be read.
    pullers: Option<BTreeMap<&'a str, Pullers>>,
    rows: Pager,
    may_change: bool,
    /// The URL of the form that ends the repository's hold, if it has one and the visitor may use the form.
    accept: Option<String>,
}

html_safe!(History<'_>);

impl<'a> History<'a> {
    /// The history of the page's tag. `None` if the page is for a digest, or if the tag has never been pulled.
    pub async fn read(
        visit: &'a Visit,
        registry: &FullRegistry,
        page: &'a str,
        explained: &'a Explanation,
    ) -> Option<Self> {
        let count = explained.by_rules.history.len();
        if count == 0 {
            return None;
        }

        let group = registry.common.group_id;
        let may_change = visit.may_change(group);
        let mut holds = Vec::new();
        if may_change && is_held(explained) {
            holds = holds_of(visit, group, &explained.name).await.unwrap_or_default();
        }

        let rows = Pager::first(DIGESTS_SHOWN, visit.uri.path(), &visit.query, "digests", count);
        let shown = rows.of(&explained.by_rules.history);
        Some(Self {
            visit,
            registry: registry.common.id,
            group,
            page,
            explained,
            pullers: if visit.is_auditor() { read_pullers(visit, group, shown).await } else { None },
            rows,
            may_change,
            accept: accept_link(visit, group, &holds),
        })
    }

    fn is_served(&self, seen: &TagDigest) -> bool {
        served(self.explained) == Some(seen.digest.as_str())
    }

    /// Whether the tag pointed to `seen` before the digest that it serves. If it serves none of its history, that is
    /// true of all but the newest digest.
    fn is_superseded(&self, seen: &TagDigest) -> bool {
        let history = &self.explained.by_rules.history;
        let current = history.iter().position(|other| self.is_served(other)).unwrap_or(0);
        history.iter().skip(current + 1).any(|older| older.digest == seen.digest)
    }

    fn status(&self, seen: &TagDigest) -> Badge {
        if seen.is_recalled() {
            return state_badge(TagState::Recalled);
        }
        if self.is_served(seen) && download_failure(self.explained).is_some() {
            return Badge::new(Sign::Bad, "Not available");
        }
        if self.is_served(seen) {
            return state_badge(TagState::Serving);
        }
        if self.is_superseded(seen) {
            return Badge::new(Sign::Dot, "Superseded");
        }
        obstacle(self.explained, seen).map_or_else(|| Badge::new(Sign::Dot, "Not served"), state_badge)
    }

    /// The line below a digest's status: what it still waits for, or that it was released.
    fn status_note(&self, seen: &TagDigest) -> Option<String> {
        if seen.decision == Some(DecisionKind::Released) {
            return Some("Released".to_owned());
        }
        if self.is_superseded(seen) {
            return None;
        }
        if seen.awaits_confirmation {
            return Some("Not confirmed by the upstream since the hold".to_owned());
        }

        let until = seen.cooldown_until.as_ref()?;
        Some(format!("Cooldown ends {}", super::forecast::near_time(&self.visit.clock, until)))
    }

    /// One cell for each required check.
    fn check_cells(&self, seen: &TagDigest) -> Vec<State> {
        let by_rules = &self.explained.by_rules;
        let cell = |check: &String| {
            let result = by_rules.checks.iter().find(|result| result.digest == seen.digest && result.check == *check);
            check_cell(result, seen.passed_checks.contains(check))
        };
        by_rules.required_checks.iter().map(cell).collect()
    }

    /// How many teams the page of a digest lists. That includes those that pulled only one of its platforms.
    fn pulled_by(&self, seen: &TagDigest) -> String {
        let answer = self.pullers.as_ref().and_then(|answers| answers.get(seen.digest.as_str()));
        let Some(answer) = answer else { return "Show".to_owned() };
        let teams: HashSet<&str> = answer.pullers.iter().map(|puller| puller.team.as_str()).collect();
        match (counted(teams.len() as u64, "team"), &answer.next_cursor) {
            (counted, Some(_)) => format!("At least {counted}"),
            (_, None) if teams.is_empty() => "None recorded".to_owned(),
            (counted, None) => counted,
        }
    }

    /// Why the column "Pulled by" cannot be relied on, if it cannot.
    fn pullers_warning(&self) -> Option<State> {
        let answers = self.pullers.iter().flat_map(BTreeMap::values);
        let reasons: BTreeSet<&str> = answers.flat_map(|answer| &answer.missing).map(String::as_str).collect();
        let text = match &self.pullers {
            Some(_) if reasons.is_empty() => return None,
            Some(_) => format!("The number of teams may be too low. {}", Vec::from_iter(reasons).join(" ")),
            None if self.visit.is_auditor() => {
                "The number of teams could not be loaded. Reload to try again.".to_owned()
            }
            None => return None,
        };
        Some(State::new(Sign::Warn, self.visit.clock.localised(&text)))
    }

    fn rule(&self) -> Option<&Rule> {
        self.explained.by_rules.selected_by.as_ref().map(|deciding| &deciding.rule)
    }

    fn who(&self, seen: &TagDigest) -> String {
        super::who_address(self.group, &format!("{}@{}", self.explained.name, seen.digest))
    }

    fn page_of(&self, seen: &TagDigest) -> String {
        ImageName::address(&format!("{}@{}", self.explained.name, seen.digest), Some(self.registry))
    }

    /// The link next to a digest that makes the tag serve it: its label, and the URL of the form that it opens.
    fn action(&self, seen: &TagDigest) -> Option<(&'static str, String)> {
        if seen.is_recalled() || self.is_served(seen) {
            return None;
        }
        if self.is_superseded(seen) && seen.missing_check.is_none() {
            let values = pin_fields(self.explained, &seen.digest, self.page).with("rollback", "yes");
            let form = rule_form::address(self.registry, &values);
            return may_pin(self.visit, self.group, self.explained).then_some(("Roll back", form));
        }

        let is_withheld =
            seen.awaits_acceptance || seen.awaits_confirmation || obstacle(self.explained, seen).is_some();
        let group = company::releasing_group(self.visit, self.group, has_inherited_obstacle(self.explained, seen))?;
        let form = super::who_address(group, &format!("{}@{}", self.explained.name, seen.digest)) + "&release=yes";
        is_withheld.then_some(("Release", form))
    }
}

fn is_held(explained: &Explanation) -> bool {
    explained.by_rules.is_held || explained.by_rules.history.iter().any(|seen| seen.awaits_acceptance)
}

/// Whether the visitor may pin or unpin the explained tag in `group`, and the company's pin does not come first.
pub fn may_pin(visit: &Visit, group: u64, explained: &Explanation) -> bool {
    visit.may_change_all(group) && explained.pin().is_none_or(|pin| pin.group.is_none())
}

/// The values of the form that pins the explained tag to `digest`, and then returns to the page of the image `page`.
pub fn pin_fields(explained: &Explanation, digest: &str, page: &str) -> Fields {
    let Explanation { name, reference, .. } = explained;
    let values = Fields::of("effect", "pin").with("image", format!("{name}:{reference}")).with("digest", digest);
    values.with("page", page)
}

/// Reads the clients of each digest.
async fn read_pullers<'a>(visit: &Visit, group: u64, digests: &'a [TagDigest]) -> Option<BTreeMap<&'a str, Pullers>> {
    let end = Instant::now() + PULLERS_TIMEOUT;
    let mut answers = BTreeMap::new();
    for seen in digests {
        let query = PullersQuery {
            image: Some(seen.digest.clone()),
            group_id: Some(GroupName::Id(group)),
            limit: Some(limits::PULLERS_PER_PAGE_MAX),
            ..PullersQuery::default()
        };
        let answer = timeout_at(end, visit.api.call(v1::SHOW_PULLERS.fields(&query))).await;
        answers.insert(seen.digest.as_str(), answer.ok()?.ok()?);
    }
    Some(answers)
}

/// The cell for one check of one digest. The API has a `result` only for the newest digests and the served one.
fn check_cell(result: Option<&CheckResult>, has_passed: bool) -> State {
    let Some(result) = result else { return State::new(Sign::Dot, if has_passed { "Passed" } else { "No pass" }) };
    // Tolerated findings only count for a digest that has a pass.
    let state = if result.state == CheckState::Accepted && !has_passed { CheckState::Failed } else { result.state };
    let sign = check_sign(state, has_passed);
    match state {
        CheckState::Passed => State::new(sign, "Passed"),
        CheckState::Accepted => State::new(sign, "No new findings"),
        CheckState::Failed if has_passed => State::new(sign, "Recheck failed"),
        CheckState::Failed if result.blocking_count > 0 => {
            State::new(sign, counted(u64::from(result.blocking_count), "finding"))
        }
        CheckState::Failed => State::new(sign, "Failed"),
        CheckState::Waiting => State::new(sign, "Waiting"),
        CheckState::Running => State::new(sign, "Running"),
    }
}
