//! The settings page for GitLab: the instance whose CI job tokens are accepted, and the rules that give its projects a
//! group and a role.

use askama::Template;
use roadstead_api::{GitLab, GitLabChange, GitLabSpec, ProjectRule, v1};

use super::frame::{GITLAB, Headline};
use super::grant::{Groups, ROLES, group_and_role};
use crate::components::{Command, Form, Pager, Question, Sign};
use crate::error::{PageError, RULES_CONFLICT, Result, optional};
use crate::format::counted;
use crate::visit::Visit;

#[derive(Template)]
#[template(path = "settings/gitlab.html")]
struct GitLabPage<'a> {
    headline: Headline,
    instance: Option<GitLabSpec>,
    rows: Pager,
    groups: Groups,
    login: Command,
    form: &'a Form,
}

async fn read_settings(visit: &Visit) -> Result<GitLabChange> {
    let GitLab { settings, updated_at } = visit.api.call(v1::SHOW_GITLAB).await?;
    Ok(GitLabChange::guarded(settings, Some(updated_at)))
}

/// Saves the GitLab settings. If they were changed after the page read them, nothing is saved, and a notice says so.
async fn save_settings(visit: &Visit, change: &GitLabChange, notice: &str) -> Result {
    match visit.api.call(v1::REPLACE_GITLAB.fields(change)).await {
        Ok(_) => visit.done(GITLAB.path, notice),
        Err(error) if error.is_conflict() => visit.done(GITLAB.path, RULES_CONFLICT),
        Err(error) => Err(error),
    }
}

pub async fn show(visit: Visit) -> Result {
    render_form(&visit, Form::default()).await
}

async fn render_form(visit: &Visit, mut form: Form) -> Result {
    let instance = optional(read_settings(visit).await)?.map(|stored| stored.settings);
    if let Some(instance) = &instance
        && !form.values.has("url")
    {
        form.values = form.values.with("url", &instance.url);
    }

    let groups = Groups::read(visit).await?;
    let rules = instance.as_ref().map_or(0, |instance| instance.rules.len());
    let login = format!(
        "echo \"$CI_JOB_TOKEN\" | docker login {} --username gitlab-ci-token --password-stdin",
        visit.quoted_host()
    );

    let page = GitLabPage {
        headline: headline(instance.as_ref().map(|instance| instance.url.as_str()), rules as u64),
        instance,
        rows: Pager::page(GITLAB.path, &visit.query, "rules", rules),
        groups,
        login: Command::new(login),
        form: &form,
    };
    GITLAB.frame(visit).await.form_page(&form, &page)
}

fn headline(url: Option<&str>, rules: u64) -> Headline {
    let Some(url) = url else {
        let purpose = "Let GitLab CI jobs log in with their CI_JOB_TOKEN, so that you do not have to store a secret.";
        return Headline::new("GitLab", purpose).with_badge(Sign::Dot, "Not connected");
    };

    if rules == 0 {
        let detail = format!("Jobs from {url} are refused until you add a project rule.");
        return Headline::new("GitLab", detail).with_badge(Sign::Warn, "No rules");
    }
    let detail = format!("Jobs from {url} can log in with their CI_JOB_TOKEN if a rule matches their project.");
    Headline::new("GitLab", detail).with_badge(Sign::Well, counted(rules, "rule"))
}

pub async fn set_url(visit: Visit) -> Result {
    let stored = optional(read_settings(&visit).await)?;
    let (rules, if_updated_at) = stored.map(|stored| (stored.settings.rules, stored.if_updated_at)).unwrap_or_default();
    let settings = GitLabSpec { url: visit.form.text("url").to_owned(), rules };
    match save_settings(&visit, &GitLabChange::guarded(settings, if_updated_at), "Saved the GitLab URL.").await {
        Ok(response) => Ok(response),
        Err(error) => render_form(&visit, Form::refused(&visit.form, error)?).await,
    }
}

pub async fn set_rule(visit: Visit) -> Result {
    let (group_id, role) = group_and_role(&visit)?;
    let project = visit.form.text("project");
    let rule = ProjectRule { project: project.to_owned(), group_id, role };
    let mut instance = read_settings(&visit).await?;
    match instance.settings.rules.iter_mut().find(|other| other.project == project) {
        Some(other) => *other = rule,
        None => instance.settings.rules.push(rule),
    }

    let mut error = match save_settings(&visit, &instance, &format!("Saved the rule for {project}.")).await {
        Ok(response) => return Ok(response),
        Err(error) => error,
    };

    // An API error such as `rule 3: project can't be blank` is shown at the form's `project` field, without the rule's
    // number.
    if let Some(rule) = error.invalid_rule().filter(|rule| rule.field.as_deref() == Some("project")) {
        error = PageError::field("project", &rule.reason);
    }
    render_form(&visit, Form::refused(&visit.form, error)?).await
}

pub async fn delete_rule(visit: Visit) -> Result {
    let mut instance = read_settings(&visit).await?;
    let project = visit.form.text("project");
    let rules = &mut instance.settings.rules;
    let index = rules.iter().position(|rule| rule.project == project).ok_or_else(PageError::not_found)?;

    let question = Question::new(
        "Delete the rule?",
        format!("Jobs in {project} will be refused, unless another rule matches their project."),
        GITLAB.path,
    );
    if let Some(page) = visit.ask(question)? {
        return Ok(page);
    }

    rules.remove(index);
    save_settings(&visit, &instance, &format!("Deleted the rule for {project}.")).await
}

pub async fn delete(visit: Visit) -> Result {
    let GitLabSpec { url, rules } = read_settings(&visit).await?.settings;
    let consequence = match rules.len() as u64 {
        0 => format!("{url} has no project rules, so no pulls are affected."),
        count => format!("Pulls with job tokens from {url} will fail. This also deletes {}.", counted(count, "rule")),
    };
    let mut question = Question::new("Stop accepting job tokens?", consequence, GITLAB.path);
    if !rules.is_empty() {
        question = question.must_type("GitLab");
    }

    let notice = format!("Job tokens from {url} are no longer accepted.");
    visit.ask_and_call(question, v1::DELETE_GITLAB, GITLAB.path, &notice).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_headline_says_whether_jobs_are_accepted() {
        for (url, rules, expected) in [
            (None, 0, "Not connected"),
            (Some("https://gitlab.example/"), 0, "No rules"),
            (Some("https://gitlab.example"), 2, "2 rules"),
        ] {
            assert_eq!(headline(url, rules).status(), Some(expected));
        }
    }
}
