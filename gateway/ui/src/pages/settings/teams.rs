//! The pages that list, create, edit and delete the teams of a group.

use std::collections::BTreeMap;

use askama::Template;
use roadstead_api::{GroupQuery, Rule, TeamsChange, UsageQuery, v1};
use roadstead_proto::configuration::team::TeamPattern;
use roadstead_proto::records::facts::IN_USE;

use super::frame::{Headline, TEAMS};
use crate::components::{Form, Pager, Picker, Question, picked_values};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format::{self, abbreviated};
use crate::pages::policy::scope::Scope;
use crate::visit::Visit;

/// The form for a team. The query parameter `name` selects the team to edit; without it, the form creates one.
pub const FORM: &str = "/ui/settings/teams/form";
pub const DELETE: &str = "/ui/settings/teams/delete";

/// Maximum number of members, webhooks or rules that are named in one place. The rest are counted.
const NAMED_MAX: usize = 8;

#[derive(Template)]
#[template(path = "settings/teams.html")]
struct TeamsPage<'a> {
    headline: Headline,
    scope: &'a Scope,
    path: &'static str,
    teams: Vec<TeamRow>,
    pager: Pager,
}

struct TeamRow {
    name: String,
    members: String,
    /// Whether a rule for all groups names the team, so that the visitor may not change it.
    is_reserved: bool,
    edit: String,
    delete: String,
}

#[derive(Template)]
#[template(path = "settings/team.html")]
struct TeamPage<'a> {
    headline: Headline,
    is_new: bool,
    tokens: Picker,
    back: String,
    form: &'a Form,
}

async fn read(visit: &Visit, scope: &Scope) -> Result<BTreeMap<String, Vec<String>>> {
    Ok(visit.api.call(v1::LIST_TEAMS.id(scope.id())).await?.teams)
}

fn values(members: &[String]) -> Fields {
    Fields::of("members", members.join("\n"))
}

/// Joins the first few names, and counts the rest.
fn summarise(names: &[String]) -> String {
    let mut shown: Vec<String> = names.iter().take(NAMED_MAX).cloned().collect();
    if names.len() > NAMED_MAX {
        shown.push(format!("{} more", names.len() - NAMED_MAX));
    }
    format::list(&shown)
}

pub async fn show(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    let all = Vec::from_iter(read(&visit, &scope).await?);

    let mut reserved = Vec::new();
    if scope.is_limited_to_local() {
        let rules = visit.api.call(v1::LIST_GROUP_RULES.id(scope.id())).await?;
        reserved.extend(rules.into_iter().filter(Rule::is_inheritable).filter_map(|rule| rule.teams).flatten());
    }

    let pager = Pager::page(TEAMS.path, &visit.query, "teams", all.len());
    let mut teams = Vec::new();
    for (name, members) in pager.of(&all) {
        teams.push(TeamRow {
            name: name.clone(),
            members: summarise(members),
            is_reserved: names_team(&reserved, name),
            edit: scope.link_with(FORM, Fields::of("name", name)),
            delete: scope.link_with(DELETE, Fields::of("name", name)),
        });
    }

    let mut headline = Headline::new(
        "Teams",
        "A team is a name for the projects and tokens that belong together. Reports count pulls by team, and you can \
         limit rules and webhooks to a team. A client gets the rules of every team that lists it exactly, but reports \
         count it under only one.",
    );
    if scope.may_change {
        headline = headline.with_action("New team", scope.link(FORM));
    }
    TEAMS.frame(&visit).await.page(&TeamsPage { headline, scope: &scope, path: TEAMS.path, teams, pager })
}

pub async fn show_form(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    visit.check_may_change(scope.group.id)?;

    let members = match visit.query.optional("name") {
        Some(name) => read(&visit, &scope).await?.remove(&name).ok_or_else(PageError::not_found)?,
        None => Vec::new(),
    };
    render_form(&visit, &scope, Form::editing(values(&members)), members).await
}

async fn render_form(visit: &Visit, scope: &Scope, mut form: Form, mut members: Vec<String>) -> Result {
    let known = token_members(visit, scope).await?;
    let tokens = Picker::new("token", "Tokens in this team", known, &mut members);
    form.values = form.values.with("members", members.join("\n"));

    let edited = visit.query.optional("name");
    let headline = Headline::new(
        scope.title(edited.as_ref().map_or_else(|| "New team".to_owned(), |name| format!("Team “{name}”"))),
        "A client gets the rules of every team that lists it exactly, or else those of the team with the most specific \
         pattern. Reports count its pulls under one of its teams, including its earlier pulls.",
    );
    let page = TeamPage { headline, is_new: edited.is_none(), tokens, back: scope.link(TEAMS.path), form: &form };
    TEAMS.frame(visit).await.form_page(&form, &page)
}

/// The member patterns that select the group's tokens. Empty unless the visitor is an admin, who may list tokens.
async fn token_members(visit: &Visit, scope: &Scope) -> Result<Vec<String>> {
    if !visit.is_admin() {
        return Ok(Vec::new());
    }

    let mut tokens = visit.list(v1::LIST_TOKENS.fields(&GroupQuery { group_id: Some(scope.id()) })).await?;
    // Worker pulls are excluded from reports, and a pattern cannot contain a literal `*` or `,`.
    tokens.retain(|token| token.check.is_none() && !token.name.contains(['*', ',']));
    tokens.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(tokens.iter().map(|token| format!("token:{}", token.name)).collect())
}

