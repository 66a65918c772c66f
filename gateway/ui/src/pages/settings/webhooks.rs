//! The pages that list, create, edit, test and delete the webhooks of a group.
//!
//! A webhook's URL is a secret that the API never returns, so an empty URL field means "keep the current one".

use askama::Template;
use http::StatusCode;
use roadstead_api::{UsageQuery, Webhook, WebhookChange, WebhookName, WebhookSpec, unknown_teams, v1};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::records::facts::IN_USE;

use super::frame::{Headline, WEBHOOKS};
use crate::components::{Badge, Command, Form, Pager, Picker, Question, Sign, picked_values};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format::{self, counted};
use crate::pages::policy::scope::Scope;
use crate::visit::Visit;

/// The form for a webhook. The query parameter `name` selects the webhook to edit; without it, the form creates one.
pub const FORM: &str = "/ui/settings/webhooks/form";
pub const TEST: &str = "/ui/settings/webhooks/test";
pub const DELETE: &str = "/ui/settings/webhooks/delete";

#[derive(Template)]
#[template(path = "settings/webhooks.html")]
struct WebhooksPage<'a> {
    visit: &'a Visit,
    headline: Headline,
    scope: &'a Scope,
    path: &'static str,
    rows: Vec<WebhookRow>,
    pager: Pager,
    /// Holds the error of a failed test.
    form: &'a Form,
}

struct WebhookRow {
    webhook: Webhook,
    teams: String,
    status: Badge,
    problems: String,
    edit: String,
    test: String,
    delete: String,
}

#[derive(Template)]
#[template(path = "settings/webhook.html")]
struct WebhookPage<'a> {
    headline: Headline,
    is_new: bool,
    teams: Picker,
    back: String,
    form: &'a Form,
}

#[derive(Template)]
#[template(path = "settings/webhook_secret.html")]
struct SecretPage {
    headline: Headline,
    secret: Command,
    test: String,
    back: String,
}

/// The group of the request. Fails with 403 unless the visitor may change it.
async fn changeable_scope(visit: &Visit) -> Result<Scope> {
    let scope = Scope::of(visit).await?;
    visit.check_may_change(scope.group.id)?;
    Ok(scope)
}

async fn read(visit: &Visit, scope: &Scope) -> Result<Vec<Webhook>> {
    visit.api.call(v1::LIST_WEBHOOKS.id(scope.id())).await
}

/// Reads the webhook that the query names.
async fn read_named(visit: &Visit, scope: &Scope) -> Result<Webhook> {
    let all = read(visit, scope).await?;
    all.into_iter().find(|webhook| webhook.name == visit.query.text("name")).ok_or_else(PageError::not_found)
}

fn delivery_status(webhook: &Webhook) -> Badge {
    if webhook.error.is_some() {
        Badge::new(Sign::Warn, "Failing")
    } else if webhook.pending > 0 {
        Badge::new(Sign::Waiting, "Sending")
    } else if webhook.delivered_at.is_some() {
        Badge::new(Sign::Well, "Delivered")
    } else {
        Badge::new(Sign::Dot, "No notices yet")
    }
}

impl WebhookRow {
    fn new(scope: &Scope, webhook: &Webhook) -> Self {
        let mut problems = Vec::from_iter(webhook.error.as_deref().map(format::sentence));
        if webhook.pending > 0 {
            problems.push(format!("{} waiting.", counted(webhook.pending, "notice")));
        }
        if webhook.dropped > 0 {
            problems.push(format!("{} dropped.", counted(webhook.dropped, "notice")));
        }

        let link = |path: &str| scope.link_with(path, Fields::of("name", &webhook.name));
        Self {
            webhook: webhook.clone(),
            teams: if webhook.teams.is_empty() { "All teams".to_owned() } else { webhook.teams.join(", ") },
            status: delivery_status(webhook),
            problems: problems.join(" "),
            edit: link(FORM),
            test: link(TEST),
            delete: link(DELETE),
        }
    }
}

pub async fn show(visit: Visit) -> Result {
    let scope = changeable_scope(&visit).await?;
    list(&visit, &scope, &Form::default()).await
}

