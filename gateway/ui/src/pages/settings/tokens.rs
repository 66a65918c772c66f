//! The pages that list, create, rotate and revoke tokens. A token's secret value is shown only once, in the response
//! to the form that creates it.

use askama::Template;
use axum::extract::Path;
use http::header::SET_COOKIE;
use roadstead_api::{GroupName, GroupQuery, NewToken, RotateToken, Token, TokenSpec, v1};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::ADMIN_TOKEN_NAME;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::limits;
use roadstead_proto::time::{DAY, Timestamp};

use super::frame::{Headline, TOKENS};
use super::grant::{Groups, ROLES, group_and_role};
use crate::api::List;
use crate::components::{Command, Form, Pager, Question, Sign, State};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format::{counted, timestamp};
use crate::sign_in::session_cookie;
use crate::visit::Visit;

const WARNING_DAYS: u32 = 14;

#[derive(Template)]
#[template(path = "settings/tokens.html")]
struct TokensPage<'a> {
    visit: &'a Visit,
    headline: Headline,
    tokens: Vec<Token>,
    rows: Pager,
    groups: Groups,
    /// Whether at least one registry allows anonymous pulls.
    has_open_registry: bool,
    form: &'a Form,
}

impl TokensPage<'_> {
    fn expiry(&self, token: &Token) -> State {
        let Some(end) = &token.expires_at else { return State::new(Sign::Well, "never") };
        let clock = &self.visit.clock;
        if timestamp(end) <= clock.now {
            return State::new(Sign::No, "expired");
        }

        let sign = if expires_soon(token, clock.now) { Sign::Warn } else { Sign::Well };
        State::new(sign, clock.text(end))
    }

    fn is_own(&self, token: &Token) -> bool {
        self.visit.caller.token_id == Some(token.id)
    }

    /// The admin token has a form of its own.
    fn can_rotate(&self, token: &Token) -> bool {
        token.name != ADMIN_TOKEN_NAME
    }
}

#[derive(Template)]
#[template(path = "settings/own_token.html")]
struct OwnTokenPage<'a> {
    visit: &'a Visit,
    group: String,
}

#[derive(Template)]
#[template(path = "settings/token_value.html")]
struct TokenValuePage {
    headline: Headline,
    value: Command,
    login: Command,
    /// An example pull command. It is set if the token was created from the getting-started instructions on the
    /// overview.
    pull: Option<Command>,
}

pub async fn show(visit: Visit) -> Result {
    if !visit.is_admin() {
        let group = Groups::read(&visit).await?.path(&visit.caller.group_id);
        return TOKENS.page(&visit, &OwnTokenPage { visit: &visit, group });
    }

    let values = Fields::of("days", limits::TOKEN_DAYS_DEFAULT).with("group_id", visit.query.text("group"));
    list(&visit, &Form::new(values)).await
}

async fn list(visit: &Visit, form: &Form) -> Result {
    let query = GroupQuery { group_id: visit.query.optional("group").as_deref().map(GroupName::from) };
    let mut all = List::read(&visit.api, v1::LIST_TOKENS.fields(&query)).await?;
    let now = visit.clock.now;
    all.entries.sort_by_cached_key(|token| (!expires_soon(token, now), token.name.clone()));

    let headline = if all.is_complete() {
        headline(&all.entries, now)
    } else {
        let order =
            format!("The first {} are sorted, and the others follow.", counted(all.entries.len() as u64, "token"));
        Headline::new(format!("There are {}.", counted(all.total as u64, "token")), order)
    };

    let groups = Groups::read(visit).await?;
    let rows = Pager::page(TOKENS.path, &visit.query, "tokens", all.total);
    let tokens = all.rows(&visit.api, rows.range()).await?;
    let has_open_registry = visit.registries().await?.iter().any(|registry| !registry.needs_token);
    TOKENS.form_page(visit, form, &TokensPage { visit, headline, tokens, rows, groups, has_open_registry, form })
}

fn expires_soon(token: &Token, now: Timestamp) -> bool {
    token.expires_at.as_ref().map(timestamp).is_some_and(|end| now < end && end <= now.after(DAY * WARNING_DAYS))
}

fn headline(tokens: &[Token], now: Timestamp) -> Headline {
    let valid = tokens.iter().filter(|token| token.expires_at.as_ref().is_none_or(|end| now < timestamp(end)));
    let expiring: Vec<&Token> = tokens.iter().filter(|token| expires_soon(token, now)).collect();
    let text = match (&expiring[..], valid.count() as u64) {
        ([token], _) => format!("The token “{}” expires within {WARNING_DAYS} days.", token.name),
        ([_, ..], _) => format!("{} expire within {WARNING_DAYS} days.", counted(expiring.len() as u64, "token")),
        ([], 0) => "No token is valid.".to_owned(),
        ([], 1) if tokens.iter().all(|token| token.name == ADMIN_TOKEN_NAME) => {
            "Only the admin token exists. Create others for pulls and colleagues.".to_owned()
        }
        ([], _) => format!("No token expires in the next {WARNING_DAYS} days."),
    };
    Headline::new(text, "A token is the password for docker login, for the API and for these pages.")
}

fn value_page(visit: &Visit, headline: Headline, value: &str) -> Result {
    let login =
        Command::new(format!("echo {value} | docker login {} --username ci --password-stdin", visit.quoted_host()));
    let pull = visit
        .form
        .parsed::<RepositoryName>("first_pull_from")
        .map(|prefix| Command::new(format!("docker pull {}/{prefix}/library/alpine:3.20", visit.quoted_host())));
    TOKENS.page(visit, &TokenValuePage { headline, value: Command::new(value), login, pull })
}