pub async fn save(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    visit.check_may_change(scope.group.id)?;

    let members = picked_values(visit.form.all("token").chain(visit.form.text("members").split(['\n', ','])));
    let doubts = doubts_about_new(&visit, &scope, &members).await?;
    if !doubts.is_empty()
        && let Some(page) = visit.ask(Question::new("Save the team?", doubts.join(" "), scope.link(TEAMS.path)))?
    {
        return Ok(page);
    }

    match store(&visit, &scope, &members).await {
        Ok(name) => visit.done(&scope.link(TEAMS.path), format!("Saved team “{name}”.")),
        Err(error) => render_form(&visit, &scope, Form::refused(&visit.form, error)?, members).await,
    }
}

/// Questions the tokens that the team does not have yet, and that are not known to exist.
async fn doubts_about_new(visit: &Visit, scope: &Scope, members: &[String]) -> Result<Vec<String>> {
    let stored = read(visit, scope).await?.remove(visit.query.text("name")).unwrap_or_default();
    let added = members.iter().filter(|member| member.starts_with("token:") && !stored.contains(member));
    // The server reports invalid patterns.
    let mut unknown: Vec<TeamPattern> = added.filter_map(|member| member.parse().ok()).collect();
    if unknown.is_empty() {
        return Ok(Vec::new());
    }

    let (known, subject) = if visit.is_admin() {
        (token_members(visit, scope).await?, "No token")
    } else {
        let query = UsageQuery::of_accounts(scope.id(), visit.clock.before(IN_USE).to_string());
        let usage = visit.api.list(v1::LIST_USAGE.fields(&query), usize::MAX).await?;
        (usage.entries.into_iter().filter_map(|row| row.who).collect(), "No token that has pulled")
    };
    unknown.retain(|pattern| !known.iter().any(|account| pattern.matches(account)));
    Ok(unknown.iter().map(|pattern| format!("{subject} matches “{}”.", pattern.as_str())).collect())
}

/// Creates or updates the team of the form, and returns its name.
async fn store(visit: &Visit, scope: &Scope, members: &[String]) -> Result<String> {
    let edited = visit.query.optional("name");
    let is_new = edited.is_none();
    let name = edited.or_else(|| visit.form.optional("name")).ok_or_else(|| PageError::field("name", "is required"))?;

    let former = read(visit, scope).await?.remove(&name).unwrap_or_default();
    if is_new && !former.is_empty() {
        return Err(PageError::field("name", "a team with this name already exists"));
    }
    Form::check_current(&visit.form, &values(&former))?;
    if members.is_empty() {
        return Err(PageError::field("members", "add at least one project or token"));
    }

    let change = TeamsChange::of_team(&name, members.to_vec(), Some(former));
    match visit.api.call(v1::CHANGE_TEAMS.id(scope.id()).fields(&change)).await {
        Err(error) if error.is_conflict() => Err(Form::outdated()),
        result => result.map(|_| name),
    }
}

pub async fn delete(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    visit.check_may_change(scope.group.id)?;
    let name = visit.query.text("name");
    if !read(&visit, &scope).await?.contains_key(name) {
        return Err(PageError::not_found());
    }

    let mut webhooks = visit.api.call(v1::LIST_WEBHOOKS.id(scope.id())).await?;
    webhooks.retain(|webhook| names_team(&webhook.teams, name));
    let webhooks: Vec<String> = webhooks.iter().map(|webhook| format!("“{}”", webhook.name)).collect();
    let mut rules = visit.api.call(v1::LIST_GROUP_RULES.id(scope.id())).await?;
    rules.retain(|rule| names_team(rule.teams.as_deref().unwrap_or_default(), name));
    let rules: Vec<String> = rules.iter().map(|rule| format!("“{}”", abbreviated(&rule.to_string()))).collect();

    let mut consequence = "Its tokens and projects are not deleted, and their pulls stay in the reports.".to_owned();
    for (noun, references) in [("webhooks", webhooks), ("rules", rules)] {
        if !references.is_empty() {
            let references = summarise(&references);
            consequence += &format!(" These {noun} name the team, and may stop applying to its members: {references}.");
        }
    }

    let back = scope.link(TEAMS.path);
    let question = Question::new(format!("Delete team “{name}”?"), consequence, &back);
    let notice = format!("Deleted team “{name}”.");
    let request = v1::CHANGE_TEAMS.id(scope.id()).fields(&TeamsChange::of_team(name, Vec::new(), None));
    visit.ask_and_call(question, request, &back, &notice).await
}

/// Whether one of the `patterns` of a webhook or a rule selects `team` by its name.
fn names_team(patterns: &[String], team: &str) -> bool {
    patterns.iter().any(|text| text.parse::<TeamPattern>().is_ok_and(|pattern| pattern.selects(team, &[team])))
}