async fn list(visit: &Visit, scope: &Scope, form: &Form) -> Result {
    let mut all = read(visit, scope).await?;
    all.sort_by_cached_key(|webhook| (webhook.error.is_none(), webhook.name.clone()));
    let pager = Pager::page(WEBHOOKS.path, &visit.query, "webhooks", all.len());
    let rows = pager.of(&all).iter().map(|webhook| WebhookRow::new(scope, webhook)).collect();

    let detail = "Webhooks notify teams when an image that they use is recalled, fails a check or is affected by an \
                  upcoming rule.";
    let mut headline = Headline::new("Webhooks", detail).with_action("New webhook", scope.link(FORM));
    let failing = all.iter().filter(|webhook| webhook.error.is_some()).count();
    if failing > 0 {
        headline = headline.with_badge(Sign::Warn, format!("{failing} failing"));
    }

    let page = WebhooksPage { visit, headline, scope, path: WEBHOOKS.path, rows, pager, form };
    WEBHOOKS.frame(visit).await.form_page(form, &page)
}

fn values(webhook: &Webhook) -> Fields {
    Fields::of("reports_moves", webhook.reports_moves).with("teams", webhook.teams.join(", "))
}

pub async fn show_form(visit: Visit) -> Result {
    let scope = changeable_scope(&visit).await?;
    if !visit.query.has("name") {
        return render_form(&visit, &scope, Form::default(), Vec::new()).await;
    }

    let webhook = read_named(&visit, &scope).await?;
    let form = Form::editing(values(&webhook));
    render_form(&visit, &scope, form, webhook.teams).await
}

async fn render_form(visit: &Visit, scope: &Scope, mut form: Form, mut chosen: Vec<String>) -> Result {
    let named = visit.api.call(v1::LIST_TEAMS.id(scope.id())).await?.teams;
    let teams = Picker::new("team", "Teams to notify", named.into_keys().collect(), &mut chosen);
    form.values = form.values.with("teams", chosen.join(", "));

    let edited = visit.query.optional("name");
    let headline = Headline::new(
        scope.title(edited.as_ref().map_or_else(|| "New webhook".to_owned(), |name| format!("Webhook “{name}”"))),
        "Roadstead posts notices to this URL as signed JSON. Choose teams to send only the notices about their images.",
    );
    let page = WebhookPage { headline, is_new: edited.is_none(), teams, back: scope.link(WEBHOOKS.path), form: &form };
    WEBHOOKS.frame(visit).await.form_page(&form, &page)
}

pub async fn save(visit: Visit) -> Result {
    let scope = changeable_scope(&visit).await?;
    let teams = picked_values(visit.form.all("team").chain(visit.form.text("teams").split(',')));

    let doubts = doubts_about_new(&visit, &scope, &teams).await?;
    if !doubts.is_empty()
        && let Some(page) =
            visit.ask(Question::new("Save the webhook?", doubts.join(" "), scope.link(WEBHOOKS.path)))?
    {
        return Ok(page);
    }

    let saved = match visit.query.optional("name") {
        Some(name) => update(&visit, &scope, &name, &teams).await,
        None => create(&visit, &scope, &teams).await,
    };
    match saved {
        Ok(response) => Ok(response),
        Err(error) => render_form(&visit, &scope, Form::refused(&visit.form, error)?, teams).await,
    }
}

/// Questions the teams that the webhook does not have yet, and that match no one.
async fn doubts_about_new(visit: &Visit, scope: &Scope, teams: &[String]) -> Result<Vec<String>> {
    let stored = if visit.query.has("name") { read_named(visit, scope).await?.teams } else { Vec::new() };
    let added: Vec<String> = teams.iter().filter(|team| !stored.contains(team)).cloned().collect();
    let named = visit.api.call(v1::LIST_TEAMS.id(scope.id())).await?;
    if unknown_teams(&added, &named, &[]).is_empty() {
        return Ok(Vec::new());
    }

    let query = UsageQuery::of_accounts(scope.id(), visit.clock.before(IN_USE).to_string());
    let usage = visit.api.list(v1::LIST_USAGE.fields(&query), usize::MAX).await?;
    Ok(unknown_teams(&added, &named, &usage.entries))
}