pub async fn create(visit: Visit) -> Result {
    let NewToken { common: token, token: value } = match create_token(&visit).await {
        Ok(created) => created,
        Err(error) => return list(&visit, &Form::refused(&visit.form, error)?).await,
    };

    let end = match &token.expires_at {
        Some(end) => format!("expires on {}", visit.clock.format(timestamp(end), "%-d %B %Y")),
        None => "never expires".to_owned(),
    };
    let detail = format!("It has the role {}, and {end}. Its value is not shown again.", token.role);
    value_page(&visit, Headline::new(format!("The token “{}” is ready. Copy it now.", token.name), detail), &value)
}

async fn create_token(visit: &Visit) -> Result<NewToken> {
    let (group_id, role) = group_and_role(visit)?;
    let days = visit.form.parsed::<u16>("days").filter(|days| *days > 0);
    if days.is_none() && visit.form.has("days") {
        return Err(PageError::field("days", "must be 1 to 65,535, or empty"));
    }

    let fields = TokenSpec {
        check: None,
        name: visit.form.text("name").to_owned(),
        group_id,
        role,
        expires_at: None,
        expires_in_seconds: days.map(|days| i64::from(days) * 86_400),
        never_expires: Some(days.is_none()),
        token: None,
    };
    visit.api.call(v1::CREATE_TOKEN.fields(&fields)).await
}

pub async fn create_login(visit: Visit) -> Result {
    let login = visit.api.call(v1::CREATE_LOGIN_TOKEN).await?;
    let text = format!("This password is valid until {}.", visit.clock.format(timestamp(&login.expires_at), "%H:%M"));
    value_page(&visit, Headline::new(text, "It pulls what you may pull, and changes nothing."), &login.token)
}

pub async fn revoke(visit: Visit, Path(id): Path<u64>) -> Result {
    let token = visit.api.call(v1::SHOW_TOKEN.id(id)).await?;

    let is_own = visit.caller.token_id == Some(id);
    let last_use = match &token.last_used_at {
        _ if is_own => "You are signed in with it, and need another token to sign in again.".to_owned(),
        Some(at) => format!("It was last used on {}.", visit.clock.format(timestamp(at), "%-d %B %Y at %H:%M")),
        None => "It was never used.".to_owned(),
    };
    let question = Question::new(
        format!("Revoke “{}”?", token.name),
        format!("{last_use} Pulls and API calls with it fail from now on. It cannot be restored."),
        TOKENS.path,
    )
    .must_type(&token.name);

    let notice = format!("The token “{}” is revoked.", token.name);
    visit.ask_and_call(question, v1::REVOKE_TOKEN.id(id), TOKENS.path, &notice).await
}

pub async fn rotate(visit: Visit, Path(id): Path<u64>) -> Result {
    let token = visit.api.call(v1::SHOW_TOKEN.id(id)).await?;
    let question = Question::new(
        format!("Rotate “{}”?", token.name),
        "The token gets a new secret, and keeps its name, rules and team. The current secret works for up to 7 more \
         days. If it has leaked, revoke the token instead.",
        TOKENS.path,
    );
    if let Some(page) = visit.ask(question)? {
        return Ok(page);
    }

    let rotated = visit.api.call(v1::ROTATE_TOKEN.id(id).fields(&RotateToken::default())).await?;
    let detail = match &rotated.common.previous_expires_at {
        Some(end) => format!(
            "It is not shown again. The previous secret works until {}.",
            visit.clock.format(timestamp(end), "%-d %B %Y at %H:%M")
        ),
        None => "It is not shown again. The previous secret has expired.".to_owned(),
    };
    let headline = Headline::new(format!("The token “{}” has a new secret. Copy it now.", token.name), detail);
    value_page(&visit, headline, &rotated.token)
}

pub async fn replace_admin(visit: Visit) -> Result {
    visit.check_admin()?;
    let question = Question::new(
        "Replace the admin token?",
        "The present one is never accepted again, so scripts and clients that use it need the new one. \
                      The next page shows it once. You stay signed in.",
        TOKENS.path,
    )
    .must_type(ADMIN_TOKEN_NAME);
    if let Some(page) = visit.ask(question)? {
        return Ok(page);
    }

    let new = visit.api.call(v1::ROTATE_ADMIN_TOKEN).await?;
    // The visitor may be signed in with the token that was just replaced, so the API is not called again from here on.
    let detail = "Its value is not shown again. Write it to the file or the secret that holds the previous one: Roadstead does not change those.";
    let mut page = value_page(&visit, Headline::new("The admin token is replaced. Copy it now.", detail), &new.token)?;

    let caller = &visit.caller;
    if caller.token_id.is_some() && caller.name == new.common.name && caller.group_id == new.common.group_id {
        page.headers_mut().append(SET_COOKIE, session_cookie(&visit, Some(new.common.id), &Secret::new(new.token))?);
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use roadstead_api::{Role, Time};

    use super::*;

    #[test]
    fn the_headline_names_what_expires_soon() {
        let day = |number: u32| Timestamp(0).after(DAY * number);
        let token = |end: &Option<u32>| Token {
            check: None,
            id: 1,
            name: "ci".to_owned(),
            group_id: 1,
            role: Role::Reader,
            created_at: Time::default(),
            expires_at: end.map(|end| day(end).into()),
            last_used_at: None,
            previous_expires_at: None,
        };
        for (ends, expected) in [
            (&[Some(100)][..], "No token is valid."),
            (&[None, Some(99)], "No token expires in the next 14 days."),
            (&[None, Some(115)], "No token expires in the next 14 days."),
            (&[None, Some(114)], "The token “ci” expires within 14 days."),
            (&[Some(101), Some(114)], "2 tokens expire within 14 days."),
        ] {
            assert_eq!(headline(&ends.iter().map(token).collect::<Vec<_>>(), day(100)).text, expected);
        }
    }
}