async fn create(visit: &Visit, scope: &Scope, teams: &[String]) -> Result {
    let name = visit.form.text("name");
    let spec = WebhookSpec {
        name: WebhookName { name: name.to_owned() },
        address: visit.form.optional("address").map(Secret::new),
        secret: None,
        teams: teams.to_vec(),
        reports_moves: visit.form.has("reports_moves"),
        if_absent: true,
    };
    let created = visit.api.call(v1::PUT_WEBHOOK.id(scope.id()).fields(&spec)).await?;

    let detail = "If your receiver verifies signatures, copy the signing secret now. It will not be shown again.";
    let page = SecretPage {
        headline: Headline::new(format!("Webhook “{name}”"), detail).with_badge(Sign::Well, "Created"),
        secret: Command::new(created.secret),
        test: scope.link_with(TEST, Fields::of("name", name)),
        back: scope.link(WEBHOOKS.path),
    };
    WEBHOOKS.frame(visit).await.page(&page)
}

async fn update(visit: &Visit, scope: &Scope, name: &str, teams: &[String]) -> Result {
    Form::check_current(&visit.form, &values(&read_named(visit, scope).await?))?;

    let change = WebhookChange {
        name: WebhookName { name: name.to_owned() },
        address: visit.form.optional("address").map(Secret::new),
        secret: None,
        teams: Some(teams.to_vec()),
        reports_moves: Some(visit.form.has("reports_moves")),
    };
    visit.api.call(v1::UPDATE_WEBHOOK.id(scope.id()).fields(&change)).await?;
    visit.done(&scope.link(WEBHOOKS.path), format!("Saved webhook “{name}”."))
}

pub async fn test(visit: Visit) -> Result {
    let scope = changeable_scope(&visit).await?;
    let Webhook { name, host, .. } = read_named(&visit, &scope).await?;

    let request = v1::TEST_WEBHOOK.id(scope.id()).fields(&WebhookName { name: name.clone() });
    match visit.api.call(request).await {
        Ok(()) => visit.done(&scope.link(WEBHOOKS.path), format!("{host} accepted the test message for “{name}”.")),
        Err(error) if error.status == StatusCode::BAD_REQUEST => {
            let message = format!("The test message for “{name}” was not delivered: {}", error.message);
            let form = Form::refused(&visit.form, PageError::new(error.status, message))?;
            list(&visit, &scope, &form).await
        }
        Err(error) => Err(error),
    }
}

pub async fn delete(visit: Visit) -> Result {
    let scope = changeable_scope(&visit).await?;
    let Webhook { name, host, pending, .. } = read_named(&visit, &scope).await?;

    let consequence = format!("This webhook will stop sending notices to {host}.");
    let discarded = (pending > 0).then(|| format!("{} will be discarded.", counted(pending, "undelivered notice")));

    let back = scope.link(WEBHOOKS.path);
    let question = Question::new(format!("Delete webhook “{name}”?"), consequence, &back).with_figures(discarded);
    let notice = format!("Deleted webhook “{name}”.");
    let request = v1::DELETE_WEBHOOK.id(scope.id()).fields(&WebhookName { name });
    visit.ask_and_call(question, request, &back, &notice).await
}

#[cfg(test)]
mod tests {
    use roadstead_api::Time;

    use super::*;

    #[test]
    fn a_failure_is_shown_even_after_earlier_deliveries() {
        for (error, pending, delivered_at, expected) in [
            (None, 0, None, "No notices yet"),
            (None, 0, Some(Time::default()), "Delivered"),
            (None, 2, Some(Time::default()), "Sending"),
            (Some("timeout".to_owned()), 2, Some(Time::default()), "Failing"),
        ] {
            let webhook = Webhook {
                name: "chat".to_owned(),
                host: "chat.example".to_owned(),
                teams: Vec::new(),
                reports_moves: false,
                pending,
                dropped: 0,
                delivered_at,
                error,
            };

            assert_eq!(delivery_status(&webhook).text, expected);
        }
    }
}
